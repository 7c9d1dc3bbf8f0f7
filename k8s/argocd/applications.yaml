# Deploys both charts with Argo CD. A PreSync Job creates their passwords and certificates; see k8s/docs/2-set-up/install.md. Argo CD skips
# Leases with a warning, which is harmless: the controllers create their own.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: bloodraven
  namespace: argocd
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc", namespace: shop}
  source:
    repoURL: https://git.example.com/bloodraven.git
    targetRevision: main
    path: k8s/charts/bloodraven
    helm:
      valuesObject:
        image: {repository: registry.example.com/bloodraven}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: orders
  namespace: argocd
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc", namespace: shop}
  source:
    repoURL: https://git.example.com/bloodraven.git
    targetRevision: main
    path: k8s/charts/mysql-group
    helm:
      valuesObject:
        sidecar: {image: {repository: registry.example.com/bloodraven}}
  # The controllers record the last promoted site in these annotations. A sync that reset them to the initial primary
  # could make a site writable that is missing writes.
  ignoreDifferences:
    - group: shipstream.io
      kind: MysqlFailoverGroup
      jsonPointers:
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover-target
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover-watermark
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover-replica-session
  syncPolicy:
    syncOptions: [RespectIgnoreDifferences=true]
