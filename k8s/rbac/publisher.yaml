# Watches groups and maintains the pods' role labels and the DNS record. Optional permissions are in k8s/optional.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-publisher
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-publisher
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, patch]
  # Server-side apply needs `create` as well as `patch` if the object does not exist yet.
  - apiGroups: [externaldns.k8s.io]
    resources: [dnsendpoints]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: bloodraven-publisher
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-publisher
subjects:
  - kind: ServiceAccount
    name: bloodraven-publisher
    namespace: bloodraven-system
