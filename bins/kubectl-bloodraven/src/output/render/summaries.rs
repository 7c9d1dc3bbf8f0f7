//! One line each for a group's schedule and its source.

use bloodraven_group::standby;
use bloodraven_types::Group;
use bloodraven_types::annotation::SCHEDULED_FAILOVER;
use bloodraven_types::scheduled_failover::ScheduledFailover;
use bloodraven_types::source::CutoverState;
use bloodraven_types::text::counted;

/// Describes the group's scheduled failover, if it has a valid one.
pub(crate) fn describe_schedule(group: &Group) -> Option<String> {
    let schedule = ScheduledFailover::parse(group.annotation(SCHEDULED_FAILOVER)?);
    schedule.ok().as_ref().map(ToString::to_string)
}

/// Whom a standby follows, and how closely.
pub(crate) fn describe_source(group: &Group) -> Option<String> {
    let Some(status) = standby::status(group) else {
        return Some(format!("{} (not followed yet)", standby::source_spec(group)?.address()));
    };
    let lag = status
        .seconds_behind_source
        .map(|seconds| format!(", {seconds}s behind"));
    let missing = status.missing_transactions.filter(|count| *count > 0);
    let missing = missing.map(|count| format!(", lacks {}", counted(count, "transaction")));
    let waiting = status
        .cutover
        .as_ref()
        .filter(|cutover| cutover.state == CutoverState::Waiting);
    Some(format!(
        "{} ({}{}{}){}",
        status.address,
        status.state,
        lag.unwrap_or_default(),
        missing.unwrap_or_default(),
        waiting
            .map(|cutover| format!("; a cutover waits: {}", cutover.message))
            .unwrap_or_default()
    ))
}
