# A planned failover runs over a low-bandwidth link between the sites. In an idle group the fault must not cause a
# failover.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: narrow
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to its replicas, limited to 100 kB/s
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 15s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: planned-failover, rest
spec:
  action: bandwidth
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 20s
  bandwidth: { rate: 100kbps, limit: 20000, buffer: 20000 }
