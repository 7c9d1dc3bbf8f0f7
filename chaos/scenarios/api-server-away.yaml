# The API server is down for five minutes, as in a control plane upgrade. All sites are healthy and can reach each
# other, so writes continue.
# report: B45
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: api-server
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the API server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 3s
    chaos.bloodraven.shipstream.io/primary-stays: "true"
    chaos.bloodraven.shipstream.io/shapes: stopped
spec:
  action: pod-failure
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: kube-apiserver } }
  duration: 5m
