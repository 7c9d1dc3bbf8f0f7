# The target's link drops all packets between the grant of a planned failover and the fence, so the target lacks the
# last writes. After fencing, the run must wait until those writes arrive. target-behind injects the same partition
# before the request, and also as a reset.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: target
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the failover target
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/during: before-fence
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/durability: Async
    chaos.bloodraven.shipstream.io/shapes: stopped
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/site: pdx } } }
  duration: 10s
---
# In containers the caches share the link. A run would wait for them too, and so lose nothing even if it did not wait
# for MySQL. The cache stays down until the run completes, because a run waits up to maxSyncWait for a cache that has
# just restarted empty.
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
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
