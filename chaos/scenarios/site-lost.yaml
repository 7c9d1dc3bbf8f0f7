# The primary's pod is temporarily down, or is frozen with its connections open so that its replicas still report being
# connected. report: B36, B40
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: site
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's pod
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover
    chaos.bloodraven.shipstream.io/shapes: stopped, frozen
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  duration: 30s
