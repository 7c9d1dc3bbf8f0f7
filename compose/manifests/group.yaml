# The group that compose.yaml runs.
apiVersion: shipstream.io/v1alpha1
kind: MysqlFailoverGroup
metadata:
  name: orders
  namespace: default
spec:
  sites:
    - { name: iad, role: PrimaryCandidate, host: iad, dragonfly: { port: 6379 } }
    - { name: pdx, role: PrimaryCandidate, host: pdx, dragonfly: { port: 6379 } }
    - { name: ord, role: PrimaryCandidate, host: ord, dragonfly: { port: 6379 } }
  # Allows failing over and back without waiting.
  failoverCooldown: 0s
  # The cache fails over together with MySQL.
  dragonfly:
    enabled: true
    auth: { secretName: orders-cache }
