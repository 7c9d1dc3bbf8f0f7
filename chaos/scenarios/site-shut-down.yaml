# The primary's containers shut down cleanly, without a preStop hook. The bound is that of site-lost plus the 11 s that
# mysqld takes to shut down with replicas connected.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: site
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the primary's pod
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: "0"
    chaos.bloodraven.shipstream.io/stolen: "0"
    chaos.bloodraven.shipstream.io/without-a-writer: 36s
spec:
  action: pod-failure
  mode: all
  selector: { labelSelectors: { app.kubernetes.io/instance: orders, app.kubernetes.io/name: mysql, shipstream.io/role: primary } }
  duration: 45s
