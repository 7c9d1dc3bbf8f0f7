# Permissions for `kubectl bloodraven hold`, `unhold`, `revoke-hold` and `stability`. Bind this role to deployment
# pipelines that may hold off failovers.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: bloodraven-deployer
  namespace: bloodraven-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: bloodraven-deployer
rules:
  - apiGroups: [shipstream.io]
    resources: [mysqlfailovergroups]
    verbs: [get]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-deployer
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: bloodraven-deployer
subjects:
  - kind: ServiceAccount
    name: bloodraven-deployer
    namespace: bloodraven-system
