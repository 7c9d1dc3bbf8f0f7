//! Turns the effects of a committed step into metrics and log lines.

use std::time::Duration;

use bloodraven_group::run::step::{Effect, LogLine};
use bloodraven_health::status::outage;
use bloodraven_types::Group;
use bloodraven_types::enums::EmergencyOutcome;

/// The duration of a run, from its start to its end.
pub(crate) const RUN_DURATION: &str = "bloodraven_planned_failover_duration_seconds";
/// The buckets of the duration histograms, in seconds.
pub(crate) const DURATION_BUCKETS: &[f64] = &[1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0];
/// How long a target took to apply the fenced set.
pub(crate) const LAG_WAIT: &str = "bloodraven_planned_failover_lag_wait_seconds";
/// The buckets of [`LAG_WAIT`], in seconds.
pub(crate) const LAG_WAIT_BUCKETS: &[f64] = &[0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0];
const PLANNED_FAILOVERS: &str = "bloodraven_planned_failovers_total";
/// Cache promotions. Other controllers count into the same metric.
const CACHE_PROMOTIONS: &str = "bloodraven_dragonfly_promotions_total";
const FAILOVERS: &str = "bloodraven_failovers_total";
/// The only counter of failovers that names the group. Adding labels to the others would break queries that match on them.
const GROUP_FAILOVERS: &str = "bloodraven_group_failovers_total";
const EMERGENCY_FAILOVERS: &str = "bloodraven_emergency_failovers_total";
/// The duration of an emergency failover, from the first report of the loss to completion.
pub(crate) const EMERGENCY_DURATION: &str = "bloodraven_emergency_failover_duration_seconds";
/// The write outage caused by a run.
pub(crate) const WRITE_OUTAGE: &str = "bloodraven_write_outage_seconds";
/// The time from recording a fence's intent to proving the fence.
pub(crate) const FENCE_WAIT: &str = "bloodraven_fence_wait_seconds";
/// The buckets of [`WRITE_OUTAGE`] and [`FENCE_WAIT`], in seconds. Timestamps in records have a resolution of one second.
pub(crate) const OUTAGE_BUCKETS: &[f64] = &[1.0, 2.0, 4.0, 6.0, 10.0, 15.0, 30.0, 60.0, 120.0, 300.0];
const DEFERRED: &str = "bloodraven_planned_failovers_deferred_total";

pub(crate) fn describe_metrics() {
    metrics::describe_counter!(
        PLANNED_FAILOVERS,
        "Planned failovers that ended, by requested site and outcome."
    );
    metrics::describe_counter!(FAILOVERS, "Automatic failovers that promoted a site.");
    metrics::describe_counter!(
        GROUP_FAILOVERS,
        "Failovers that ended, by group, kind (planned or emergency), target site and outcome."
    );
    metrics::describe_counter!(
        EMERGENCY_FAILOVERS,
        "Emergency failovers that ended, by chosen site and outcome."
    );
    metrics::describe_histogram!(
        EMERGENCY_DURATION,
        "Seconds from the first report of a primary's loss to the end of the emergency failover."
    );
    metrics::describe_histogram!(
        WRITE_OUTAGE,
        "Write outage in seconds caused by a failover, by kind and target site. One sample per failover."
    );
    metrics::describe_histogram!(
        FENCE_WAIT,
        "Seconds from requesting a planned failover's fence to confirming it. Sessions that block the fence increase this."
    );
    metrics::describe_counter!(DEFERRED, "Planned failovers that were deferred, by group and reason.");
    metrics::describe_counter!(
        CACHE_PROMOTIONS,
        "Cache promotions of planned failovers, by group, target site and result."
    );
    metrics::describe_histogram!(
        RUN_DURATION,
        "Seconds from the start of a planned failover to its end, by target site."
    );
    metrics::describe_histogram!(
        LAG_WAIT,
        "Seconds until the target had applied the fenced GTID set. One sample per failover."
    );
}

