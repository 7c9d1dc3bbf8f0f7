# All values and their defaults. `helm upgrade --install` rejects unknown values and wrong types (values.schema.json).
# null means off or empty. If an installed release has set such a value, an upgrade must set it again, or turn it off explicitly.

# Name of the group. Default: the release name. Cannot be changed later.
group: ""

# The sites. One is enough for development, and a failover needs two. You can add a site at any position, and remove one after `kubectl bloodraven retire`, but never
# rename one. Each site may have:
#   role: PrimaryCandidate (can become primary; at least two of several), DisasterRecovery (keeps a copy of the data) or ReadOnly (serves
#     reads). Default: the installed site's role, and PrimaryCandidate for a new site.
#   nodeSelector, tolerations, affinity: where its server and cache run, in addition to the values of the same names below.
#   settings: MySQL options that override mysql.settings. The chart quotes them, so add no quotes of their own.
#   resources: replaces mysql.resources.
#   lbIP: the DNS record's address while the site is primary.
#   taintNodeSelector: the labels of the nodes that applications must leave while the site is not primary. Needs
#     nodeTaints=true in the bloodraven chart; see k8s/docs/3-applications/connecting.md.
sites:
  - name: iad
  - name: pdx
  - name: ord

# The initial primary. Default: the first PrimaryCandidate. Ignored after the first failover.
firstPrimary: ""

# Further fields of the MysqlFailoverGroup's spec; see k8s/docs/6-reference/spec.md. By default no automatic failover loses a write.
# An upgrade keeps the installed durability, semiSync.waitCount, semiSync.minWaitCount, replication.rejoin and
# replication.maxDataLossSeconds if they are omitted here, and prints the command that resets each.
# `source: {host: …}` makes the group a standby; its Secret is mysql-<group>-source by default. See k8s/docs/2-set-up/migration.md.
spec: {}

# What the group does not share with the controllers' other groups: true, false or auto. auto keeps the setting of an
# installed group, and is true for a new one.
isolation:
  # Its own passwords for the controllers' and the replication account, in mysql-<group>-controllers. An installed
  # group starts with copies of the shared ones; rotate them as k8s/docs/2-set-up/security.md describes.
  accounts: auto
  # Its own CA, so that installing it needs no Secret of the bloodraven release. Needs accounts. Cannot be changed later.
  certificates: auto

# The bloodraven release that manages this namespace.
controllers:
  release: bloodraven
  # Default: this release's namespace.
  namespace: ""
  # A Secret in this namespace with `password` and `replication-password`. With isolation.accounts, it replaces the
  # generated one, and needs the label bloodraven.shipstream.io/credentials-for=<group>, and the keys `username` and
  # `replication-username` if you change the names below. Without, it is that release's Secret or a copy of it; the
  # default is then <release>-mysql.
  mysqlSecret: null
  mysqlUser: bloodraven
  replicationUser: replication
  # Create these two accounts, and those of the proxy and of `verify`, with REQUIRE SSL. Turn it off only if the controllers or the
  # replicas have the TLS mode `disabled`.
  requireTls: true

