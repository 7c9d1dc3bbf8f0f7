# The source of a planned failover is partitioned from everything but its clients. The run gives it up after 10 s, and
# an emergency failover follows. Without a new primary, the write outage would last as long as the partition.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: replicas
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the source's link to its replicas
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 35s
    chaos.bloodraven.shipstream.io/during: fencing, planned-failover, waiting-for-lag, promoting
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 45s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: controllers
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the source's link to the controllers
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  duration: 45s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: api-server
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the source's link to the API server
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  externalTargets: [kubernetes.default.svc]
  duration: 45s
