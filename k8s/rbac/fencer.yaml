# Reads the run record before acting, and writes a group's write lease just before making a server writable.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-fencer
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-fencer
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
  name: bloodraven-fencer
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-fencer
subjects:
  - kind: ServiceAccount
    name: bloodraven-fencer
    namespace: bloodraven-system
