# All values and their defaults. `helm upgrade --install` rejects unknown values and wrong types (values.schema.json).
# null means off or empty. If an installed release has set such a value, an upgrade must set it again, or turn it off explicitly.

# One image contains all binaries, each at /usr/bin/<name>.
image:
  repository: bloodraven
  # Default: the chart's appVersion.
  tag: ""
  # Image digest (sha256:…). Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Leave runAsUser, runAsGroup and fsGroup out of all pods, for platforms that assign them, such as OpenShift. See
# k8s/docs/6-reference/security.md.
omitUserIds: false

# Namespace of the groups to manage. Default: the release namespace.
groupsNamespace: null
# Manage groups in all namespaces, using ClusterRoles instead of Roles. The controllers can then patch any pod and
# change any Lease in the cluster: see k8s/docs/6-reference/security.md.
allNamespaces: null

crds:
  # Install and upgrade the MysqlFailoverGroup CRD. Uninstalling the release keeps the CRD and your groups. A CRD
  # created by another release or by `kubectl apply` is not modified.
  install: true
  # Warn about the consequences when someone deletes a group or the CRD (Kubernetes 1.30 or later). Installed together
  # with the CRD; requires permission to create a ValidatingAdmissionPolicy.
  deletionWarnings: true
  # Also install the DNSEndpoint CRD. external-dns usually installs it itself.
  dnsEndpoint: false

# false runs one pod of each controller and one NATS server, for a small cluster. No write is lost then either, but no failover
# starts while one of those pods is down.
highAvailability: true
# The pods of each controller. Default: 2, or 1 without highAvailability.
replicas: null
resources:
  requests:
    cpu: 20m
    memory: 48Mi
  limits:
    memory: 256Mi

# Spread each controller's pods across nodes: `preferred`, `required` or `none`.
antiAffinity: preferred
# A podAntiAffinity here replaces antiAffinity.
affinity: {}
# Replaces the default, which prefers different zones (topology.kubernetes.io/zone) but never leaves a pod pending. A
# constraint without a labelSelector selects the pods of the same controller.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# Configuration keys for all controllers, such as `leader.lease-duration: 10s`. Passwords are not allowed here.
# `bloodraven-fencer --print-config` lists all keys.
settings: {}

# Per-controller settings, resources and replicas, keyed by name without the `bloodraven-` prefix. For example:
#   topology-manager:
#     settings:
#       log.filter: info,bloodraven_topology_manager=debug
#     resources:
#       limits:
#         memory: 512Mi
programs: {}

# What a group may make the controllers publish. An empty list allows everything. In an entry, {namespace} and {group}
# stand for those of the group.
policy:
  # Values of spec.dns.hostname, such as "*.{namespace}.example.com".
  allowedDnsNames: null
  # Labels, as key or key=value, of which each podSelector must have one.
  allowedPodLabels: null
  # The same for each taintNodeSelector, such as "example.com/team={namespace}".
  allowedNodeLabels: null

mysql:
  # Refuse servers without a group mark, which `prepare` and the mysql-group chart write: true, false or auto. auto keeps
  # the setting of an installed release, and is true for a new one. Mark the existing servers before you enable it.
  requireGroupMark: auto
  # The accounts for groups without spec.credentials.
  user: bloodraven
  replicationUser: replication
  # Secret with the keys `password` and `replication-password`. Default: the chart creates <release>-mysql with random
  # passwords, and keeps it on uninstall because the servers still use them.
  existingSecret: null
  # Hosts in a group's spec that the controllers may connect to: names, patterns, addresses and networks, or "*" for any
  # host. Default: the Services in the groups' namespace, or in all namespaces with allNamespaces. A list here replaces
  # the default.
  allowedHosts: null
  # Hosts to allow in addition: external MySQL servers and caches, and the name servers in spec.dns.rfc2136.
  moreAllowedHosts: null
  tls:
    # disabled, required, verify-ca or verify-identity.
    mode: verify-identity
    # Secret with `ca.crt`, the CA of the server certificates. Default: a CA that this chart creates and the mysql-group
    # chart signs with.
    caSecret: null
    # Secret with `tls.crt` and `tls.key`: the controllers' client certificate, needed if the account `user` has REQUIRE
    # X509. Sets the configuration keys `mysql.tls.cert-file` and `key-file`.
    clientSecret: ""
  # How a replica verifies its source (configuration section `mysql.replication-tls`). The paths are on the MySQL hosts.
  replicationTls:
    # Same values as tls.mode. Default: tls.mode, or `required` if tls.caSecret is set without caFile, because a replica
    # then has no CA to verify against.
    mode: ""
    # Path of the CA certificate on the servers, such as /etc/mysql/ca.pem. Default: the path that the mysql-group chart
    # uses.
    caFile: ""
    # Client certificate and key, needed if the account `replicationUser` has REQUIRE X509.
    certFile: ""
    keyFile: ""