mysql:
  # MySQL 8.4 LTS or 9.x: the official image, or any with mysqld, mysqladmin, coreutils and /bin/sh. Empty time zone tables are
  # filled from the image when a server starts. Without /usr/share/zoneinfo and mysql_tzinfo_to_sql, they get only UTC.
  image:
    repository: mysql
    tag: "8.4"
    digest: ""
    pullPolicy: IfNotPresent
  # User and group ID of mysqld and the sidecar, and owner of the data files: the `mysql` user in the official image.
  # With null, the servers' pods have no IDs, as with omitUserIds.
  uid: 999
  # Options for the [mysqld] section, such as `max_connections: 500`. Binary logs share the data volume. They are kept
  # for 30 days (`binlog_expire_logs_seconds`) or as long as they fit, unless `spec.binaryLogs.autoPurge` is false.
  settings: null
  # Added to the containers of mysqld and of its initialization. The backup Jobs get TZ too.
  extraEnv: []
  extraVolumeMounts: []
  # The buffer pool, the redo log and max_connections follow the memory limit, unless you set them; see k8s/docs/4-operate/settings.md. In
  # production, request as much as the limit, so that a node under memory pressure does not evict the server.
  resources:
    requests:
      cpu: 200m
      memory: 1Gi
    limits:
      memory: 2Gi
  storage:
    # A larger size expands the volumes, if their StorageClass allows that; see k8s/docs/5-troubleshooting/full-disk.md.
    size: 10Gi
    # With a maximum, such as 100Gi, the volumes also grow before they fill.
    maxSize: null
    # Default: the cluster's default StorageClass.
    className: ""
    # Deletes the data when the release is uninstalled.
    deleteWithRelease: false
  # How long a pod may take to stop: up to 60 s to move the primary, and the rest for mysqld to shut down.
  terminationGracePeriodSeconds: 120

encryption:
  # A Secret with the entries key-1, key-2 and so on. The newest encrypts tables and the redo, undo and binary logs. Keep a copy
  # outside the cluster. This cannot be turned off again; see k8s/docs/2-set-up/encryption.md.
  keySecret: ""

# The passwords of the servers' local accounts and of the application account, and further databases and accounts.
accounts:
  # Secret with the keys `root-password`, `fence-password` and `app-password`, and `proxy-password`, `verify-password`
  # and `exporter-password` if you enable those.
  # Default: the chart creates mysql-<group>-accounts once.
  existingSecret: null
  # Also reset the controllers' and the replication password from their Secret whenever a server starts. Use it only to
  # recover from a lost Secret: an outdated one would lock the controllers out.
  resetPasswords: false
  # The databases to create, such as [reports]. None is ever dropped.
  databases: []
  # The accounts to create. A removed grant is revoked, and a removed account is locked; see k8s/docs/3-applications/accounts.md.
  #   - name: reporter
  #     passwordSecret: orders-reporter
  #     grants:
  #       - {database: reports, privileges: [SELECT]}
  users: null
  # How long an account's previous password works after its Secret has changed.
  passwordGracePeriod: 24h
  # Such as --timeout=30m.
  extraArgs: []

# Database and account for the application, created on first start. The initial password is `app-password` above; make
# later changes in MySQL.
application:
  database: app
  user: app
  # Refuse every connection without TLS (require_secure_transport). An installed group needs a rollout.
  requireTls: null

sidecar:
  # The same image as in the bloodraven chart.
  image:
    repository: bloodraven
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
  # Any sidecar configuration key except passwords; see k8s/docs/6-reference/configuration.md.
  settings: {}
  # The CPU request is several times the usage, because it sets the sidecar's share of a busy node. A primary whose sidecar cannot
  # renew the write lease is fenced.
  resources:
    requests:
      cpu: 70m
      memory: 32Mi
    limits:
      memory: 128Mi
imagePullSecrets: []

# Leave runAsUser, runAsGroup and fsGroup out of all pods, for platforms that assign them, such as OpenShift. See
# k8s/docs/6-reference/security.md.
omitUserIds: false

certificates:
  # Issue and renew the certificates with cert-manager. Otherwise the chart creates them once, valid for ten years, and keeps
  # them. Without isolation.certificates, this uses the Issuers of controllers.release, which must have it enabled too
  # and be in the same namespace.
  certManager: null

