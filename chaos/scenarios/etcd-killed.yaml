# etcd is killed while it records state, and restarts immediately.
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: etcd
  annotations:
    chaos.bloodraven.shipstream.io/breaks: etcd
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 30s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/during: promoting, emergency-promoting, rest
    chaos.bloodraven.shipstream.io/shapes: as-written, stopped, frozen
    chaos.bloodraven.shipstream.io/matrix: planned-failover, emergency
spec:
  action: pod-kill
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: etcd } }
