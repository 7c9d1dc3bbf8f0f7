# Deploys both charts with Argo CD. Argo CD renders them on every sync without access to the cluster, so passwords must
# come from existing Secrets and certificates from cert-manager. It skips Leases with a warning, which is harmless: the
# controllers create their own.
#
#   new() { openssl rand -hex 20; }
#   kubectl -n shop create secret generic mysql-controllers --from-literal=password="$(new)" --from-literal=replication-password="$(new)"
#   kubectl -n shop create secret generic mysql-servers --from-literal=root-password="$(new)" --from-literal=fence-password="$(new)" \
#     --from-literal=app-password="$(new)"
#   kubectl -n shop create secret generic nats-users --from-literal=routes-password="$(new)" $(for user in admission dragonfly-promoter fencer \
#     lag-watcher promoter publisher status-writer topology-manager kubectl-bloodraven; do echo "--from-literal=$user=$(new)"; done)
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
        mysql: {existingSecret: mysql-controllers}
        nats: {existingSecret: nats-users}
        certificates: {certManager: true}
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
        controllers: {mysqlSecret: mysql-controllers}
        accounts: {existingSecret: mysql-servers}
        certificates: {certManager: true}
  # The controllers record the last promoted site in these annotations. A sync that reset them to the initial primary
  # could make a site writable that is missing writes.
  ignoreDifferences:
    - group: shipstream.io
      kind: MysqlFailoverGroup
      jsonPointers:
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover-target
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover-watermark
  syncPolicy:
    syncOptions: [RespectIgnoreDifferences=true]
