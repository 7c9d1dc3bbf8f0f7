# The sidecar reads its group and writes the group's Lease. Bind this role only in the groups' namespaces.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-sidecar
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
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
kind: ClusterRoleBinding
metadata:
  name: bloodraven-sidecar
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-sidecar
subjects:
  - kind: ServiceAccount
    name: bloodraven-sidecar
    namespace: bloodraven-system