/// Reports an effect after its commit (PF-OBS-03, PF-OBS-05).
pub(crate) fn report(group: &Group, effect: &Effect) {
    let run = group.run();
    let run_id = run.map(|run| run.run_id.to_string()).unwrap_or_default();
    let phase = run.map(|run| run.phase.as_str()).unwrap_or_default();
    match effect {
        Effect::Event { reason, message } if reason.is_warning() => {
            tracing::warn!(group = %group.key, run = run_id, phase, event = reason.as_str(), message = message.as_str(), "planned failover: event");
        }
        Effect::Event { reason, message } => {
            tracing::info!(group = %group.key, run = run_id, phase, event = reason.as_str(), message = message.as_str(), "planned failover: event");
        }
        Effect::Ended {
            target,
            outcome,
            duration,
        } => {
            metrics::counter!(PLANNED_FAILOVERS, "target_site" => target.to_string(), "result" => outcome.label())
                .increment(1);
            count_for_group(group, "planned", target.as_str(), outcome.label());
            if let Some(duration) = duration {
                metrics::histogram!(RUN_DURATION, "target_site" => target.to_string()).record(duration.as_secs_f64());
            }
            if let Some(run) = run {
                let spans = outage::of_planned(run);
                if let Some(fence) = spans.fence {
                    metrics::histogram!(FENCE_WAIT, "target_site" => target.to_string()).record(fence.as_secs_f64());
                }
                record_write_outage("planned", target.as_str(), spans.outage);
            }
        }
        Effect::LagWaited { target, duration } => {
            metrics::histogram!(LAG_WAIT, "target_site" => target.to_string()).record(duration.as_secs_f64());
        }
        Effect::Deferred { reason } => {
            metrics::counter!(
                DEFERRED,
                "namespace" => group.key.namespace.clone(), "group" => group.key.to_string(), "reason" => reason.as_str()
            )
            .increment(1);
        }
        Effect::CachePromoted { target, result } => {
            metrics::counter!(
                CACHE_PROMOTIONS,
                "namespace" => group.key.namespace.clone(), "group" => group.key.to_string(),
                "target_site" => target.to_string(), "result" => result.label()
            )
            .increment(1);
        }
        Effect::EmergencyEnded {
            target,
            outcome,
            duration,
        } => {
            let target = target.as_ref().map_or("none", |site| site.as_str()).to_owned();
            if *outcome == EmergencyOutcome::Promoted {
                metrics::counter!(FAILOVERS, "target_site" => target.clone()).increment(1);
            }
            let labels = [("target_site", target.clone()), ("result", outcome.label().to_owned())];
            metrics::counter!(EMERGENCY_FAILOVERS, &labels).increment(1);
            count_for_group(group, "emergency", &target, outcome.label());
            metrics::histogram!(EMERGENCY_DURATION, &labels).record(duration.as_secs_f64());
            let run = group.status.emergency.as_deref();
            record_write_outage("emergency", &target, run.and_then(outage::of_emergency));
        }
        Effect::Log(line) => log(group, &run_id, line),
        Effect::Released { why } => {
            tracing::info!(group = %group.key, run = run_id, why, "planned failover: claim released");
        }
    }
}

fn count_for_group(group: &Group, kind: &'static str, target: &str, result: &'static str) {
    metrics::counter!(
        GROUP_FAILOVERS,
        "namespace" => group.key.namespace.clone(), "group" => group.key.name.clone(), "kind" => kind,
        "target_site" => target.to_owned(), "result" => result
    )
    .increment(1);
}

fn record_write_outage(kind: &'static str, target: &str, outage: Option<Duration>) {
    if let Some(outage) = outage {
        metrics::histogram!(WRITE_OUTAGE, "kind" => kind, "target_site" => target.to_owned())
            .record(outage.as_secs_f64());
    }
}

/// Writes the log lines that the contract specifies, with their fields.
fn log(group: &Group, run: &str, line: &LogLine) {
    let (group, text) = (&group.key, line.text());
    match line {
        LogLine::StatusStalled { outcome, reason } => {
            let reason = reason.map(|reason| reason.as_str()).unwrap_or_default();
            tracing::error!(%group, run, %outcome, reason, "{text}");
        }
        LogLine::FailoverRecordNotDurable => tracing::warn!(%group, run, "{text}"),
        LogLine::HoldMarkerStands { held } => tracing::error!(%group, run, %held, "{text}"),
        LogLine::PublishingWithoutClaim => tracing::info!(%group, run, "{text}"),
        LogLine::ConfirmationNotRecorded { error } => tracing::error!(%group, run, error, "{text}"),
        LogLine::NamedForReassert { site } => tracing::warn!(%group, run, %site, "{text}"),
        LogLine::UnconfirmedTargetNotNamed { target } => tracing::warn!(%group, run, %target, "{text}"),
        LogLine::OrphanHoldReleased => tracing::warn!(%group, run, "{text}"),
    }
}

#[cfg(test)]
mod tests;
