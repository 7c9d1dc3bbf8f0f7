# Each controller in turn is frozen or down for two seconds, so the controller that a failover needs next is
# unavailable.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: admission
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the admission controller
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 40s
    chaos.bloodraven.shipstream.io/during: planned-failover, emergency
    chaos.bloodraven.shipstream.io/shapes: frozen, stopped, as-written
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: admission } }
  duration: 2s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: status-writer
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the status writer
    chaos.bloodraven.shipstream.io/after: 1s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: status-writer } }
  duration: 2s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: fencer
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the fencer
    chaos.bloodraven.shipstream.io/after: 2s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: fencer } }
  duration: 2s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: lag-watcher
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the lag watcher
    chaos.bloodraven.shipstream.io/after: 3s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: lag-watcher } }
  duration: 2s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: promoter
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the promoter
    chaos.bloodraven.shipstream.io/after: 4s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: promoter } }
  duration: 2s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: dragonfly-promoter
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the Dragonfly promoter
    chaos.bloodraven.shipstream.io/after: 5s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: dragonfly-promoter } }
  duration: 2s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: topology-manager
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the topology manager
    chaos.bloodraven.shipstream.io/after: 6s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: topology-manager } }
  duration: 2s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: publisher
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the publisher
    chaos.bloodraven.shipstream.io/after: 7s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/component: publisher } }
  duration: 2s
