# Reads groups, removes the annotations it has handled, deletes expired deployment holds and emits Events.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-admission
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-admission
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    verbs: [get, list, watch, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: bloodraven-admission
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-admission
subjects:
  - kind: ServiceAccount
    name: bloodraven-admission
    namespace: bloodraven-system
