//! The `FailoverReady` condition: its reasons, and when it is written.
//!
//! ```text
//! topology manager   forecast ─► Debounce ─► True or False
//! status writer      a failover begins, the primary is lost, or the topology manager is absent ─► False
//! ```
//!
//! Only the topology manager sets the condition to true.

use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_group::primary;
use bloodraven_types::group::{Condition, FAILOVER_READY_CONDITION, GroupStatus};
use bloodraven_types::{EmergencyFailover, Group, Phase, Timestamp};

use super::summary::{ConditionState, set_condition};

/// The controllers that an emergency failover needs.
pub const NEEDED_CONTROLLERS: [&str; 5] = [TOPOLOGY_MANAGER, STATUS_WRITER, "lag-watcher", "promoter", "publisher"];
/// The name of the controller that evaluates the condition.
pub const TOPOLOGY_MANAGER: &str = "topology-manager";
/// The name of the controller that records failovers.
pub const STATUS_WRITER: &str = "status-writer";

/// An obstacle counts once it has lasted this long. A repair holds the claim for a moment, and replicas reconnect.
const OBSTACLE_DEBOUNCE: Duration = Duration::from_secs(2);
/// A message that contains a count changes with every probe, so it is rewritten only this often.
const MESSAGE_REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The condition's reasons, apart from those of an emergency failover's wait.
pub mod reason {
    /// No acknowledged write would be lost.
    pub const LOSSLESS: &str = "Lossless";
    /// The target keeps up, but commits do not wait for it, or may have bypassed the binary log.
    pub const MAY_LOSE_WRITES: &str = "MayLoseWrites";
    /// The target is known to lack transactions.
    pub const WOULD_LOSE_WRITES: &str = "WouldLoseWrites";
    /// The target would first have to fetch or apply a backlog.
    pub const TARGET_LAGGING: &str = "TargetLagging";
    /// The target refuses an account that the failover needs, or the account lacks a privilege.
    pub const ACCOUNT_UNUSABLE: &str = "AccountUnusable";
    /// A controller does not respond.
    pub const CONTROLLER_ABSENT: &str = "ControllerAbsent";
    /// The topology manager cannot reach the bus.
    pub const BUS_UNAVAILABLE: &str = "BusUnavailable";
    /// `spec.writeLease.enabled` is false.
    pub const WRITE_LEASE_DISABLED: &str = "WriteLeaseDisabled";
    /// The group does not have exactly one primary that responds.
    pub const NO_PRIMARY: &str = "NoPrimary";
    /// A failover has begun, and the group has not been evaluated since.
    pub const FAILOVER_IN_PROGRESS: &str = "FailoverInProgress";
    /// The group has one site, so there is none to fail over to.
    pub const ONE_SITE: &str = "OneSite";
    /// The group is a standby. The condition is true if another site could become its head.
    pub const STANDBY: &str = "Standby";
}

/// The state of a group that would not fail over.
pub fn not_ready(reason: &'static str, message: impl Into<String>) -> ConditionState {
    ConditionState {
        holds: false,
        reason,
        message: message.into(),
    }
}

/// The state of a group without exactly one primary.
pub fn without_primary() -> ConditionState {
    not_ready(
        reason::NO_PRIMARY,
        "a failover needs a primary to replace, and no single site accepts writes",
    )
}

/// The state of a group that lacks these controllers.
pub fn without_controllers(names: &[&str]) -> ConditionState {
    let names: Vec<String> = names.iter().map(|name| format!("bloodraven-{name}")).collect();
    let message = format!("no response from {}; check the controllers' pods", names.join(", "));
    not_ready(reason::CONTROLLER_ABSENT, message)
}

/// Whether the stored condition is true.
pub fn is_recorded_ready(group: &Group) -> bool {
    group.condition(FAILOVER_READY_CONDITION).is_some_and(is_true)
}

fn is_true(condition: &Condition) -> bool {
    condition.status == "True"
}

/// Whether a failover is changing the sites. Another status write would conflict with its own, during the write outage.
pub fn is_failing_over(group: &Group) -> bool {
    claim::live_run(group).is_some_and(|run| !matches!(run.phase, Phase::Admitting | Phase::Deferred))
        || group
            .status
            .emergency
            .as_deref()
            .is_some_and(EmergencyFailover::is_live)
}

/// The state that replaces a condition which the rest of the status contradicts. An obstacle is a forecast for a primary that still
/// runs, so it ends with that primary, unless it does not depend on one.
pub(super) fn withdrawal(group: &Group) -> Option<ConditionState> {
    const WITHOUT_FORECAST: [&str; 7] = [
        reason::CONTROLLER_ABSENT,
        reason::BUS_UNAVAILABLE,
        reason::WRITE_LEASE_DISABLED,
        reason::NO_PRIMARY,
        reason::FAILOVER_IN_PROGRESS,
        reason::ONE_SITE,
        reason::STANDBY,
    ];
    let recorded = group.condition(FAILOVER_READY_CONDITION)?;
    let is_lost = group
        .status
        .emergency
        .as_deref()
        .is_some_and(EmergencyFailover::is_live);
    if !is_true(recorded) && (!is_lost || WITHOUT_FORECAST.contains(&recorded.reason.as_str())) {
        None
    } else if is_failing_over(group) {
        let message = "a failover has begun; the group is evaluated again after it";
        Some(not_ready(reason::FAILOVER_IN_PROGRESS, message))
    } else {
        primary::published(group).is_none().then(without_primary)
    }
}

/// The group's status with the condition in this state.
pub fn with_condition(group: &Group, state: ConditionState, now: Timestamp) -> GroupStatus {
    let mut status = group.status.clone();
    let (conditions, now) = (&mut status.conditions, now.whole_seconds());
    set_condition(conditions, group, FAILOVER_READY_CONDITION, state, now);
    status
}

/// Decides which forecasts are written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Debounce {
    blocked_since: Option<Duration>,
    written_at: Option<Duration>,
}

impl Debounce {
    /// Whether the condition must be set to this forecast now. Call it for every forecast.
    pub fn is_due(&mut self, group: &Group, forecast: &ConditionState, now: Duration) -> bool {
        if is_failing_over(group) {
            self.blocked_since = None;
            return false;
        }
        self.blocked_since = (!forecast.holds).then(|| self.blocked_since.unwrap_or(now));
        let is_transient = self.blocked_since.is_some_and(|since| now < since + OBSTACLE_DEBOUNCE);
        // The summary would withdraw the condition again until the status shows the primary too.
        if is_transient || forecast.holds && primary::published(group).is_none() {
            return false;
        }
        let Some(known) = group.condition(FAILOVER_READY_CONDITION) else {
            return true;
        };
        let is_changed = is_true(known) != forecast.holds
            || known.reason != forecast.reason
            || known.observed_generation != Some(group.generation);
        let may_refresh = self.written_at.is_none_or(|at| now >= at + MESSAGE_REFRESH_INTERVAL);
        // A status writer that misses the topology manager's replies withdraws the condition again at once.
        let is_disputed = forecast.holds && *known.message == without_controllers(&[TOPOLOGY_MANAGER]).message;
        is_changed && !is_disputed || known.message != forecast.message && may_refresh
    }

    /// Records that the condition was written.
    pub const fn record_write(&mut self, now: Duration) {
        self.written_at = Some(now);
    }
}
