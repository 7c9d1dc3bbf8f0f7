# For a group with spec.credentials or spec.source: lets the controllers that connect to its servers read only those Secrets. Apply it
# in the group's namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-orders-credentials
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [orders-accounts, orders-controllers, orders-mysql-ca, orders-source]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-orders-credentials
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-orders-credentials
subjects:
  - {kind: ServiceAccount, name: bloodraven-dragonfly-promoter, namespace: bloodraven-system}
  - {kind: ServiceAccount, name: bloodraven-fencer, namespace: bloodraven-system}
  - {kind: ServiceAccount, name: bloodraven-lag-watcher, namespace: bloodraven-system}
  - {kind: ServiceAccount, name: bloodraven-promoter, namespace: bloodraven-system}
  - {kind: ServiceAccount, name: bloodraven-topology-manager, namespace: bloodraven-system}
---
# Lets the topology manager store the CA of a standby's source at the first contact. Not needed if the Secret has `ca.crt`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: bloodraven-orders-source
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [orders-source]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: bloodraven-orders-source
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: bloodraven-orders-source
subjects:
  - {kind: ServiceAccount, name: bloodraven-topology-manager, namespace: bloodraven-system}
