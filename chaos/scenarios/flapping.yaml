# The primary's network link flaps.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: cut-1
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the controllers and the API server
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 5s
    chaos.bloodraven.shipstream.io/primary-stays: "true"
    chaos.bloodraven.shipstream.io/shapes: as-written, reset
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  externalTargets: [kubernetes.default.svc]
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: cut-2
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the same link again
    chaos.bloodraven.shipstream.io/after: 6s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  externalTargets: [kubernetes.default.svc]
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: cut-3
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the same link again
    chaos.bloodraven.shipstream.io/after: 12s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  externalTargets: [kubernetes.default.svc]
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: cut-4
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the same link again
    chaos.bloodraven.shipstream.io/after: 18s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  externalTargets: [kubernetes.default.svc]
  duration: 3s
