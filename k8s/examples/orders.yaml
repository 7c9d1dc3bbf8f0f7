# Two sites that can become primary and one that only replicates. All other fields use their defaults.
apiVersion: shipstream.io/v1alpha1
kind: MysqlFailoverGroup
metadata:
  name: orders
  namespace: default
spec:
  sites:
    - name: iad
      role: PrimaryCandidate
      host: mysql-orders-iad-internal.default.svc
      adminPort: 33062
      lbIP: 192.0.2.10
    - name: pdx
      role: PrimaryCandidate
      host: mysql-orders-pdx-internal.default.svc
      adminPort: 33062
      lbIP: 192.0.2.20
    - name: ord
      role: DisasterRecovery
      host: mysql-orders-ord-internal.default.svc
      adminPort: 33062
  plannedFailover:
    maxLagWait: 5m
    drainTimeout: 30s
    onCooldown: Reject
  dns:
    hostname: orders.example.com
    ttl: 60
