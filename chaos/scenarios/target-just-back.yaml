# The target was cut off, and the role is moved to it as soon as its MySQL follows again. TCP repeats a lost packet less and less often: a connection
# between the caches that was kept through the cut is silent for 20 s more. Admission replaces it before the fence.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: target
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the site that takes over afterwards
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
