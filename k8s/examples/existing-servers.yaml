# A group of existing MySQL servers, its disruption budget, and the permissions of its sidecars and controllers. See
# k8s/docs/2-set-up/existing-servers.md.
apiVersion: shipstream.io/v1alpha1
kind: MysqlFailoverGroup
metadata:
  name: orders
spec:
  credentials:
    accountsSecret: orders-accounts
    # `prepare` creates these two Secrets.
    mysqlCASecret: orders-mysql-ca
    sidecarsSecret: orders-controllers
  sites:
    # Each host must be fully qualified and reach exactly one server, ready or not, on port 3306 and its sidecar on port
    # 8443.
    - name: iad
      role: PrimaryCandidate
      host: mysql-orders-iad.shop.svc
    - name: pdx
      role: PrimaryCandidate
      host: mysql-orders-pdx.shop.svc
    - name: ord
      role: PrimaryCandidate
      host: mysql-orders-ord.shop.svc
---
# Node drains may evict only one site at a time. A pod may match only one budget, so omit this if you have one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mysql-orders
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: mysql
      app.kubernetes.io/instance: orders
---
# Give each further group in the namespace an account of its own.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-sidecar
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-sidecar-orders
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    resourceNames: [orders]
    verbs: [get]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [mysql-orders-writer]
    verbs: [get, create, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-sidecar-orders
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-sidecar-orders
subjects:
  - kind: ServiceAccount
    name: bloodraven-sidecar
---
# The controllers read the Secrets in spec.credentials.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-orders-credentials
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [orders-accounts, orders-controllers, orders-mysql-ca]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-orders-credentials
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-orders-credentials
subjects:
  - {kind: ServiceAccount, name: bloodraven-dragonfly-promoter, namespace: shop}
  - {kind: ServiceAccount, name: bloodraven-fencer, namespace: shop}
  - {kind: ServiceAccount, name: bloodraven-lag-watcher, namespace: shop}
  - {kind: ServiceAccount, name: bloodraven-promoter, namespace: shop}
  - {kind: ServiceAccount, name: bloodraven-topology-manager, namespace: shop}
