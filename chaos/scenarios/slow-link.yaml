# Planned failovers, including six in a row, run while traffic from iad to the other sites is delayed. A client that
# still has the old address must not be able to write there. In an idle group the fault must not cause a failover.
# report: B69
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: slow
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to its replicas, delayed by 40 ms
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 15s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: planned-failover, 6-failovers, rest
spec:
  action: delay
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: to
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 20s
  delay: { latency: 40ms }
