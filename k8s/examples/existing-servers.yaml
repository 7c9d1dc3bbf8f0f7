# A group of MySQL servers that run already, and the rights of the sidecars beside them: see k8s/docs/existing-servers.md.
apiVersion: shipstream.io/v1alpha1
kind: MysqlFailoverGroup
metadata:
  name: orders
spec:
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
      role: DisasterRecovery
      host: mysql-orders-ord.shop.svc
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-sidecar
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-sidecar
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    verbs: [get]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-sidecar
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-sidecar
subjects:
  - kind: ServiceAccount
    name: bloodraven-sidecar
