# Deploys both charts with Argo CD. Argo CD renders them on every sync without access to the cluster, so passwords must
# come from existing Secrets and certificates from cert-manager. It skips Leases with a warning, which is harmless: the
# controllers create their own.
#
#   create() { # NAME KEY...
#     for key in "${@:2}"; do echo "$key=$(openssl rand -hex 16)"; done | kubectl -n shop create secret generic "$1" --from-env-file=/dev/stdin
#   }
#   create mysql-controllers password replication-password
#   create nats-users routes-password admission dragonfly-promoter fencer lag-watcher promoter publisher status-writer topology-manager kubectl-bloodraven
#   create mysql-servers root-password fence-password app-password proxy-password verify-password exporter-password
#   create orders-accounts password replication-password
#   kubectl -n shop label secret orders-accounts bloodraven.shipstream.io/credentials-for=orders
#
# These values are for a new installation. For an existing one, see k8s/docs/security.md#hardening-an-installation.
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
        mysql: {existingSecret: mysql-controllers, requireGroupMark: true}
        nats: {existingSecret: nats-users, tls: true}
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
        # The chart cannot look up an installed group's roles here.
        sites:
          - {name: iad, role: PrimaryCandidate}
          - {name: pdx, role: PrimaryCandidate}
          - {name: ord, role: PrimaryCandidate}
        sidecar: {image: {repository: registry.example.com/bloodraven}}
        isolation: {accounts: true, certificates: true}
        controllers: {mysqlSecret: orders-accounts}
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
        - /metadata/annotations/bloodraven.shipstream.io~1last-failover-replica-session
  syncPolicy:
    syncOptions: [RespectIgnoreDifferences=true]
