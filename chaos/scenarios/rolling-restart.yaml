# The controllers and all sites are restarted one at a time, as in an upgrade.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: controllers
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the controllers
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 30s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } }
  gracePeriod: 5
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: ord
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the pod of ord
    chaos.bloodraven.shipstream.io/after: 8s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: ord } }
  gracePeriod: 10
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: pdx
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the pod of pdx
    chaos.bloodraven.shipstream.io/after: 20s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } }
  gracePeriod: 10
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: iad
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the pod of iad
    chaos.bloodraven.shipstream.io/after: 40s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: iad } }
  gracePeriod: 10
