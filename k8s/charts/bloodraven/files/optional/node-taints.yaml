# For groups with spec.sites[].taintNodeSelector: lets the publisher find nodes by their labels and taint them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-publisher-node-taints
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: bloodraven-publisher-node-taints
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-publisher-node-taints
subjects:
  - kind: ServiceAccount
    name: bloodraven-publisher
    namespace: bloodraven-system
