# Watches groups, records the observed state of their sites, and takes a group's claim to repair it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-topology-manager
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-topology-manager
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    # `patch` is needed to remove the reclone annotation before starting the reclone.
    verbs: [get, list, watch, patch]
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups/status]
    verbs: [update, patch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: bloodraven-topology-manager
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-topology-manager
subjects:
  - kind: ServiceAccount
    name: bloodraven-topology-manager
    namespace: bloodraven-system
