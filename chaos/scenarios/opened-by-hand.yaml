# An administrator's script makes the fenced source writable during a planned failover over a slow link. The run must
# detect this before it makes the target writable.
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
    chaos.bloodraven.shipstream.io/loads: opened-by-hand
    chaos.bloodraven.shipstream.io/during: planned-failover
spec:
  action: delay
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: to
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 10s
  delay: { latency: 40ms }
