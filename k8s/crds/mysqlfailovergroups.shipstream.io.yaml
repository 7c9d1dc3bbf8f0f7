# Generated from libs/formats/crd by `cargo xtask crd`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: mysqlfailovergroups.shipstream.io
spec:
  group: shipstream.io
  names:
    kind: MysqlFailoverGroup
    plural: mysqlfailovergroups
    shortNames:
    - mfg
    singular: mysqlfailovergroup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.activeSite
      name: Active
      type: string
    - jsonPath: .status.plannedFailover.phase
      name: Phase
      type: string
    - jsonPath: .status.plannedFailover.result.outcome
      name: Outcome
      type: string
    - jsonPath: .status.conditions[?(@.type=="FailoverReady")].status
      name: Failover-Ready
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A group of MySQL sites with one primary, and the state of its failovers.
        properties:
          spec:
            description: The desired state of a group of MySQL sites, one of which is the primary.
            properties:
              binaryLogs:
                description: The purge of binary logs.
                properties:
                  autoPurge:
                    default: false
                    description: |-
                      Whether each sidecar purges its server's oldest binary logs when the volume is filling up. Logs that a site or the
                      archive needs go last. The `mysql-group` chart enables this.
                    type: boolean
                type: object
              cloneTimeout:
                default: 1h0m0s
                description: >-
                  How long a reclone may go without progress. Each further percent of the data
                  counts as progress.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                type: string
                x-kubernetes-validations:
                - message: must be a duration from 1m to 24h
                  rule: duration(self) >= duration('1m') && duration(self) <= duration('24h')
              connectionDrainTimeout:
                default: 30s
                description: >-
                  The timeout for killing the application sessions that remain on a former
                  primary.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                type: string
                x-kubernetes-validations:
                - message: must be a duration from 1s to 10m
                  rule: duration(self) >= duration('1s') && duration(self) <= duration('10m')
              credentials:
                description: |-
                  The Secrets with the group's own accounts and CAs, each with the label
                  `bloodraven.shipstream.io/credentials-for=<group>`. If unset, the controllers use the accounts that all their
                  groups share.
                properties:
                  accountsSecret:
                    description: |-
                      The Secret with the keys `password` and `replication-password`. The keys `username` and `replication-username`
                      default to `bloodraven` and `replication`.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                  mysqlCASecret:
                    description: |-
                      The Secret whose key `ca.crt` has the CA of the MySQL servers' certificates. With it, the controllers always
                      verify the servers. If it does not exist, `prepare` creates it with the CAs that it finds. Default: the controllers' `mysql.tls`.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                  sidecarsSecret:
                    description: |-
                      The Secret with the sidecars' CA (`ca.crt`) and a certificate that it issued for `controller.bloodraven`
                      (`tls.crt` and `tls.key`). Default: the controllers' `sidecars` settings.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - accountsSecret
                type: object
              dns:
                description: The DNS record that points to the primary.
                properties:
                  hostname:
                    description: The DNS name that points to the primary.
                    maxLength: 253
                    minLength: 1
                    type: string
                  rfc2136:
                    description: |-
                      Sends dynamic updates directly to a name server. If unset, the record is published through external-dns with a
                      `DNSEndpoint`.
                    properties:
                      algorithm:
                        default: HmacSha256
                        description: The TSIG algorithm.
                        enum:
                        - HmacSha256
                        - HmacSha384
                        - HmacSha512
                        type: string
                      keyName:
                        description: The name of the TSIG key, as configured on the name server.
                        maxLength: 253
                        minLength: 1
                        type: string
                      port:
                        default: 53
                        description: The name server's port. Updates use TCP.
                        format: int32
                        maximum: 65535
                        minimum: 1
                        type: integer
                      secretKey:
                        default: secret
                        description: >-
                          The entry in the Secret that contains the TSIG key, in base64 as `tsig-keygen`
                          and `keymgr` print it.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: The name of a Secret in the group's namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      server:
                        description: The host name or IP address of the zone's primary name server.
                        maxLength: 253
                        minLength: 1
                        type: string
                      zone:
                        description: The zone that contains `spec.dns.hostname`.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - keyName
                    - secretName
                    - server
                    - zone
                    type: object
                  ttl:
                    default: 60
                    description: The record's time to live, in seconds.
                    format: int64
                    maximum: 86400
                    minimum: 1
                    type: integer
                required:
                - hostname
                type: object
              dragonfly:
                description: The cache that fails over together with MySQL.
                properties:
                  auth:
                    description: The credentials for the caches.
                    properties:
                      passwordKey:
                        default: password
                        description: The key in the Secret that contains the password.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: |-
                          The name of a Secret in the group's namespace. If it has the key `app-password`, the caches get the user
                          `bloodraven-app` with that password, which cannot run administrative commands.
                        maxLength: 253
                        minLength: 1
                        type: string
                      username:
                        description: >-
                          The ACL user that the password belongs to. Defaults to the server's `default`
                          user.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  enabled:
                    default: false
                    description: Whether the group has a cache.
                    type: boolean
                  plannedFailover:
                    default:
                      maxSyncWait: 30s
                      onSyncTimeout: Proceed
                    description: Default cache settings for planned failovers.
                    properties:
                      maxSyncWait:
                        default: 30s
                        description: >-
                          The timeout for the target cache to catch up while it is making progress, 1s to
                          10m.
                        maxLength: 32
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                        type: string
                        x-kubernetes-validations:
                        - message: must be a duration from 1s to 10m
                          rule: duration(self) >= duration('1s') && duration(self) <= duration('10m')
                      onSyncTimeout:
                        default: Proceed
                        description: What to do when the target cache does not catch up in time.
                        enum:
                        - Proceed
                        - Fail
                        type: string
                    type: object
                  port:
                    default: 6379
                    description: The default client port of each site's cache.
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                type: object
              durability:
                description: |-
                  When a commit is acknowledged to the client. If unset: once a replica has also received it, while there is one.
                  `SemiSync`: the same, but writes stop while there is none. Neither loses an acknowledged write in an automatic
                  failover. `Async`: once the primary has it, so an emergency failover may lose writes.
                enum:
                - Async
                - SemiSync
                type: string
              failoverCooldown:
                default: 5m0s
                description: >-
                  The minimum time between a failover and the next planned failover. 0 disables
                  the cooldown.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                type: string
                x-kubernetes-validations:
                - message: must be a duration from 0s to 24h
                  rule: duration(self) >= duration('0s') && duration(self) <= duration('24h')
              failureThreshold:
                default: 3
                description: >-
                  The number of consecutive failed probes after which a site is considered
                  unreachable.
                format: int64
                maximum: 100
                minimum: 1
                type: integer
              plannedFailover:
                default:
                  drainTimeout: 30s
                  fenceGrace: 2s
                  maxLagAtFence: 10s
                  maxLagWait: 5m0s
                  onCooldown: Reject
                description: Default settings for planned failovers.
                properties:
                  drainTimeout:
                    default: 30s
                    description: The timeout for killing application sessions on the source, 1s to 10m.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 10m
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('10m')
                  fenceGrace:
                    default: 2s
                    description: How long the fence waits for blocking sessions before it kills them, 1s to 20s.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 20s
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('20s')
                  maxLagAtFence:
                    default: 10s
                    description: |-
                      The maximum replication lag of the target at which the source is fenced, 1s to 1h. While the lag is higher, the
                      request waits in admission.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 1h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                  maxLagWait:
                    default: 5m0s
                    description: The timeout for the target to apply the fenced source's GTID set, 1s to 1h.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 1h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                  onCooldown:
                    default: Reject
                    description: How to handle a request made during the failover cooldown.
                    enum:
                    - Reject
                    - Defer
                    type: string
                type: object
              pollInterval:
                default: 1s
                description: How often each site is probed.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                type: string
                x-kubernetes-validations:
                - message: must be a duration from 100ms to 1m
                  rule: duration(self) >= duration('100ms') && duration(self) <= duration('1m')
              recoveryThreshold:
                default: 2
                description: >-
                  The number of consecutive probes that must find a site writable before it is
                  considered writable.
                format: int64
                maximum: 100
                minimum: 1
                type: integer
              replication:
                default:
                  maxLagSeconds: 300
                description: Limits on replication lag, data loss and commit stalls.
                properties:
                  maxCommitStallSeconds:
                    description: |-
                      How long commits may wait for the primary's disk, in seconds, before an emergency failover moves the role to a site that
                      can commit, and how long they may wait for a slow replica before the wait count is lowered. The default is 10, and 0 only reports the problem.
                    format: int64
                    minimum: 0
                    type: integer
                  maxDataLossSeconds:
                    description: |-
                      The most seconds of writes that an emergency failover may lose automatically. If the best candidate is further
                      behind the lost primary, the failover waits for `kubectl bloodraven choose`. By default there is no limit.
                    format: int64
                    minimum: 0
                    type: integer
                  maxLagSeconds:
                    default: 300
                    description: >-
                      The replication lag, in seconds, above which a replica is reported as lagging.
                      It never blocks a promotion.
                    format: int64
                    minimum: 0
                    type: integer
                  readOnlyMaxLagSeconds:
                    description: |-
                      The maximum replication lag, in seconds, at which a replica still receives read traffic. Defaults to
                      `maxLagSeconds`. 0 allows no lag.
                    format: int64
                    minimum: 0
                    type: integer
                  rejoin:
                    description: |-
                      With `Automatic`, an empty server is cloned, and a former primary is rewound or recloned if its extra transactions were
                      provably never acknowledged. `Manual` discards nothing without a request. If unset, it is `Automatic`
                      unless `durability` or `semiSync.minWaitCount` selects `Async` or a floor above 0.
                    enum:
                    - Manual
                    - Automatic
                    type: string
                type: object
              retiredSites:
                description: |-
                  The sites that `kubectl bloodraven retire` has taken out of service for good. They count as ReadOnly until they are removed
                  from `sites`, and their names cannot be used again.
                items:
                  description: The name of a site, from `spec.sites[].name`.
                  maxLength: 63
                  type: string
                maxItems: 64
                type: array
              semiSync:
                default:
                  waitCount: 1
                description: How many sites must receive a write before it is acknowledged.
                properties:
                  minWaitCount:
                    description: |-
                      The floor: while fewer than `waitCount` sites can acknowledge, commits wait for as many as there are, but never for
                      fewer than this. With 0, a primary without replicas keeps accepting writes, and no site replaces it automatically.
                      If unset, it is 0 in a group without `durability`, and `waitCount` under `durability: SemiSync`.
                    format: int64
                    maximum: 15
                    minimum: 0
                    type: integer
                  waitCount:
                    default: 1
                    description: |-
                      The number of other sites that receive a write before it is acknowledged. Every PrimaryCandidate and
                      DisasterRecovery site except the primary counts.
                    format: int64
                    maximum: 15
                    minimum: 1
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: minWaitCount must not exceed waitCount
                  rule: "!has(self.minWaitCount) || self.minWaitCount <= self.waitCount"
              sidecar:
                default:
                  failsafe: true
                  leaseTimeout: 10s
                  peerCheckInterval: 2s
                description: Settings for the sidecars and the write lease that they hold.
                properties:
                  failsafe:
                    default: true
                    description: |-
                      Whether the lease holder may stay writable without the API server, as long as the sidecar of every other
                      PrimaryCandidate promises not to take over.
                    type: boolean
                  killOnFenceTimeout:
                    description: |-
                      Whether to kill mysqld when a fence cannot be verified in time. By default, enabled where the sidecar can see
                      the mysqld process.
                    type: boolean
                  leaseTimeout:
                    default: 10s
                    description: |-
                      How long the write lease lasts after each renewal, in whole seconds. Must be at least 3s and at least three
                      times `peerCheckInterval`. A change never shortens a lease that was already granted.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 3s to 1h
                      rule: duration(self) >= duration('3s') && duration(self) <= duration('1h')
                  peerCheckInterval:
                    default: 2s
                    description: >-
                      How often the sidecar renews the lease, or contacts its peers if it cannot
                      renew. Must be at least 1s.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 20m
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('20m')
                type: object
                x-kubernetes-validations:
                - message: leaseTimeout must be at least three times peerCheckInterval
                  rule: >-
                    duration(self.leaseTimeout).getSeconds() >= 3 *
                    duration(self.peerCheckInterval).getSeconds()
              sites:
                description: |-
                  The sites of the group: 1 to 16. The only site, or else at least two, have the role PrimaryCandidate. A site cannot be renamed,
                  and can be removed only after it was retired.
                items:
                  description: "A site: one MySQL server with its sidecar and an optional cache."
                  properties:
                    adminPort:
                      description: |-
                        The MySQL administrative port. If set, the controllers connect to it, so that they can reach a server that has
                        run out of connections.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    dragonfly:
                      description: The site's cache. A site without one does not take part in cache failovers.
                      properties:
                        host:
                          description: The host name or IP address of the cache server. Defaults to the site's `host`.
                          maxLength: 253
                          minLength: 1
                          type: string
                        podSelector:
                          additionalProperties:
                            type: string
                          description: |-
                            Selects the cache's pods, on which the role and traffic labels are maintained. Defaults to the group and site
                            labels.
                          type: object
                        port:
                          description: The cache's client port. Defaults to `spec.dragonfly.port`.
                          format: int32
                          maximum: 65535
                          minimum: 1
                          type: integer
                      type: object
                    host:
                      description: The host name or IP address of the MySQL server.
                      maxLength: 253
                      minLength: 1
                      type: string
                    lbIP:
                      anyOf:
                      - format: ipv4
                      - format: ipv6
                      description: The IP address that the DNS record points to while this site is the primary.
                      maxLength: 45
                      type: string
                    name:
                      description: The site's name, used in labels.
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    podSelector:
                      additionalProperties:
                        type: string
                      description: >-
                        Selects the site's pods, on which the role label is maintained. Defaults to the
                        group and site labels.
                      type: object
                    port:
                      default: 3306
                      description: The MySQL client port.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    role:
                      description: The site's role in the group.
                      enum:
                      - PrimaryCandidate
                      - DisasterRecovery
                      - ReadOnly
                      type: string
                    sidecarPort:
                      default: 8443
                      description: >-
                        The port on the site's `host` where the sidecar listens for its peers and the
                        controllers.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    taintNodeSelector:
                      additionalProperties:
                        type: string
                      description: |-
                        Selects the nodes that applications must leave while this site is not the primary. Those nodes then have the
                        taint `shipstream.io/db-readonly-<group>`. If unset, or for a ReadOnly site, no nodes are tainted.
                      type: object
                  required:
                  - host
                  - name
                  - role
                  type: object
                maxItems: 16
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
                x-kubernetes-validations:
                - message: the only site, or else at least two sites, must have the role PrimaryCandidate
                  rule: "self.filter(site, site.role == 'PrimaryCandidate').size() >= (self.size() == 1 ? 1 : 2)"
              source:
                description: |-
                  Makes the group a standby: no site accepts writes, and one replicates from this server. Adding it to a running group
                  stops that group's writes. Only `kubectl bloodraven cutover` ends that; removing this field does not.
                properties:
                  allowNewerSeries:
                    description: >-
                      Whether to follow a source of a newer release series, which MySQL does not
                      support. It is the way back from an upgrade.
                    type: boolean
                  generation:
                    default: 1
                    description: >-
                      A cutover ends this generation, and from then on the group only watches
                      `source` for writes. Raise it to make the group a standby again.
                    format: int64
                    maximum: 1000000
                    minimum: 1
                    type: integer
                  host:
                    description: >-
                      The source's name or address, as the servers and the controllers reach it. It
                      must always lead to the source's primary.
                    maxLength: 253
                    minLength: 1
                    type: string
                  port:
                    default: 3306
                    description: The source's port.
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                  secretName:
                    description: |-
                      The Secret with the keys `username` and `password` of an account on the source, and the source's CA in `ca.crt`. It
                      needs the label `bloodraven.shipstream.io/credentials-for=<group>`.
                    maxLength: 253
                    minLength: 1
                    type: string
                  tls:
                    default: {}
                    description: TLS settings for the connections to the source.
                    properties:
                      caFile:
                        description: "The path at which every server has the Secret's `ca.crt`. Default: `/etc/bloodraven/source-ca/ca.crt`."
                        type: string
                      mode:
                        description: >-
                          The TLS mode, from least to most strict. The names match the MySQL client's
                          `--ssl-mode`.
                        enum:
                        - disabled
                        - required
                        - verify-ca
                        - verify-identity
                        type: string
                    type: object
                required:
                - host
                - secretName
                type: object
              splitBrainPolicy:
                default:
                  sitePriorities: []
                description: Which site is preferred when the GTID histories do not decide.
                properties:
                  sitePriorities:
                    default: []
                    description: |-
                      Promotable sites in order of preference, used when nothing else decides. If empty, an emergency failover uses
                      the order of `sites`, and a split brain that history cannot resolve is left to an administrator.
                    items:
                      description: The name of a site, from `spec.sites[].name`.
                      type: string
                    maxItems: 16
                    type: array
                type: object
              writeLease:
                default:
                  enabled: true
                description: Enables or disables the write lease.
                properties:
                  enabled:
                    default: true
                    description: |-
                      Whether a site accepts writes only while its sidecar holds the write lease. Disable this only to demonstrate
                      what happens without the lease.
                    type: boolean
                type: object
            required:
            - sites
            type: object
            x-kubernetes-validations:
            - message: >-
                a site can never be removed or renamed while it is in service; first run
                kubectl bloodraven retire
              rule: >-
                oldSelf.sites.all(old, self.sites.exists(site, site.name == old.name) ||
                has(oldSelf.retiredSites) && old.name in oldSelf.retiredSites)
            - message: >-
                a retired site must stay in retiredSites and cannot be added again; give a new
                site another name
              rule: "!has(oldSelf.retiredSites) || oldSelf.retiredSites.all(name, has(self.retiredSites) && name in self.retiredSites && (oldSelf.sites.exists(site, site.name == name) || self.sites.all(site, site.name != name)))"
            - message: at least two sites that are not retired must have the role PrimaryCandidate
              rule: "!has(self.retiredSites) || self.sites.filter(site, site.role == 'PrimaryCandidate' && !(site.name in self.retiredSites)).size() >= 2"
            - message: >-
                semiSync.waitCount must not exceed the number of PrimaryCandidate and
                DisasterRecovery sites other than the primary
              rule: "!has(self.durability) || self.durability != 'SemiSync' || has(self.semiSync.minWaitCount) || self.sites.filter(site, site.role != 'ReadOnly' && !(has(self.retiredSites) && site.name in self.retiredSites)).size() > self.semiSync.waitCount"
            - message: >-
                semiSync.minWaitCount must not exceed the number of PrimaryCandidate and
                DisasterRecovery sites other than the primary
              rule: "!has(self.semiSync.minWaitCount) || has(self.durability) && self.durability == 'Async' || self.sites.filter(site, site.role != 'ReadOnly' && !(has(self.retiredSites) && site.name in self.retiredSites)).size() > self.semiSync.minWaitCount"
            - message: every PrimaryCandidate needs lbIP when dns is set
              rule: "!has(self.dns) || self.sites.all(site, site.role != 'PrimaryCandidate' || has(site.lbIP))"
            - message: source needs the write lease, because the sidecars keep a standby read-only
              rule: "!has(self.source) || self.writeLease.enabled"
          status:
            description: The observed state of the group.
            properties:
              acknowledgedHold:
                description: The planned failover whose automation hold was last acknowledged.
                format: uuid
                type: string
              activeSite:
                description: >-
                  The only promotable site that is writable. Absent when there is none, or more
                  than one.
                type: string
              backup:
                description: The restorable window, and the latest backup, verification and restore.
                properties:
                  archive:
                    description: The contents of the bucket.
                    properties:
                      completeTime:
                        description: The time up to which every transaction is archived.
                        format: date-time
                        type: string
                      gtidSet:
                        description: >-
                          The transactions that are archived. Sidecars keep the binary logs that have
                          others.
                        type: string
                      incompleteTables:
                        description: >-
                          The tables whose rows the latest base backup lacks, each with the reason. A
                          long list is shortened.
                        type: string
                      lastBackupTime:
                        description: The time of the latest base backup.
                        format: date-time
                        type: string
                      lastVerificationTime:
                        description: When a verification last succeeded.
                        format: date-time
                        type: string
                      problems:
                        description: What puts a restore at risk, each with a fix.
                        items:
                          type: string
                        type: array
                      restorableFrom:
                        description: The start of the latest period in which every point can be restored.
                        format: date-time
                        type: string
                      restorableTo:
                        description: The end of that period.
                        format: date-time
                        type: string
                      timeline:
                        description: The current timeline. Each restore begins a new one.
                        format: int64
                        minimum: 0
                        type: integer
                      updateTime:
                        description: >-
                          When the archiver last wrote this block, which it does at least every 30 s
                          between failovers.
                        format: date-time
                        type: string
                      url:
                        description: The bucket and the prefix.
                        type: string
                    type: object
                  operations:
                    description: The latest backup, verification, restore and dry run.
                    items:
                      description: A backup, a verification, a restore or a dry run.
                      properties:
                        attempts:
                          description: How often the operation has been started.
                          format: int64
                          minimum: 0
                          type: integer
                        completionTime:
                          description: When the operation ended.
                          format: date-time
                          type: string
                        id:
                          description: The request's ID.
                          type: string
                        instructions:
                          description: How to use the result, as lines of text.
                          items:
                            type: string
                          type: array
                        kind:
                          description: The kind of operation.
                          enum:
                          - Backup
                          - Verification
                          - Restore
                          - DryRun
                          - TableRestore
                          type: string
                        message:
                          description: The step's progress, or the result.
                          type: string
                        phase:
                          description: The current phase.
                          enum:
                          - Running
                          - Succeeded
                          - Failed
                          type: string
                        plan:
                          description: What is restored.
                          properties:
                            accountChanges:
                              description: For a dry run, the first statements about accounts after the restore point.
                              items:
                                type: string
                              type: array
                            backup:
                              description: The base backup.
                              type: string
                            dataBytes:
                              description: The size of the base backup's files, in bytes.
                              format: int64
                              minimum: 0
                              type: integer
                            discardedGtid:
                              description: "The transactions that the restore discards: those up to the plan and, once the sites are fenced, all."
                              type: string
                            discardedTransactionCount:
                              description: Their number.
                              format: int64
                              minimum: 0
                              type: integer
                            gtidSet:
                              description: The expected `gtid_executed`.
                              type: string
                            lastEntry:
                              description: >-
                                The latest journal entry that the plan considers. An interrupted restore
                                therefore reaches the same result.
                              format: int64
                              minimum: 0
                              type: integer
                            replayedTransactionCount:
                              description: The number of transactions that are replayed on the base backup.
                              format: int64
                              minimum: 0
                              type: integer
                            time:
                              description: The time of the restored state.
                              format: date-time
                              type: string
                            timeline:
                              description: The timeline.
                              format: int64
                              minimum: 0
                              type: integer
                            transactions:
                              description: >-
                                For a dry run, the DDL and large transactions nearest to the restore point,
                                oldest first.
                              items:
                                description: A DDL statement or a large transaction.
                                properties:
                                  bytes:
                                    description: Its size in the binary log, in bytes.
                                    format: int64
                                    minimum: 0
                                    type: integer
                                  gtid:
                                    description: Its GTID.
                                    type: string
                                  restored:
                                    description: Whether the restore includes it.
                                    type: boolean
                                  summary:
                                    description: The beginning of the statement without string literals, or the changed tables.
                                    type: string
                                  time:
                                    description: Its commit time in RFC 3339, with microseconds.
                                    type: string
                                required:
                                - bytes
                                - gtid
                                - restored
                                - summary
                                - time
                                type: object
                              type: array
                          required:
                          - backup
                          - dataBytes
                          - discardedGtid
                          - discardedTransactionCount
                          - gtidSet
                          - lastEntry
                          - replayedTransactionCount
                          - timeline
                          type: object
                        request:
                          description: The request of a restore or a dry run.
                          properties:
                            acceptDamaged:
                              description: The tables that may lose their rows if they cannot be restored.
                              items:
                                type: string
                              type: array
                            around:
                              description: "A dry run lists the notable transactions within this time of the restore point. Default: 15 minutes."
                              pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                              type: string
                            backup:
                              description: >-
                                Begin with this base backup. Without `time` and `beforeGtid`, restore only the
                                backup.
                              type: string
                            beforeGtid:
                              description: Restore the transactions that precede this GTID.
                              type: string
                            confirm:
                              description: >-
                                The group's `metadata.uid`. A restore needs it, so that a copy of the
                                annotation has no effect on another group.
                              type: string
                            discardUnarchived:
                              description: >-
                                Replace the data even if the archive cannot bring the group's present state
                                back.
                              type: boolean
                            from:
                              description: The URL of another group's archive, which is only read.
                              type: string
                            id:
                              description: Distinguishes this request from the previous one.
                              type: string
                            into:
                              description: "The new schema for `tables`. Default: `restored_<date>_<time>`."
                              type: string
                            restoreAccounts:
                              description: >-
                                Also bring back the accounts, roles and privileges that were removed after the
                                restore point.
                              type: boolean
                            search:
                              description: >-
                                A dry run lists the transactions that changed these tables or schemas, whatever
                                their size.
                              items:
                                type: string
                              type: array
                            tables:
                              description: What a restore of tables loads, each as `schema.table` or `schema`.
                              items:
                                type: string
                              type: array
                            time:
                              description: Restore the transactions that were committed up to this RFC 3339 time.
                              type: string
                            timeline:
                              description: "The timeline. Default: the one that was current at `time`, or the latest."
                              format: int64
                              minimum: 0
                              type: integer
                          required:
                          - id
                          type: object
                        startTime:
                          description: When the request was accepted.
                          format: date-time
                          type: string
                        step:
                          description: The current or last step, such as `Cloning` or `Replaying`.
                          type: string
                        warnings:
                          description: What to know about the result.
                          items:
                            type: string
                          type: array
                      required:
                      - id
                      - kind
                      - message
                      - phase
                      - startTime
                      - step
                      type: object
                    type: array
                  tableRestore:
                    description: >-
                      The latest restore of tables. Earlier releases could not read its kind in
                      `operations`.
                    properties:
                      attempts:
                        description: How often the operation has been started.
                        format: int64
                        minimum: 0
                        type: integer
                      completionTime:
                        description: When the operation ended.
                        format: date-time
                        type: string
                      id:
                        description: The request's ID.
                        type: string
                      instructions:
                        description: How to use the result, as lines of text.
                        items:
                          type: string
                        type: array
                      kind:
                        description: The kind of operation.
                        enum:
                        - Backup
                        - Verification
                        - Restore
                        - DryRun
                        - TableRestore
                        type: string
                      message:
                        description: The step's progress, or the result.
                        type: string
                      phase:
                        description: The current phase.
                        enum:
                        - Running
                        - Succeeded
                        - Failed
                        type: string
                      plan:
                        description: What is restored.
                        properties:
                          accountChanges:
                            description: For a dry run, the first statements about accounts after the restore point.
                            items:
                              type: string
                            type: array
                          backup:
                            description: The base backup.
                            type: string
                          dataBytes:
                            description: The size of the base backup's files, in bytes.
                            format: int64
                            minimum: 0
                            type: integer
                          discardedGtid:
                            description: "The transactions that the restore discards: those up to the plan and, once the sites are fenced, all."
                            type: string
                          discardedTransactionCount:
                            description: Their number.
                            format: int64
                            minimum: 0
                            type: integer
                          gtidSet:
                            description: The expected `gtid_executed`.
                            type: string
                          lastEntry:
                            description: >-
                              The latest journal entry that the plan considers. An interrupted restore
                              therefore reaches the same result.
                            format: int64
                            minimum: 0
                            type: integer
                          replayedTransactionCount:
                            description: The number of transactions that are replayed on the base backup.
                            format: int64
                            minimum: 0
                            type: integer
                          time:
                            description: The time of the restored state.
                            format: date-time
                            type: string
                          timeline:
                            description: The timeline.
                            format: int64
                            minimum: 0
                            type: integer
                          transactions:
                            description: >-
                              For a dry run, the DDL and large transactions nearest to the restore point,
                              oldest first.
                            items:
                              description: A DDL statement or a large transaction.
                              properties:
                                bytes:
                                  description: Its size in the binary log, in bytes.
                                  format: int64
                                  minimum: 0
                                  type: integer
                                gtid:
                                  description: Its GTID.
                                  type: string
                                restored:
                                  description: Whether the restore includes it.
                                  type: boolean
                                summary:
                                  description: The beginning of the statement without string literals, or the changed tables.
                                  type: string
                                time:
                                  description: Its commit time in RFC 3339, with microseconds.
                                  type: string
                              required:
                              - bytes
                              - gtid
                              - restored
                              - summary
                              - time
                              type: object
                            type: array
                        required:
                        - backup
                        - dataBytes
                        - discardedGtid
                        - discardedTransactionCount
                        - gtidSet
                        - lastEntry
                        - replayedTransactionCount
                        - timeline
                        type: object
                      request:
                        description: The request of a restore or a dry run.
                        properties:
                          acceptDamaged:
                            description: The tables that may lose their rows if they cannot be restored.
                            items:
                              type: string
                            type: array
                          around:
                            description: "A dry run lists the notable transactions within this time of the restore point. Default: 15 minutes."
                            pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                            type: string
                          backup:
                            description: >-
                              Begin with this base backup. Without `time` and `beforeGtid`, restore only the
                              backup.
                            type: string
                          beforeGtid:
                            description: Restore the transactions that precede this GTID.
                            type: string
                          confirm:
                            description: >-
                              The group's `metadata.uid`. A restore needs it, so that a copy of the
                              annotation has no effect on another group.
                            type: string
                          discardUnarchived:
                            description: >-
                              Replace the data even if the archive cannot bring the group's present state
                              back.
                            type: boolean
                          from:
                            description: The URL of another group's archive, which is only read.
                            type: string
                          id:
                            description: Distinguishes this request from the previous one.
                            type: string
                          into:
                            description: "The new schema for `tables`. Default: `restored_<date>_<time>`."
                            type: string
                          restoreAccounts:
                            description: >-
                              Also bring back the accounts, roles and privileges that were removed after the
                              restore point.
                            type: boolean
                          search:
                            description: >-
                              A dry run lists the transactions that changed these tables or schemas, whatever
                              their size.
                            items:
                              type: string
                            type: array
                          tables:
                            description: What a restore of tables loads, each as `schema.table` or `schema`.
                            items:
                              type: string
                            type: array
                          time:
                            description: Restore the transactions that were committed up to this RFC 3339 time.
                            type: string
                          timeline:
                            description: "The timeline. Default: the one that was current at `time`, or the latest."
                            format: int64
                            minimum: 0
                            type: integer
                        required:
                        - id
                        type: object
                      startTime:
                        description: When the request was accepted.
                        format: date-time
                        type: string
                      step:
                        description: The current or last step, such as `Cloning` or `Replaying`.
                        type: string
                      warnings:
                        description: What to know about the result.
                        items:
                          type: string
                        type: array
                    required:
                    - id
                    - kind
                    - message
                    - phase
                    - startTime
                    - step
                    type: object
                type: object
              cacheSnapshot:
                description: The cache master's snapshot in the latest snapshot upgrade.
                properties:
                  epoch:
                    description: The epoch of the upgrade's claim. The entry has no effect under any other claim.
                    format: int64
                    minimum: 0
                    type: integer
                  keys:
                    description: The number of keys, once they are saved.
                    format: int64
                    minimum: 0
                    type: integer
                  problem:
                    description: The cause of a failure.
                    type: string
                  replicationID:
                    description: The replication ID of the master that is saved.
                    type: string
                  state:
                    description: How far the master has come.
                    enum:
                    - Saving
                    - Saved
                    - Loaded
                    - Failed
                    type: string
                required:
                - epoch
                - replicationID
                - state
                type: object
              claim:
                description: "The claim: the exclusive right to change site roles, and its epoch."
                properties:
                  epoch:
                    description: The number of times that the claim has been taken.
                    format: int64
                    minimum: 0
                    type: integer
                  holder:
                    description: The holder's identity. For a planned failover, this is the run ID.
                    type: string
                  kind:
                    description: The kinds of operation that can hold the claim.
                    enum:
                    - PlannedFailover
                    - Emergency
                    - Update
                    - Restore
                    - Bootstrap
                    - KeyringRotation
                    - Recovery
                    - DragonflyUpgrade
                    type: string
                  renewals:
                    description: The number of renewals.
                    format: int64
                    minimum: 0
                    type: integer
                  since:
                    description: When the claim was taken.
                    format: date-time
                    type: string
                  site:
                    description: "The site that the claim applies to, if it applies to only one: the target of a keyring rotation."
                    type: string
                  ttl:
                    description: |-
                      How long the claim lasts without a renewal. If absent, it lasts until it is released. The status writer measures
                      this on its own monotonic clock, from when it first saw the renewal. While the group has no writer, the limit is 30 s
                      if this is absent, and at most 2 minutes, except for a restore or a seed.
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                required:
                - epoch
                type: object
              conditions:
                description: Standard conditions.
                items:
                  description: A standard Kubernetes condition.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: A human-readable message.
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that the condition is based on.
                      format: int64
                      type: integer
                    reason:
                      description: A CamelCase reason.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The condition's type.
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
              dragonfly:
                description: The observed state of the caches.
                properties:
                  activeSite:
                    description: The site of the cache master.
                    type: string
                  enabled:
                    description: Whether the group has a cache.
                    type: boolean
                  formerReplicationID:
                    description: >-
                      The master's replication ID before its promotion. The master has all data that
                      other caches hold under this ID.
                    type: string
                  lastPromotionTarget:
                    description: The target site of that promotion.
                    type: string
                  lastPromotionTime:
                    description: When a cache was last promoted outside a planned failover.
                    format: date-time
                    type: string
                  masterReplicationID:
                    description: >-
                      The master's replication ID. A server at the same address with a different ID
                      is a different server.
                    type: string
                  message:
                    description: Details about the phase.
                    type: string
                  phase:
                    description: The overall state of the caches.
                    enum:
                    - Disabled
                    - Reconciling
                    - ConfiguringReplication
                    - Ready
                    - Degraded
                    - Promoting
                    type: string
                  promotion:
                    description: >-
                      The latest promotion outside a planned failover. Its intent is recorded before
                      any command is sent.
                    properties:
                      detail:
                        description: A human-readable reason or result.
                        type: string
                      intentTime:
                        description: When the intent was recorded.
                        format: date-time
                        type: string
                      method:
                        description: How a cache takes over.
                        enum:
                        - ReplTakeover
                        - Failover
                        type: string
                      source:
                        description: The site of the old master; absent if there was none.
                        type: string
                      state:
                        description: "`Intended` before any command is sent, then `Succeeded` or `Failed`."
                        enum:
                        - Intended
                        - Applied
                        - Confirmed
                        - Succeeded
                        - Failed
                        type: string
                      target:
                        description: The site being promoted.
                        type: string
                    required:
                    - intentTime
                    - state
                    - target
                    type: object
                  sites:
                    description: The caches by site.
                    items:
                      description: The observed state of one site's cache.
                      properties:
                        behind:
                          description: >-
                            Whether this cache was not keeping up with the master when the master last
                            responded.
                          type: boolean
                        engine:
                          description: The cache engine. It is detected from the server, never configured.
                          enum:
                          - dragonfly
                          - valkey
                          - redis
                          type: string
                        linkStatus:
                          description: "The state of the replication link: `up` or `down`."
                          type: string
                        mayBeAhead:
                          description: |-
                            Whether this cache could not be compared with the others when the master failed. It is then not overwritten if it has
                            clearly more keys than the master.
                          type: boolean
                        message:
                          description: The problem with this cache, if any.
                          type: string
                        name:
                          description: The site.
                          type: string
                        podUID:
                          description: >-
                            The UID of the master's pod. An unresponsive master is replaced once this pod
                            is deleted.
                          type: string
                        reachable:
                          description: Whether the cache responds.
                          type: boolean
                        ready:
                          description: Whether the cache is the master, or could take over without data loss.
                          type: boolean
                        role:
                          description: The role of the site's cache.
                          enum:
                          - unknown
                          - master
                          - replica
                          - stale-master
                          - unconfigured
                          - unreachable
                          type: string
                        sourceHost:
                          description: The server that this cache replicates from, as `host:port`.
                          type: string
                        staleReason:
                          description: Why a cache's data is stale (`status.dragonfly.sites[].staleReason`).
                          enum:
                          - Superseded
                          - Restarted
                          - Detached
                          type: string
                        startTime:
                          description: >-
                            When the cache process started, to within a few seconds. A later time indicates
                            a restart.
                          format: date-time
                          type: string
                        syncInProgress:
                          description: Whether a full synchronisation is in progress.
                          type: boolean
                        version:
                          description: The engine's version.
                          type: string
                      required:
                      - name
                      - reachable
                      - ready
                      - role
                      type: object
                    type: array
                required:
                - enabled
                type: object
              emergency:
                description: The latest emergency failover.
                properties:
                  ackersHeard:
                    description: |-
                      The acknowledging replicas whose GTID sets were known when the target was chosen. Set only if they cover every
                      acknowledged write.
                    properties:
                      ackers:
                        description: The total number of acknowledging replicas.
                        format: int64
                        minimum: 0
                        type: integer
                      heard:
                        description: The acknowledging replicas whose GTID sets were known.
                        items:
                          description: The name of a site, from `spec.sites[].name`.
                          type: string
                        type: array
                      waitCount:
                        description: How many acknowledgements each commit waited for.
                        format: int64
                        minimum: 0
                        type: integer
                    required:
                    - ackers
                    - heard
                    - waitCount
                    type: object
                  candidates:
                    description: The result of the latest probe of each site.
                    items:
                      description: The probe result for one site.
                      properties:
                        detail:
                          description: A human-readable explanation.
                          type: string
                        extraGtid:
                          description: >-
                            The transactions that this site has and no other reachable site has. Omitted
                            when the set is very long.
                          type: string
                        extraTransactionCount:
                          description: The number of transactions that only this site has.
                          format: int64
                          minimum: 0
                          type: integer
                        name:
                          description: The site's name.
                          type: string
                        reason:
                          description: >-
                            Why an emergency failover cannot promote a site
                            (`status.emergency.candidates[].reason`).
                          enum:
                          - Role
                          - Silent
                          - Writable
                          - ConsentMissing
                          - PromiseRunning
                          - InvalidGTID
                          - RelayNotApplied
                          - Recloning
                          - LessPreferred
                          type: string
                        serverUUID:
                          description: The site's `server_uuid`. Absent if it did not respond.
                          format: uuid
                          type: string
                        sourceDelaySeconds:
                          description: |-
                            The site's `SOURCE_DELAY` before this failover, in seconds. If the failover has to suspend the delay, it
                            restores this value.
                          format: int64
                          minimum: 0
                          type: integer
                        startTime:
                          description: When the site's server started, if it may acknowledge commits.
                          format: date-time
                          type: string
                        transactionCount:
                          description: The number of transactions that the site has received or executed.
                          format: int64
                          minimum: 0
                          type: integer
                        unappliedGtid:
                          description: |-
                            The transactions that any probe in this failover found received but not applied, excluding those seen applied
                            since. A server restart loses exactly these. Absent until the receiver is seen to have heard from a source.
                          type: string
                        unfencedShutdown:
                          description: >-
                            Whether this former primary was shut down without a fence, and may have
                            confirmed commits that no other site has.
                          type: boolean
                      required:
                      - name
                      type: object
                    type: array
                  cause:
                    description: The cause of the emergency failover.
                    enum:
                    - PrimaryUnreachable
                    - PrimaryGone
                    - PromotedSiteLost
                    - NoWriter
                    type: string
                  claimTime:
                    description: When the claim was taken.
                    format: date-time
                    type: string
                  commitsBlocked:
                    description: |-
                      Whether the primary responded but its commits hung. `cause` is then the same as for a group with no writable
                      site.
                    type: boolean
                  dns:
                    description: The update of the DNS record.
                    properties:
                      attemptTime:
                        description: When the update was attempted.
                        format: date-time
                        type: string
                      lastError:
                        description: The last error.
                        type: string
                      state:
                        description: "`Applied` or `Failed`."
                        enum:
                        - Intended
                        - Applied
                        - Confirmed
                        - Succeeded
                        - Failed
                        type: string
                    required:
                    - attemptTime
                    - state
                    type: object
                  epoch:
                    description: The epoch of the run's claim. 0 until the run takes the claim.
                    format: int64
                    minimum: 0
                    type: integer
                  gtidSet:
                    description: |-
                      The transactions that the target had received or executed when it was chosen. All of them are applied before it
                      stops replicating.
                    type: string
                  lease:
                    description: The revocation of the old primary's write lease.
                    properties:
                      duration:
                        description: |-
                          The lease duration at the time of the revocation, in seconds. The wait uses this value, even if the spec has
                          changed since.
                        format: int64
                        minimum: 0
                        type: integer
                      epoch:
                        description: >-
                          The lease epoch that the revocation wrote. It makes the holder's next renewal
                          fail.
                        format: int64
                        minimum: 0
                        type: integer
                      holder:
                        description: The holder of the lease when it was revoked.
                        pattern: ^[^/]+/[0-9a-f-]{36}$
                        type: string
                      proof:
                        description: >-
                          Proof that the old primary has stopped accepting writes. Absent until there is
                          proof.
                        properties:
                          ackers:
                            description: The total number of acknowledging replicas.
                            format: int64
                            minimum: 0
                            type: integer
                          kind:
                            description: The kind of proof.
                            enum:
                            - LeaseEnded
                            - LeaseReleased
                            - FenceRead
                            - AckersStopped
                            - LeaseDisabled
                            type: string
                          serverUUID:
                            description: The server that was verified to be fenced.
                            format: uuid
                            type: string
                          stopped:
                            description: The acknowledging replicas whose receivers are stopped.
                            items:
                              description: The name of a site, from `spec.sites[].name`.
                              type: string
                            type: array
                          waitCount:
                            description: How many acknowledgements a commit waits for.
                            format: int64
                            minimum: 0
                            type: integer
                          waited:
                            description: A lower bound on the time since the lease was last renewed.
                            pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                            type: string
                        required:
                        - kind
                        type: object
                      revocationTime:
                        description: >-
                          When the revocation was confirmed. The wait itself is measured on a monotonic
                          clock.
                        format: date-time
                        type: string
                    required:
                    - duration
                    - epoch
                    - revocationTime
                    type: object
                  leftBehind:
                    description: The transactions that other reachable servers have and the target lacks.
                    type: string
                  lostGtid:
                    description: |-
                      The transactions that the former primary or another site is known to have had, and that the promoted site lacks.
                      Omitted when the set is very long.
                    type: string
                  lostTransactionCount:
                    description: The number of lost transactions.
                    format: int64
                    minimum: 0
                    type: integer
                  message:
                    description: A human-readable message.
                    type: string
                  phase:
                    description: The current phase.
                    enum:
                    - Detected
                    - Revoking
                    - WaitingForLease
                    - Surveying
                    - DrainingRelay
                    - Promoting
                    - Publishing
                    - Ended
                    type: string
                  promotion:
                    description: The target's promotion.
                    properties:
                      confirmationTime:
                        description: When the promotion was confirmed.
                        format: date-time
                        type: string
                      intentTime:
                        description: When the intent was recorded.
                        format: date-time
                        type: string
                      labelError:
                        description: Why the role labels could not be updated. The publisher keeps trying.
                        type: string
                      semiSyncGeneration:
                        description: "`status.semiSync.generation` when the intent was recorded. `waitCount` holds only while that is unchanged."
                        type: string
                      state:
                        description: "`Intended` before any statement is sent, `Confirmed` once the promotion is verified on the server."
                        enum:
                        - Intended
                        - Applied
                        - Confirmed
                        - Succeeded
                        - Failed
                        type: string
                      targetServerUUID:
                        description: The `server_uuid` of the promoted server.
                        format: uuid
                        type: string
                      waitCount:
                        description: >-
                          How many acknowledgements the target's commits wait for from the start. Absent
                          under asynchronous replication.
                        format: int64
                        minimum: 0
                        type: integer
                      warnings:
                        description: >-
                          The run's warnings, kept here so that the status writer has them for the
                          terminal record.
                        items:
                          description: A warning attached to an outcome (`result.warnings`).
                          enum:
                          - DNSUpdateFailed
                          - DragonflySessionsLost
                          - TargetReplicationNotRestored
                          - UnreachablePeers
                          - FenceNotAttributable
                          - StatusStalled
                          - SourceReplaced
                          - TargetSuperReadOnlyNotRestored
                          - FenceBlockersEnded
                          - EventsDisabled
                          - FollowersNeedReclone
                          type: string
                        type: array
                    required:
                    - intentTime
                    - state
                    - targetServerUUID
                    type: object
                  relay:
                    description: The progress of applying the target's relay log.
                    properties:
                      completionTime:
                        description: When the target had applied all transactions.
                        format: date-time
                        type: string
                      fromSite:
                        description: >-
                          A site that has more of the lost primary's transactions than the target. The
                          target fetches the rest from it.
                        type: string
                      startTime:
                        description: When the target started to apply its relay log.
                        format: date-time
                        type: string
                    required:
                    - startTime
                    type: object
                  result:
                    description: How the run ended.
                    properties:
                      completionTime:
                        description: When the run ended.
                        format: date-time
                        type: string
                      outcome:
                        description: The state in which the run left the group.
                        enum:
                        - Promoted
                        - NotNeeded
                        - Superseded
                        - SiteWritable
                        type: string
                      warnings:
                        description: Warnings attached to the outcome.
                        items:
                          description: A warning attached to an outcome (`result.warnings`).
                          enum:
                          - DNSUpdateFailed
                          - DragonflySessionsLost
                          - TargetReplicationNotRestored
                          - UnreachablePeers
                          - FenceNotAttributable
                          - StatusStalled
                          - SourceReplaced
                          - TargetSuperReadOnlyNotRestored
                          - FenceBlockersEnded
                          - EventsDisabled
                          - FollowersNeedReclone
                          type: string
                        type: array
                    required:
                    - completionTime
                    - outcome
                    type: object
                  revision:
                    description: The number of times that the run has updated this record.
                    format: int64
                    minimum: 0
                    type: integer
                  runID:
                    description: The run's ID.
                    format: uuid
                    type: string
                  sourceGtidSet:
                    description: The transactions that originated on the former primary, when it was last seen.
                    type: string
                  sourceServerUUID:
                    description: The last known `server_uuid` of the former primary.
                    format: uuid
                    type: string
                  sourceSite:
                    description: The former primary. Absent if it is unknown.
                    type: string
                  startTime:
                    description: When the loss of the primary was reported.
                    format: date-time
                    type: string
                  targetServerUUID:
                    description: The `server_uuid` of the target. No other server may be promoted at that site.
                    format: uuid
                    type: string
                  targetSite:
                    description: The site to promote.
                    type: string
                  waitCount:
                    description: |-
                      How many acknowledgements the target's commits will wait for: one for each site that can follow it, up to
                      `spec.semiSync.waitCount`.
                    format: int64
                    minimum: 0
                    type: integer
                  waitDetail:
                    description: Details of the wait reason.
                    type: string
                  waitReason:
                    description: Why an emergency failover is waiting (`status.emergency.waitReason`).
                    enum:
                    - AutomationHeld
                    - PlannedFailoverInProgress
                    - ClaimHeld
                    - CooldownActive
                    - InvalidFailoverState
                    - LeaseUnreachable
                    - LeaseNotEnded
                    - NoCandidate
                    - ConsentMissing
                    - IncomparableCandidates
                    - SiteWritable
                    - RelayNotApplied
                    - AckersSilent
                    - InvalidGTID
                    - TargetChanged
                    - TargetUnreachable
                    - LeaseNotGranted
                    - PromotionUnconfirmed
                    type: string
                  waitTime:
                    description: When the current wait reason began.
                    format: date-time
                    type: string
                  withoutWriter:
                    description: >-
                      Whether the primary responded as read-only while no site was writable. `cause`
                      is then `PrimaryGone`.
                    type: boolean
                  writeOutage:
                    description: |-
                      The write outage, from the report of the loss until the new primary was published. It does not include the time
                      that the detection took.
                    properties:
                      milliseconds:
                        description: >-
                          How long the outage lasted. Absent until the run knows that a site accepts
                          writes again.
                        format: int64
                        minimum: 0
                        type: integer
                      startUnixMilliseconds:
                        description: When the outage began, in milliseconds since the Unix epoch.
                        format: int64
                        type: integer
                    required:
                    - startUnixMilliseconds
                    type: object
                required:
                - cause
                - epoch
                - phase
                - revision
                - runID
                - startTime
                type: object
              encryption:
                additionalProperties:
                  description: The key without which a site's volume cannot be read.
                  properties:
                    fingerprint:
                      description: Identifies its value.
                      type: string
                    incomplete:
                      description: >-
                        Whether InnoDB has yet to move to this key. If that outlasts the server's
                        start, a statement in its init file has failed.
                      type: boolean
                    key:
                      description: "The number of its entry in the Secret: 2 for `key-2`."
                      format: int64
                      minimum: 0
                      type: integer
                    problem:
                      description: Why a new pod could not start with the Secret as it is now.
                      type: string
                  required:
                  - fingerprint
                  - key
                  type: object
                description: >-
                  The encryption key that each site needs, if its keyring is built from a Secret.
                  An unreachable site keeps its entry.
                type: object
              eventSchedule:
                description: The application's Event Scheduler events, and the site where they run.
                properties:
                  disabled:
                    description: >-
                      Events that were enabled on the former primary but are disabled on this one,
                      each with the reason.
                    items:
                      type: string
                    type: array
                  enabled:
                    description: The enabled events, as `schema.event`.
                    items:
                      type: string
                    type: array
                  pending:
                    description: Events that the topology manager has yet to enable on this primary.
                    items:
                      type: string
                    type: array
                  site:
                    description: The primary on which the events run.
                    type: string
                required:
                - site
                type: object
              history:
                description: Summaries of the last five planned and emergency failovers, newest first.
                items:
                  description: >-
                    The summary of a planned or an emergency failover. Its times are from the
                    status writer's clock.
                  properties:
                    blockedCommits:
                      description: >-
                        The part of the write outage that follows `writeOutage`, if the primary could
                        not commit right after the run.
                      properties:
                        milliseconds:
                          description: >-
                            How long the outage lasted. Absent until the run knows that a site accepts
                            writes again.
                          format: int64
                          minimum: 0
                          type: integer
                        startUnixMilliseconds:
                          description: When the outage began, in milliseconds since the Unix epoch.
                          format: int64
                          type: integer
                      required:
                      - startUnixMilliseconds
                      type: object
                    detectionMilliseconds:
                      description: |-
                        The part of an emergency failover's write outage that precedes `writeOutage`: the time from the last evidence that
                        the primary worked until the run began. Absent if there was no such evidence.
                      format: int64
                      minimum: 0
                      type: integer
                    kind:
                      description: The kind of run.
                      enum:
                      - Planned
                      - Emergency
                      type: string
                    lossWindowSeconds:
                      description: "A bound for a loss that is unknown: only the writes of this many seconds before the promotion can be missing."
                      format: int64
                      minimum: 0
                      type: integer
                    lostTransactionCount:
                      description: |-
                        The minimum number of transactions that an emergency failover lost. 0 if it provably lost no acknowledged write,
                        and absent if that is unknown.
                      format: int64
                      minimum: 0
                      type: integer
                    outcome:
                      description: The run's outcome. Absent while it is in progress.
                      type: string
                    phases:
                      description: |-
                        When each phase began, in milliseconds since the start, such as `Admitting=0,Fencing=95`. Absent if the phases
                        were not recorded.
                      type: string
                    reason:
                      description: >-
                        The reason for a planned failover's outcome, or the cause of an emergency
                        failover.
                      type: string
                    runID:
                      description: The run's ID.
                      format: uuid
                      type: string
                    sourceIntact:
                      description: |-
                        Whether the former primary responded with its data, and an emergency failover's target gets all of it. That proves
                        that no write is lost, even if commits did not wait for a replica.
                      type: boolean
                    sourceSite:
                      description: The former primary.
                      type: string
                    startUnixMilliseconds:
                      description: When the run began, in milliseconds since the Unix epoch.
                      format: int64
                      type: integer
                    targetSite:
                      description: The site to promote.
                      type: string
                    unacknowledgedTransactionCount:
                      description: >-
                        The minimum number of transactions that an emergency failover dropped, and that
                        no client had seen commit.
                      format: int64
                      minimum: 0
                      type: integer
                    undelayedSites:
                      description: |-
                        The delayed replicas that an emergency failover made apply their whole backlog. They can no longer undo a mistake
                        from before the failover.
                      items:
                        description: The name of a site, from `spec.sites[].name`.
                        type: string
                      type: array
                    writeOutage:
                      description: The write outage, as in the run's record.
                      properties:
                        milliseconds:
                          description: >-
                            How long the outage lasted. Absent until the run knows that a site accepts
                            writes again.
                          format: int64
                          minimum: 0
                          type: integer
                        startUnixMilliseconds:
                          description: When the outage began, in milliseconds since the Unix epoch.
                          format: int64
                          type: integer
                      required:
                      - startUnixMilliseconds
                      type: object
                  required:
                  - kind
                  - runID
                  - startUnixMilliseconds
                  type: object
                type: array
              lastFailover:
                description: The last failover.
                properties:
                  lastReplicaSession:
                    description: >-
                      The highest connection ID among the sessions that the server had as a replica.
                      Absent if it had none.
                    format: int64
                    minimum: 0
                    type: integer
                  promotionGtidExecuted:
                    description: The GTID set that the promoted site had at its promotion.
                    type: string
                  target:
                    description: The promoted site.
                    type: string
                  time:
                    description: When the promotion was confirmed.
                    format: date-time
                    type: string
                required:
                - target
                - time
                type: object
              lineage:
                description: |-
                  The last five promotions, newest first. A site whose transactions do not follow this history is not promoted
                  automatically.
                items:
                  description: >-
                    One promotion. The group's history continues from this GTID set with the
                    transactions of this server.
                  properties:
                    gtidExecuted:
                      description: |-
                        The server's `gtid_executed` at its promotion. For a primary that no failover promoted, the set that it had when
                        it was first seen.
                      type: string
                    replaced:
                      description: >-
                        The primary that this promotion replaced, if the failover knew every write that
                        it had acknowledged.
                      properties:
                        leftBehind:
                          description: The transactions that the proof does not cover, because another site had them.
                          type: string
                        promotionTime:
                          description: When the successor was promoted.
                          format: date-time
                          type: string
                        runID:
                          description: The failover.
                          format: uuid
                          type: string
                        serverUUID:
                          description: Its `server_uuid`.
                          format: uuid
                          type: string
                        site:
                          description: The lost primary's site.
                          type: string
                        startTime:
                          description: When the failover began.
                          format: date-time
                          type: string
                      required:
                      - promotionTime
                      - runID
                      - serverUUID
                      - site
                      - startTime
                      type: object
                    serverUUID:
                      description: The `server_uuid` of the promoted server.
                      format: uuid
                      type: string
                    site:
                      description: The promoted site.
                      type: string
                  required:
                  - gtidExecuted
                  - serverUUID
                  - site
                  type: object
                type: array
              operations:
                description: Summaries of the last five rewinds, clones and restores, newest first.
                items:
                  description: The summary of a rewind, a clone or a restore.
                  properties:
                    completionTime:
                      description: When a clone or a restore ended.
                      format: date-time
                      type: string
                    failoverRunID:
                      description: >-
                        The emergency failover whose unacknowledged transactions the operation
                        discarded.
                      format: uuid
                      type: string
                    kind:
                      description: "`Rewind`, `AutomaticClone`, `Reclone` or `Restore`."
                      type: string
                    message:
                      description: A human-readable message.
                      type: string
                    outcome:
                      description: "`Succeeded`, `Failed`, or `Unknown` if its end was not seen. Absent while it is in progress."
                      type: string
                    site:
                      description: The site whose data was changed. Absent for a restore, which changes every site.
                      type: string
                    startTime:
                      description: >-
                        When the operation began. For a rewind, when the site was first seen to
                        replicate again.
                      format: date-time
                      type: string
                  required:
                  - kind
                  - startTime
                  type: object
                type: array
              plannedFailover:
                description: The latest planned failover.
                properties:
                  admission:
                    description: The state of admission, which precedes the claim.
                    properties:
                      cacheSkipReason:
                        description: Why the run does not fail over the cache, as determined before the fence.
                        type: string
                      deadlineTime:
                        description: When the request times out if the claim has not been granted.
                        type: string
                      deferReason:
                        description: Why a request is deferred (`admission.deferReason`).
                        type: string
                      retryTime:
                        description: When a deferred request is retried.
                        type: string
                      validationTime:
                        description: >-
                          When the request first passed validation. From then on, the request annotation
                          is removed.
                        type: string
                      waitDetail:
                        description: Details of the wait reason.
                        type: string
                      waitReason:
                        description: Why a request is waiting in admission (`admission.waitReason`).
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  claimBaseline:
                    description: >-
                      The failover record when the claim was taken. If the record changes later, the
                      run has lost its authority.
                    properties:
                      target:
                        description: The site that the failover promoted.
                        type: string
                      time:
                        description: When that failover was confirmed.
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  claimTime:
                    description: When the claim was taken.
                    type: string
                  dns:
                    description: The update of the DNS record.
                    properties:
                      attemptTime:
                        description: When the update was attempted.
                        type: string
                      lastError:
                        description: The last error.
                        type: string
                      state:
                        description: "`Applied` or `Failed`."
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  dragonfly:
                    description: The cache failover.
                    properties:
                      reason:
                        description: Why a run ended (`result.reason`) or rolls back (`rollback.reason`).
                        type: string
                      sessions:
                        description: Whether the cached sessions survived the failover.
                        type: string
                      sourceOffset:
                        description: The source cache's replication offset.
                        type: integer
                      sourceOffsetState:
                        description: Whether the source cache's offset could be read.
                        type: string
                      syncWaitSeconds:
                        description: Whole seconds spent waiting.
                        type: integer
                      syncWaitStartTime:
                        description: When the wait for the target cache started.
                        type: string
                      takeover:
                        description: The takeover by the target cache.
                        properties:
                          completionTime:
                            description: When the takeover ended.
                            type: string
                          intentTime:
                            description: When the intent was recorded. The phase's deadline is measured from this time.
                            type: string
                          method:
                            description: How a cache takes over.
                            type: string
                          state:
                            description: "`Intended`, then `Succeeded` or `Failed`."
                            type: string
                          targetOffset:
                            description: The target's offset when the takeover was confirmed.
                            type: integer
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  drain:
                    description: The drain of application sessions from the source.
                    properties:
                      completionTime:
                        description: When the drain ended.
                        type: string
                      remainingConnections:
                        description: The number of sessions that remained. Absent if they could not be counted.
                        type: integer
                      startTime:
                        description: When the drain started. `drainTimeout` is measured from this time.
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  fence:
                    description: The fence on the source.
                    properties:
                      applyTime:
                        description: When the fence was verified.
                        type: string
                      endedSessions:
                        description: >-
                          Sessions that were killed because they blocked the fence for longer than
                          `fenceGrace`.
                        items:
                          description: A MySQL session, described for an administrator.
                          properties:
                            id:
                              description: The connection ID.
                              type: integer
                            user:
                              description: The session's user name.
                              type: string
                            what:
                              description: The session's lock or activity.
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      gtidSet:
                        description: |-
                          The fenced set: the source's `gtid_executed` once it was verified read-only. It is stored as the server returned
                          it, so that an unparsable set is reported as `InvalidGTID`. An empty set is valid.
                        type: string
                      intentTime:
                        description: When the intent was recorded. The fence's deadline is measured from this time.
                        type: string
                      sourceServerUUID:
                        description: The `server_uuid` of the fenced server.
                        type: string
                      state:
                        description: "`Intended` before any statement is sent, `Applied` once the fence is verified."
                        type: string
                      warnings:
                        description: >-
                          Warnings from the probes around the fence. They are copied to
                          `promotion.warnings`.
                        items:
                          description: A warning attached to an outcome (`result.warnings`).
                          type: string
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  lagWait:
                    description: The wait for the target to catch up.
                    properties:
                      catchUpTime:
                        description: When the target had applied the fenced set.
                        type: string
                      startTime:
                        description: When the wait started. `maxLagWait` is measured from this time.
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  message:
                    description: A human-readable message.
                    type: string
                  phase:
                    description: The current phase.
                    type: string
                  promotion:
                    description: The target's promotion.
                    properties:
                      confirmationTime:
                        description: When the promotion was confirmed.
                        type: string
                      intentTime:
                        description: When the intent was recorded.
                        type: string
                      labelError:
                        description: Why the role labels could not be updated. The publisher keeps trying.
                        type: string
                      semiSyncGeneration:
                        description: "`status.semiSync.generation` when the intent was recorded. `waitCount` holds only while that is unchanged."
                        type: string
                      state:
                        description: "`Intended` before any statement is sent, `Confirmed` once the promotion is verified on the server."
                        type: string
                      targetServerUUID:
                        description: The `server_uuid` of the promoted server.
                        type: string
                      waitCount:
                        description: >-
                          How many acknowledgements the target's commits wait for from the start. Absent
                          under asynchronous replication.
                        type: integer
                      warnings:
                        description: >-
                          The run's warnings, kept here so that the status writer has them for the
                          terminal record.
                        items:
                          description: A warning attached to an outcome (`result.warnings`).
                          type: string
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  result:
                    description: How the run ended.
                    properties:
                      completionTime:
                        description: When the run ended.
                        type: string
                      outcome:
                        description: The state in which the run left the group.
                        type: string
                      reason:
                        description: Why a run ended (`result.reason`) or rolls back (`rollback.reason`).
                        type: string
                      warnings:
                        description: Warnings attached to the outcome.
                        items:
                          description: A warning attached to an outcome (`result.warnings`).
                          type: string
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  revision:
                    description: The number of times that the run has updated this record.
                    type: integer
                  rollback:
                    description: The rollback.
                    properties:
                      detail:
                        description: A human-readable explanation.
                        type: string
                      intentTime:
                        description: When the rollback was decided. Its deadline is measured from this time.
                        type: string
                      reason:
                        description: The reason for the rollback.
                        type: string
                      target:
                        description: >-
                          The target's state after the rollback. Absent until the promoter has restored
                          the target.
                        properties:
                          replicating:
                            description: Whether replication is running on the target.
                            type: boolean
                          superReadOnly:
                            description: Whether the target has `super_read_only=ON`.
                            type: boolean
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  runID:
                    description: The run's ID.
                    type: string
                  settings:
                    description: The settings for this run, fixed when the request was accepted.
                    properties:
                      dragonfly:
                        description: >-
                          The cache settings. Absent if the group had no cache when the request was
                          accepted.
                        properties:
                          maxSyncWait:
                            description: >-
                              The timeout for the target cache to reach the source cache's replication
                              offset, 1s to 10m.
                            type: string
                          onSyncTimeout:
                            description: What to do when the target cache does not catch up in time.
                            type: string
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      drainTimeout:
                        description: The timeout for killing application sessions on the source, 1s to 10m.
                        type: string
                      endBlockers:
                        description: >-
                          Whether the run starts despite blocking sessions, which the fence then kills.
                          Omitted when false.
                        type: boolean
                      fenceGrace:
                        description: >-
                          How long the fence waits for blocking sessions before it kills them. Omitted
                          when it is the default.
                        type: string
                      maxLagAtFence:
                        description: >-
                          The maximum replication lag of the target at which the source is fenced.
                          Omitted when it is the default.
                        type: string
                      maxLagWait:
                        description: The timeout for the target to apply the fenced source's GTID set, 1s to 1h.
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  sourceSite:
                    description: The primary that the run demotes. Set when the claim is taken.
                    type: string
                  startTime:
                    description: When the run ID was assigned.
                    type: string
                  targetSite:
                    description: The site to promote.
                    type: string
                  writeOutage:
                    description: >-
                      The write outage, from the fence intent until the new primary was published or
                      the rollback completed.
                    properties:
                      milliseconds:
                        description: >-
                          How long the outage lasted. Absent until the run knows that a site accepts
                          writes again.
                        type: integer
                      startUnixMilliseconds:
                        description: When the outage began, in milliseconds since the Unix epoch.
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              plannedFailoverDryRun:
                description: The result of the latest dry run.
                properties:
                  findings:
                    description: The findings, with blocking findings first.
                    items:
                      description: A finding of a preflight check.
                      properties:
                        check:
                          description: The check that produced the finding.
                          enum:
                          - Request
                          - Claim
                          - TargetLagging
                          - FenceWouldBlock
                          - FenceBlockedSemiSync
                          - BackupLockHeld
                          - TableLockHeld
                          - LongTransaction
                          - PreparedTransactions
                          - SemiSyncAckMissing
                          - BinaryLogUnusable
                          - FollowersNeedReclone
                          - EventsDisabled
                          - PrivilegeMissing
                          - ReplicationLoginFails
                          - ApiRightMissing
                          - ProgramSilent
                          - NotVisible
                          type: string
                        code:
                          description: >-
                            The code of the site's problem, if the finding is one of
                            `status.sites[].problems`.
                          type: string
                        detail:
                          description: >-
                            A description of the finding. The text does not change while the finding
                            persists.
                          type: string
                        seconds:
                          description: How long the condition has lasted, in seconds.
                          format: int64
                          minimum: 0
                          type: integer
                        session:
                          description: The connection ID of the affected session.
                          format: int64
                          minimum: 0
                          type: integer
                        severity:
                          description: Whether the finding prevents a run from starting.
                          enum:
                          - Blocks
                          - Warns
                          type: string
                        site:
                          description: The affected site.
                          type: string
                        user:
                          description: The user name of the affected session.
                          type: string
                      required:
                      - check
                      - detail
                      - severity
                      type: object
                    type: array
                  missingTransactions:
                    description: >-
                      The number of source transactions that the target had not applied when both
                      were probed.
                    format: int64
                    minimum: 0
                    type: integer
                  request:
                    description: >-
                      The annotation value that this result is for, exactly as it was read. A value
                      that is too long is truncated.
                    type: string
                  securityWarnings:
                    description: |-
                      The settings that make the group or its controllers unsafe in a shared cluster, each with its fix. They do not
                      affect a failover.
                    items:
                      type: string
                    type: array
                  sourceSite:
                    description: The current primary, if exactly one site is writable.
                    type: string
                  targetLagMilliseconds:
                    description: |-
                      An upper bound on the target's replication lag, in milliseconds. Absent if the target did not apply the source's
                      transactions within `maxLagAtFence`.
                    format: int64
                    minimum: 0
                    type: integer
                  targetSite:
                    description: The site that would become the primary.
                    type: string
                  time:
                    description: When the dry run completed.
                    format: date-time
                    type: string
                required:
                - request
                - targetSite
                - time
                type: object
              plannedFailoverHold:
                description: >-
                  The automation hold, which suspends automatic failover and repairs until it is
                  acknowledged.
                properties:
                  ambiguousSites:
                    description: "The sites in doubt: the target, the source, and every site that the failing step classified."
                    items:
                      description: The name of a site, from `spec.sites[].name`.
                      type: string
                    type: array
                  holdTime:
                    description: When the hold began.
                    format: date-time
                    type: string
                  reason:
                    description: The reason that the run ended.
                    enum:
                    - InvalidAnnotation
                    - UnknownSite
                    - TargetNotPromotable
                    - AlreadyActive
                    - TargetUnhealthy
                    - KeyringRotation
                    - CooldownActive
                    - ConcurrentOperation
                    - InvalidFailoverState
                    - Canceled
                    - UnexpectedActiveSite
                    - DivergentTarget
                    - ManualRecoveryPending
                    - AdmissionTimeout
                    - AuthorityChanged
                    - LegacyRunRefused
                    - FenceFailed
                    - SourceLost
                    - SourceUnfenced
                    - TargetLost
                    - ForeignWritable
                    - PeerUnreadable
                    - LagTimeout
                    - InvalidGTID
                    - DragonflySyncTimeout
                    - DragonflyPromotionFailed
                    - TargetChanged
                    - PromotionAborted
                    - PromotionUnconfirmed
                    - ManagerUnavailable
                    - StatusStalled
                    - ExecuteFailed
                    - InternalError
                    type: string
                  runID:
                    description: The run that caused the hold.
                    format: uuid
                    type: string
                  sourceSite:
                    description: The run's source.
                    type: string
                  targetSite:
                    description: The run's target.
                    type: string
                required:
                - ambiguousSites
                - holdTime
                - reason
                - runID
                - targetSite
                type: object
              reassert:
                description: >-
                  The latest re-assert, which made a primary that was left read-only writable
                  again.
                properties:
                  runID:
                    description: |-
                      The planned failover that applied the fence. Absent if the site was chosen from the failover record or the write
                      lease.
                    format: uuid
                    type: string
                  serverUUID:
                    description: The site's `server_uuid`.
                    format: uuid
                    type: string
                  site:
                    description: The site that is made writable again.
                    type: string
                  state:
                    description: "`Intended` until the site is verified writable, then `Applied`."
                    enum:
                    - Intended
                    - Applied
                    - Confirmed
                    - Succeeded
                    - Failed
                    type: string
                  time:
                    description: When the intent was recorded.
                    format: date-time
                    type: string
                required:
                - serverUUID
                - site
                - state
                - time
                type: object
              reclone:
                description: The latest reclone of a site.
                properties:
                  attempts:
                    description: The number of clone attempts.
                    format: int64
                    minimum: 0
                    type: integer
                  automaticRetries:
                    description: "Set if `spec.replication.rejoin` or a restore started the reclone: how many such reclones had failed in a row before it."
                    format: int64
                    minimum: 0
                    type: integer
                  completionTime:
                    description: When the reclone ended.
                    format: date-time
                    type: string
                  copiedBytes:
                    description: The most bytes that an attempt has been seen to copy.
                    format: int64
                    minimum: 0
                    type: integer
                  discardedGtid:
                    description: >-
                      The errant transactions that the reclone discards. Absent if there were none,
                      or if the GTID set is too long.
                    type: string
                  discardedTransactionCount:
                    description: The number of discarded transactions.
                    format: int64
                    minimum: 0
                    type: integer
                  donor:
                    description: The site that the data is cloned from. Absent until a donor is chosen.
                    type: string
                  incomplete:
                    description: >-
                      Whether the clone finished without the rows of some tables, which the message
                      names.
                    type: boolean
                  leastTransactionCount:
                    description: |-
                      The number of transactions that the donor had when the latest attempt started. A site with fewer has an
                      incomplete clone.
                    format: int64
                    minimum: 0
                    type: integer
                  message:
                    description: A human-readable message.
                    type: string
                  phase:
                    description: The current phase.
                    enum:
                    - Preparing
                    - Cloning
                    - Rejoining
                    - Succeeded
                    - Failed
                    type: string
                  progressTime:
                    description: When `copiedBytes` last grew. `spec.cloneTimeout` counts from then.
                    format: date-time
                    type: string
                  serverUUID:
                    description: The site's `server_uuid`.
                    format: uuid
                    type: string
                  site:
                    description: The site whose data is replaced.
                    type: string
                  sourceDelaySeconds:
                    description: The site's `SOURCE_DELAY` before the reclone, which is restored afterwards.
                    format: int64
                    minimum: 0
                    type: integer
                  startTime:
                    description: When the reclone was requested.
                    format: date-time
                    type: string
                required:
                - phase
                - serverUUID
                - site
                - startTime
                type: object
              restore:
                description: The latest restore that has begun to replace the sites' data.
                properties:
                  channels:
                    description: The replication settings that the replicas get back.
                    items:
                      description: The replication settings of a site, which a clone discards.
                      properties:
                        site:
                          description: The replica.
                          type: string
                        sourceDelaySeconds:
                          description: Its `SOURCE_DELAY`.
                          format: int64
                          minimum: 0
                          type: integer
                        tls:
                          description: Its TLS settings.
                          properties:
                            authority:
                              description: >-
                                The file or directory of CA certificates (PEM) that verify the source's
                                certificate.
                              type: string
                            certificate:
                              description: The client certificate, for an account that requires one (`REQUIRE X509`).
                              properties:
                                file:
                                  description: The path of the certificate (PEM).
                                  type: string
                                key:
                                  description: The path of the private key (PEM).
                                  type: string
                              required:
                              - file
                              - key
                              type: object
                            mode:
                              description: The TLS mode.
                              enum:
                              - disabled
                              - required
                              - verify-ca
                              - verify-identity
                              type: string
                          required:
                          - mode
                          type: object
                      required:
                      - site
                      - sourceDelaySeconds
                      - tls
                      type: object
                    type: array
                  completionTime:
                    description: When the restore released its claim.
                    format: date-time
                    type: string
                  deferred:
                    description: >-
                      The sites that are still to be recloned. Until `completionTime`, all sites that
                      could be, best acknowledger first.
                    items:
                      description: A site that gets the restored data after writes have resumed.
                      properties:
                        serverUUID:
                          description: The server whose data the restore may discard.
                          format: uuid
                          type: string
                        site:
                          description: The site.
                          type: string
                      required:
                      - serverUUID
                      - site
                      type: object
                    type: array
                  epoch:
                    description: The epoch of the restore's claim.
                    format: int64
                    minimum: 0
                    type: integer
                  marker:
                    description: A server has the restored data only if it has the GTID `<marker>:1`.
                    format: uuid
                    type: string
                  reservedGtid:
                    description: |-
                      The sites' own GTIDs that the restore discards. The restored servers count them as purged, so that they are never
                      assigned again.
                    type: string
                  startTime:
                    description: When the replacement began.
                    format: date-time
                    type: string
                required:
                - epoch
                - marker
                - startTime
                type: object
              semiSync:
                description: The state of semi-synchronous replication.
                properties:
                  ackers:
                    description: Every site that may acknowledge commits.
                    items:
                      description: The name of a site, from `spec.sites[].name`.
                      type: string
                    type: array
                  excluded:
                    description: |-
                      The sites that cannot acknowledge, and whose earlier acknowledgements other sites cover. An emergency failover
                      does not wait for these. It counts every other PrimaryCandidate and DisasterRecovery site as a possible
                      acknowledger.
                    items:
                      description: The name of a site, from `spec.sites[].name`.
                      type: string
                    type: array
                  generation:
                    description: An opaque token that every write of these fields replaces.
                    type: string
                  inForce:
                    description: |-
                      The primary whose commits are verified to wait for acknowledgements. If this is absent or names another server, the
                      primary is alone: it may have the only copy of a write, and no site replaces it automatically.
                    properties:
                      serverUUID:
                        description: The primary's `server_uuid`.
                        format: uuid
                        type: string
                      waitCount:
                        description: How many acknowledgements each commit waits for.
                        format: int64
                        minimum: 0
                        type: integer
                    required:
                    - serverUUID
                    - waitCount
                    type: object
                  lastStall:
                    description: >-
                      The latest stall of commits that lowered the wait count. It delays raising the
                      count again.
                    properties:
                      repeats:
                        description: How many stalls came shortly before it.
                        format: int64
                        minimum: 0
                        type: integer
                      time:
                        description: When the wait count was lowered.
                        format: date-time
                        type: string
                    required:
                    - repeats
                    - time
                    type: object
                  servers:
                    additionalProperties:
                      description: The run of a server that has kept everything that it acknowledged.
                      properties:
                        serverUUID:
                          description: The server's `server_uuid`.
                          format: uuid
                          type: string
                        startTime:
                          description: >-
                            When the server started, on its own clock. Absent if it may have lost its relay
                            log, until it has caught up again.
                          format: date-time
                          type: string
                      required:
                      - serverUUID
                      type: object
                    description: >-
                      The server of each site in `ackers`. One that has restarted since its entry may
                      have lost what it acknowledged.
                    type: object
                  waiverEnd:
                    description: The time from which a waiver of the floor ends as soon as the floor is met.
                    format: date-time
                    type: string
                required:
                - ackers
                type: object
              sites:
                description: The observed state of each site.
                items:
                  description: The observed state of a site.
                  properties:
                    divergentGtid:
                      description: "The site's errant transactions: the GTIDs that the primary does not have."
                      type: string
                    divergentTail:
                      description: |-
                        Whether a former primary's errant transactions may have been acknowledged to clients
                        (`status.sites[].divergentTail`).
                      enum:
                      - never-acknowledged
                      - acknowledged-possible
                      type: string
                    divergentTransactionCount:
                      description: The number of errant transactions.
                      format: int64
                      minimum: 0
                      type: integer
                    fullCopy:
                      description: |-
                        The evidence that a server has the data that no GTID set shows, such as rows that predate GTIDs. Later values are
                        stronger.
                      enum:
                      - Replicated
                      - Original
                      type: string
                    gtidExecuted:
                      description: The server's `gtid_executed`.
                      type: string
                    lastSeen:
                      description: When the server last responded.
                      format: date-time
                      type: string
                    message:
                      description: The error from the last probe or step.
                      type: string
                    name:
                      description: The site's name.
                      type: string
                    probeTimedOut:
                      description: Whether the last probe got no response at all, not even a refusal.
                      type: boolean
                    problems:
                      description: Problems that prevent the site from fulfilling its role, each with a fix.
                      items:
                        description: One problem of a site.
                        properties:
                          code:
                            description: The kind of problem, in CamelCase. Later releases may add codes.
                            type: string
                          gtidSet:
                            description: "For `DiscardedTransactions`: their GTIDs."
                            type: string
                          message:
                            description: The problem, the evidence and the fix.
                            type: string
                          since:
                            description: >-
                              When the problem was first seen. Only set for a problem that one probe of the
                              server cannot rule out.
                            format: date-time
                            type: string
                          transactionCount:
                            description: |-
                              For a setting that skips changes: how many transactions the site had executed before the setting took effect.
                              For a replaced server: how many its predecessor had executed.
                            format: int64
                            minimum: 0
                            type: integer
                          unfitFor:
                            description: The jobs that the problem disqualifies the site from.
                            items:
                              description: A job that a failover or a repair can give to a site.
                              enum:
                              - Source
                              - Target
                              - Replica
                              - Acknowledger
                              - Donor
                              type: string
                            type: array
                        required:
                        - code
                        - message
                        type: object
                      type: array
                    recoveryState:
                      description: The recovery state of a former primary (`status.sites[].recoveryState`).
                      enum:
                      - RecoveryInProgress
                      - RecoveryBlocked
                      - NeedsReclone
                      type: string
                    replicating:
                      description: Whether both replication threads are running.
                      type: boolean
                    savedTail:
                      description: >-
                        The latest unacknowledged transactions that the sidecar has saved, so that they
                        could be discarded.
                      properties:
                        gtidSet:
                          description: The transactions.
                          type: string
                        path:
                          description: The binary log file that has them, in the sidecar's container.
                          type: string
                        runID:
                          description: The emergency failover that replaced the primary.
                          format: uuid
                          type: string
                        serverStartTime:
                          description: >-
                            When the server last started, if that was after it had logged the last
                            transaction that the group has kept.
                          format: date-time
                          type: string
                        unfencedShutdownTime:
                          description: >-
                            When the server was shut down, if its clients may still have waited for these
                            commits. A shutdown confirms them.
                          format: date-time
                          type: string
                        verifiedGtid:
                          description: >-
                            The running server's errant transactions, once they were found to be the saved
                            ones and not later ones with their GTIDs.
                          type: string
                      required:
                      - gtidSet
                      - path
                      - runID
                      type: object
                    secondsBehindSource:
                      description: |-
                        The replica's lag in seconds: its own estimate, or the age of the oldest transaction that it has not received,
                        if that is more.
                      format: int64
                      minimum: 0
                      type: integer
                    semiSyncProblem:
                      description: >-
                        Why semi-synchronous replication is not in effect on this site, and how to fix
                        it.
                      type: string
                    serverUUID:
                      description: The `server_uuid` of the server that responded.
                      format: uuid
                      type: string
                    servesReads:
                      description: |-
                        Whether the site receives read traffic. It must be read-only and replicating from the primary, with both threads
                        running and its lag within the limit. It keeps receiving reads while the group has no primary.
                      type: boolean
                    sidecarCertificateEnd:
                      description: |-
                        The earliest expiry time of the certificates that authenticate the site's sidecar and the controllers to each
                        other.
                      format: date-time
                      type: string
                    sidecarKnowsFloor:
                      description: >-
                        Whether the site's sidecar knows that a group without `spec.durability` is
                        semi-synchronous. Absent until it has responded.
                      type: boolean
                    sidecarProblem:
                      description: "Why a candidate's sidecar is not ready: it is unreachable, or it reports a missing prerequisite."
                      type: string
                    sourceConvergenceReason:
                      description: The reason for a replica's convergence state.
                      enum:
                      - DirectSource
                      - SourceMismatch
                      - ProbeFailed
                      - MutationFailed
                      - GTIDDiverged
                      - TransactionsPurged
                      - Recloning
                      - RecloneFailed
                      type: string
                    sourceConvergenceState:
                      description: >-
                        Whether a replica replicates directly from the primary
                        (`status.sites[].sourceConvergenceState`).
                      enum:
                      - Converged
                      - Pending
                      - Blocked
                      type: string
                    sourceDelaySeconds:
                      description: The intended lag of a delayed replica (`SOURCE_DELAY`), in seconds.
                      format: int64
                      minimum: 0
                      type: integer
                    sourceHost:
                      description: The replication source, as `host:port`.
                      type: string
                    state:
                      description: The state of the site's MySQL server.
                      enum:
                      - unknown
                      - writable
                      - read-only
                      - unreachable
                      - saturated
                      type: string
                    tablesVerified:
                      description: >-
                        Whether a server without `fullCopy` was found to have all of the primary's
                        tables, or was accepted without them.
                      type: boolean
                    topologyGeneration:
                      description: "`status.topologyGeneration` when the last successful probe began."
                      format: int64
                      minimum: 0
                      type: integer
                    version:
                      description: The server's version, when it last responded.
                      type: string
                  required:
                  - name
                  - state
                  type: object
                type: array
              source:
                description: >-
                  The relation to `spec.source`. While the group follows it, `activeSite` is the
                  head, which is read-only.
                properties:
                  address:
                    description: The source's host and port.
                    type: string
                  awaitedGtid:
                    description: Transactions of the source that the head is still applying, while it follows.
                    type: string
                  awaitedSince:
                    description: When the source was seen to have them.
                    format: date-time
                    type: string
                  compared:
                    description: The last server at that address that had all of the head's transactions.
                    properties:
                      gtidExecuted:
                        description: Its transactions when it was compared.
                        type: string
                      isReplica:
                        description: >-
                          Whether it had a replication channel, so that its later transactions may be
                          those of other servers.
                        type: boolean
                      serverUUID:
                        description: Its `server_uuid`.
                        format: uuid
                        type: string
                    required:
                    - gtidExecuted
                    - serverUUID
                    type: object
                  cutover:
                    description: The latest cutover.
                    properties:
                      awaitsSource:
                        description: Whether it waits for nothing but the source to become read-only.
                        type: boolean
                      forced:
                        description: >-
                          Whether it went ahead without proof that the source had stopped and had no more
                          transactions.
                        type: boolean
                      id:
                        description: The ID of its request.
                        type: string
                      lostGtid:
                        description: >-
                          The transactions that the source or another site was seen to have, and the head
                          lacked.
                        type: string
                      message:
                        description: What it waits for, or its result.
                        type: string
                      startTime:
                        description: When the topology manager first saw the request.
                        format: date-time
                        type: string
                      state:
                        description: How far it has come.
                        enum:
                        - Waiting
                        - Succeeded
                        - Failed
                        type: string
                    required:
                    - id
                    - message
                    - startTime
                    - state
                    type: object
                  cutoverDryRun:
                    description: The latest dry run of a cutover.
                    properties:
                      awaitsSource:
                        description: Whether it waits for nothing but the source to become read-only.
                        type: boolean
                      forced:
                        description: >-
                          Whether it went ahead without proof that the source had stopped and had no more
                          transactions.
                        type: boolean
                      id:
                        description: The ID of its request.
                        type: string
                      lostGtid:
                        description: >-
                          The transactions that the source or another site was seen to have, and the head
                          lacked.
                        type: string
                      message:
                        description: What it waits for, or its result.
                        type: string
                      startTime:
                        description: When the topology manager first saw the request.
                        format: date-time
                        type: string
                      state:
                        description: How far it has come.
                        enum:
                        - Waiting
                        - Succeeded
                        - Failed
                        type: string
                    required:
                    - id
                    - message
                    - startTime
                    - state
                    type: object
                  discardedGtid:
                    description: >-
                      The head's transactions that their own server has lost. They count as errant
                      even once it has used their GTIDs again.
                    type: string
                  generation:
                    description: The generation of `spec.source` that this describes.
                    format: int64
                    minimum: 0
                    type: integer
                  gtidExecuted:
                    description: Its transactions at that time.
                    type: string
                  harmlessGtid:
                    description: The head's transactions that the source lacks, but that change no data.
                    type: string
                  lastSeen:
                    description: That time.
                    format: date-time
                    type: string
                  lateGtid:
                    description: >-
                      The transactions that the source has committed after the cutover, and that the
                      group lacks.
                    type: string
                  message:
                    description: The details, and the way out of a problem.
                    type: string
                  missingTransactions:
                    description: How many of those transactions the head had not applied.
                    format: int64
                    minimum: 0
                    type: integer
                  secondsBehindSource:
                    description: The head's lag, while it follows.
                    format: int64
                    minimum: 0
                    type: integer
                  serverUUID:
                    description: The server that last responded at that address.
                    format: uuid
                    type: string
                  skippedGtid:
                    description: The source's transactions that the head has passed over.
                    type: string
                  state:
                    description: The relation to the source.
                    enum:
                    - Following
                    - Connecting
                    - NeedsSeed
                    - Unreachable
                    - LoginRejected
                    - Unsuitable
                    - NewerSeries
                    - TransactionsPurged
                    - SourceBehind
                    - Diverged
                    - ReplicationFailed
                    - NoHead
                    - SourceRemoved
                    - CutOver
                    type: string
                  superUsers:
                    description: The source's users that have `SUPER`, or whose sessions may have kept it.
                    items:
                      description: >-
                        A user of the source that was seen with `SUPER`. A session keeps that privilege
                        after it is revoked.
                      properties:
                        lastSession:
                          description: The ID of its newest session when it was first seen without the privilege.
                          format: int64
                          minimum: 0
                          type: integer
                        user:
                          description: The user name.
                          type: string
                      required:
                      - user
                      type: object
                    type: array
                  withheldGtid:
                    description: >-
                      The transactions that the head has received from another server than that one,
                      and does not apply.
                    type: string
                  writers:
                    description: Who could still write to the source under `read_only`, and how to stop them.
                    type: string
                  writesStopped:
                    description: The proof that no site accepts writes any more.
                    properties:
                      formerPrimary:
                        description: The last holder of the write lease. Absent if the group never had a primary.
                        type: string
                      gtidExecuted:
                        description: >-
                          That server's transactions behind its fence. Absent until it responds and has
                          no prepared XA transaction.
                        type: string
                      preparedXA:
                        description: One of those XA transactions.
                        type: string
                      superseded:
                        description: >-
                          Whether the source has accepted writes since. Until then, the group's own
                          history is the one to keep.
                        type: boolean
                    type: object
                required:
                - address
                - generation
                - state
                type: object
              spareAckers:
                description: >-
                  The acknowledgers that a planned failover last chose to attach to its target
                  before the fence.
                properties:
                  earlierTargets:
                    description: The targets of the runs right before it, which promoted nothing.
                    items:
                      description: The name of a site, from `spec.sites[].name`.
                      type: string
                    type: array
                  runID:
                    description: The latest of these runs.
                    format: uuid
                    type: string
                  sites:
                    description: The sites.
                    items:
                      description: The name of a site, from `spec.sites[].name`.
                      type: string
                    type: array
                required:
                - runID
                type: object
              topologyGeneration:
                description: >-
                  The number of times that the primary has changed. Deployment holds taken at an
                  earlier generation are revoked.
                format: int64
                minimum: 0
                type: integer
              unattributedFence:
                description: >-
                  A fence that remained after a planned failover but cannot be attributed to it.
                  Only an administrator can lift it.
                properties:
                  liftTime:
                    description: >-
                      When a site was seen to accept writes again. From then on, this entry has no
                      effect.
                    format: date-time
                    type: string
                  runID:
                    description: The run's ID.
                    format: uuid
                    type: string
                  site:
                    description: >-
                      The fenced site. Absent when the run record does not name it, in which case it
                      may be any site.
                    type: string
                  time:
                    description: When the run ended.
                    format: date-time
                    type: string
                required:
                - runID
                - time
                type: object
              unconfirmedPromotion:
                description: A target that a planned failover may have made writable but could not confirm.
                properties:
                  baseline:
                    description: >-
                      The failover record that was current at the time. This entry applies only while
                      that record is unchanged.
                    properties:
                      target:
                        description: The site that the failover promoted.
                        type: string
                      time:
                        description: When that failover was confirmed.
                        format: date-time
                        type: string
                    type: object
                  runID:
                    description: The run's ID.
                    format: uuid
                    type: string
                  target:
                    description: The run's target site.
                    type: string
                  time:
                    description: When the run ended.
                    format: date-time
                    type: string
                required:
                - runID
                - target
                - time
                type: object
              unverifiedAckers:
                description: |-
                  The sites that may acknowledge commits without being told to: those that have not been seen with
                  `rpl_semi_sync_replica_enabled=OFF` since `semiSync` was first written, or have turned it on themselves. An emergency
                  failover waits for these and for `semiSync.ackers`, or for every site if the field is absent, unless they are excluded.
                items:
                  description: The name of a site, from `spec.sites[].name`.
                  type: string
                type: array
            type: object
            x-kubernetes-map-type: atomic
        required:
        - spec
        title: MysqlFailoverGroup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
