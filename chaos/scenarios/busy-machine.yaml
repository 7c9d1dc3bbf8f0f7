# Other processes saturate the CPUs during a planned failover. In an idle group the fault must not cause a failover.
apiVersion: chaos-mesh.org/v1alpha1
kind: StressChaos
metadata:
  name: processors
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the CPUs
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 20s
    chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 20s
    chaos.bloodraven.shipstream.io/during: planned-failover, emergency, rest
spec:
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  stressors: { cpu: { workers: 4 } }
  duration: 20s
