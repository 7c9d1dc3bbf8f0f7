# All sites lose power at once, and the former primary stays down longest. Its acknowledged writes may exist nowhere
# else, because a server discards its relay log at startup.
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: iad
  annotations:
    chaos.bloodraven.shipstream.io/breaks: "iad, for longer"
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 100s
    chaos.bloodraven.shipstream.io/shapes: stopped
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: iad } }
  duration: 60s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: pdx
  annotations:
    chaos.bloodraven.shipstream.io/breaks: pdx
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } }
  duration: 3s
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
  duration: 3s
