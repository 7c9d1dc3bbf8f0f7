# Planned failovers run over a link that loses packets. With two administrators, their requests either conflict or are
# identical and simultaneous. In an idle group the fault must not cause a failover.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: lossy
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to its replicas, with 15% packet loss
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 15s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: planned-failover, two-requests, two-at-once, rest
spec:
  action: loss
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 20s
  loss: { loss: "15" }
