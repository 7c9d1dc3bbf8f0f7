# The wall clocks of the primary's server, its sidecar and every controller are set back, and later corrected.
apiVersion: chaos-mesh.org/v1alpha1
kind: TimeChaos
metadata:
  name: primary
  annotations:
    chaos.bloodraven.shipstream.io/breaks: "the clock of the primary's server: 10 minutes behind"
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 30s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover, emergency
spec:
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  containerNames: [mysql]
  timeOffset: -10m
  duration: 20s
---
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: TimeChaos
metadata:
  name: sidecar
  annotations:
    chaos.bloodraven.shipstream.io/breaks: "the clock of the primary's sidecar: 10 minutes behind"
spec:
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  containerNames: [sidecar]
  timeOffset: -10m
  duration: 20s
---
apiVersion: chaos-mesh.org/v1alpha1
kind: TimeChaos
metadata:
  name: controllers
  annotations:
    chaos.bloodraven.shipstream.io/breaks: "the clocks of the controllers: 10 minutes behind"
spec:
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/part-of: bloodraven-controllers } }
  timeOffset: -10m
  duration: 20s
