# The primary's network link flaps.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: controllers-1
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the controllers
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
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: api-server-1
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's link to the API server
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  externalTargets: [kubernetes.default.svc]
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: controllers-2
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the link to the controllers again
    chaos.bloodraven.shipstream.io/after: 6s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: api-server-2
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the link to the API server again
    chaos.bloodraven.shipstream.io/after: 6s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  externalTargets: [kubernetes.default.svc]
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: controllers-3
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the link to the controllers again
    chaos.bloodraven.shipstream.io/after: 12s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: api-server-3
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the link to the API server again
    chaos.bloodraven.shipstream.io/after: 12s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  externalTargets: [kubernetes.default.svc]
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: controllers-4
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the link to the controllers again
    chaos.bloodraven.shipstream.io/after: 18s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  target: { mode: all, selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } } }
  duration: 3s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: api-server-4
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the link to the API server again
    chaos.bloodraven.shipstream.io/after: 18s
spec:
  action: partition
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  direction: both
  externalTargets: [kubernetes.default.svc]
  duration: 3s
