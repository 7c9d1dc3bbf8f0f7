# The primary's mysqld is killed and restarts immediately.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: mysqld
  annotations:
    chaos.bloodraven.shipstream.io/breaks: mysqld of the primary
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/during: rest, planned-failover, fencing, promoting
    chaos.bloodraven.shipstream.io/shapes: as-written, stopped, frozen
    chaos.bloodraven.shipstream.io/away: 15s
    chaos.bloodraven.shipstream.io/matrix: planned-failover
    chaos.bloodraven.shipstream.io/loads: none, long-write, online-alter, prepared-xa
spec:
  action: container-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  containerNames: [mysql]
