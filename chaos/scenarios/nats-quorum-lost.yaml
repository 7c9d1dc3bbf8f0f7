# Two of three NATS servers are down, so the stream accepts no writes. A failover must complete without the stream, long
# before the servers return. report: B53
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: first
  annotations:
    chaos.bloodraven.shipstream.io/breaks: a NATS server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 20s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: fencing, waiting-for-lag, promoting, rolling-back, emergency-surveying, rest
    chaos.bloodraven.shipstream.io/shapes: stopped, frozen, as-written
    chaos.bloodraven.shipstream.io/matrix: planned-failover, emergency
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: nats, apps.kubernetes.io/pod-index: "0" } }
  duration: 30s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: second
  annotations:
    chaos.bloodraven.shipstream.io/breaks: a second NATS server
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: nats, apps.kubernetes.io/pod-index: "1" } }
  duration: 30s
