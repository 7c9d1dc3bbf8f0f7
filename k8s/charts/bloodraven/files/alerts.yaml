# The alerts, as Prometheus reads them. Played by tests/alerts.yaml.
# Standbys still tell what they saw when they led: only the topology manager that leads counts.
groups:
  - name: bloodraven
    rules:
      - alert: MysqlGroupWithoutWriter
        expr: |-
          (bloodraven_without_writable_site_seconds > 30) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.group }} takes no writes for {{ $value | humanizeDuration }}'
          runbook_url: k8s/runbook.md#mysqlgroupwithoutwriter
      - alert: MysqlGroupWithTwoWriters
        expr: |-
          (bloodraven_writable_sites > 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} sites of {{ $labels.namespace }}/{{ $labels.group }} take writes'
          runbook_url: k8s/runbook.md#mysqlgroupwithtwowriters
      - alert: MysqlFailoverNeedsHuman
        # A counter that was not there before counts from 0.
        expr: |-
          bloodraven_planned_failovers_total{result=~"source-left-fenced|promoted-unconfirmed|manual-recovery-required"}
            - (bloodraven_planned_failovers_total{result=~"source-left-fenced|promoted-unconfirmed|manual-recovery-required"} offset 15m or bloodraven_planned_failovers_total{result=~"source-left-fenced|promoted-unconfirmed|manual-recovery-required"} * 0) > 0
        labels:
          severity: critical
        annotations:
          summary: 'A planned failover to {{ $labels.target_site }} ended as {{ $labels.result }}'
          runbook_url: k8s/runbook.md#mysqlfailoverneedshuman
      - alert: MysqlAutomationHeld
        expr: |-
          (bloodraven_automation_held == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        labels:
          severity: critical
        annotations:
          summary: 'Nothing fails over in {{ $labels.namespace }}/{{ $labels.group }} until an administrator has put its sites in order'
          runbook_url: k8s/runbook.md#mysqlautomationheld
      - alert: MysqlFailoverStuck
        # Without the instance: a topology manager that takes over goes on with the same run.
        expr: |-
          max by (namespace, group, kind) ((bloodraven_run_in_flight == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'A run ({{ $labels.kind }}) of {{ $labels.namespace }}/{{ $labels.group }} does not end'
          runbook_url: k8s/runbook.md#mysqlfailoverstuck
      - alert: MysqlFailedOver
        # A counter that was not there before counts from 0.
        expr: |-
          bloodraven_failovers_total
            - (bloodraven_failovers_total offset 15m or bloodraven_failovers_total * 0) > 0
        labels:
          severity: warning
        annotations:
          summary: 'A primary was lost, and {{ $labels.target_site }} has taken its role'
          runbook_url: k8s/runbook.md#mysqlfailedover
      - alert: MysqlSiteUnreachable
        expr: |-
          (bloodraven_site_state{state="unreachable"} == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} does not answer'
          runbook_url: k8s/runbook.md#mysqlsiteunreachable
      - alert: MysqlReplicaLags
        # SOURCE_DELAY is intended, so it does not count.
        expr: |-
          (bloodraven_replication_lag_seconds > 300) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
            unless (bloodraven_replication_lag_seconds - bloodraven_replication_delay_seconds <= 300)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} is {{ $value | humanizeDuration }} behind'
          runbook_url: k8s/runbook.md#mysqlreplicalags
      - alert: MysqlReplicaStopped
        # A replica without a lag does not replicate. Sites that cannot follow have alerts of their own, and one that gets a copy is not to follow.
        expr: |-
          (bloodraven_replication_lag_seconds < 0)
            and on (job, instance, namespace, group, site) (bloodraven_site_state{state="read-only"} == 1)
            and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
            unless on (job, instance, namespace, group, site) (bloodraven_divergent_transactions > 0)
            unless on (job, instance, namespace, group, site) (bloodraven_site_needs_reclone == 1)
            unless on (job, instance, namespace, group, site) (bloodraven_site_recloning == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} does not replicate'
          runbook_url: k8s/runbook.md#mysqlreplicastopped
      - alert: MysqlSiteNeedsReclone
        expr: |-
          (bloodraven_site_needs_reclone == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} cannot follow the primary without a copy of its data'
          runbook_url: k8s/runbook.md#mysqlsiteneedsreclone
      - alert: MysqlSiteHasParted
        expr: |-
          (bloodraven_divergent_transactions > 0) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} holds {{ $value }} transactions that the primary does not have'
          runbook_url: k8s/runbook.md#mysqlsitehasparted
      - alert: MysqlSiteUnfit
        expr: |-
          (bloodraven_site_unfit == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'A setting or the data of {{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} makes it unsafe to promote'
          runbook_url: k8s/runbook.md#mysqlsiteunfit
      - alert: MysqlSidecarNotReady
        expr: |-
          (bloodraven_site_sidecar_unready == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The sidecar of {{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} is down or not ready'
          runbook_url: k8s/runbook.md#mysqlsidecarnotready
      - alert: MysqlWriteLeaseWithoutNews
        expr: |-
          (bloodraven_sidecar_lease_news_age_seconds > 10) and on (job, instance) (bloodraven_sidecar_server_writable == 1)
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: 'The primary beside sidecar {{ $labels.instance }} has no news of its write lease for {{ $value | humanizeDuration }}'
          runbook_url: k8s/runbook.md#mysqlwriteleasewithoutnews
      - alert: CacheWithoutMaster
        expr: |-
          (bloodraven_dragonfly_master_up == 0) and on (job, instance) (bloodraven_leader{binary="dragonfly-promoter"} == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The cache of {{ $labels.namespace }}/{{ $labels.group }} has no master'
          runbook_url: k8s/runbook.md#cachewithoutmaster
      - alert: CacheNotReady
        expr: |-
          (bloodraven_dragonfly_ready == 0 and bloodraven_dragonfly_master_up == 1) and on (job, instance) (bloodraven_leader{binary="dragonfly-promoter"} == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The cache of {{ $labels.namespace }}/{{ $labels.group }} may not survive a failover'
          runbook_url: k8s/runbook.md#cachenotready
      - alert: CacheSessionsLost
        # A counter that was not there before counts from 0.
        expr: |-
          bloodraven_dragonfly_session_losses_total
            - (bloodraven_dragonfly_session_losses_total offset 15m or bloodraven_dragonfly_session_losses_total * 0) > 0
        labels:
          severity: warning
        annotations:
          summary: 'The cache master of {{ $labels.namespace }}/{{ $labels.group }} has failed, and sessions may be lost'
          runbook_url: k8s/runbook.md#cachesessionslost
      - alert: BloodravenCertificateEnds
        expr: |-
          bloodraven_sidecar_certificate_days_left < 14
        labels:
          severity: warning
        annotations:
          summary: 'A certificate of sidecars or controllers ends in {{ $value }} days'
          runbook_url: k8s/runbook.md#bloodravencertificateends
      - alert: BloodravenWithoutLeader
        # Pods that are gone say nothing: a program counts for as long as it was seen within the last hours.
        expr: |-
          group by (job, namespace, binary) (last_over_time(bloodraven_leader[6h]))
            unless on (job, namespace, binary) (bloodraven_leader == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'No replica of {{ $labels.binary }} acts'
          runbook_url: k8s/runbook.md#bloodravenwithoutleader
