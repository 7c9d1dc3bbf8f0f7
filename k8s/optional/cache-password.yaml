# For a group with spec.dragonfly.auth: lets the dragonfly promoter read only that Secret, here `orders-cache`. Apply it
# in the group's namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-orders-cache
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [orders-cache]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-orders-cache
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-orders-cache
subjects:
  - {kind: ServiceAccount, name: bloodraven-dragonfly-promoter, namespace: bloodraven-system}
