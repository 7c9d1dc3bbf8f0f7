# An example of the controllers' values for production; see k8s/docs/2-set-up/production.md. Helm does not read this file unless you pass it.

image:
  repository: registry.example.com/bloodraven

# A failover needs one pod of each controller and one NATS server outside the lost zone.
topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}
nats:
  topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule}

serviceMonitor:
  enabled: true
  labels: {release: prometheus}
prometheusRule:
  enabled: true
  labels: {release: prometheus}
  runbookUrl: https://git.example.com/team/bloodraven/blob/main/k8s/runbook.md
grafanaDashboard:
  enabled: true
