# An example of a group's values for production; see k8s/docs/2-set-up/production.md. Helm does not read this file unless you pass it.

sites:
  - {name: iad, role: PrimaryCandidate, nodeSelector: {topology.kubernetes.io/zone: us-east-1a}}
  - {name: pdx, role: PrimaryCandidate, nodeSelector: {topology.kubernetes.io/zone: us-east-1b}}
  - {name: ord, role: PrimaryCandidate, nodeSelector: {topology.kubernetes.io/zone: us-east-1c}}

sidecar:
  image:
    repository: registry.example.com/bloodraven

mysql:
  image:
    # Use the latest patch release.
    tag: "8.4.6"
  resources:
    requests: {cpu: "2", memory: 8Gi}
    limits: {memory: 8Gi}
  storage:
    size: 200Gi
    className: expandable-ssd

proxy:
  enabled: true

backup:
  enabled: true
  url: s3://backups/orders
  region: us-east-1
  keySecret: orders-backup-key
  credentialsSecret: orders-bucket
  jobs:
    # Otherwise a copy of the data goes to the node's own disk.
    storage:
      size: 200Gi
      className: expandable-ssd

verify:
  schedule: "0 3 * * 0"

exporter:
  enabled: true
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