# An optional cache whose master fails over together with the MySQL primary.
cache:
  enabled: null
  # valkey or dragonfly. Their data files are incompatible, so switching engines loses all sessions.
  engine: valkey
  # A Secret with the keys `password`, for the controllers, and `app-password`, for the applications' user bloodraven-app. Default: the
  # chart creates mysql-<group>-cache once.
  existingSecret: null
  # Valkey's image.
  image:
    repository: valkey/valkey
    tag: "9"
    digest: ""
    pullPolicy: IfNotPresent
  dragonfly:
    # v1.37 or later.
    image:
      repository: docker.dragonflydb.io/dragonflydb/dragonfly
      tag: v1.40.1
      digest: ""
      pullPolicy: IfNotPresent
    threads: 1
    # In MiB: at least 256 for each thread, and well below resources.limits.memory.
    maxMemory: 384
    # The time to write the snapshot at shutdown. Raise it with maxMemory: if all caches stop at once, an incomplete
    # snapshot loses sessions.
    terminationGracePeriodSeconds: 60
    # Additional flags, such as --snapshot_cron=*/5 * * * *.
    extraArgs: []
  # Valkey's maxmemory is three quarters of the memory limit. Beyond that it refuses writes, and evicts nothing.
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 512Mi
  storage:
    # A larger size expands the volumes; see k8s/docs/5-troubleshooting/full-disk.md.
    size: 1Gi
    className: ""
  # Like the top-level values of the same names, for the caches' pods.
  topologySpreadConstraints: []
  affinity: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}

# An optional proxy behind the Service mysql-<group>-proxy. Its clients get no errors in a planned failover; see
# k8s/docs/3-applications/proxy.md. It uses sidecar.image. In an existing group, run `kubectl bloodraven rollout` after enabling it,
# because the servers create its account when they start.
proxy:
  enabled: null
  replicas: 2
  # Any proxy configuration key except passwords, such as `proxy.hold-timeout: 60s`; see k8s/docs/6-reference/configuration.md.
  settings: {}
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
    limits:
      memory: 1Gi
  # How long pools get to replace their connections to a terminating pod; see k8s/docs/3-applications/proxy.md.
  terminationGracePeriodSeconds: 30
  # Like the top-level values of the same names, for the proxies' pods.
  topologySpreadConstraints: []
  affinity: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}

# The Services for applications. Each may have annotations, type, loadBalancerClass, loadBalancerSourceRanges and
# externalTrafficPolicy.
services:
  primary: {}
  replicas: {}
  proxy: {}

rollout:
  # Run `kubectl bloodraven rollout` in a Helm hook after each upgrade or rollback; see k8s/docs/4-operate/maintenance.md. Default: true for a
  # new group, and an installed one keeps its setting.
  afterUpgrade: null
  # Such as --timeout=30m.
  extraArgs: []

sql:
  # A Secret whose keys are SQL files. A hook applies them as root on the primary after each install and upgrade, in the order
  # of their names, so the statements must be repeatable; see k8s/docs/3-applications/accounts.md.
  existingSecret: ""
  # Such as --timeout=30m.
  extraArgs: []

verify:
  # When to compare the sites' data, such as "0 3 * * 0"; see k8s/docs/4-operate/sites.md. An existing group needs a rollout, because
  # the servers create the account when they start.
  schedule: null
  # Such as --load=20 or --ignore=app.scratch.
  extraArgs: []

