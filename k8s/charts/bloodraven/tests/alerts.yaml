# Test the alerts: promtool test rules k8s/charts/bloodraven/tests/alerts.yaml
rule_files: [../files/alerts.yaml]
evaluation_interval: 15s

tests:
  - name: A write outage pages after 30 seconds, based on the topology manager leader's metrics.
    interval: 15s
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x20
      - series: bloodraven_leader{job="b", instance="2", binary="topology-manager"}
        values: 0x20
      - series: bloodraven_without_writable_site_seconds{job="b", instance="1", namespace="shop", group="orders"}
        values: 0 0 15 30 45 60
      # A standby still exports an outage from when it was leader.
      - series: bloodraven_without_writable_site_seconds{job="b", instance="2", namespace="shop", group="stock"}
        values: 90x20
    alert_rule_test:
      - eval_time: 45s
        alertname: MysqlGroupWithoutWriter
        exp_alerts: []
      - eval_time: 1m
        alertname: MysqlGroupWithoutWriter
        exp_alerts:
          - exp_labels: {severity: critical, job: b, instance: "1", namespace: shop, group: orders}
            exp_annotations:
              summary: shop/orders has had no writable site for 45s
              runbook_url: k8s/runbook.md#mysqlgroupwithoutwriter

  - name: Two writable sites page, but a brief overlap in the probes during a failover does not.
    interval: 15s
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x20
      - series: bloodraven_writable_sites{job="b", instance="1", namespace="shop", group="orders"}
        values: 1 2 1 2 2 2
    alert_rule_test:
      - eval_time: 15s
        alertname: MysqlGroupWithTwoWriters
        exp_alerts: []
      - eval_time: 1m
        alertname: MysqlGroupWithTwoWriters
        exp_alerts:
          - exp_labels: {severity: critical, job: b, instance: "1", namespace: shop, group: orders}
            exp_annotations:
              summary: 2 sites of shop/orders are writable (split brain)
              runbook_url: k8s/runbook.md#mysqlgroupwithtwowriters

  - name: The first failover alerts although the counter did not exist before, and the alert resolves after 15 minutes.
    interval: 1m
    input_series:
      - series: bloodraven_group_failovers_total{job="b", instance="1", namespace="shop", group="orders", kind="emergency", target_site="pdx", result="promoted"}
        values: _ _ 1x40
      - series: bloodraven_group_failovers_total{job="b", instance="1", namespace="shop", group="orders", kind="planned", target_site="pdx", result="manual-recovery-required"}
        values: _ _ 1x40
      - series: bloodraven_group_failovers_total{job="b", instance="1", namespace="shop", group="orders", kind="planned", target_site="pdx", result="succeeded"}
        values: _ _ 1x40
    alert_rule_test:
      - eval_time: 3m
        alertname: MysqlFailedOver
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, kind: emergency, target_site: pdx, result: promoted}
            exp_annotations:
              summary: The primary of shop/orders failed and pdx was promoted
              runbook_url: k8s/runbook.md#mysqlfailedover
      - eval_time: 3m
        alertname: MysqlFailoverNeedsHuman
        exp_alerts:
          - exp_labels: {severity: critical, job: b, instance: "1", namespace: shop, group: orders, kind: planned, target_site: pdx, result: manual-recovery-required}
            exp_annotations:
              summary: A planned failover of shop/orders to pdx ended as manual-recovery-required
              runbook_url: k8s/runbook.md#mysqlfailoverneedshuman
      - eval_time: 20m
        alertname: MysqlFailedOver
        exp_alerts: []

  - name: A hold and a stuck run alert for as long as they last, even across a change of topology manager leader.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x9 0x60
      - series: bloodraven_leader{job="b", instance="2", binary="topology-manager"}
        values: 0x9 1x60
      - series: bloodraven_automation_held{job="b", instance="1", namespace="shop", group="orders"}
        values: 1x9 1x60
      - series: bloodraven_automation_held{job="b", instance="2", namespace="shop", group="orders"}
        values: _x9 1x50 0x10
      - series: bloodraven_run_in_flight{job="b", instance="1", namespace="shop", group="stock", kind="planned"}
        values: 1x9 1x60
      - series: bloodraven_run_in_flight{job="b", instance="2", namespace="shop", group="stock", kind="planned"}
        values: _x9 1x50 0x10
      # A run that completes in time.
      - series: bloodraven_run_in_flight{job="b", instance="1", namespace="shop", group="orders", kind="emergency"}
        values: 1x5 0x60
    alert_rule_test:
      - eval_time: 40m
        alertname: MysqlAutomationHeld
        exp_alerts:
          - exp_labels: {severity: critical, job: b, instance: "2", namespace: shop, group: orders}
            exp_annotations:
              summary: Failover is on hold for shop/orders until an administrator repairs its sites
              runbook_url: k8s/runbook.md#mysqlautomationheld
      - eval_time: 14m
        alertname: MysqlFailoverStuck
        exp_alerts: []
      - eval_time: 16m
        alertname: MysqlFailoverStuck
        exp_alerts: &stuck
          - exp_labels: {severity: warning, namespace: shop, group: stock, kind: planned}
            exp_annotations:
              summary: A run (planned) of shop/stock has been in progress for over 15 minutes
              runbook_url: k8s/runbook.md#mysqlfailoverstuck
      - eval_time: 50m
        alertname: MysqlFailoverStuck
        exp_alerts: *stuck
      - eval_time: 65m
        alertname: MysqlAutomationHeld
        exp_alerts: []
      - eval_time: 65m
        alertname: MysqlFailoverStuck
        exp_alerts: []

  - name: A stopped replica and a replica that needs a reclone alert. A primary and a site being cloned do not.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x20
      - series: bloodraven_replication_lag_seconds{job="b", instance="1", namespace="shop", group="orders", site="iad", role="PrimaryCandidate"}
        values: -1x20
      - series: bloodraven_site_state{job="b", instance="1", namespace="shop", group="orders", site="iad", role="PrimaryCandidate", state="read-only"}
        values: 0x20
      - series: bloodraven_replication_lag_seconds{job="b", instance="1", namespace="shop", group="orders", site="pdx", role="PrimaryCandidate"}
        values: -1x20
      - series: bloodraven_site_state{job="b", instance="1", namespace="shop", group="orders", site="pdx", role="PrimaryCandidate", state="read-only"}
        values: 1x20
      - series: bloodraven_replication_lag_seconds{job="b", instance="1", namespace="shop", group="orders", site="ord", role="DisasterRecovery"}
        values: -1x20
      - series: bloodraven_site_state{job="b", instance="1", namespace="shop", group="orders", site="ord", role="DisasterRecovery", state="read-only"}
        values: 1x20
      - series: bloodraven_replication_lag_seconds{job="b", instance="1", namespace="shop", group="orders", site="lax", role="DisasterRecovery"}
        values: -1x20
      - series: bloodraven_site_state{job="b", instance="1", namespace="shop", group="orders", site="lax", role="DisasterRecovery", state="read-only"}
        values: 1x20
      - series: bloodraven_site_recloning{job="b", instance="1", namespace="shop", group="orders", site="pdx"}
        values: 0x20
      - series: bloodraven_site_recloning{job="b", instance="1", namespace="shop", group="orders", site="lax"}
        values: 1x20
      - series: bloodraven_site_needs_reclone{job="b", instance="1", namespace="shop", group="orders", site="pdx"}
        values: 0x20
      - series: bloodraven_site_needs_reclone{job="b", instance="1", namespace="shop", group="orders", site="ord"}
        values: 1x20
    alert_rule_test:
      - eval_time: 10m
        alertname: MysqlReplicaStopped
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: pdx, role: PrimaryCandidate}
            exp_annotations:
              summary: pdx of shop/orders is not replicating
              runbook_url: k8s/runbook.md#mysqlreplicastopped
      - eval_time: 10m
        alertname: MysqlSiteNeedsReclone
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: ord}
            exp_annotations:
              summary: ord of shop/orders must be recloned before it can replicate from the primary
              runbook_url: k8s/runbook.md#mysqlsiteneedsreclone

  - name: A controller with no pods left pages for several hours. One that continues in another pod does not.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", namespace="shop", instance="1", binary="fencer"}
        values: 1x9 stale
      - series: bloodraven_leader{job="b", namespace="shop", instance="2", binary="fencer"}
        values: 0x9 stale
      # The same controller, from a release in another namespace.
      - series: bloodraven_leader{job="b", namespace="stock", instance="3", binary="fencer"}
        values: 1x500
      - series: bloodraven_leader{job="b", namespace="shop", instance="4", binary="promoter"}
        values: 1x9 stale
      - series: bloodraven_leader{job="b", namespace="shop", instance="5", binary="promoter"}
        values: 0x9 1x500
    alert_rule_test:
      - eval_time: 9m
        alertname: BloodravenWithoutLeader
        exp_alerts: []
      - eval_time: 12m
        alertname: BloodravenWithoutLeader
        exp_alerts: &gone
          - exp_labels: {severity: critical, job: b, namespace: shop, binary: fencer}
            exp_annotations:
              summary: The fencer controller has no leader
              runbook_url: k8s/runbook.md#bloodravenwithoutleader
      - eval_time: 5h
        alertname: BloodravenWithoutLeader
        exp_alerts: *gone
      # An uninstalled release eventually stops alerting.
      - eval_time: 7h
        alertname: BloodravenWithoutLeader
        exp_alerts: []

  - name: A controller without a leader pages. One with a leader and a standby does not.
    interval: 15s
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="fencer"}
        values: 0x20
      - series: bloodraven_leader{job="b", instance="2", binary="fencer"}
        values: 0x20
      - series: bloodraven_leader{job="b", instance="3", binary="promoter"}
        values: 0x20
      - series: bloodraven_leader{job="b", instance="4", binary="promoter"}
        values: 1x20
    alert_rule_test:
      - eval_time: 2m
        alertname: BloodravenWithoutLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: b, binary: fencer}
            exp_annotations:
              summary: The fencer controller has no leader
              runbook_url: k8s/runbook.md#bloodravenwithoutleader

  - name: Unreachable, lagging and diverged sites, unhealthy sidecars and expiring certificates alert.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x20
      - series: bloodraven_site_state{job="b", instance="1", namespace="shop", group="orders", site="ord", role="DisasterRecovery", state="unreachable"}
        values: 1x20
      - series: bloodraven_replication_lag_seconds{job="b", instance="1", namespace="shop", group="orders", site="pdx", role="PrimaryCandidate"}
        values: 600x20
      - series: bloodraven_divergent_transactions{job="b", instance="1", namespace="shop", group="orders", site="iad"}
        values: 7x20
      # A delayed replica raises no alert.
      - series: bloodraven_replication_lag_seconds{job="b", instance="1", namespace="shop", group="orders", site="fra", role="DisasterRecovery"}
        values: 3610x20
      - series: bloodraven_replication_delay_seconds{job="b", instance="1", namespace="shop", group="orders", site="fra", role="DisasterRecovery"}
        values: 3600x20
      - series: bloodraven_site_unfit{job="b", instance="1", namespace="shop", group="orders", site="pdx"}
        values: 1x20
      - series: bloodraven_site_sidecar_unready{job="b", instance="1", namespace="shop", group="orders", site="pdx"}
        values: 1x20
      - series: bloodraven_sidecar_lease_news_age_seconds{job="s", instance="9"}
        values: 60x20
      - series: bloodraven_sidecar_lease_news_age_seconds{job="s", instance="8"}
        values: 60x20
      - series: bloodraven_sidecar_server_writable{job="s", instance="9"}
        values: 1x20
      - series: bloodraven_sidecar_server_writable{job="s", instance="8"}
        values: 0x20
      - series: bloodraven_sidecar_certificate_days_left{job="s", instance="9"}
        values: 13x20
    alert_rule_test:
      - eval_time: 10m
        alertname: MysqlSiteUnreachable
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: ord, role: DisasterRecovery, state: unreachable}
            exp_annotations:
              summary: ord of shop/orders is unreachable
              runbook_url: k8s/runbook.md#mysqlsiteunreachable
      - eval_time: 10m
        alertname: MysqlReplicaLags
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: pdx, role: PrimaryCandidate}
            exp_annotations:
              summary: pdx of shop/orders is 10m 0s behind
              runbook_url: k8s/runbook.md#mysqlreplicalags
      - eval_time: 10m
        alertname: MysqlSiteHasParted
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: iad}
            exp_annotations:
              summary: iad of shop/orders has diverged, with 7 errant transactions that the primary does not have. It does not replicate until you reclone it
              runbook_url: k8s/runbook.md#mysqlsitehasparted
      - eval_time: 10m
        alertname: MysqlSiteUnfit
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: pdx}
            exp_annotations:
              summary: pdx of shop/orders is unsafe to promote because of its settings or data
              runbook_url: k8s/runbook.md#mysqlsiteunfit
      - eval_time: 10m
        alertname: MysqlSidecarNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: pdx}
            exp_annotations:
              summary: The sidecar of pdx of shop/orders is down or not ready
              runbook_url: k8s/runbook.md#mysqlsidecarnotready
      - eval_time: 10m
        alertname: MysqlWriteLeaseWithoutNews
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: "9"}
            exp_annotations:
              summary: The write lease of the primary with sidecar 9 has not been confirmed for 1m 0s
              runbook_url: k8s/runbook.md#mysqlwriteleasewithoutnews
      - eval_time: 10m
        alertname: BloodravenCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: "9"}
            exp_annotations:
              summary: A sidecar or controller certificate expires in 13 days
              runbook_url: k8s/runbook.md#bloodravencertificateends

  - name: A cache without a master pages, one with a master only warns, and a standby's stale metrics do neither.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="c", instance="1", binary="dragonfly-promoter"}
        values: 1x10
      - series: bloodraven_dragonfly_master_up{job="c", instance="1", namespace="shop", group="orders"}
        values: 0x10
      - series: bloodraven_dragonfly_ready{job="c", instance="1", namespace="shop", group="orders"}
        values: 0x10
      - series: bloodraven_dragonfly_master_up{job="c", instance="1", namespace="shop", group="carts"}
        values: 1x10
      - series: bloodraven_dragonfly_ready{job="c", instance="1", namespace="shop", group="carts"}
        values: 0x10
      - series: bloodraven_dragonfly_master_up{job="c", instance="2", namespace="shop", group="carts"}
        values: 0x10
      - series: bloodraven_dragonfly_session_losses_total{job="c", instance="1", namespace="shop", group="orders"}
        values: 0 0 1x8
    alert_rule_test:
      - eval_time: 2m
        alertname: CacheWithoutMaster
        exp_alerts:
          - exp_labels: {severity: critical, job: c, instance: "1", namespace: shop, group: orders}
            exp_annotations:
              summary: The cache of shop/orders has no master
              runbook_url: k8s/runbook.md#cachewithoutmaster
      - eval_time: 6m
        alertname: CacheNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: "1", namespace: shop, group: carts}
            exp_annotations:
              summary: The cache of shop/carts may not survive a failover
              runbook_url: k8s/runbook.md#cachenotready
      - eval_time: 6m
        alertname: CacheSessionsLost
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: "1", namespace: shop, group: orders}
            exp_annotations:
              summary: The cache master of shop/orders has failed, and sessions may be lost
              runbook_url: k8s/runbook.md#cachesessionslost
  - name: a volume that is nearly full or fills quickly is reported, and a steady one is not
    interval: 1m
    input_series:
      - series: kubelet_volume_stats_available_bytes{namespace="shop", persistentvolumeclaim="data-mysql-orders-iad-0"}
        values: 100x60
      - series: kubelet_volume_stats_capacity_bytes{namespace="shop", persistentvolumeclaim="data-mysql-orders-iad-0"}
        values: 1000x60
      - series: bloodraven_site_state{job="c", instance="1", namespace="shop", group="orders", site="iad"}
        values: 1x60
      - series: kubelet_volume_stats_available_bytes{namespace="shop", persistentvolumeclaim="data-mysql-orders-pdx-0"}
        values: 460-1x60
      - series: kubelet_volume_stats_capacity_bytes{namespace="shop", persistentvolumeclaim="data-mysql-orders-pdx-0"}
        values: 1000x60
      - series: bloodraven_site_state{job="c", instance="1", namespace="shop", group="orders", site="pdx"}
        values: 1x60
      - series: kubelet_volume_stats_available_bytes{namespace="shop", persistentvolumeclaim="data-mysql-orders-ord-0"}
        values: 400x60
      - series: kubelet_volume_stats_capacity_bytes{namespace="shop", persistentvolumeclaim="data-mysql-orders-ord-0"}
        values: 1000x60
      - series: bloodraven_site_state{job="c", instance="1", namespace="shop", group="orders", site="ord"}
        values: 1x60
    alert_rule_test:
      - eval_time: 60m
        alertname: MysqlVolumeFillingUp
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders, site: iad, persistentvolumeclaim: data-mysql-orders-iad-0}
            exp_annotations:
              summary: The volume of iad of shop/orders is filling up, with 10% free
              runbook_url: k8s/runbook.md#mysqlvolumefillingup
          - exp_labels: {severity: warning, namespace: shop, group: orders, site: pdx, persistentvolumeclaim: data-mysql-orders-pdx-0}
            exp_annotations:
              summary: The volume of pdx of shop/orders is filling up, with 40% free
              runbook_url: k8s/runbook.md#mysqlvolumefillingup

  - name: A group that would not fail over alerts, unless it is no longer managed, and a sidecar's alerts name its group.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x10
      - series: bloodraven_failover_ready{job="b", instance="1", namespace="shop", group="orders"}
        values: 0x10
      - series: bloodraven_failover_ready{job="b", instance="1", namespace="shop", group="deleted"}
        values: 0x2 NaN NaN NaN NaN NaN NaN NaN NaN
      - series: bloodraven_sidecar_info{job="s", instance="9", namespace="shop", group="orders", site="iad"}
        values: 1x10
      - series: bloodraven_sidecar_certificate_days_left{job="s", instance="9"}
        values: 13x10
    alert_rule_test:
      - eval_time: 7m
        alertname: MysqlFailoverNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: shop/orders would not fail over promptly if its primary died now
              runbook_url: k8s/runbook.md#mysqlfailovernotready
      - eval_time: 7m
        alertname: BloodravenCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: s, instance: "9", namespace: shop, group: orders, site: iad}
            exp_annotations:
              summary: A sidecar or controller certificate of shop/orders expires in 13 days
              runbook_url: k8s/runbook.md#bloodravencertificateends

  - name: A primary that stays alone alerts, and so does Async without a limit. A replica's restart and a former leader do not.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x20
      - series: bloodraven_leader{job="b", instance="2", binary="topology-manager"}
        values: 0x20
      - series: bloodraven_semi_sync_wait_count{job="b", instance="1", namespace="shop", group="orders"}
        values: 1 0x19
      - series: bloodraven_semi_sync_wait_count{job="b", instance="1", namespace="shop", group="restarted"}
        values: 1 1 0 0 1x16
      - series: bloodraven_semi_sync_wait_count{job="b", instance="2", namespace="shop", group="restarted"}
        values: 0x20
      - series: bloodraven_semi_sync_wait_count{job="b", instance="1", namespace="shop", group="legacy"}
        values: NaN NaN NaN NaN NaN
      - series: bloodraven_async_without_loss_limit{job="b", instance="1", namespace="shop", group="legacy"}
        values: 1x20
      - series: bloodraven_async_without_loss_limit{job="b", instance="1", namespace="shop", group="orders"}
        values: 0x20
    alert_rule_test:
      - eval_time: 3m
        alertname: MysqlPrimaryAlone
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: 'The primary of shop/orders is alone: its writes have no second copy, and no site would replace it automatically'
              runbook_url: k8s/runbook.md#mysqlprimaryalone
      - eval_time: 16m
        alertname: MysqlAsyncWithoutLossLimit
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: legacy}
            exp_annotations:
              summary: 'A failover of shop/legacy may lose any number of writes; remove spec.durability: Async, or set spec.replication.maxDataLossSeconds'
              runbook_url: k8s/runbook.md#mysqlasyncwithoutlosslimit

  - name: A standby alerts if it stops following or falls behind, and any other group does not.
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x20
      - series: bloodraven_source_followed{job="b", instance="1", namespace="shop", group="orders"}
        values: 0x6 1x14
      - series: bloodraven_source_lag_seconds{job="b", instance="1", namespace="shop", group="orders"}
        values: -1x6 0 400x13
      - series: bloodraven_source_followed{job="b", instance="1", namespace="shop", group="stock"}
        values: NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN
    alert_rule_test:
      - eval_time: 6m
        alertname: MysqlSourceNotFollowed
        exp_alerts: &not-followed
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: The standby shop/orders does not follow its source, or is over 5 minutes behind
              runbook_url: k8s/runbook.md#mysqlsourcenotfollowed
      - eval_time: 8m
        alertname: MysqlSourceNotFollowed
        exp_alerts: []
      - eval_time: 15m
        alertname: MysqlSourceNotFollowed
        exp_alerts: *not-followed
  - name: A write to the former source alerts at once
    interval: 1m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x5
      - series: bloodraven_former_source_transactions{job="b", instance="1", namespace="shop", group="orders"}
        values: 0 0 3x3
    alert_rule_test:
      - eval_time: 1m
        alertname: MysqlFormerSourceWritten
        exp_alerts: []
      - eval_time: 2m
        alertname: MysqlFormerSourceWritten
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, group: orders}
            exp_annotations:
              summary: The former source of shop/orders has accepted writes after the cutover
              runbook_url: k8s/runbook.md#mysqlformersourcewritten

  - name: A busy server alerts only when its connections, lock waits or transactions stay beyond their limits.
    interval: 1m
    input_series:
      - {series: 'bloodraven_mysql_max_connections{namespace="shop", pod="iad-0"}', values: 100x8}
      - {series: 'bloodraven_mysql_connections{namespace="shop", pod="iad-0"}', values: 90 50 90x6}
      - {series: 'bloodraven_mysql_longest_lock_wait_seconds{namespace="shop", pod="iad-0"}', values: 40 0 40x6}
      - {series: 'bloodraven_mysql_oldest_transaction_seconds{namespace="shop", pod="iad-0"}', values: 780+60x8}
    alert_rule_test:
      - {eval_time: 3m, alertname: MysqlConnectionsNearLimit, exp_alerts: []}
      - eval_time: 5m
        alertname: MysqlConnectionsNearLimit
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: iad-0}
            exp_annotations:
              summary: shop/iad-0 uses 90% of max_connections
              runbook_url: k8s/runbook.md#mysqlconnectionsnearlimit
      - {eval_time: 3m, alertname: MysqlLockWaits, exp_alerts: []}
      - eval_time: 5m
        alertname: MysqlLockWaits
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: iad-0}
            exp_annotations:
              summary: Statements on shop/iad-0 have waited for a lock for 40s
              runbook_url: k8s/runbook.md#mysqllockwaits
      - {eval_time: 3m, alertname: MysqlLongTransaction, exp_alerts: []}
      - eval_time: 5m
        alertname: MysqlLongTransaction
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, pod: iad-0}
            exp_annotations:
              summary: A transaction on shop/iad-0 has been open for 18m 0s
              runbook_url: k8s/runbook.md#mysqllongtransaction
