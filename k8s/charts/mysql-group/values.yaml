# Every value with its default. `helm upgrade --install` refuses a value that is not here or has another type (values.schema.json).

# The group's name. Default: the release's. It cannot be changed later.
group: ""

# The sites: at least two that can be primary (PrimaryCandidate); DisasterRecovery keeps a copy, ReadOnly serves readers. A site can be added
# anywhere and never removed or renamed. Each may have `nodeSelector`, `tolerations` and `lbIP` (the address of the DNS record while it is primary).
sites:
  - name: iad
    role: PrimaryCandidate
  - name: pdx
    role: PrimaryCandidate
  - name: ord
    role: DisasterRecovery

# The site that takes writes first. Default: the first PrimaryCandidate. It counts until the first failover.
firstPrimary: ""

# Further fields of the MysqlFailoverGroup's spec, such as `durability: SemiSync`. See k8s/docs/spec.md.
spec: {}

# The release of the chart bloodraven that looks after this namespace: its Secrets have the controllers' accounts and the authorities.
controllers:
  release: bloodraven
  # Default: the release's own namespace. Elsewhere, copy its Secret with the accounts here, and name that in mysqlSecret.
  namespace: ""
  # A Secret in this namespace with `password` and `replication-password`. Default: <release>-mysql.
  mysqlSecret: ""
  mysqlUser: bloodraven
  replicationUser: replication

mysql:
  # MySQL 8.4 LTS or 9.x: the official image, or any with mysqld, mysqladmin and /bin/sh.
  image:
    repository: mysql
    tag: "8.4"
    digest: ""
    pullPolicy: IfNotPresent
  # Who owns the data: `mysql` of the official image.
  uid: 999
  # Lines of [mysqld], such as `innodb_buffer_pool_size: 4G`.
  settings: {}
  resources:
    requests:
      cpu: 250m
      memory: 1Gi
    limits:
      memory: 2Gi
  # Kubernetes never changes the volumes of a StatefulSet. When they are to grow, in a class with allowVolumeExpansion: enlarge the claim of each
  # site, delete its StatefulSet without the pod, and upgrade with the same size. The servers run on.
  #   kubectl patch pvc data-mysql-<group>-<site>-0 --patch '{"spec": {"resources": {"requests": {"storage": "20Gi"}}}}'
  #   kubectl delete statefulset mysql-<group>-<site> --cascade=orphan
  storage:
    size: 10Gi
    # Default: the cluster's default class.
    className: ""
    # Deletes the data when the release is uninstalled.
    deleteWithRelease: false
  # How long mysqld may take to stop.
  terminationGracePeriodSeconds: 120

# The passwords of the servers' own accounts and of the application's.
accounts:
  # A Secret with the keys `root-password`, `fence-password` and `app-password`. Default: the chart makes mysql-<group>-accounts once. `helm template`
  # and Argo CD cannot see that one and would replace it each time: name a Secret there.
  existingSecret: ""

# A database and an account for the application, made with the first start. Its password is `app-password` above; later on it is changed in MySQL.
application:
  database: app
  user: app

sidecar:
  # The image of the chart bloodraven.
  image:
    repository: bloodraven
    tag: ""
    digest: ""
    pullPolicy: IfNotPresent
  # Any key of its configuration but passwords; see k8s/docs/configuration.md.
  settings: {}
  resources:
    requests:
      cpu: 20m
      memory: 32Mi
    limits:
      memory: 128Mi
imagePullSecrets: []

certificates:
  # Lets cert-manager make and renew them, by the issuers of the release in controllers.release. Set it there too. Without it Helm makes them
  # once, for ten years, and keeps them. Issuers sign in their own namespace alone, so this is refused with controllers.namespace elsewhere.
  certManager: false

# A cache beside MySQL, whose master moves with the primary.
cache:
  enabled: false
  # valkey or dragonfly. The engines do not read each other's files, so a change loses all sessions.
  engine: valkey
  # A Secret with the key `password`. Default: the chart makes mysql-<group>-cache once; see accounts.existingSecret.
  existingSecret: ""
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
    # The time to write the snapshot at shutdown. Raise it with maxMemory: if all caches stop at once, an incomplete snapshot loses sessions.
    terminationGracePeriodSeconds: 60
    # More flags, such as --snapshot_cron=*/5 * * * *.
    extraArgs: []
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 512Mi
  # It grows as mysql.storage does: the claims are data-cache-<group>-<site>-0, the StatefulSets cache-<group>-<site>.
  storage:
    size: 1Gi
    className: ""

networkPolicies:
  # For namespaces that refuse what no policy allows: lets every client reach the ports of servers, sidecars and caches, and these reach everything.
  # Set it for the chart bloodraven too.
  enabled: false

# The sidecars' metrics, for the Prometheus operator. Two alerts of the chart bloodraven need them.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

podAnnotations: {}
priorityClassName: ""
