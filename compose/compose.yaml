# Bloodraven with three MySQL sites, on one machine. See README.md in this directory.
#
#   setup ─► control plane, NATS, MySQL ─► prepare ─► sidecars ─► open ─► controllers, orders-primary, proxy ─► client
#
# Each site has its own network. The "sites" network connects the sites, the controllers and the Service.

# Settings shared by all containers of the production image, which is always built locally.
#
# Only one service builds each image, because Compose v2 fails when several build the same tag: `version` builds the
# production image, and `setup` the tools image. All other users of an image depend on its builder, directly or not.
# Otherwise docker-compose 1.29, which ignores `pull_policy`, would try to pull the image.
x-program: &program
  image: ${BLOODRAVEN_IMAGE:-bloodraven:dev}
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  # Most images here have no tool for health checks, so `setup` copies a probe binary and its libraries to the `probe`
  # volume. `ld.so` loads the binary with those libraries. If it needs none, as in a release build, `ld.so` is the
  # binary itself.
  healthcheck:
    test: [CMD, /probe/ld.so, --library-path, /probe, /probe/bloodraven-compose, ready]
    interval: 20s
    timeout: 10s

# Helper services and test clients, which are not in the production image.
x-tool: &tool
  <<: *program
  image: ${BLOODRAVEN_TOOLS_IMAGE:-bloodraven:dev-tools}
  healthcheck: { disable: true }

# Jobs that run once per start. They wait for their servers themselves, which is faster than using health checks.
x-once: &once
  <<: *tool
  restart: "no"
  user: "0:0"

# Holds a site's network and PID namespaces.
x-host: &host
  <<: *tool
  command: [bloodraven-compose, host]
  init: true
  depends_on: { setup: { condition: service_started } }

x-mysql: &mysql
  image: ${MYSQL_IMAGE:-mysql:9.7}
  restart: unless-stopped
  stop_grace_period: 30s
  environment:
    # root can connect only through the server's Unix socket.
    MYSQL_ALLOW_EMPTY_PASSWORD: "yes"
    MYSQL_ROOT_HOST: localhost
    MYSQL_INITDB_SKIP_TZINFO: "yes"
    # Keeps a shutdown from confirming commits that no replica has received.
    LD_PRELOAD: /run/bloodraven/libbloodraven_shutdown.so
    BLOODRAVEN_SHUTDOWN_PASSWORD_FILE: /run/bloodraven/mysql-password
  depends_on: { setup: { condition: service_completed_successfully } }
  # Check over TCP: while the image initializes its data, the server listens only on the Unix socket.
  healthcheck: { test: [CMD, mysqladmin, --host=127.0.0.1, --user=nobody, ping], interval: 20s, timeout: 10s }

x-sidecar: &sidecar
  <<: *program
  command: [bloodraven-sidecar]
  # Run as the mysqld user, which can read the server's files and kill its process.
  user: "999:999"
  depends_on:
    prepare: { condition: service_completed_successfully }
    version: { condition: service_completed_successfully }

x-beside: &beside
  BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/kubeconfig
  BLOODRAVEN_KUBERNETES__NAMESPACE: default
  BLOODRAVEN_MYSQL__USER: fence
  BLOODRAVEN_MYSQL__PASSWORD_FILE: /run/bloodraven/mysql-password
  BLOODRAVEN_SIDECAR__GROUP: orders
  BLOODRAVEN_SIDECAR__SOCKET: /run/mysqld/mysqld.sock
  BLOODRAVEN_SIDECAR__PID_FILE: /run/mysqld/mysqld.pid
  BLOODRAVEN_SIDECAR__BINLOG_INDEX: /var/lib/mysql/binlog.index
  BLOODRAVEN_SIDECAR__CERTIFICATE: /run/bloodraven/sidecar.crt
  BLOODRAVEN_SIDECAR__KEY: /run/bloodraven/sidecar.key
  BLOODRAVEN_SIDECAR__AUTHORITY: /run/bloodraven/ca.crt
  BLOODRAVEN_SIDECAR__STATE_DIR: /run/bloodraven/state

x-controller: &controller
  <<: *program
  networks: [sites]
  volumes: ["controllers:/run/bloodraven:ro", "probe:/probe:ro"]
  depends_on: { open: { condition: service_completed_successfully } }

