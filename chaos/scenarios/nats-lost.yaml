# All NATS servers are temporarily down or frozen, including during the write outage of a failover. report: B53
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: nats
  annotations:
    chaos.bloodraven.shipstream.io/breaks: all NATS servers
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 45s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover, fencing, promoting, emergency
    chaos.bloodraven.shipstream.io/shapes: stopped, frozen, as-written
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: nats } }
  duration: 20s
