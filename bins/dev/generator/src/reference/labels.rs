//! The labels of metrics that cannot be extracted from the sources.

/// The labels of metrics that are not written as `"label" => value`.
pub(crate) const LABELS: &[(&str, &[&str])] = &[
    ("bloodraven_automation_held", &["namespace", "group"]),
    ("bloodraven_divergent_transactions", &["namespace", "group", "site"]),
    (
        "bloodraven_emergency_failover_duration_seconds",
        &["target_site", "result"],
    ),
    ("bloodraven_emergency_failovers_total", &["target_site", "result"]),
    ("bloodraven_failover_ready", &["namespace", "group"]),
    ("bloodraven_poll_latency_seconds", &["namespace", "group", "site"]),
    ("bloodraven_primary_reassert_total", &["namespace", "group", "site"]),
    ("bloodraven_reclone_operations_total", &["namespace", "group", "site"]),
    (
        "bloodraven_replication_lag_seconds",
        &["namespace", "group", "site", "role"],
    ),
    (
        "bloodraven_replication_delay_seconds",
        &["namespace", "group", "site", "role"],
    ),
    ("bloodraven_archiving", &["namespace", "group"]),
    ("bloodraven_site_binary_logs_at_risk", &["namespace", "group", "site"]),
    ("bloodraven_site_binary_logs_unmanaged", &["namespace", "group", "site"]),
    ("bloodraven_site_unfit", &["namespace", "group", "site", "role"]),
    ("bloodraven_run_in_flight", &["namespace", "group", "kind"]),
    ("bloodraven_site_fences_total", &["namespace", "group", "site", "cause"]),
    ("bloodraven_site_sidecar_unready", &["namespace", "group", "site"]),
    ("bloodraven_site_needs_reclone", &["namespace", "group", "site"]),
    ("bloodraven_site_recloning", &["namespace", "group", "site"]),
    (
        "bloodraven_site_state",
        &["namespace", "group", "site", "role", "state"],
    ),
    (
        "bloodraven_split_brain_auto_resolve_total",
        &["namespace", "group", "prefer_site"],
    ),
    (
        "bloodraven_state_transitions_total",
        &["namespace", "group", "site", "from", "to"],
    ),
    ("bloodraven_semi_sync_wait_count", &["namespace", "group"]),
    ("bloodraven_async_without_loss_limit", &["namespace", "group"]),
    ("bloodraven_standby", &["namespace", "group"]),
    ("bloodraven_source_followed", &["namespace", "group"]),
    ("bloodraven_source_lag_seconds", &["namespace", "group"]),
    ("bloodraven_former_source_transactions", &["namespace", "group"]),
    ("bloodraven_source_info", &["namespace", "group", "address"]),
    ("bloodraven_without_writable_site_seconds", &["namespace", "group"]),
    ("bloodraven_writable_sites", &["namespace", "group"]),
];

/// The labels of a metric.
pub(crate) fn labels(metric: &str) -> Option<&'static [&'static str]> {
    LABELS
        .iter()
        .find(|(name, _)| *name == metric)
        .map(|(_, labels)| *labels)
}
