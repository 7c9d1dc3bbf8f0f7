# The target's sidecar is killed and restarts immediately. A planned failover waits 10 s for an unresponsive target, and
# has 30 s to make the source writable again.
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: sidecar
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the sidecar of the target
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 60s
    chaos.bloodraven.shipstream.io/during: promoting, planned-failover, fencing
    chaos.bloodraven.shipstream.io/shapes: as-written, stopped, frozen
    chaos.bloodraven.shipstream.io/matrix: planned-failover, emergency
spec:
  action: container-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } }
  containerNames: [sidecar]
