# The NATS server that leads the failover stream is down or frozen for longer than the allowed write outage. On a
# cluster, any of the three servers is chosen. report: B54
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: nats
  annotations:
    chaos.bloodraven.shipstream.io/breaks: a NATS server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 20s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: planned-failover, fencing, promoting, rest, emergency
    chaos.bloodraven.shipstream.io/shapes: stopped, frozen, killed, as-written
    chaos.bloodraven.shipstream.io/matrix: planned-failover, emergency
spec:
  action: pod-failure
  mode: one
  selector: { labelSelectors: { app.kubernetes.io/component: nats } }
  duration: 25s
