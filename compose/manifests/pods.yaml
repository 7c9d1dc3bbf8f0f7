# No kubelet runs here. These pods stay Pending and exist only to carry the labels that Bloodraven maintains.
apiVersion: v1
kind: Pod
metadata:
  name: mysql-orders-iad-0
  namespace: default
  labels: { app.kubernetes.io/name: mysql, app.kubernetes.io/instance: orders, shipstream.io/failover-group: orders, shipstream.io/site: iad }
spec: { automountServiceAccountToken: false, containers: [{ name: mysql, image: mysql }] }
---
apiVersion: v1
kind: Pod
metadata:
  name: mysql-orders-pdx-0
  namespace: default
  labels: { app.kubernetes.io/name: mysql, app.kubernetes.io/instance: orders, shipstream.io/failover-group: orders, shipstream.io/site: pdx }
spec: { automountServiceAccountToken: false, containers: [{ name: mysql, image: mysql }] }
---
apiVersion: v1
kind: Pod
metadata:
  name: mysql-orders-ord-0
  namespace: default
  labels: { app.kubernetes.io/name: mysql, app.kubernetes.io/instance: orders, shipstream.io/failover-group: orders, shipstream.io/site: ord }
spec: { automountServiceAccountToken: false, containers: [{ name: mysql, image: mysql }] }
---
apiVersion: v1
kind: Pod
metadata:
  name: dragonfly-orders-iad-0
  namespace: default
  labels: { app.kubernetes.io/name: dragonfly, app.kubernetes.io/instance: orders, app.kubernetes.io/managed-by: bloodraven, shipstream.io/failover-group: orders, shipstream.io/site: iad }
spec: { automountServiceAccountToken: false, containers: [{ name: dragonfly, image: dragonfly, args: [--break_replication_on_master_restart=true] }] }
---
apiVersion: v1
kind: Pod
metadata:
  name: dragonfly-orders-pdx-0
  namespace: default
  labels: { app.kubernetes.io/name: dragonfly, app.kubernetes.io/instance: orders, app.kubernetes.io/managed-by: bloodraven, shipstream.io/failover-group: orders, shipstream.io/site: pdx }
spec: { automountServiceAccountToken: false, containers: [{ name: dragonfly, image: dragonfly, args: [--break_replication_on_master_restart=true] }] }
---
apiVersion: v1
kind: Pod
metadata:
  name: dragonfly-orders-ord-0
  namespace: default
  labels: { app.kubernetes.io/name: dragonfly, app.kubernetes.io/instance: orders, app.kubernetes.io/managed-by: bloodraven, shipstream.io/failover-group: orders, shipstream.io/site: ord }
spec: { automountServiceAccountToken: false, containers: [{ name: dragonfly, image: dragonfly, args: [--break_replication_on_master_restart=true] }] }
