# The target was partitioned, and a planned failover to it starts as soon as MySQL replicates again. Because of TCP
# retransmission backoff, a connection between the caches that survived the partition stalls for another 20 s. Admission
# replaces that connection before the fence.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: target
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the site that is promoted afterwards
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 5s
    chaos.bloodraven.shipstream.io/during: failover-afterwards
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } } }
  duration: 30s
