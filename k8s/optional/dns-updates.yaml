# For groups with spec.dns.rfc2136: lets the publisher read only the Secret that holds the key, here `orders-dns`.
# Apply it in the group's namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-publisher-dns-updates
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [orders-dns]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-publisher-dns-updates
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-publisher-dns-updates
subjects:
  - kind: ServiceAccount
    name: bloodraven-publisher
    namespace: bloodraven-system
