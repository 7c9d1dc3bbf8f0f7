# Reads the run record before acting. Needs no write access.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-lag-watcher
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-lag-watcher
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: bloodraven-lag-watcher
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-lag-watcher
subjects:
  - kind: ServiceAccount
    name: bloodraven-lag-watcher
    namespace: bloodraven-system
