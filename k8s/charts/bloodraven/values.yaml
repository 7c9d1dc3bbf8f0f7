# Every value with its default. `helm upgrade --install` refuses a value that is not here or has another type (values.schema.json).

# One image has all programs, each at /usr/bin/<its name>.
image:
  repository: bloodraven
  # Default: the chart's appVersion.
  tag: ""
  # sha256:…; counts more than the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The namespace whose groups are looked after. Default: the release's own.
groupsNamespace: ""
# Looks after the groups of every namespace, by ClusterRoles in place of Roles. A user who may edit a group can then send the controllers'
# MySQL account to any host: see "Who is trusted with what" in k8s/README.md.
allNamespaces: false

crds:
  # Installs and upgrades the definition of MysqlFailoverGroup. It stays when the release is uninstalled, and your groups with it.
  # One that another release or `kubectl apply` has made is left alone.
  install: true
  # Says what follows to a user who deletes a group or the definition (Kubernetes 1.30 or later). It comes with the definition, and needs the right to
  # make a ValidatingAdmissionPolicy.
  deletionWarnings: true
  # The DNSEndpoint of external-dns too. external-dns usually brings it itself.
  dnsEndpoint: false

replicas: 2
resources:
  requests:
    cpu: 20m
    memory: 48Mi
  limits:
    memory: 256Mi

# Keeps the replicas of one program on different nodes: `preferred`, `required` or `none`.
antiAffinity: preferred
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# Any key of the programs' configuration but passwords, such as `leader.lease-duration: 10s`. `bloodraven-fencer --print-config` shows them all.
settings: {}

# One program's own keys, resources and replicas, by its name without `bloodraven-`. For instance:
#   topology-manager:
#     settings:
#       log.filter: info,bloodraven_topology_manager=debug
#     resources:
#       limits:
#         memory: 512Mi
programs: {}

# Accounts on the MySQL servers of all groups.
mysql:
  user: bloodraven
  replicationUser: replication
  # A Secret with the keys `password` and `replication-password`. Default: the chart makes one named <release>-mysql with random passwords,
  # and keeps it when the release is uninstalled, since the servers still have them.
  existingSecret: ""
  # Where the programs may connect to when a group's spec says so: names, patterns, addresses and networks, or "*" for every host. Default:
  # the Services of the groups' namespace, or of all of them with allNamespaces. A list here stands in place of these.
  allowedHosts: []
  # Further ones beside those: servers and caches elsewhere, and the name servers of spec.dns.rfc2136.
  moreAllowedHosts: []
  tls:
    # disabled, required, verify-ca or verify-identity.
    mode: verify-identity
    # A Secret with `ca.crt`, the authority of the servers' certificates. Default: an authority that the chart makes and that
    # the chart mysql-group signs with.
    caSecret: ""
    # A Secret with `tls.crt` and `tls.key`, which the programs show to servers whose account `user` has REQUIRE X509
    # (`mysql.tls.cert-file` and `key-file` of their configuration).
    clientSecret: ""
  # How a follower checks the source that it is pointed at (`mysql.replication-tls` of the programs' configuration). The paths are those on the
  # hosts of the MySQL servers.
  replicationTls:
    # As tls.mode. Default: the same as there; `required` with tls.caSecret and without caFile, since a follower cannot check anything then.
    mode: ""
    # Where the servers have the authority of each other's certificates, such as /etc/mysql/ca.pem. Default: where the chart mysql-group puts it.
    caFile: ""
    # A certificate and its key, where the account `replicationUser` has REQUIRE X509.
    certFile: ""
    keyFile: ""

# By which controllers and sidecars know each other, and the authority of the MySQL servers of the chart mysql-group.
certificates:
  # Lets cert-manager make and renew them. Without it Helm makes them once, for ten years, and keeps them. An authority that Helm has made stays when
  # this is set later on, since servers and controllers know it: cert-manager signs by it, and does not renew it.
  certManager: false
  # A Secret with `tls.crt`, `tls.key` and `ca.crt`; the certificate carries the name controller.bloodraven. Default: made.
  existingSecret: ""

# The rights of the dragonfly promoter and the publisher to read Secrets: by name, and none by default.
readableSecrets:
  # Those that groups name in spec.dragonfly.auth. The chart mysql-group grants this right for its own.
  caches: []
  # Those that groups name in spec.dns.rfc2136.
  dnsKeys: []
# Lets the publisher taint nodes, for groups with spec.sites[].taintNodeSelector. Needs the right to make ClusterRoles.
nodeTaints: false

# Servers that are there already, when nats.enabled is false.
bus:
  # Such as nats://nats.messaging:4222 or tls://…
  urls: []
  # One login for all programs. Leave it empty for the users of k8s/nats/permissions.conf, where each program has its own: bloodraven-fencer, …
  user: ""
  # A Secret with the key `password` for `user`, or else with a key for each program's own password: admission, dragonfly-promoter, fencer,
  # lag-watcher, promoter, publisher, status-writer and topology-manager. Default: the servers ask for no login.
  existingSecret: ""
  # A Secret with the key `ca.crt`, for tls:// servers whose authority the image does not know.
  caSecret: ""

# Three NATS servers of this release's own.
nats:
  enabled: true
  # A Secret with the keys of bus.existingSecret for each program, `kubectl-bloodraven`, and `routes-password`, by which the servers know each
  # other: all of letters and digits. Default: the chart makes <release>-nats once. `helm template` and Argo CD cannot see that one and would replace it each
  # time: name a Secret there. After a change: kubectl rollout restart statefulset <release>-nats. Leave `routes-password` as it is: servers with
  # different ones do not find each other, and the restart stops at the first.
  existingSecret: ""
  image:
    repository: nats
    tag: 2.12-alpine
    digest: ""
    pullPolicy: IfNotPresent
  storage:
    # Without it messages live in the pods. Runs go on from the group's record, but `kubectl bloodraven runs` forgets. Kubernetes never changes the
    # volumes of a StatefulSet: before an upgrade with other values here, `kubectl delete statefulset <release>-nats`, which forgets as well.
    enabled: true
    size: 1Gi
    # Default: the cluster's default class.
    className: ""
  resources:
    requests:
      cpu: 20m
      memory: 64Mi
    limits:
      memory: 512Mi

networkPolicies:
  # Lets only these programs reach NATS, and only metrics and probes reach the programs. What the programs and the sidecars reach
  # is never restricted: the write lease depends on the API server. Namespaces that refuse what no policy allows need it, for the chart mysql-group too.
  enabled: false
  # Who may read metrics, as NetworkPolicyPeers. Default: every client.
  metricsFrom: []
  # Who else may reach NATS, as NetworkPolicyPeers: `kubectl bloodraven runs` in a pod, for instance.
  busFrom: []

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
  # Where your people read the runbook (k8s/runbook.md). The alert's name in small letters is appended as anchor.
  runbookUrl: k8s/runbook.md
# A ConfigMap that Grafana's sidecar picks up.
grafanaDashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
