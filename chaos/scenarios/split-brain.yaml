# The split-brain experiment: the primary is partitioned from its replicas, the controllers and the API server. Its
# clients are unaffected and keep their connections, and one client restarts during the partition. `cargo xtask chaos
# split-brain` runs this scenario on three kinds of group.
# spec: SB-02, SB-05; report: B40, B70
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: replicas
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to its replicas
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/shapes: as-written, reset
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
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the controllers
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
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the API server
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  externalTargets: [kubernetes.default.svc]
  duration: 45s
