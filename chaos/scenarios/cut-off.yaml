# The primary loses every combination of its links. The partitions are also tested one-way, with connections refused
# instead of dropped, and with the server under load. A primary that must stop accepting writes does so after 10 s;
# without a new primary, the write outage would last the remaining 20 s. report: B70, B78
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: controllers
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the controllers
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 18s
    chaos.bloodraven.shipstream.io/subsets: "true"
    chaos.bloodraven.shipstream.io/loads: none, backup-lock, long-write, online-alter, read-lock, prepared-xa, no-connections, no-sidecar, new-certificates
    chaos.bloodraven.shipstream.io/shapes: as-written, reset, one-way-to, one-way-from, reset-to, reset-from
    chaos.bloodraven.shipstream.io/harmless: controllers, nats, ord; api-server, nats; nats, pdx, ord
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
  name: api-server
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the API server
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  externalTargets: [kubernetes.default.svc]
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: nats
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to NATS
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/component: nats } } }
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: pdx
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to pdx
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } } }
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: ord
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to ord
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: ord } } }
  duration: 30s
