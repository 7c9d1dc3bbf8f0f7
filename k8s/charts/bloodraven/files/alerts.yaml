# Prometheus alerting rules. Tested by tests/alerts.yaml.
# Standby pods keep exporting the values from when they were leader, so the rules use only the current leader's metrics.
groups:
  - name: bloodraven
    rules:
      - alert: MysqlGroupWithoutWriter
        expr: |-
          (bloodraven_without_writable_site_seconds > 30) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.group }} has had no writable site for {{ $value | humanizeDuration }}'
          runbook_url: k8s/runbook.md#mysqlgroupwithoutwriter
      - alert: MysqlGroupWithTwoWriters
        expr: |-
          (bloodraven_writable_sites > 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} sites of {{ $labels.namespace }}/{{ $labels.group }} are writable (split brain)'
          runbook_url: k8s/runbook.md#mysqlgroupwithtwowriters
      - alert: MysqlFailoverNeedsHuman
        # Treat a counter that did not exist 15 minutes ago as 0.
        expr: |-
          bloodraven_group_failovers_total{result=~"source-left-fenced|promoted-unconfirmed|manual-recovery-required"}
            - (bloodraven_group_failovers_total{result=~"source-left-fenced|promoted-unconfirmed|manual-recovery-required"} offset 15m or bloodraven_group_failovers_total{result=~"source-left-fenced|promoted-unconfirmed|manual-recovery-required"} * 0) > 0
        labels:
          severity: critical
        annotations:
          summary: 'A planned failover of {{ $labels.namespace }}/{{ $labels.group }} to {{ $labels.target_site }} ended as {{ $labels.result }}'
          runbook_url: k8s/runbook.md#mysqlfailoverneedshuman
      - alert: MysqlAutomationHeld
        expr: |-
          (bloodraven_automation_held == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        labels:
          severity: critical
        annotations:
          summary: 'Failover is on hold for {{ $labels.namespace }}/{{ $labels.group }} until an administrator repairs its sites'
          runbook_url: k8s/runbook.md#mysqlautomationheld
      - alert: MysqlFailoverStuck
        # Aggregate away `instance`: a new topology manager leader continues the same run.
        expr: |-
          max by (namespace, group, kind) ((bloodraven_run_in_flight == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'A run ({{ $labels.kind }}) of {{ $labels.namespace }}/{{ $labels.group }} has been in progress for over 15 minutes'
          runbook_url: k8s/runbook.md#mysqlfailoverstuck
      - alert: MysqlFailedOver
        # Treat a counter that did not exist 15 minutes ago as 0.
        expr: |-
          bloodraven_group_failovers_total{result="promoted"}
            - (bloodraven_group_failovers_total{result="promoted"} offset 15m or bloodraven_group_failovers_total{result="promoted"} * 0) > 0
        labels:
          severity: warning
        annotations:
          summary: 'The primary of {{ $labels.namespace }}/{{ $labels.group }} failed and {{ $labels.target_site }} was promoted'
          runbook_url: k8s/runbook.md#mysqlfailedover
      - alert: MysqlFailoverNotReady
        expr: |-
          max by (namespace, group) ((bloodraven_failover_ready == 0) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.group }} would not fail over promptly if its primary died now'
          runbook_url: k8s/runbook.md#mysqlfailovernotready
      - alert: MysqlPrimaryAlone
        # The restart of the only replica, as in a rollout of two sites, takes less time.
        expr: |-
          max by (namespace, group) ((bloodraven_semi_sync_wait_count == 0) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The primary of {{ $labels.namespace }}/{{ $labels.group }} is alone: its writes have no second copy, and no site would replace it automatically'
          runbook_url: k8s/runbook.md#mysqlprimaryalone
      - alert: MysqlAsyncWithoutLossLimit
        expr: |-
          max by (namespace, group) ((bloodraven_async_without_loss_limit == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'A failover of {{ $labels.namespace }}/{{ $labels.group }} may lose any number of writes; remove spec.durability: Async, or set spec.replication.maxDataLossSeconds'
          runbook_url: k8s/runbook.md#mysqlasyncwithoutlosslimit
      - alert: MysqlSiteUnreachable
        expr: |-
          (bloodraven_site_state{state="unreachable"} == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} is unreachable'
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
        # Negative lag means that replication is stopped. Sites that diverged or need a reclone have their own alerts,
        # and a site being cloned is not expected to replicate.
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
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} is not replicating'
          runbook_url: k8s/runbook.md#mysqlreplicastopped
      - alert: MysqlSourceNotFollowed
        expr: |-
          max by (namespace, group) (
            (bloodraven_source_followed == 0 or bloodraven_source_lag_seconds > 300)
              and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The standby {{ $labels.namespace }}/{{ $labels.group }} does not follow its source, or is over 5 minutes behind'
          runbook_url: k8s/runbook.md#mysqlsourcenotfollowed
      - alert: MysqlFormerSourceWritten
        expr: |-
          max by (namespace, group) (
            (bloodraven_former_source_transactions > 0) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
        labels:
          severity: critical
        annotations:
          summary: 'The former source of {{ $labels.namespace }}/{{ $labels.group }} has accepted writes after the cutover'
          runbook_url: k8s/runbook.md#mysqlformersourcewritten
      - alert: MysqlSiteNeedsReclone
        expr: |-
          (bloodraven_site_needs_reclone == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} must be recloned before it can replicate from the primary'
          runbook_url: k8s/runbook.md#mysqlsiteneedsreclone
      - alert: MysqlSiteHasParted
        expr: |-
          (bloodraven_divergent_transactions > 0) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} has diverged, with {{ $value }} errant transaction{{ if ne $value 1.0 }}s{{ end }} that the primary does not have. It does not replicate until you reclone it'
          runbook_url: k8s/runbook.md#mysqlsitehasparted
      - alert: MysqlVolumeFillingUp
        # Needs the kubelet's metrics, and finds the volumes by the names that the mysql-group chart gives them.
        expr: |-
          (
            kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.15
              or (kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.5
                and predict_linear(kubelet_volume_stats_available_bytes[1h], 12 * 3600) < 0)
          ) * on (namespace, persistentvolumeclaim) group_left (group, site) group by (namespace, persistentvolumeclaim, group, site) (
            label_replace(label_join(bloodraven_site_state, "name", "-", "group", "site"), "persistentvolumeclaim", "data-mysql-$1-0", "name", "(.+)")
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The volume of {{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} is filling up, with {{ $value | humanizePercentage }} free'
          runbook_url: k8s/runbook.md#mysqlvolumefillingup
      - alert: MysqlBinaryLogsAtRisk
        expr: |-
          (bloodraven_site_binary_logs_at_risk == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        labels:
          severity: warning
        annotations:
          summary: 'The volume of {{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} is filling up with logs that are still needed'
          runbook_url: k8s/runbook.md#mysqlbinarylogsatrisk
      - alert: MysqlBinaryLogsUnmanaged
        expr: |-
          (bloodraven_site_binary_logs_unmanaged == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'The binary logs of {{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} are not being purged'
          runbook_url: k8s/runbook.md#mysqlbinarylogsunmanaged
      - alert: MysqlSiteUnfit
        expr: |-
          (bloodraven_site_unfit == 1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.site }} of {{ $labels.namespace }}/{{ $labels.group }} is unsafe to promote because of its settings or data'
          runbook_url: k8s/runbook.md#mysqlsiteunfit
      - alert: MysqlConnectionsNearLimit
        expr: |-
          bloodraven_mysql_connections / bloodraven_mysql_max_connections > 0.8
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} uses {{ $value | humanizePercentage }} of max_connections'
          runbook_url: k8s/runbook.md#mysqlconnectionsnearlimit
      - alert: MysqlLockWaits
        expr: |-
          bloodraven_mysql_longest_lock_wait_seconds > 10
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'Statements on {{ $labels.namespace }}/{{ $labels.pod }} have waited for a lock for {{ $value | humanizeDuration }}'
          runbook_url: k8s/runbook.md#mysqllockwaits
      - alert: MysqlLongTransaction
        expr: |-
          bloodraven_mysql_oldest_transaction_seconds > 900
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'A transaction on {{ $labels.namespace }}/{{ $labels.pod }} has been open for {{ $value | humanizeDuration }}'
          runbook_url: k8s/runbook.md#mysqllongtransaction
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
        # The second half covers sidecars of earlier releases, which do not export their group.
        expr: |-
          ((bloodraven_sidecar_lease_news_age_seconds > 10) and on (job, instance) (bloodraven_sidecar_server_writable == 1))
            * on (job, instance) group_left (namespace, group, site) bloodraven_sidecar_info
            or on (job, instance) ((bloodraven_sidecar_lease_news_age_seconds > 10) and on (job, instance) (bloodraven_sidecar_server_writable == 1))
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: 'The write lease of the primary{{ with $labels.group }} of {{ $labels.namespace }}/{{ . }}{{ end }} with sidecar {{ $labels.instance }} has not been confirmed for {{ $value | humanizeDuration }}'
          runbook_url: k8s/runbook.md#mysqlwriteleasewithoutnews
      - alert: MysqlArchiverDown
        # The topology manager knows which groups have an archive. While it is down too, expect every archiver that was
        # seen in the last 6 hours.
        expr: |-
          (
            group by (namespace, group) ((bloodraven_archiving == 0) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
              or (
                group by (namespace, group) (last_over_time(bloodraven_backup_archive_lag_seconds[6h]))
                  unless on (namespace, group) ((bloodraven_archiving == -1) and on (job, instance) (bloodraven_leader{binary="topology-manager"} == 1))
              )
              or group by (namespace, group) (up{container="archiver", group!=""})
          ) unless on (namespace, group) bloodraven_backup_archive_lag_seconds
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The archiver of {{ $labels.namespace }}/{{ $labels.group }} is down, so new transactions are not backed up'
          runbook_url: k8s/runbook.md#mysqlarchiverdown
      - alert: MysqlArchiveBehind
        expr: |-
          max by (namespace, group) (bloodraven_backup_archive_lag_seconds) > 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The archive of {{ $labels.namespace }}/{{ $labels.group }} is {{ $value | humanizeDuration }} behind'
          runbook_url: k8s/runbook.md#mysqlarchivebehind
      - alert: MysqlArchiveGap
        # A backup may close a gap between two scrapes, and a restarted archiver forgets it.
        expr: |-
          time() - max by (namespace, group) (max_over_time(bloodraven_backup_last_gap_timestamp_seconds[1h]) > 0) < 3600
        labels:
          severity: warning
        annotations:
          summary: 'The archive of {{ $labels.namespace }}/{{ $labels.group }} has a gap, in which no point can be restored'
          runbook_url: k8s/runbook.md#mysqlarchivegap
      - alert: MysqlArchiveProblem
        # An archive that is behind has its own alert.
        expr: |-
          max by (namespace, group) (bloodraven_backup_problems) > 0
            unless on (namespace, group) (bloodraven_backup_archive_lag_seconds > 60)
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'A problem with the archive of {{ $labels.namespace }}/{{ $labels.group }} puts a restore at risk'
          runbook_url: k8s/runbook.md#mysqlarchiveproblem
      - alert: MysqlBackupTooOld
        # The chart replaces the number of hours with prometheusRule.maxBackupAgeHours.
        expr: |-
          time() - max by (namespace, group) (bloodraven_backup_last_backup_timestamp_seconds) > 36 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.group }} has no recent base backup'
          runbook_url: k8s/runbook.md#mysqlbackuptooold
      - alert: MysqlBackupOperationFailed
        # No schedule repeats a restore, so its failure alerts for only an hour.
        expr: |-
          max by (namespace, group, kind) (bloodraven_backup_operation_failed{kind!="verification"}) == 1
            unless max by (namespace, group, kind) (bloodraven_backup_operation_failed{kind="restore"} offset 1h) == 1
        labels:
          severity: warning
        annotations:
          summary: 'The last {{ $labels.kind }} of {{ $labels.namespace }}/{{ $labels.group }} has failed'
          runbook_url: k8s/runbook.md#mysqlbackupoperationfailed
      - alert: MysqlBackupVerificationFailed
        expr: |-
          max by (namespace, group) (bloodraven_backup_operation_failed{kind="verification"}) == 1
        labels:
          severity: critical
        annotations:
          summary: 'The last test restore of {{ $labels.namespace }}/{{ $labels.group }} has failed'
          runbook_url: k8s/runbook.md#mysqlbackupverificationfailed
      - alert: MysqlBackupVerificationTooOld
        # Before the first verification, count from the start of the restorable window. The chart replaces the number of
        # hours with prometheusRule.maxVerificationAgeHours.
        expr: |-
          time() - max by (namespace, group) (
            bloodraven_backup_last_verification_timestamp_seconds > 0 or bloodraven_backup_restorable_from_timestamp_seconds > 0
          ) > 72 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'No restore of {{ $labels.namespace }}/{{ $labels.group }} has been tested recently'
          runbook_url: k8s/runbook.md#mysqlbackupverificationtooold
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
        # Treat a counter that did not exist 15 minutes ago as 0.
        expr: |-
          bloodraven_dragonfly_session_losses_total
            - (bloodraven_dragonfly_session_losses_total offset 15m or bloodraven_dragonfly_session_losses_total * 0) > 0
        labels:
          severity: warning
        annotations:
          summary: 'The cache master of {{ $labels.namespace }}/{{ $labels.group }} has failed, and sessions may be lost'
          runbook_url: k8s/runbook.md#cachesessionslost
      - alert: BloodravenCertificateEnds
        # The second half covers sidecars of earlier releases, which do not export their group.
        expr: |-
          (bloodraven_sidecar_certificate_days_left < 14)
            * on (job, instance) group_left (namespace, group, site) bloodraven_sidecar_info
            or on (job, instance) (bloodraven_sidecar_certificate_days_left < 14)
        labels:
          severity: warning
        annotations:
          summary: 'A sidecar or controller certificate{{ with $labels.group }} of {{ $labels.namespace }}/{{ . }}{{ end }} expires in {{ $value }} days'
          runbook_url: k8s/runbook.md#bloodravencertificateends
      - alert: BloodravenWithoutLeader
        # Deleted pods export no metrics, so expect a leader for every controller seen in the last 6 hours.
        expr: |-
          group by (job, namespace, binary) (last_over_time(bloodraven_leader[6h]))
            unless on (job, namespace, binary) (bloodraven_leader == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The {{ $labels.binary }} controller has no leader'
          runbook_url: k8s/runbook.md#bloodravenwithoutleader
