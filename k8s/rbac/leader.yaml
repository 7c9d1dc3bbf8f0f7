# Leader election uses a Lease in the controllers' namespace. Every component except the sidecar has one.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-leader
  namespace: bloodraven-system
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-leader
  namespace: bloodraven-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-leader
subjects:
  - kind: ServiceAccount
    name: bloodraven-admission
    namespace: bloodraven-system
  - kind: ServiceAccount
    name: bloodraven-status-writer
    namespace: bloodraven-system
  - kind: ServiceAccount
    name: bloodraven-fencer
    namespace: bloodraven-system
  - kind: ServiceAccount
    name: bloodraven-lag-watcher
    namespace: bloodraven-system
  - kind: ServiceAccount
    name: bloodraven-promoter
    namespace: bloodraven-system
  - kind: ServiceAccount
    name: bloodraven-dragonfly-promoter
    namespace: bloodraven-system
  - kind: ServiceAccount
    name: bloodraven-topology-manager
    namespace: bloodraven-system
  - kind: ServiceAccount
    name: bloodraven-publisher
    namespace: bloodraven-system
