# Sites, caches, controllers, NATS and the control plane lose power almost simultaneously. ord stays down for longer
# than the allowed write outage.
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: api-server
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the API server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 60s
    chaos.bloodraven.shipstream.io/shapes: stopped
spec:
  action: pod-failure
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: kube-apiserver } }
  duration: 5s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: etcd
  annotations:
    chaos.bloodraven.shipstream.io/breaks: etcd
spec:
  action: pod-failure
  mode: all
  selector: { namespaces: [kube-system], labelSelectors: { component: etcd } }
  duration: 5s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: nats
  annotations:
    chaos.bloodraven.shipstream.io/breaks: all NATS servers
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: nats } }
  duration: 5s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: controllers
  annotations:
    chaos.bloodraven.shipstream.io/breaks: all controllers
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } }
  duration: 5s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: iad
  annotations:
    chaos.bloodraven.shipstream.io/breaks: iad
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, shipstream.io/site: iad } }
  duration: 5s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: pdx
  annotations:
    chaos.bloodraven.shipstream.io/breaks: pdx
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, shipstream.io/site: pdx } }
  duration: 5s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: ord
  annotations:
    chaos.bloodraven.shipstream.io/breaks: "ord, for longer"
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, shipstream.io/site: ord } }
  duration: 65s