x-settings: &settings
  BLOODRAVEN_BUS__URLS: nats://nats-1:4222,nats://nats-2:4222,nats://nats-3:4222
  BLOODRAVEN_BUS__USER: bloodraven
  BLOODRAVEN_BUS__PASSWORD_FILE: /run/bloodraven/nats-password
  BLOODRAVEN_KUBERNETES__NAMESPACE: default
  BLOODRAVEN_LEADER__NAMESPACE: bloodraven-system
  # With a single replica no standby waits for this lease to expire, and a long lease tolerates a busy machine.
  BLOODRAVEN_LEADER__LEASE_DURATION: 30s
  BLOODRAVEN_MYSQL__PASSWORD_FILE: /run/bloodraven/mysql-password
  BLOODRAVEN_MYSQL__REPLICATION_PASSWORD_FILE: /run/bloodraven/replication-password

x-valkey: &valkey
  image: ${VALKEY_IMAGE:-valkey/valkey:9.1}
  restart: unless-stopped
  healthcheck: { test: [CMD, valkey-cli, ping], interval: 20s, timeout: 10s }
  # Started only if listed in COMPOSE_PROFILES in .env.
  profiles: [valkey, observability]
  depends_on: { setup: { condition: service_completed_successfully } }

x-dragonfly: &dragonfly
  image: ${DRAGONFLY_IMAGE:-docker.dragonflydb.io/dragonflydb/dragonfly:v1.40.1}
  restart: unless-stopped
  profiles: [dragonfly]
  depends_on: { setup: { condition: service_completed_successfully } }

x-nats: &nats
  # The Go servers share CPUs with everything else, so they collect garbage less often.
  environment: &go { GOGC: "300" }
  image: ${NATS_IMAGE:-nats:2}
  restart: unless-stopped
  healthcheck:
    test: [CMD, /probe/ld.so, --library-path, /probe, /probe/bloodraven-compose, ready, "127.0.0.1:8222", "--path=/healthz?js-server-only=true"]
    interval: 20s
    timeout: 10s
  networks: [sites]
  depends_on: { setup: { condition: service_completed_successfully } }

