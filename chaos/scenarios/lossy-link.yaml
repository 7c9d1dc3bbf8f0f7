# The link between the sites loses packets, and the role is moved over it. With two administrators one asks for the opposite of what the other has
# asked for, or both ask for the same at the same moment.
# At rest the fault must not cause a failover.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: lossy
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to its replicas, which loses 15 of 100 packets
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 15s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: planned-failover, two-requests, two-at-once, rest
spec:
  action: loss
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: replica } } }
  duration: 20s
  loss: { loss: "15" }
