# 24 planned failovers back and forth while traffic from iad is delayed by half a second. In each failover away from iad
# the replicas lag, and acknowledged writes must reach the target before it is promoted.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: far
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to its replicas, delayed by 500 ms
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/during: 24-failovers
    chaos.bloodraven.shipstream.io/durability: Async
spec:
  action: delay
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: to
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 20s
  delay: { latency: 500ms }
