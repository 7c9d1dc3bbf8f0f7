# The primary's sidecar is killed during a run, or stays down for longer than its lease. On Kubernetes 1.29 and later
# the chart's sidecar is an init container, which Chaos Mesh cannot select.
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: sidecar
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's sidecar
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover, fencing, promoting
    chaos.bloodraven.shipstream.io/shapes: as-written, stopped, frozen
    chaos.bloodraven.shipstream.io/away: 15s
    chaos.bloodraven.shipstream.io/matrix: planned-failover
spec:
  action: container-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  containerNames: [sidecar]
