# The target's link falls silent between the grant of a planned failover and its fence, so the target lacks the last writes. The run has to wait
# behind the fence until they have arrived. target-behind plays the same cut before the request, and as a reset.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: target
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the site that is to take over
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/during: before-fence
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/durability: Async
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } } }
  duration: 10s
---
# In containers the caches share the link. A run would wait for them too, and so lose nothing even if it did not wait for MySQL.
# The cache stays away until the run has ended: one that has just come back empty is waited for until maxSyncWait.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: cache
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the cache of iad
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: dragonfly, shipstream.io/site: iad } }
  duration: 25s