services:
  # Builds the production image and logs its version.
  version:
    <<: *program
    build: { context: .., dockerfile: compose/Dockerfile, target: production }
    command: [bloodraven-sidecar, --version]
    restart: "no"
    healthcheck: { disable: true }
    network_mode: none

  # Generates passwords, keys and certificates, each in a volume for its consumer, and writes ./kubeconfig and
  # ./nats-url for you.
  setup:
    <<: *once
    build: { context: .., dockerfile: compose/Dockerfile, target: tools }
    command:
      - bloodraven-compose
      - setup
      - --site=iad
      - --site=pdx
      - --site=ord
      - --server=https://127.0.0.1:${API_PORT-16443}
      - --nats=127.0.0.1:${NATS_PORT-14222}
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    network_mode: none
    volumes:
      - ${BLOODRAVEN_FOLDER:-.}:/host
      - keys:/keys
      - control-plane:/out/control-plane
      - nats-keys:/out/nats
      - controllers:/out/controllers
      - sidecar-iad:/out/sidecar-iad
      - sidecar-pdx:/out/sidecar-pdx
      - sidecar-ord:/out/sidecar-ord
      - servers:/out/servers
      - caches:/out/caches
      - proxy:/out/proxy
      - backup:/out/backup
      - archive:/out/archive
      - client:/out/client
      - probe:/out/probe

  # The control plane: a Kubernetes API server without nodes.
  etcd:
    image: ${ETCD_IMAGE:-registry.k8s.io/etcd:3.6.5-0}
    entrypoint: [etcd]
    environment: *go
    command:
      - --data-dir=/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://etcd:2379
    restart: unless-stopped
    healthcheck:
      test: [CMD, /probe/ld.so, --library-path, /probe, /probe/bloodraven-compose, ready, "127.0.0.1:2379", --path=/health]
      interval: 20s
      timeout: 10s
    networks: [control-plane]
    volumes: ["etcd:/data", "probe:/probe:ro"]
  kube-apiserver:
    image: ${KUBE_APISERVER_IMAGE:-registry.k8s.io/kube-apiserver:v1.34.3}
    entrypoint: [kube-apiserver]
    environment: *go
    command:
      - --etcd-servers=http://etcd:2379
      - --secure-port=6443
      - --advertise-address=127.0.0.1
      - --endpoint-reconciler-type=none
      - --tls-cert-file=/keys/apiserver.crt
      - --tls-private-key-file=/keys/apiserver.key
      - --token-auth-file=/keys/tokens.csv
      - --authorization-mode=RBAC
      - --service-account-issuer=https://kubernetes.default.svc
      - --service-account-signing-key-file=/keys/service-accounts.key
      - --service-account-key-file=/keys/service-accounts.crt
      - --service-cluster-ip-range=10.0.0.0/24
      # Enable only the APIs that Bloodraven and kubectl use. The others would double the startup time.
      - "--runtime-config=api/all=false,api/v1=true,apiextensions.k8s.io/v1=true,apiregistration.k8s.io/v1=true,\
        authentication.k8s.io/v1=true,authorization.k8s.io/v1=true,coordination.k8s.io/v1=true,discovery.k8s.io/v1=true,\
        events.k8s.io/v1=true,networking.k8s.io/v1=true,rbac.authorization.k8s.io/v1=true"
      # Admission plugins that need a disabled API or a controller that does not run here.
      - "--disable-admission-plugins=CertificateApproval,CertificateSigning,CertificateSubjectRestriction,DefaultIngressClass,\
        DefaultStorageClass,DefaultTolerationSeconds,LimitRanger,MutatingAdmissionWebhook,PersistentVolumeClaimResize,Priority,\
        ResourceQuota,RuntimeClass,ServiceAccount,StorageObjectInUseProtection,TaintNodesByCondition,ValidatingAdmissionPolicy,\
        ValidatingAdmissionWebhook"
      - --enable-priority-and-fairness=false
    restart: unless-stopped
    healthcheck:
      test: [CMD, /probe/ld.so, --library-path, /probe, /probe/bloodraven-compose, ready, --kubeconfig=/keys/kubeconfig]
      interval: 20s
      timeout: 10s
    networks: [control-plane, sites]
    ports: ["127.0.0.1:${API_PORT-16443}:6443"]
    volumes: ["control-plane:/keys:ro", "probe:/probe:ro"]
    depends_on: { setup: { condition: service_completed_successfully }, etcd: { condition: service_started } }

  nats-1:
    <<: *nats
    command: [--config, /etc/nats/nats.conf, --name, nats-1]
    ports: ["127.0.0.1:${NATS_PORT-14222}:4222"]
    volumes: ["./nats.conf:/etc/nats/nats.conf:ro", "nats-keys:/etc/nats/keys:ro", "probe:/probe:ro", "nats-1:/data"]
  nats-2:
    <<: *nats
    command: [--config, /etc/nats/nats.conf, --name, nats-2]
    volumes: ["./nats.conf:/etc/nats/nats.conf:ro", "nats-keys:/etc/nats/keys:ro", "probe:/probe:ro", "nats-2:/data"]
  nats-3:
    <<: *nats
    command: [--config, /etc/nats/nats.conf, --name, nats-3]
    volumes: ["./nats.conf:/etc/nats/nats.conf:ro", "nats-keys:/etc/nats/keys:ro", "probe:/probe:ro", "nats-3:/data"]

  # The site iad: its network and PID namespaces, then its containers.
  iad:
    <<: *host
    hostname: iad
    networks: [sites, iad]
  mysql-iad:
    <<: *mysql
    command: [--server-id=1, --report-host=iad]
    network_mode: service:iad
    pid: service:iad
    volumes:
      - ./mysql.cnf:/etc/mysql/conf.d/bloodraven.cnf:ro
      - mysql-iad:/var/lib/mysql
      - socket-iad:/var/run/mysqld
      - servers:/run/bloodraven:ro
  sidecar-iad:
    <<: *sidecar
    environment: { <<: *beside, BLOODRAVEN_SIDECAR__SITE: iad }
    network_mode: service:iad
    pid: service:iad
    volumes: ["sidecar-iad:/run/bloodraven", "socket-iad:/run/mysqld", "mysql-iad:/var/lib/mysql:ro", "probe:/probe:ro"]
  valkey-iad:
    <<: *valkey
    command: [valkey-server, /run/caches/valkey.conf]
    network_mode: service:iad
    volumes: ["caches:/run/caches:ro"]
  dragonfly-iad:
    <<: *dragonfly
    command: [dragonfly, --logtostderr, --flagfile=/run/caches/dragonfly.flags, --proactor_threads=1, --maxmemory=256mb, --version_check=false]
    network_mode: service:iad
    volumes: ["caches:/run/caches:ro"]

  # The site pdx: its network and PID namespaces, then its containers.
  pdx:
    <<: *host
    hostname: pdx
    networks: [sites, pdx]
  mysql-pdx:
    <<: *mysql
    command: [--server-id=2, --report-host=pdx]
    network_mode: service:pdx
    pid: service:pdx
    volumes:
      - ./mysql.cnf:/etc/mysql/conf.d/bloodraven.cnf:ro
      - mysql-pdx:/var/lib/mysql
      - socket-pdx:/var/run/mysqld
      - servers:/run/bloodraven:ro
  sidecar-pdx:
    <<: *sidecar
    environment: { <<: *beside, BLOODRAVEN_SIDECAR__SITE: pdx }
    network_mode: service:pdx
    pid: service:pdx
    volumes: ["sidecar-pdx:/run/bloodraven", "socket-pdx:/run/mysqld", "mysql-pdx:/var/lib/mysql:ro", "probe:/probe:ro"]
  valkey-pdx:
    <<: *valkey
    command: [valkey-server, /run/caches/valkey.conf]
    network_mode: service:pdx
    volumes: ["caches:/run/caches:ro"]
  dragonfly-pdx:
    <<: *dragonfly
    command: [dragonfly, --logtostderr, --flagfile=/run/caches/dragonfly.flags, --proactor_threads=1, --maxmemory=256mb, --version_check=false]
    network_mode: service:pdx
    volumes: ["caches:/run/caches:ro"]

  # The site ord: its network and PID namespaces, then its containers.
  ord:
    <<: *host
    hostname: ord
    networks: [sites, ord]
  mysql-ord:
    <<: *mysql
    command: [--server-id=3, --report-host=ord]
    network_mode: service:ord
    pid: service:ord
    volumes:
      - ./mysql.cnf:/etc/mysql/conf.d/bloodraven.cnf:ro
      - mysql-ord:/var/lib/mysql
      - socket-ord:/var/run/mysqld
      - servers:/run/bloodraven:ro
  sidecar-ord:
    <<: *sidecar
    environment: { <<: *beside, BLOODRAVEN_SIDECAR__SITE: ord }
    network_mode: service:ord
    pid: service:ord
    volumes: ["sidecar-ord:/run/bloodraven", "socket-ord:/run/mysqld", "mysql-ord:/var/lib/mysql:ro", "probe:/probe:ro"]
  valkey-ord:
    <<: *valkey
    command: [valkey-server, /run/caches/valkey.conf]
    network_mode: service:ord
    volumes: ["caches:/run/caches:ro"]
  dragonfly-ord:
    <<: *dragonfly
    command: [dragonfly, --logtostderr, --flagfile=/run/caches/dragonfly.flags, --proactor_threads=1, --maxmemory=256mb, --version_check=false]
    network_mode: service:ord
    volumes: ["caches:/run/caches:ro"]

  # Sets up accounts, guards and replication on the empty servers, and creates the CRDs, RBAC, pods and the group.
  prepare:
    <<: *once
    command:
      - bloodraven-compose
      - prepare
      - --site=iad
      - --site=pdx
      - --site=ord
      - --manifests=/k8s/crds
      - --manifests=/k8s/rbac
      - --manifests=/k8s/optional/cache-password.yaml
      - --manifests=/keys/manifests
      - --manifests=/manifests
      - --nats=nats-1:8222
      - --nats=nats-2:8222
      - --nats=nats-3:8222
    networks: [sites]
    volumes:
      - ../k8s:/k8s:ro
      - ./manifests:/manifests:ro
      - keys:/keys
      - socket-iad:/sockets/iad
      - socket-pdx:/sockets/pdx
      - socket-ord:/sockets/ord
    depends_on:
      kube-apiserver: { condition: service_started }
      nats-1: { condition: service_started }
      nats-2: { condition: service_started }
      nats-3: { condition: service_started }
      mysql-iad: { condition: service_started }
      mysql-pdx: { condition: service_started }
      mysql-ord: { condition: service_started }
  # Makes the first server writable once every server has a running sidecar.
  open:
    <<: *once
    command: [bloodraven-compose, open, --site=iad, --site=pdx, --site=ord]
    networks: [sites]
    volumes: ["keys:/keys", "socket-iad:/sockets/iad"]
    depends_on:
      sidecar-iad: { condition: service_started }
      sidecar-pdx: { condition: service_started }
      sidecar-ord: { condition: service_started }

  admission:
    <<: *controller
    command: [bloodraven-admission]
    environment: { <<: *settings, BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-admission.kubeconfig }
  status-writer:
    <<: *controller
    command: [bloodraven-status-writer]
    environment: { <<: *settings, BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-status-writer.kubeconfig }
  fencer:
    <<: *controller
    command: [bloodraven-fencer]
    environment: { <<: *settings, BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-fencer.kubeconfig }
  lag-watcher:
    <<: *controller
    command: [bloodraven-lag-watcher]
    environment: { <<: *settings, BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-lag-watcher.kubeconfig }
  promoter:
    <<: *controller
    command: [bloodraven-promoter]
    environment: { <<: *settings, BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-promoter.kubeconfig }
  dragonfly-promoter:
    <<: *controller
    command: [bloodraven-dragonfly-promoter]
    environment: { <<: *settings, BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-dragonfly-promoter.kubeconfig }
  topology-manager:
    <<: *controller
    command: [bloodraven-topology-manager]
    environment:
      <<: *settings
      BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-topology-manager.kubeconfig
      BLOODRAVEN_SIDECARS__CERTIFICATE: /run/bloodraven/controller.crt
      BLOODRAVEN_SIDECARS__KEY: /run/bloodraven/controller.key
      BLOODRAVEN_SIDECARS__AUTHORITY: /run/bloodraven/ca.crt
  publisher:
    <<: *controller
    command: [bloodraven-publisher]
    environment: { <<: *settings, BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/bloodraven-publisher.kubeconfig }

  # The primary Service. In a real cluster, kube-proxy does this.
  orders-primary:
    <<: *tool
    command:
      - bloodraven-compose
      - service
      - --listen=0.0.0.0:3306
      - --selector=app.kubernetes.io/instance=orders
      - --selector=shipstream.io/role=primary
      - --site=iad=iad:3306
      - --site=pdx=pdx:3306
      - --site=ord=ord:3306
      - --kubeconfig=/run/bloodraven/kubeconfig
    networks: [sites]
    ports: ["127.0.0.1:${MYSQL_PORT-13306}:3306"]
    volumes: ["client:/run/bloodraven:ro"]
    depends_on: { open: { condition: service_completed_successfully } }

  # An alternative to the Service that keeps its clients' sessions through a failover.
  proxy:
    <<: *controller
    command: [bloodraven-proxy]
    stop_grace_period: 30s
    environment:
      BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/kubeconfig
      BLOODRAVEN_KUBERNETES__NAMESPACE: default
      BLOODRAVEN_MYSQL__ALLOWED_HOSTS: iad,pdx,ord
      BLOODRAVEN_MYSQL__USER: bloodraven_proxy
      BLOODRAVEN_MYSQL__PASSWORD_FILE: /run/bloodraven/mysql-password
      BLOODRAVEN_PROXY__GROUP: orders
    ports: ["127.0.0.1:${PROXY_PORT-13307}:3306"]
    volumes: ["proxy:/run/bloodraven:ro", "probe:/probe:ro"]

  # Backups into the volume `archive`: docker compose up backup
  # There are no Jobs here, so the archiver runs in the MySQL image and starts its scratch servers itself.
  backup:
    <<: *controller
    image: ${MYSQL_IMAGE:-mysql:9.7}
    pull_policy: if_not_present
    entrypoint: [/run/bloodraven/bin/bloodraven-backup]
    user: "999:999"
    environment:
      BLOODRAVEN_KUBERNETES__KUBECONFIG: /run/bloodraven/kubeconfig
      BLOODRAVEN_KUBERNETES__NAMESPACE: default
      BLOODRAVEN_MYSQL__ALLOWED_HOSTS: iad,pdx,ord
      BLOODRAVEN_MYSQL__PASSWORD_FILE: /run/bloodraven/mysql-password
      BLOODRAVEN_MYSQL__REPLICATION_PASSWORD_FILE: /run/bloodraven/replication-password
      BLOODRAVEN_BACKUP__GROUP: orders
      BLOODRAVEN_BACKUP__URL: file:///archive/orders
      BLOODRAVEN_BACKUP__KEY_FILE: /run/bloodraven/key
      BLOODRAVEN_BACKUP__WORK_DIR: /run/bloodraven/work
      BLOODRAVEN_BACKUP__DONOR_HOST: backup
    # Docker would create a volume for the image's data directory, which is not used.
    tmpfs: [/tmp, /var/lib/mysql]
    volumes: ["backup:/run/bloodraven", "archive:/archive", "probe:/probe:ro"]
    depends_on: { backup-binary: { condition: service_completed_successfully } }
    profiles: [backup]
  backup-binary:
    <<: *program
    command: [bloodraven-backup, copy-to, /run/bloodraven/bin/bloodraven-backup]
    user: "999:999"
    restart: "no"
    healthcheck: { disable: true }
    network_mode: none
    volumes: ["backup:/run/bloodraven"]
    depends_on: { open: { condition: service_completed_successfully } }
    profiles: [backup]

  # An application that writes through the Service and records every acknowledged write.
  client: &client
    <<: *tool
    command:
      - bloodraven-ledger
      - write
      - --endpoint=orders-primary:3306
      - &password --password-file=/run/bloodraven/mysql-password
      - &ledger --store=/ledger/ledger.sqlite
      - --prepare
      - --tick=${CLIENT_TICK:-200ms}
      - --slot=100ms
    networks: [sites]
    volumes: ["client:/run/bloodraven:ro", "ledger:/ledger"]
    depends_on: { orders-primary: { condition: service_started } }
  # Clients pinned to one site, like a client with a stale address. They can reach the site even when the controllers
  # cannot.
  client-iad: &stray
    <<: *client
    command: [bloodraven-ledger, write, --endpoint=iad:3306, *password, *ledger, --writers=1, --tick=200ms, --slot=100ms]
    networks: [iad]
    profiles: [one-site]
  client-pdx:
    <<: *stray
    command: [bloodraven-ledger, write, --endpoint=pdx:3306, *password, *ledger, --writers=1, --tick=200ms, --slot=100ms]
    networks: [pdx]
  # Reports what happened to the clients' writes: docker compose stop client; docker compose run --rm judge
  judge:
    <<: *client
    command:
      - bloodraven-ledger
      - report
      - *password
      - *ledger
      - --json=/ledger/report.json
      - --survivor=primary=orders-primary:3306
      - --survivor=iad=iad:3306
      - --survivor=pdx=pdx:3306
      - --survivor=ord=ord:3306
    restart: "no"
    profiles: [judge]

  # Metrics and alerts: docker compose up prometheus
  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command: [--config.file=/etc/prometheus/prometheus.yaml, --storage.tsdb.path=/prometheus]
    restart: unless-stopped
    networks: [sites]
    ports: ["127.0.0.1:${PROMETHEUS_PORT-19090}:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yaml:ro
      - ../k8s/charts/bloodraven/files/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus
    profiles: [observability]

networks: { control-plane: { internal: true }, sites: {}, iad: {}, pdx: {}, ord: {} }

volumes:
  keys: {}
  control-plane: {}
  nats-keys: {}
  controllers: {}
  servers: {}
  caches: {}
  proxy: {}
  backup: {}
  archive: {}
  client: {}
  probe: {}
  ledger: {}
  prometheus: {}
  etcd: {}
  nats-1: {}
  nats-2: {}
  nats-3: {}
  mysql-iad: {}
  mysql-pdx: {}
  mysql-ord: {}
  # In memory, because a lock file left by a killed server holds a PID that may belong to another process after a
  # restart.
  socket-iad: &sockets { driver_opts: { type: tmpfs, device: tmpfs, o: mode=1777 } }
  socket-pdx: *sockets
  socket-ord: *sockets
  sidecar-iad: {}
  sidecar-pdx: {}
  sidecar-ord: {}
