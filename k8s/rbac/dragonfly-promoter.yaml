# Watches groups with caches, reads the run record before acting, maintains the cache pods' labels and status.dragonfly,
# emits Events, and reads the Secrets referenced in spec.dragonfly.auth.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-dragonfly-promoter
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-dragonfly-promoter
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    verbs: [get, list, watch]
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups/status]
    # The intent to promote is recorded by a conditional update of the whole status.
    verbs: [update, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, patch]
  # A group's cache password is in the group's namespace. If this rule is too broad, bind a Role in each namespace
  # instead.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: bloodraven-dragonfly-promoter
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-dragonfly-promoter
subjects:
  - kind: ServiceAccount
    name: bloodraven-dragonfly-promoter
    namespace: bloodraven-system
