# The primary's disk is full. MySQL waits for free space and checks once a minute.
apiVersion: chaos-mesh.org/v1alpha1
kind: IOChaos
metadata:
  name: full
  annotations:
    chaos.bloodraven.shipstream.io/breaks: "the primary's disk: full"
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 100s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover
spec:
  action: fault
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  volumePath: /var/lib/mysql
  methods: [write]
  errno: 28
  duration: 30s
