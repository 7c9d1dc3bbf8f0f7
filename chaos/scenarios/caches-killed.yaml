# The cache master is killed during a failover and restarts empty.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: cache
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the cache of iad
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 15s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/runs-end: Succeeded
    chaos.bloodraven.shipstream.io/during: rest, planned-failover
spec:
  action: container-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: dragonfly, shipstream.io/site: iad } }
  containerNames: [cache]
