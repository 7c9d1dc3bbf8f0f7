# NATS, the caches, etcd and the API server are restarted one at a time, as in a cluster upgrade.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: nats-0
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the first NATS server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 5s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: nats, apps.kubernetes.io/pod-index: "0" } }
  gracePeriod: 10
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: nats-1
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the second NATS server
    chaos.bloodraven.shipstream.io/after: 6s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: nats, apps.kubernetes.io/pod-index: "1" } }
  gracePeriod: 10
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: nats-2
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the third NATS server
    chaos.bloodraven.shipstream.io/after: 12s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: nats, apps.kubernetes.io/pod-index: "2" } }
  gracePeriod: 10
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: cache-pdx
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the cache of pdx
    chaos.bloodraven.shipstream.io/after: 16s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/name: dragonfly, shipstream.io/site: pdx } }
  gracePeriod: 10
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: cache-iad
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the cache of iad
    chaos.bloodraven.shipstream.io/after: 20s
spec:
  action: pod-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/name: dragonfly, shipstream.io/site: iad } }
  gracePeriod: 10
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: etcd
  annotations:
    chaos.bloodraven.shipstream.io/breaks: etcd
    chaos.bloodraven.shipstream.io/after: 24s
spec:
  action: pod-kill
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: etcd } }
  gracePeriod: 10
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: api-server
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the API server
    chaos.bloodraven.shipstream.io/after: 30s
spec:
  action: pod-kill
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: kube-apiserver } }
  gracePeriod: 10
