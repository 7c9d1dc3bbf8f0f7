# Generated from libs/crd by `cargo xtask crd`; do not edit.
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
    - jsonPath: .status.activeSite
      name: Active
      type: string
    - jsonPath: .status.plannedFailover.phase
      name: Phase
      type: string
    - jsonPath: .status.plannedFailover.result.outcome
      name: Outcome
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A group of MySQL sites of which one is primary, and what is known of moving
          that role.
        properties:
          spec:
            description: A group of MySQL sites of which one is primary.
            properties:
              cloneTimeout:
                default: 1h0m0s
                description: How long replacing a site's data by another site's may take.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                type: string
                x-kubernetes-validations:
                - message: must be a duration from 1m to 24h
                  rule: duration(self) >= duration('1m') && duration(self) <= duration('24h')
              connectionDrainTimeout:
                default: 30s
                description: >-
                  How long ending the sessions that applications still have at a former primary
                  may take.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                type: string
                x-kubernetes-validations:
                - message: must be a duration from 1s to 10m
                  rule: duration(self) >= duration('1s') && duration(self) <= duration('10m')
              dns:
                description: The DNS record that follows the primary.
                properties:
                  hostname:
                    description: The name that follows the primary.
                    maxLength: 253
                    minLength: 1
                    type: string
                  rfc2136:
                    description: >-
                      The name server that is told of the record itself; by default external-dns is,
                      by a `DNSEndpoint`.
                    properties:
                      algorithm:
                        default: HmacSha256
                        description: What the key signs with.
                        enum:
                        - HmacSha256
                        - HmacSha384
                        - HmacSha512
                        type: string
                      keyName:
                        description: The name of the key, as the name server knows it.
                        maxLength: 253
                        minLength: 1
                        type: string
                      port:
                        default: 53
                        description: Its port; updates go over TCP.
                        format: int32
                        maximum: 65535
                        minimum: 1
                        type: integer
                      secretKey:
                        default: secret
                        description: The entry with the key in it, in base64 as `tsig-keygen` and `keymgr` print it.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: A Secret in the group's namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      server:
                        description: The primary name server of the zone, a name or an IP address.
                        maxLength: 253
                        minLength: 1
                        type: string
                      zone:
                        description: The zone that the host name is in.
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
                description: The cache beside MySQL.
                properties:
                  auth:
                    description: The password of the caches.
                    properties:
                      passwordKey:
                        default: password
                        description: The key of the password in it.
                        maxLength: 253
                        minLength: 1
                        type: string
                      secretName:
                        description: A Secret in the group's namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      username:
                        description: >-
                          The ACL user that the password belongs to; by default the server's `default`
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
                    description: The defaults of planned failovers.
                    properties:
                      maxSyncWait:
                        default: 30s
                        description: How long a target cache that is making progress may take, 1s to 10m.
                        maxLength: 32
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                        type: string
                        x-kubernetes-validations:
                        - message: must be a duration from 1s to 10m
                          rule: duration(self) >= duration('1s') && duration(self) <= duration('10m')
                      onSyncTimeout:
                        default: Proceed
                        description: What to do when it takes longer.
                        enum:
                        - Proceed
                        - Fail
                        type: string
                    type: object
                  port:
                    default: 6379
                    description: The client port of every site's cache that names none.
                    format: int32
                    maximum: 65535
                    minimum: 1
                    type: integer
                type: object
              durability:
                default: Async
                description: |-
                  When a client is told that its write is durable: `Async` when the primary has it, `SemiSync` when other sites have received it
                  too, so that an emergency loses nothing that was acknowledged.
                enum:
                - Async
                - SemiSync
                type: string
              failoverCooldown:
                default: 5m0s
                description: The least time between a failover and the next planned one; 0 switches it off.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                type: string
                x-kubernetes-validations:
                - message: must be a duration from 0s to 24h
                  rule: duration(self) >= duration('0s') && duration(self) <= duration('24h')
              failureThreshold:
                default: 3
                description: How many failed probes in a row make a site unreachable.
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
                description: The defaults of planned failovers.
                properties:
                  drainTimeout:
                    default: 30s
                    description: How long ending the source's application sessions may take, 1s to 10m.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 10m
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('10m')
                  fenceGrace:
                    default: 2s
                    description: >-
                      How long a fence waits for the sessions that hold it up before it ends them, 1s
                      to 20s (X-FEN-01).
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 20s
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('20s')
                  maxLagAtFence:
                    default: 10s
                    description: |-
                      How far behind the target may be for the source to be fenced, 1s to 1h: one that is further behind makes the
                      request wait in admission (X-LAG-01).
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 1h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                  maxLagWait:
                    default: 5m0s
                    description: How long the target may take to apply the fenced set, 1s to 1h.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 1s to 1h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('1h')
                  onCooldown:
                    default: Reject
                    description: What to do with a request inside the cooldown.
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
                description: How many probes in a row make a site writable.
                format: int64
                maximum: 100
                minimum: 1
                type: integer
              replication:
                default:
                  maxLagSeconds: 300
                description: How far behind a replica may be.
                properties:
                  maxCommitStallSeconds:
                    description: |-
                      How long commits may hang on the primary, in seconds, before an emergency failover moves the role to a site that can commit. The
                      default is 10, and 0 only reports the problem.
                    format: int64
                    minimum: 0
                    type: integer
                  maxDataLossSeconds:
                    description: |-
                      The most seconds of writes that an emergency failover may lose automatically. If the best candidate is further behind the lost
                      primary, the failover waits for `kubectl bloodraven choose`. By default there is no limit.
                    format: int64
                    minimum: 0
                    type: integer
                  maxLagSeconds:
                    default: 300
                    description: >-
                      How far behind a replica may be before that is worth an alert, in seconds. It
                      never stops a promotion.
                    format: int64
                    minimum: 0
                    type: integer
                  readOnlyMaxLagSeconds:
                    description: |-
                      How far behind a replica may be to have readers sent to it, in seconds; by default as `maxLagSeconds`, and 0 wants none at
                      all.
                    format: int64
                    minimum: 0
                    type: integer
                type: object
              semiSync:
                default:
                  waitCount: 1
                description: "What `durability: SemiSync` asks for."
                properties:
                  waitCount:
                    default: 1
                    description: |-
                      How many other sites have to have received a write before it is acknowledged. Every PrimaryCandidate and DisasterRecovery site
                      but the primary can be one of them.
                    format: int64
                    maximum: 15
                    minimum: 1
                    type: integer
                type: object
              sidecar:
                default:
                  failsafe: true
                  leaseTimeout: 10s
                  peerCheckInterval: 2s
                description: The sidecars beside the servers, and the write lease that they hold.
                properties:
                  failsafe:
                    default: true
                    description: >-
                      Whether the holder may go on without the API server while every other
                      PrimaryCandidate's sidecar promises to stay back.
                    type: boolean
                  killOnFenceTimeout:
                    description: >-
                      Whether mysqld is killed when a fence is not read back in time; by default
                      where the sidecar can see the process.
                    type: boolean
                  leaseTimeout:
                    default: 10s
                    description: |-
                      For how long a renewal of the write lease holds, in whole seconds: 3s or more, and three times `peerCheckInterval` or
                      more. A change never shortens what has been granted.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration from 3s to 1h
                      rule: duration(self) >= duration('3s') && duration(self) <= duration('1h')
                  peerCheckInterval:
                    default: 2s
                    description: How often the sidecar renews, and asks its peers when it cannot; 1s or more.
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
                description: >-
                  The sites, 2 to 16, at least two of them PrimaryCandidate. A site can be added
                  but never removed or renamed.
                items:
                  description: One site.
                  properties:
                    adminPort:
                      description: >-
                        The administrative port; the controllers use it when it is set, so that a
                        server whose connections are exhausted still answers.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    dragonfly:
                      description: The site's cache; a site without one has no part in the cache's moves.
                      properties:
                        host:
                          description: >-
                            The address of the cache server, a name or an IP address; by default the MySQL
                            server's.
                          maxLength: 253
                          minLength: 1
                          type: string
                        podSelector:
                          additionalProperties:
                            type: string
                          description: >-
                            Labels of the cache's pods, on which the role and traffic labels are kept; by
                            default the group's and the site's.
                          type: object
                        port:
                          description: The client port; by default the group's.
                          format: int32
                          maximum: 65535
                          minimum: 1
                          type: integer
                      type: object
                    host:
                      description: The address of the MySQL server, a name or an IP address.
                      maxLength: 253
                      minLength: 1
                      type: string
                    lbIP:
                      anyOf:
                      - format: ipv4
                      - format: ipv6
                      description: The address that the DNS record names while the site is primary.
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
                        Labels of the site's pods, on which the role label is kept; by default the
                        group's and the site's labels.
                      type: object
                    port:
                      default: 3306
                      description: The client port.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    role:
                      description: What the site is for.
                      enum:
                      - PrimaryCandidate
                      - DisasterRecovery
                      - ReadOnly
                      type: string
                    sidecarPort:
                      default: 8443
                      description: >-
                        Where the sidecar beside the server answers its peers and the controllers, on
                        the site's `host`.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      type: integer
                    taintNodeSelector:
                      additionalProperties:
                        type: string
                      description: |-
                        Labels of the nodes that applications leave while the site is not the primary: those nodes then have the taint
                        `shipstream.io/db-readonly-<group>`. Without it no node is touched; a ReadOnly site has no taints.
                      type: object
                  required:
                  - host
                  - name
                  - role
                  type: object
                maxItems: 16
                minItems: 2
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
                x-kubernetes-validations:
                - message: at least two sites must have the role PrimaryCandidate
                  rule: self.filter(site, site.role == 'PrimaryCandidate').size() >= 2
                - message: a site can never be removed or renamed; make a new group instead
                  rule: oldSelf.all(old, self.exists(site, site.name == old.name))
              splitBrainPolicy:
                default:
                  sitePriorities: []
                description: Which site wins where the histories do not tell.
                properties:
                  sitePriorities:
                    default: []
                    description: |-
                      The promotable sites that are preferred, the first one most, where nothing else decides; empty prefers the order of `sites`
                      in an emergency, and leaves a split brain without a history to a human.
                    items:
                      description: A site of a group, as `spec.sites[].name` says it.
                      type: string
                    maxItems: 16
                    type: array
                type: object
              writeLease:
                default:
                  enabled: true
                description: Whether there is a write lease at all.
                properties:
                  enabled:
                    default: true
                    description: >-
                      Whether a site takes writes only while its sidecar holds the lease. Off only to
                      show what happens without it.
                    type: boolean
                type: object
            required:
            - sites
            type: object
            x-kubernetes-validations:
            - message: >-
                semiSync.waitCount is more than there are PrimaryCandidate and DisasterRecovery
                sites beside the primary
              rule: >-
                self.durability != 'SemiSync' || self.sites.filter(site, site.role !=
                'ReadOnly').size() > self.semiSync.waitCount
            - message: every PrimaryCandidate needs lbIP when dns is set
              rule: "!has(self.dns) || self.sites.all(site, site.role != 'PrimaryCandidate' || has(site.lbIP))"
          status:
            description: What is known and what is going on.
            properties:
              activeSite:
                description: The unique writable promotable site; absent when there is none or more than one.
                type: string
              claim:
                description: Who may change roles now, and how often that has changed.
                properties:
                  epoch:
                    description: How often the claim has been taken.
                    format: int64
                    minimum: 0
                    type: integer
                  holder:
                    description: "The holder: the run's id for a planned failover."
                    type: string
                  kind:
                    description: What can hold the claim.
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
                    description: How often it was renewed.
                    format: int64
                    minimum: 0
                    type: integer
                  since:
                    description: Since when.
                    format: date-time
                    type: string
                  site:
                    description: "The one site that it is about, when it is about one: the target of a keyring rotation."
                    type: string
                  ttl:
                    description: |-
                      How long it stands without a renewal; without one it stands until it is released. The status writer counts it on
                      its own monotonic clock, from when it first saw the renewal.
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
                      description: For people.
                      type: string
                    observedGeneration:
                      description: The generation that it was made for.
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
                description: What is known of the caches.
                properties:
                  activeSite:
                    description: The site whose cache leads.
                    type: string
                  enabled:
                    description: Whether the group has a cache.
                    type: boolean
                  formerReplicationID:
                    description: "The history that the leading cache had before it took the role over: what others hold of it, it holds too."
                    type: string
                  lastPromotionTarget:
                    description: Which.
                    type: string
                  lastPromotionTime:
                    description: When a cache was last promoted outside a planned failover.
                    format: date-time
                    type: string
                  masterReplicationID:
                    description: "The history of the leading cache: one at the same address with another is not the same server (report B66)."
                    type: string
                  message:
                    description: What exactly.
                    type: string
                  phase:
                    description: How the caches are as a whole.
                    enum:
                    - Disabled
                    - Reconciling
                    - ConfiguringReplication
                    - Ready
                    - Degraded
                    - Promoting
                    type: string
                  promotion:
                    description: "A promotion outside a planned failover: its intent is kept before anything is sent."
                    properties:
                      detail:
                        description: Why, for people.
                        type: string
                      intentTime:
                        description: When the intent was made.
                        format: date-time
                        type: string
                      method:
                        description: How a cache takes over.
                        enum:
                        - ReplTakeover
                        - Failover
                        type: string
                      source:
                        description: Where the role comes from; absent when no cache had it.
                        type: string
                      state:
                        description: "`Intended` before anything is sent, then `Succeeded` or `Failed`."
                        enum:
                        - Intended
                        - Applied
                        - Confirmed
                        - Succeeded
                        - Failed
                        type: string
                      target:
                        description: Where it goes.
                        type: string
                    required:
                    - intentTime
                    - state
                    - target
                    type: object
                  sites:
                    description: The caches by site.
                    items:
                      description: "`status.dragonfly.sites[]`."
                      properties:
                        engine:
                          description: >-
                            Which program a cache server is. It is told by the server, never by
                            configuration.
                          enum:
                          - dragonfly
                          - valkey
                          - redis
                          type: string
                        linkStatus:
                          description: "`up` or `down`."
                          type: string
                        message:
                          description: What is wrong with it.
                          type: string
                        name:
                          description: The site.
                          type: string
                        podUID:
                          description: >-
                            The UID of the master's pod. A master that does not answer is replaced once
                            this pod is deleted.
                          type: string
                        reachable:
                          description: Whether it answers.
                          type: boolean
                        ready:
                          description: "Whether it can serve: it leads, or could take over without loss."
                          type: boolean
                        role:
                          description: What its cache is.
                          enum:
                          - unknown
                          - master
                          - replica
                          - stale-master
                          - unconfigured
                          - unreachable
                          type: string
                        sourceHost:
                          description: Whom it follows, `host:port`.
                          type: string
                        staleReason:
                          description: Why a cache's data is not current (`status.dragonfly.sites[].staleReason`).
                          enum:
                          - Superseded
                          - Restarted
                          - Detached
                          type: string
                        startTime:
                          description: >-
                            When its process started, to within a few seconds. A later time reveals a
                            restart.
                          format: date-time
                          type: string
                        syncInProgress:
                          description: Whether a full synchronisation is under way.
                          type: boolean
                        version:
                          description: Its version.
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
                    description: >-
                      Whose sets were known when the target was chosen, where that is enough to know
                      every write that was ever acknowledged.
                    properties:
                      ackers:
                        description: How many ackers there were.
                        format: int64
                        minimum: 0
                        type: integer
                      heard:
                        description: The ackers whose sets were known.
                        items:
                          description: A site of a group, as `spec.sites[].name` says it.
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
                    description: What the last survey said of each site.
                    items:
                      description: What a survey said of one site.
                      properties:
                        detail:
                          description: What exactly.
                          type: string
                        extraGtid:
                          description: "Transactions that it has and no other site that answered: exactly which. Left out when it is very long."
                          type: string
                        extraTransactionCount:
                          description: How many those are.
                          format: int64
                          minimum: 0
                          type: integer
                        name:
                          description: The site.
                          type: string
                        reason:
                          description: >-
                            Why a site cannot be promoted in an emergency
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
                          description: Its server; absent when it did not answer.
                          format: uuid
                          type: string
                        sourceDelaySeconds:
                          description: >-
                            Its `SOURCE_DELAY` before this failover, in seconds. If the failover has to
                            suspend the delay, it restores this value.
                          format: int64
                          minimum: 0
                          type: integer
                        transactionCount:
                          description: How many transactions it has received or executed.
                          format: int64
                          minimum: 0
                          type: integer
                        unappliedGtid:
                          description: |-
                            What it had received and not applied at any look of this emergency, as far as it has not been seen to apply it since. A server
                            that starts anew loses just this. Absent while its receiver was not seen to have heard of a source.
                          type: string
                      required:
                      - name
                      type: object
                    type: array
                  cause:
                    description: Why it began.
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
                    description: >-
                      Whether the primary responded but its commits hung. `cause` is then that of a
                      group without a writer.
                    type: boolean
                  dns:
                    description: The publication in DNS.
                    properties:
                      attemptTime:
                        description: When it was tried.
                        format: date-time
                        type: string
                      lastError:
                        description: What went wrong.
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
                    description: The claim's epoch that the run took; 0 while it owns nothing.
                    format: int64
                    minimum: 0
                    type: integer
                  gtidSet:
                    description: "What the target has received or executed when it was chosen: all of this is applied before it is detached."
                    type: string
                  lease:
                    description: What became of the old primary's write lease.
                    properties:
                      duration:
                        description: |-
                          The duration that was recorded in the lease when it was revoked, in seconds: it binds every program that waits, whatever the spec
                          says now.
                        format: int64
                        minimum: 0
                        type: integer
                      epoch:
                        description: >-
                          The lease's epoch that the revocation wrote; the holder's next renewal fails
                          against it.
                        format: int64
                        minimum: 0
                        type: integer
                      holder:
                        description: Who held the lease when it was revoked.
                        pattern: ^[^/]+/[0-9a-f-]{36}$
                        type: string
                      proof:
                        description: What proves that the old writer has stopped; absent until something does.
                        properties:
                          ackers:
                            description: How many ackers there are.
                            format: int64
                            minimum: 0
                            type: integer
                          kind:
                            description: What proves it.
                            enum:
                            - LeaseEnded
                            - LeaseReleased
                            - FenceRead
                            - AckersStopped
                            - LeaseDisabled
                            type: string
                          serverUUID:
                            description: The server whose fence was read.
                            format: uuid
                            type: string
                          stopped:
                            description: The ackers whose receivers are stopped.
                            items:
                              description: A site of a group, as `spec.sites[].name` says it.
                              type: string
                            type: array
                          waitCount:
                            description: How many acknowledgements a commit waits for.
                            format: int64
                            minimum: 0
                            type: integer
                          waited:
                            description: How much time has passed, at least, since the lease was last renewed.
                            pattern: ^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$
                            type: string
                        required:
                        - kind
                        type: object
                      revocationTime:
                        description: >-
                          When the revocation was seen to have committed. The wait itself is measured on
                          a monotonic clock.
                        format: date-time
                        type: string
                    required:
                    - duration
                    - epoch
                    - revocationTime
                    type: object
                  leftBehind:
                    description: What other servers that answered have, and the target has not.
                    type: string
                  lostGtid:
                    description: |-
                      The transactions that the former primary or another site is known to have had, and that the promoted site lacks. Omitted when the
                      set is very long.
                    type: string
                  lostTransactionCount:
                    description: How many transactions that is.
                    format: int64
                    minimum: 0
                    type: integer
                  message:
                    description: One sentence for people.
                    type: string
                  phase:
                    description: Where the run stands.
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
                        description: When it was confirmed.
                        format: date-time
                        type: string
                      intentTime:
                        description: When the intent was made.
                        format: date-time
                        type: string
                      state:
                        description: "`Intended` before anything is sent, `Confirmed` once live reads prove it."
                        enum:
                        - Intended
                        - Applied
                        - Confirmed
                        - Succeeded
                        - Failed
                        type: string
                      targetServerUUID:
                        description: The server that is promoted.
                        format: uuid
                        type: string
                      warnings:
                        description: >-
                          The run's warnings, kept here so that the status writer has them for the
                          terminal record.
                        items:
                          description: What qualifies an outcome (`result.warnings`).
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
                    description: The relay log's part.
                    properties:
                      completionTime:
                        description: When everything was applied.
                        format: date-time
                        type: string
                      fromSite:
                        description: "The site that has more of the lost primary than the target has received: the target gets the rest from there."
                        type: string
                      startTime:
                        description: When it began.
                        format: date-time
                        type: string
                    required:
                    - startTime
                    type: object
                  result:
                    description: How the run ended.
                    properties:
                      completionTime:
                        description: When.
                        format: date-time
                        type: string
                      outcome:
                        description: What the group was left in.
                        enum:
                        - Promoted
                        - NotNeeded
                        - Superseded
                        - SiteWritable
                        type: string
                      warnings:
                        description: What qualifies it.
                        items:
                          description: What qualifies an outcome (`result.warnings`).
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
                    description: How many durable writes the run has made.
                    format: int64
                    minimum: 0
                    type: integer
                  runID:
                    description: The run's id.
                    format: uuid
                    type: string
                  sourceGtidSet:
                    description: What that server had committed itself when it was seen last.
                    type: string
                  sourceServerUUID:
                    description: Its server, as it was last seen.
                    format: uuid
                    type: string
                  sourceSite:
                    description: The site that had the role; absent when it is not known.
                    type: string
                  startTime:
                    description: When the loss was told.
                    format: date-time
                    type: string
                  targetServerUUID:
                    description: The only server that may be promoted there.
                    format: uuid
                    type: string
                  targetSite:
                    description: The site to promote.
                    type: string
                  waitDetail:
                    description: What exactly is waited for.
                    type: string
                  waitReason:
                    description: Why an emergency does not go on (`status.emergency.waitReason`).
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
                    description: Since when the reason is this one.
                    format: date-time
                    type: string
                  withoutWriter:
                    description: "Whether the primary answered, read-only, and no site took writes: `cause` says `PrimaryGone` then."
                    type: boolean
                required:
                - cause
                - epoch
                - phase
                - revision
                - runID
                - startTime
                type: object
              eventSchedule:
                description: >-
                  The application's events of the event scheduler, and where they fire (report
                  B75).
                properties:
                  disabled:
                    description: Events that fired at the former primary and do not here, with the reason.
                    items:
                      type: string
                    type: array
                  enabled:
                    description: Their names, `schema.event`.
                    items:
                      type: string
                    type: array
                  site:
                    description: The primary that they fire at.
                    type: string
                required:
                - site
                type: object
              lastFailover:
                description: The last failover.
                properties:
                  promotionGtidExecuted:
                    description: The fenced set that the promoted site held.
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
              plannedFailover:
                description: The latest planned failover.
                properties:
                  admission:
                    description: The wait before the claim.
                    properties:
                      cacheSkipReason:
                        description: Why the run leaves the cache where it is, as found before the fence.
                        type: string
                      deadlineTime:
                        description: When an ungranted request ends.
                        type: string
                      deferReason:
                        description: Why a request is deferred (`admission.deferReason`).
                        type: string
                      retryTime:
                        description: When a deferred request is tried again.
                        type: string
                      validationTime:
                        description: >-
                          When validation first accepted the request; the annotation is removed from then
                          on (PF-REQ-10).
                        type: string
                      waitDetail:
                        description: What exactly is waited for.
                        type: string
                      waitReason:
                        description: Why a request waits in admission (`admission.waitReason`).
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  claimBaseline:
                    description: >-
                      The failover record at the time of the claim; another one later means that
                      authority moved.
                    properties:
                      target:
                        description: The site it promoted.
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
                    description: The publication in DNS.
                    properties:
                      attemptTime:
                        description: When it was tried.
                        type: string
                      lastError:
                        description: What went wrong.
                        type: string
                      state:
                        description: "`Applied` or `Failed`."
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  dragonfly:
                    description: The cache's part.
                    properties:
                      reason:
                        description: Why a run ended (`result.reason`) or rolls back (`rollback.reason`).
                        type: string
                      sessions:
                        description: What became of the cache's sessions.
                        type: string
                      sourceOffset:
                        description: The source's offset.
                        type: integer
                      sourceOffsetState:
                        description: Whether the source cache's offset could be read.
                        type: string
                      syncWaitSeconds:
                        description: Whole seconds spent waiting.
                        type: integer
                      syncWaitStartTime:
                        description: When the wait for the offset began.
                        type: string
                      takeover:
                        description: The takeover.
                        properties:
                          completionTime:
                            description: When it was over.
                            type: string
                          intentTime:
                            description: When the intent was made; the phase's deadline counts from here.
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
                    description: The end of the source's application sessions.
                    properties:
                      completionTime:
                        description: When it was over.
                        type: string
                      remainingConnections:
                        description: How many sessions were left; absent when that could not be read (PF-DRN-02).
                        type: integer
                      startTime:
                        description: When it began; its timeout counts from here.
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  fence:
                    description: The fence on the source.
                    properties:
                      applyTime:
                        description: When the fence was proven.
                        type: string
                      endedSessions:
                        description: Sessions that held the fence up past its grace and were ended for it (X-FEN-01).
                        items:
                          description: A session, named for people.
                          properties:
                            id:
                              description: The connection id.
                              type: integer
                            user:
                              description: The account's user.
                              type: string
                            what:
                              description: What it held or did.
                              type: string
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        type: array
                      gtidSet:
                        description: |-
                          The fenced set: what the source had executed when it was proven read-only. Kept as the server wrote it, so that
                          a set that cannot be parsed is seen as such (`InvalidGTID`). An empty set is valid (PF-FEN-04).
                        type: string
                      intentTime:
                        description: When the intent was made; the fence's deadline counts from here.
                        type: string
                      sourceServerUUID:
                        description: The server that is fenced.
                        type: string
                      state:
                        description: "`Intended` before anything is sent, `Applied` once it is proven."
                        type: string
                      warnings:
                        description: Warnings of the probes around the fence; the promotion's record takes them over.
                        items:
                          description: What qualifies an outcome (`result.warnings`).
                          type: string
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  lagWait:
                    description: The target's catching up.
                    properties:
                      catchUpTime:
                        description: When the target held the fenced set.
                        type: string
                      startTime:
                        description: When it began; its timeout counts from here.
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  message:
                    description: One sentence for people.
                    type: string
                  phase:
                    description: Where the run stands.
                    type: string
                  promotion:
                    description: The target's promotion.
                    properties:
                      confirmationTime:
                        description: When it was confirmed.
                        type: string
                      intentTime:
                        description: When the intent was made.
                        type: string
                      state:
                        description: "`Intended` before anything is sent, `Confirmed` once live reads prove it."
                        type: string
                      targetServerUUID:
                        description: The server that is promoted.
                        type: string
                      warnings:
                        description: >-
                          The run's warnings, kept here so that the status writer has them for the
                          terminal record.
                        items:
                          description: What qualifies an outcome (`result.warnings`).
                          type: string
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  result:
                    description: How the run ended.
                    properties:
                      completionTime:
                        description: When.
                        type: string
                      outcome:
                        description: What the group was left in.
                        type: string
                      reason:
                        description: Why a run ended (`result.reason`) or rolls back (`rollback.reason`).
                        type: string
                      warnings:
                        description: What qualifies it.
                        items:
                          description: What qualifies an outcome (`result.warnings`).
                          type: string
                        type: array
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  revision:
                    description: How many durable writes the run has made.
                    type: integer
                  rollback:
                    description: The way back.
                    properties:
                      detail:
                        description: Why, for people.
                        type: string
                      intentTime:
                        description: When it was decided; the rollback's deadline counts from here.
                        type: string
                      reason:
                        description: Why the run goes back.
                        type: string
                      target:
                        description: >-
                          What was found on the target and done there; absent until the promoter has been
                          there.
                        properties:
                          replicating:
                            description: Whether its channel runs.
                            type: boolean
                          superReadOnly:
                            description: Whether it reads `super_read_only=ON`.
                            type: boolean
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  runID:
                    description: The run's id.
                    type: string
                  settings:
                    description: The values that bind this run, taken when the request was accepted (PF-SET-02).
                    properties:
                      dragonfly:
                        description: The cache's settings; absent when the group had no cache at acceptance.
                        properties:
                          maxSyncWait:
                            description: How long the target cache may take to reach the source's offset, 1s to 10m.
                            type: string
                          onSyncTimeout:
                            description: What to do when it does not.
                            type: string
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      drainTimeout:
                        description: How long ending the source's application sessions may take, 1s to 10m.
                        type: string
                      endBlockers:
                        description: >-
                          Whether the run waits for nothing that the fence ends after that; left out when
                          it does (PF-OBS-06).
                        type: boolean
                      fenceGrace:
                        description: >-
                          How long a fence waits for the sessions that hold it up; left out when it is
                          the default (PF-OBS-06).
                        type: string
                      maxLagAtFence:
                        description: >-
                          How far behind the target may be for the source to be fenced; left out when it
                          is the default (PF-OBS-06).
                        type: string
                      maxLagWait:
                        description: How long the target may take to apply the fenced set, 1s to 1h.
                        type: string
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  sourceSite:
                    description: The site to take the role from; known from the claim on.
                    type: string
                  startTime:
                    description: When the request was given its id.
                    type: string
                  targetSite:
                    description: The site to promote.
                    type: string
                type: object
                x-kubernetes-preserve-unknown-fields: true
              plannedFailoverDryRun:
                description: The answer to the latest dry run (X-DRY-01).
                properties:
                  findings:
                    description: What was found, what blocks first.
                    items:
                      description: One thing that a pre-check found.
                      properties:
                        check:
                          description: Which check found it.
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
                          description: What was found; the same text for as long as it is the same thing.
                          type: string
                        seconds:
                          description: For how long it has been so, in seconds.
                          format: int64
                          minimum: 0
                          type: integer
                        session:
                          description: The connection id of the session concerned.
                          format: int64
                          minimum: 0
                          type: integer
                        severity:
                          description: Whether it keeps a run from starting.
                          enum:
                          - Blocks
                          - Warns
                          type: string
                        site:
                          description: The site concerned.
                          type: string
                        user:
                          description: That session's account.
                          type: string
                      required:
                      - check
                      - detail
                      - severity
                      type: object
                    type: array
                  missingTransactions:
                    description: >-
                      How many transactions of the source the target had not applied when both were
                      looked at.
                    format: int64
                    minimum: 0
                    type: integer
                  request:
                    description: >-
                      The annotation's value that this answers, exactly as it was read; of one that
                      is too long for a request, the beginning.
                    type: string
                  sourceSite:
                    description: The site that has the role, when exactly one reads writable.
                    type: string
                  targetLagMilliseconds:
                    description: |-
                      How far behind the target is at most, in milliseconds; absent when it did not hold within `maxLagAtFence` what the
                      source had executed.
                    format: int64
                    minimum: 0
                    type: integer
                  targetSite:
                    description: The site that would become the primary.
                    type: string
                  time:
                    description: When the answer was complete.
                    format: date-time
                    type: string
                required:
                - request
                - targetSite
                - time
                type: object
              plannedFailoverHold:
                description: The automation hold (PF-HLD-01).
                properties:
                  ambiguousSites:
                    description: Target, source and every site that the failing step classified.
                    items:
                      description: A site of a group, as `spec.sites[].name` says it.
                      type: string
                    type: array
                  holdTime:
                    description: Since when.
                    format: date-time
                    type: string
                  reason:
                    description: Why.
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
                    description: The run that ended so.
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
                  The latest time that a primary which was left read-only was made writable again
                  (PF-HEA-02).
                properties:
                  runID:
                    description: >-
                      The planned failover whose fence it is; absent where the failover record or the
                      write lease names the site.
                    format: uuid
                    type: string
                  serverUUID:
                    description: Its server.
                    format: uuid
                    type: string
                  site:
                    description: The site that is made writable again.
                    type: string
                  state:
                    description: "`Intended` until the site is read back writable, then `Applied`."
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
                    description: How often a copy was begun.
                    format: int64
                    minimum: 0
                    type: integer
                  completionTime:
                    description: When it ended.
                    format: date-time
                    type: string
                  discardedGtid:
                    description: >-
                      What the site alone held, and what is thrown away with it; absent when there
                      was nothing, or when it is too long.
                    type: string
                  discardedTransactionCount:
                    description: How many transactions that is.
                    format: int64
                    minimum: 0
                    type: integer
                  donor:
                    description: The site that the data comes from; absent until one is chosen.
                    type: string
                  leastTransactionCount:
                    description: "How many transactions the donor had when the latest copy was begun: a site with fewer has no whole copy."
                    format: int64
                    minimum: 0
                    type: integer
                  message:
                    description: For people.
                    type: string
                  phase:
                    description: How far it has come.
                    enum:
                    - Preparing
                    - Cloning
                    - Rejoining
                    - Succeeded
                    - Failed
                    type: string
                  serverUUID:
                    description: Its server.
                    format: uuid
                    type: string
                  site:
                    description: The site whose data is replaced.
                    type: string
                  startTime:
                    description: When it was asked for.
                    format: date-time
                    type: string
                required:
                - phase
                - serverUUID
                - site
                - startTime
                type: object
              semiSync:
                description: Whose acknowledgements the primary's commits wait for.
                properties:
                  ackers:
                    description: Every site that may acknowledge.
                    items:
                      description: A site of a group, as `spec.sites[].name` says it.
                      type: string
                    type: array
                  excluded:
                    description: |-
                      The sites that cannot acknowledge, and whose earlier acknowledgements other sites cover. An emergency failover does not wait for
                      these. It counts every other PrimaryCandidate and DisasterRecovery site as a possible acknowledger.
                    items:
                      description: A site of a group, as `spec.sites[].name` says it.
                      type: string
                    type: array
                  inForce:
                    description: The primary whose commits were seen to wait; absent while that is not proven.
                    properties:
                      serverUUID:
                        description: Its server.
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
                required:
                - ackers
                type: object
              sites:
                description: What is known of each site.
                items:
                  description: What is known of a site.
                  properties:
                    divergentGtid:
                      description: Transactions that the primary does not have.
                      type: string
                    divergentTail:
                      description: |-
                        What is known of whether clients were told that a former primary's own transactions are durable
                        (`status.sites[].divergentTail`).
                      enum:
                      - never-acknowledged
                      - acknowledged-possible
                      type: string
                    divergentTransactionCount:
                      description: How many those are.
                      format: int64
                      minimum: 0
                      type: integer
                    gtidExecuted:
                      description: What the server has executed.
                      type: string
                    lastSeen:
                      description: When it last answered.
                      format: date-time
                      type: string
                    message:
                      description: What went wrong at the last probe or step.
                      type: string
                    name:
                      description: The site.
                      type: string
                    problems:
                      description: >-
                        The problems that keep the site from doing a job in the group, each with its
                        fix.
                      items:
                        description: One problem of a site.
                        properties:
                          code:
                            description: The kind of problem, in CamelCase. Later releases may add codes.
                            type: string
                          message:
                            description: The problem, the evidence and the fix.
                            type: string
                          since:
                            description: >-
                              When it was first seen. Only set for a problem that one probe of the server
                              cannot rule out.
                            format: date-time
                            type: string
                          transactionCount:
                            description: "For a setting that skips changes: how many transactions the site had executed before the setting took effect."
                            format: int64
                            minimum: 0
                            type: integer
                          unfitFor:
                            description: The jobs that the site cannot do because of it.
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
                      description: >-
                        How far the return of a former primary has come
                        (`status.sites[].recoveryState`).
                      enum:
                      - RecoveryInProgress
                      - RecoveryBlocked
                      - NeedsReclone
                      type: string
                    replicating:
                      description: Whether both replication threads run.
                      type: boolean
                    secondsBehindSource:
                      description: "The replica's lag in seconds: its own estimate, or the age of the oldest transaction that it has not received, if that is more."
                      format: int64
                      minimum: 0
                      type: integer
                    semiSyncProblem:
                      description: "What keeps `spec.durability: SemiSync` from being in force at the site, and what to do about it."
                      type: string
                    serverUUID:
                      description: The server that answered.
                      format: uuid
                      type: string
                    servesReads:
                      description: "Whether readers are sent to it: read-only, both threads running, following the primary and not too far behind (PF-TOP-05)."
                      type: boolean
                    sidecarCertificateEnd:
                      description: >-
                        When the first of the certificates ends by which the site's sidecar and the
                        controllers know each other.
                      format: date-time
                      type: string
                    sidecarProblem:
                      description: "Why the sidecar of a candidate cannot do its part: it does not answer, or says what it lacks."
                      type: string
                    sourceConvergenceReason:
                      description: Why a follower is in its convergence state.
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
                        Whether a follower replicates straight from the primary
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
                      description: Whom it replicates from, `host:port`.
                      type: string
                    state:
                      description: What its server does.
                      enum:
                      - unknown
                      - writable
                      - read-only
                      - unreachable
                      - saturated
                      type: string
                    topologyGeneration:
                      description: "`status.topologyGeneration` when the last successful probe began."
                      format: int64
                      minimum: 0
                      type: integer
                  required:
                  - name
                  - state
                  type: object
                type: array
              topologyGeneration:
                description: >-
                  How often the primary role has moved. A deployment hold taken at an earlier
                  count is revoked (PF-TOP-07).
                format: int64
                minimum: 0
                type: integer
              unattributedFence:
                description: "A fence that a run left behind and that is not its own: only an administrator lifts it (PF-HEA-01)."
                properties:
                  liftTime:
                    description: "When a site was seen to take writes again: from then on the fence is history."
                    format: date-time
                    type: string
                  runID:
                    description: The run.
                    format: uuid
                    type: string
                  site:
                    description: >-
                      The fenced site; absent when the run's record does not name it, and then it may
                      be any.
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
                description: The target that a run may have opened and could not confirm (PF-HEA-03).
                properties:
                  baseline:
                    description: The failover record that the naming holds beside.
                    properties:
                      target:
                        description: The site it promoted.
                        type: string
                      time:
                        description: When that failover was confirmed.
                        format: date-time
                        type: string
                    type: object
                  runID:
                    description: The run.
                    format: uuid
                    type: string
                  target:
                    description: Its target.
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
