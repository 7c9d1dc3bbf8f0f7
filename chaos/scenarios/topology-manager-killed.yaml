# The topology manager is killed during a planned or emergency failover, and while the group is idle.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: topology-manager
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the topology manager
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: emergency-revoking, emergency-waiting-for-lease, emergency-surveying, planned-failover, promoting, rest
    chaos.bloodraven.shipstream.io/shapes: as-written, stopped, frozen
    chaos.bloodraven.shipstream.io/matrix: planned-failover, emergency
spec:
  action: container-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: topology-manager } }
  containerNames: [topology-manager]
