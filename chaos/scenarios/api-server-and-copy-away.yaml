# The API server and a site that is never promoted are down. The candidate's sidecar still promises not to take over, so
# writes continue. report: B45
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: api-server
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the API server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 5s
    chaos.bloodraven.shipstream.io/primary-stays: "true"
    chaos.bloodraven.shipstream.io/shapes: stopped
spec:
  action: pod-failure
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: kube-apiserver } }
  duration: 30s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: ord
  annotations:
    chaos.bloodraven.shipstream.io/breaks: ord
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: ord } }
  duration: 20s
