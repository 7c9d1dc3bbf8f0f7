# DNS lookups fail for the primary and its sidecar. Established connections must not be closed as a result.
apiVersion: chaos-mesh.org/v1alpha1
kind: DNSChaos
metadata:
  name: names
  annotations:
    chaos.bloodraven.shipstream.io/breaks: DNS on the primary
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover
spec:
  action: error
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  duration: 20s
