# The API server is gone, and the only site that could take over too. No site promises to stay back, so that the primary fences itself when its
# lease ends, and takes writes again once the API server is back. report: B45
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: api-server
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the API server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 90s
    chaos.bloodraven.shipstream.io/without-a-writer-at-least: 5s
spec:
  action: pod-failure
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: kube-apiserver } }
  duration: 40s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: pdx
  annotations:
    chaos.bloodraven.shipstream.io/breaks: pdx
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } }
  duration: 20s
