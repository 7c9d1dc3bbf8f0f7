//! What the code does not say by itself: labels that are put together elsewhere, and what a log line means to a user.

/// The labels of metrics that are not written as `"label" => value`.
pub(crate) const LABELS: &[(&str, &[&str])] = &[
    ("bloodraven_automation_held", &["namespace", "group"]),
    ("bloodraven_divergent_transactions", &["namespace", "group", "site"]),
    (
        "bloodraven_emergency_failover_duration_seconds",
        &["target_site", "result"],
    ),
    ("bloodraven_emergency_failovers_total", &["target_site", "result"]),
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
    ("bloodraven_without_writable_site_seconds", &["namespace", "group"]),
    ("bloodraven_writable_sites", &["namespace", "group"]),
];

/// What each log line about a planned failover means. One that is logged nowhere is not shown.
pub(crate) const LOG_LINES: &[(&str, &str)] = &[
    (
        "a planned failover is asked for",
        "The annotation of a request was seen; the status writer decides what becomes of it.",
    ),
    (
        "cross-site action deferred: planned failover in progress",
        "A site is lost, or two take writes, while a planned failover owns the sites: its end comes first, then that is seen to.",
    ),
    (
        "planned failover: claim released",
        "The run owns the sites no longer; `why` says what ended that.",
    ),
    (
        "planned failover: a failover was recorded during the run; the unconfirmed target is not named",
        "The run ended without knowing whether its target is writable, and another failover came between: look at every site.",
    ),
    (
        "planned failover: could not record the promotion's confirmation; keeping the claim",
        "The promotion is done and recorded; its annotation is tried again, and automation waits meanwhile.",
    ),
    (
        "planned failover: named fenced source for re-assert",
        "The run left its source fenced by its own fence; automation is to make it writable again.",
    ),
    (
        "planned failover: promotion already recorded; publishing without the claim",
        "A program that was started anew found the promotion recorded; only the run's bookkeeping is left.",
    ),
    (
        "planned failover: released an automation hold no durable record backs",
        "A hold was found that nothing on the group carries any more and no administrator acknowledged.",
    ),
    (
        "planned failover: status stalled, but another run's hold marker stands; keeping the claim",
        "The run cannot end by a marker, since the marker of a hold must not be replaced: resolve and acknowledge the hold.",
    ),
    (
        "planned failover: status stalled, but the promotion's failover record is not durable yet; retrying",
        "A confirmed promotion ends by a marker only once its failover record can be read back.",
    ),
    (
        "planned failover: status stalled; ended the run with a terminal marker",
        "The group's status could not be written for too long; the annotation says how the run ended.",
    ),
    (
        "planned failover: confirming recorded side effect",
        "A program that was started anew looks at what its predecessor's step has done before it goes on.",
    ),
    (
        "planned failover: could not restore the target's super_read_only",
        "A rollback found the target at `super_read_only=OFF` and has not got it back; the source stays fenced meanwhile.",
    ),
    (
        "planned failover: clients come back to the source as fast as their sessions are ended, or these do not end; they cannot write",
        "`drainTimeout` is over and the run goes on; `session` is one of those that are left. Point the client at the primary's Service.",
    ),
    (
        "planned failover: draining the source failed",
        "Sessions of the fenced source could not be listed or ended; they cannot write, and the drain goes on.",
    ),
    (
        "planned failover: event",
        "An Event was emitted about the run; `event` is its reason and `message` its text.",
    ),
    (
        "planned failover: rollback found another writable site beside the source",
        "A site that the run never touched takes writes too; it is left to split-brain handling.",
    ),
    (
        "planned failover: the group was recreated; its claim slot starts empty",
        "An object of this name was deleted and made again while its predecessor held the claim; it inherits nothing.",
    ),
    (
        "reconcile failed while a planned failover is in flight; retrying on the planned-failover cadence",
        "Something else about the group failed; the run's deadlines are kept all the same.",
    ),
    (
        "planned failover: status write ambiguous; settling",
        "The API server did not say whether it took a write; nothing happens before that is proven either way.",
    ),
];

/// The labels of a metric.
pub(crate) fn labels(metric: &str) -> Option<&'static [&'static str]> {
    LABELS
        .iter()
        .find(|(name, _)| *name == metric)
        .map(|(_, labels)| *labels)
}

/// What a log line means.
pub(crate) fn meaning(message: &str) -> Option<&'static str> {
    LOG_LINES
        .iter()
        .find(|(known, _)| *known == message)
        .map(|(_, meaning)| *meaning)
}
