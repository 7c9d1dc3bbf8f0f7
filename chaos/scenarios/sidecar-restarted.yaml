# The primary's sidecar is killed and restarts before its lease expires. The guard must not fence the server under any
# load.
apiVersion: chaos.bloodraven.shipstream.io/v1alpha1
kind: PodChaos
metadata:
  name: sidecar
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's sidecar
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 5s
    chaos.bloodraven.shipstream.io/primary-stays: "true"
    chaos.bloodraven.shipstream.io/loads: none, backup-lock, long-write
spec:
  action: container-kill
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  containerNames: [sidecar]
