# The target's link drops all packets. The target has not noticed yet and looks like a healthy replica, but lacks every
# later write. A planned failover requested now must wait before it fences the source.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: target
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the failover target
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/during: before-planned-failover
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/durability: Async
    chaos.bloodraven.shipstream.io/shapes: as-written, reset
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } } }
  duration: 10s