# Certificates for mutual TLS between controllers and sidecars, and the CA for the mysql-group chart's MySQL servers.
certificates:
  # Issue and renew the certificates with cert-manager. Otherwise the chart creates them once, valid for ten years, and keeps
  # them. If you enable this later, a CA that Helm created is kept because servers and controllers trust it:
  # cert-manager signs with that CA but does not renew it.
  certManager: null
  # Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must be issued for controller.bloodraven. Default:
  # generated.
  existingSecret: ""

# Names of the Secrets that the dragonfly promoter and the publisher may read. Default: none.
readableSecrets:
  # Secrets referenced in spec.dragonfly.auth. The mysql-group chart grants access to its own Secret.
  caches: null
  # Secrets referenced in spec.dns.rfc2136.
  dnsKeys: null
# Allow the publisher to taint nodes, for groups with spec.sites[].taintNodeSelector. Requires permission to create
# ClusterRoles.
nodeTaints: null
# Names of the groups whose node taints the controllers and NATS tolerate, so that they do not all move to the primary's
# site. Default: with nodeTaints, they tolerate every NoExecute taint, but still leave a failed node after five minutes.
nodeTaintGroups: []

# Existing NATS servers, used when nats.enabled is false.
bus:
  # Such as nats://nats.messaging:4222 or tls://…
  urls: []
  # One NATS user shared by all controllers. Leave it empty to use the per-controller users in k8s/nats/permissions.conf
  # (bloodraven-fencer, …).
  user: ""
  # Secret with the key `password` if `user` is set, otherwise with one key per controller: admission,
  # dragonfly-promoter, fencer, lag-watcher, promoter, publisher, status-writer and topology-manager. Default: connect
  # without authentication.
  existingSecret: ""
  # Secret with the key `ca.crt`, for servers whose CA is not in the image's trust store. With it, TLS is required.
  caSecret: ""

# The NATS servers installed with this release: three, or one without highAvailability.
nats:
  enabled: true
  # TLS for clients and between the servers: true, false or auto. auto keeps the setting of running servers, and is true
  # for a new release. After a change, delete all NATS pods at once. Writes continue
  # meanwhile, but no failover starts.
  tls: auto
  # Secret with the per-controller keys listed under bus.existingSecret, plus `kubectl-bloodraven` and `routes-password`
  # (authentication between the servers). Use only letters and digits in the passwords. Default: the chart creates
  # <release>-nats once.
  # After changing a password: kubectl rollout restart statefulset <release>-nats
  # Do not change `routes-password`: servers with different values cannot connect to each other, so the restart stalls
  # at the first pod.
  existingSecret: null
  image:
    repository: nats
    tag: 2.15-alpine
    digest: ""
    pullPolicy: IfNotPresent
  storage:
    # If disabled, messages are lost with the pods. Runs still resume from the group's record, but `kubectl bloodraven
    # runs` loses its history. StatefulSet volume templates are immutable: before upgrading with different values here,
    # run `kubectl delete statefulset <release>-nats`, which also deletes the history.
    enabled: true
    size: 1Gi
    # Default: the cluster's default StorageClass.
    className: ""
  resources:
    requests:
      cpu: 20m
      memory: 64Mi
    limits:
      memory: 512Mi
  # Like the top-level values of the same names, for the NATS pods.
  podLabels: {}
  podAnnotations: {}
  topologySpreadConstraints: []
  affinity: {}
  # These three default to the top-level values.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

networkPolicies:
  # Allow only the controllers to reach NATS, and only metrics scrapes and probes to reach the controllers. Egress from
  # controllers and sidecars is never restricted, because the write lease depends on the API server. Required in
  # default-deny namespaces. Default: true for a new release, and an installed one keeps its setting.
  enabled: null
  # NetworkPolicyPeers that may scrape metrics. Default: all clients.
  metricsFrom: []
  # Additional NetworkPolicyPeers that may reach NATS, such as a pod that runs `kubectl bloodraven runs`.
  busFrom: []

# For the Prometheus operator.
serviceMonitor:
  enabled: null
  interval: 15s
  labels: {}
prometheusRule:
  enabled: null
  labels: {}
  # URL of the runbook (k8s/runbook.md). The alert name is appended in lowercase as the anchor. A released chart has the URL
  # of its release. Without one, each alert has the command that prints its section instead of a link.
  runbookUrl: ""
  # When MysqlBackupTooOld and MysqlBackupVerificationTooOld fire. The defaults suit daily schedules.
  maxBackupAgeHours: 36
  maxVerificationAgeHours: 72
# A ConfigMap that Grafana's sidecar picks up.
grafanaDashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
