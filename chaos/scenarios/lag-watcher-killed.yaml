# The lag watcher is killed during a planned or emergency failover, and while the group is idle.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: lag-watcher
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the lag watcher
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: fencing, waiting-for-lag, emergency-draining-relay, rest
    chaos.bloodraven.shipstream.io/shapes: as-written, stopped, frozen
    chaos.bloodraven.shipstream.io/matrix: planned-failover, emergency
spec:
  action: container-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: lag-watcher } }
  containerNames: [lag-watcher]
