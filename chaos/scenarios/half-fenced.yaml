# The primary is partitioned from the controllers and replicas, and learns from its lease that it is being replaced. Its
# fence blocks on a lock held by a backup or a long write, and a blocked fence must not count as a fence. report: B22
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: controllers
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the controllers
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/shapes: as-written, reset
    chaos.bloodraven.shipstream.io/loads: none, backup-lock, long-write
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: replicas
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to its replicas
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 30s