# Encrypted base backups and a continuous archive of the binary log, for point-in-time restores; see k8s/docs/2-set-up/backup.md.
# Enabling them restarts no server. The archiver may create Jobs in the namespace; see k8s/docs/6-reference/security.md.
backup:
  enabled: null
  # s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, or file:///backups/<directory> with existingClaim. Give
  # each group its own prefix.
  url: ""
  # A Secret whose entry `key` has the encryption key. Keep a copy outside the cluster: nothing can be restored without it.
  #   age-keygen --output backup.key        # or: bloodraven-backup keygen > backup.key
  #   kubectl create secret generic orders-backup-key --from-file=key=backup.key
  keySecret: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, with GOOGLE_SERVICE_ACCOUNT_KEY, or with
  # AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY. Restart the Deployment archiver-<group> after you change it.
  credentialsSecret: ""
  # Get the credentials from the platform instead, for the ServiceAccount archiver-<group>.
  workloadIdentity: false
  # Such as eks.amazonaws.com/role-arn.
  serviceAccountAnnotations: {}
  # The region of an S3 bucket.
  region: ""
  # The URL of a storage server other than the provider's, and a Secret with its CA in `ca.crt`.
  endpoint: ""
  caSecret: ""
  # A PersistentVolumeClaim to mount at /backups. It must be ReadWriteMany, unless nodeSelector selects a single node. Give
  # its volume the reclaim policy Retain, or the archive is deleted with the namespace.
  existingClaim: ""
  # For how many days every point stays restorable. Default: the value with which the archive was last written, or 7.
  retentionDays: null
  # The tables, such as shop.visits, whose rows a backup may leave out if they are damaged on two sites.
  acceptDamaged: []
  # When to take a base backup, and when to test a restore on a scratch server; "" means never. For longer intervals, also
  # raise prometheusRule.maxBackupAgeHours and maxVerificationAgeHours in the bloodraven chart.
  schedule: "0 2 * * *"
  verificationSchedule: "0 14 * * *"
  # Of the archiver, which uses sidecar.image.
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 512Mi
  # Each backup, verification and restore runs a scratch server in a Job, with mysql.image.
  jobs:
    # Each Job needs room for a copy of the data. With a size, it gets a volume of its own; without, it uses the node's disk,
    # and fails when less than 12 % of that is free.
    storage:
      size: ""
      className: ""
    # Such as --clone-max-data-bandwidth=100 (MiB/s) to spare the donor.
    mysqldOptions: []
    # The buffer pool of a replay follows the memory limit, and its appliers the CPUs.
    resources:
      requests:
        cpu: 100m
        memory: 1Gi
      limits:
        memory: 2Gi
    # The Jobs use the ServiceAccount backup-worker-<group>, which cannot create Jobs. With workloadIdentity they do so only if
    # you set this, after the platform trusts that account too.
    ownIdentity: false
    # How long a finished Job keeps its log and its volume.
    ttlSecondsAfterFinished: 3600
  # The remaining values apply to the archiver and its Jobs. Variables can set the keys of k8s/docs/6-reference/configuration.md.
  extraEnv: []
  affinity: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}

# The Prometheus exporter for MySQL, v0.15 or later, on port 9104 of each site's Service. serviceMonitor scrapes it too.
exporter:
  enabled: false
  image:
    repository: prom/mysqld-exporter
    tag: v0.17.2
    digest: ""
    pullPolicy: IfNotPresent
  extraArgs: []
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 128Mi

# Added to the servers' pods. The containers share a process namespace, so one that runs as mysql.uid, as they do by
# default, can read the others' Secrets. The init containers run first.
extraContainers: []
extraInitContainers: []
extraVolumes: []

networkPolicies:
  # Allow only the group's servers and the controllers to reach the sidecars and, with isolation.accounts, MySQL's admin
  # port. All clients may reach the server, proxy and cache ports, and those of extraContainers. Egress is not restricted. Required in
  # default-deny namespaces. Default: true for a new group, and an installed one keeps its setting.
  enabled: null
  # Additional NetworkPolicyPeers that may reach those two ports.
  peersFrom: []
  # NetworkPolicyPeers that may reach port 8080 of the sidecars, proxies and archiver, and the exporter. Default: all clients.
  metricsFrom: []

# Scrape the sidecars, proxies and archiver with the Prometheus operator. Some of the bloodraven chart's alerts need them.
serviceMonitor:
  enabled: null
  interval: 15s
  labels: {}

# Scheduling and metadata of the servers' pods. The caches have their own values under `cache`.
# Replaces the default, which prefers different zones (topology.kubernetes.io/zone) but never leaves a pod pending. A
# constraint without a labelSelector selects the group's servers. Use DoNotSchedule only if the existing volumes are
# in different zones.
topologySpreadConstraints: []
# A podAntiAffinity replaces the default, which prefers different nodes. A site's nodeAffinity, podAffinity or
# podAntiAffinity replaces the one here.
affinity: {}
nodeSelector: {}
# The group's own node taint is always tolerated.
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
