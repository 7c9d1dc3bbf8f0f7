# Permissions for `kubectl bloodraven claim` and `release`. Bind this role to anyone who may take a group's claim.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-claimant
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-claimant
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    verbs: [get]
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups/status]
    verbs: [patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-claimant
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-claimant
subjects:
  - kind: ServiceAccount
    name: bloodraven-claimant
    namespace: bloodraven-system
