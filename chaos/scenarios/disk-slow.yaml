# Each disk write on the primary is delayed by half a second, including during a planned failover.
apiVersion: chaos-mesh.org/v1alpha1
kind: IOChaos
metadata:
  name: slow
  annotations:
    chaos.bloodraven.shipstream.io/breaks: "the primary's disk: writes take half a second"
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 30s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover
spec:
  action: latency
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  volumePath: /var/lib/mysql
  methods: [write, fsync]
  delay: 500ms
  duration: 20s
