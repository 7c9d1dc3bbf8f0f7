# Test the alerts: promtool test rules k8s/charts/bloodraven/tests/backup-alerts.yaml
rule_files: [../files/alerts.yaml]
evaluation_interval: 5m

tests:
  - name: An archiver that is gone or has never started alerts, and one whose pod was replaced does not.
    interval: 5m
    input_series:
      - series: bloodraven_backup_archive_lag_seconds{namespace="shop", group="orders"}
        values: 1 1 stale
      - series: up{namespace="shop", group="new", container="archiver"}
        values: 0x6
      - series: bloodraven_backup_archive_lag_seconds{namespace="shop", group="moved", instance="1"}
        values: 1 1 stale
      - series: bloodraven_backup_archive_lag_seconds{namespace="shop", group="moved", instance="2"}
        values: _ _ 1x4
    alert_rule_test:
      - eval_time: 20m
        alertname: MysqlArchiverDown
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: The archiver of shop/orders is down, so new transactions are not backed up
              runbook_url: k8s/runbook.md#mysqlarchiverdown
          - exp_labels: {severity: warning, namespace: shop, group: new}
            exp_annotations:
              summary: The archiver of shop/new is down, so new transactions are not backed up
              runbook_url: k8s/runbook.md#mysqlarchiverdown

  - name: A lost archiver alerts for as long as the group has an archive, even if it was never scraped, and no longer.
    interval: 5m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x100
      - series: bloodraven_archiving{job="b", instance="1", namespace="shop", group="lost"}
        values: 1 1 0x98
      - series: bloodraven_archiving{job="b", instance="1", namespace="shop", group="forgotten"}
        values: 1 1 0 -1x97
      - series: bloodraven_backup_archive_lag_seconds{namespace="shop", group="forgotten"}
        values: 1 1 stale
      # This archiver runs, so MysqlArchiveBehind reports it.
      - series: bloodraven_archiving{job="b", instance="1", namespace="shop", group="behind"}
        values: 0x100
      - series: bloodraven_backup_archive_lag_seconds{namespace="shop", group="behind"}
        values: 900x100
      - series: bloodraven_archiving{job="b", instance="standby", namespace="shop", group="fine"}
        values: 0x100
    alert_rule_test:
      - eval_time: 30m
        alertname: MysqlArchiverDown
        exp_alerts: &lost
          - exp_labels: {severity: warning, namespace: shop, group: lost}
            exp_annotations:
              summary: The archiver of shop/lost is down, so new transactions are not backed up
              runbook_url: k8s/runbook.md#mysqlarchiverdown
      - {eval_time: 8h, alertname: MysqlArchiverDown, exp_alerts: *lost}

  - name: Binary logs at risk alert at once, and unmanaged ones only after the time for a rollout.
    interval: 5m
    input_series:
      - series: bloodraven_leader{job="b", instance="1", binary="topology-manager"}
        values: 1x20
      - series: bloodraven_site_binary_logs_at_risk{job="b", instance="1", namespace="shop", group="orders", site="iad"}
        values: 0 1 0
      - series: bloodraven_site_binary_logs_unmanaged{job="b", instance="1", namespace="shop", group="orders", site="ord"}
        values: 1x20
    alert_rule_test:
      - eval_time: 5m
        alertname: MysqlBinaryLogsAtRisk
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: iad}
            exp_annotations:
              summary: The volume of iad of shop/orders is filling up with logs that are still needed
              runbook_url: k8s/runbook.md#mysqlbinarylogsatrisk
      - {eval_time: 10m, alertname: MysqlBinaryLogsAtRisk, exp_alerts: []}
      - {eval_time: 55m, alertname: MysqlBinaryLogsUnmanaged, exp_alerts: []}
      - eval_time: 60m
        alertname: MysqlBinaryLogsUnmanaged
        exp_alerts:
          - exp_labels: {severity: warning, job: b, instance: "1", namespace: shop, group: orders, site: ord}
            exp_annotations:
              summary: The binary logs of ord of shop/orders are not being purged
              runbook_url: k8s/runbook.md#mysqlbinarylogsunmanaged

  - name: Lasting lag raises one alert, and any other lasting problem raises another.
    interval: 5m
    input_series:
      - series: bloodraven_backup_archive_lag_seconds{namespace="shop", group="orders"}
        values: 1 90 1 300x20
      - series: bloodraven_backup_problems{namespace="shop", group="orders"}
        values: 0 1 0 1x20
      - series: bloodraven_backup_problems{namespace="shop", group="damaged"}
        values: 1x23
    alert_rule_test:
      - {eval_time: 5m, alertname: MysqlArchiveBehind, exp_alerts: []}
      - eval_time: 20m
        alertname: MysqlArchiveBehind
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: The archive of shop/orders is 5m 0s behind
              runbook_url: k8s/runbook.md#mysqlarchivebehind
      - {eval_time: 55m, alertname: MysqlArchiveProblem, exp_alerts: []}
      - eval_time: 90m
        alertname: MysqlArchiveProblem
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: damaged}
            exp_annotations:
              summary: A problem with the archive of shop/damaged puts a restore at risk
              runbook_url: k8s/runbook.md#mysqlarchiveproblem

  - name: A gap alerts for an hour after a backup has closed it, even if the archiver restarts.
    interval: 5m
    input_series:
      - series: bloodraven_backup_last_gap_timestamp_seconds{namespace="shop", group="orders"}
        values: 0 0 590 590 0x20
    alert_rule_test:
      - {eval_time: 5m, alertname: MysqlArchiveGap, exp_alerts: []}
      - eval_time: 60m
        alertname: MysqlArchiveGap
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: The archive of shop/orders has a gap, in which no point can be restored
              runbook_url: k8s/runbook.md#mysqlarchivegap
      - {eval_time: 70m, alertname: MysqlArchiveGap, exp_alerts: []}

  - name: A failed backup or verification alerts until one succeeds, and a failed restore for an hour.
    interval: 5m
    input_series:
      - series: bloodraven_backup_operation_failed{namespace="shop", group="orders", kind="backup"}
        values: 0 1x20 0
      - series: bloodraven_backup_operation_failed{namespace="shop", group="orders", kind="verification"}
        values: 0 1x20 0
      - series: bloodraven_backup_operation_failed{namespace="shop", group="orders", kind="restore"}
        values: 0 1x20 0
    alert_rule_test:
      - eval_time: 5m
        alertname: MysqlBackupOperationFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders, kind: backup}
            exp_annotations:
              summary: The last backup of shop/orders has failed
              runbook_url: k8s/runbook.md#mysqlbackupoperationfailed
          - exp_labels: {severity: warning, namespace: shop, group: orders, kind: restore}
            exp_annotations:
              summary: The last restore of shop/orders has failed
              runbook_url: k8s/runbook.md#mysqlbackupoperationfailed
      - eval_time: 90m
        alertname: MysqlBackupOperationFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders, kind: backup}
            exp_annotations:
              summary: The last backup of shop/orders has failed
              runbook_url: k8s/runbook.md#mysqlbackupoperationfailed
      - eval_time: 90m
        alertname: MysqlBackupVerificationFailed
        exp_alerts:
          - exp_labels: {severity: critical, namespace: shop, group: orders}
            exp_annotations:
              summary: The last test restore of shop/orders has failed
              runbook_url: k8s/runbook.md#mysqlbackupverificationfailed
      - {eval_time: 110m, alertname: MysqlBackupVerificationFailed, exp_alerts: []}

  - name: Old backups and verifications alert, and a new archive has time for its first verification.
    interval: 5m
    input_series:
      - series: bloodraven_backup_last_backup_timestamp_seconds{namespace="shop", group="orders"}
        values: 1x900
      - series: bloodraven_backup_last_verification_timestamp_seconds{namespace="shop", group="orders"}
        values: 1x900
      - series: bloodraven_backup_last_verification_timestamp_seconds{namespace="shop", group="unverified"}
        values: 0x900
      - series: bloodraven_backup_restorable_from_timestamp_seconds{namespace="shop", group="unverified"}
        values: 1x900
      - series: bloodraven_backup_last_verification_timestamp_seconds{namespace="shop", group="new"}
        values: 0x900
      - series: bloodraven_backup_restorable_from_timestamp_seconds{namespace="shop", group="new"}
        values: 200000x900
      - series: bloodraven_backup_last_verification_timestamp_seconds{namespace="shop", group="verified"}
        values: 200000x900
      - series: bloodraven_backup_restorable_from_timestamp_seconds{namespace="shop", group="verified"}
        values: 1x900
    alert_rule_test:
      - {eval_time: 36h, alertname: MysqlBackupTooOld, exp_alerts: []}
      - eval_time: 38h
        alertname: MysqlBackupTooOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: shop/orders has no recent base backup
              runbook_url: k8s/runbook.md#mysqlbackuptooold
      - {eval_time: 72h, alertname: MysqlBackupVerificationTooOld, exp_alerts: []}
      - eval_time: 74h
        alertname: MysqlBackupVerificationTooOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: shop, group: orders}
            exp_annotations:
              summary: No restore of shop/orders has been tested recently
              runbook_url: k8s/runbook.md#mysqlbackupverificationtooold
          - exp_labels: {severity: warning, namespace: shop, group: unverified}
            exp_annotations:
              summary: No restore of shop/unverified has been tested recently
              runbook_url: k8s/runbook.md#mysqlbackupverificationtooold
