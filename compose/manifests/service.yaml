# Lets the kube-proxy stand-in watch pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: service, namespace: default }
rules:
  - { apiGroups: [""], resources: [pods], verbs: [get, list, watch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: service, namespace: default }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: service }
subjects:
  - { kind: ServiceAccount, name: service, namespace: bloodraven-system }
