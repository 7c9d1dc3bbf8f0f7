//! The conditions of a standby.

use bloodraven_group::standby::{self, after_cutover};
use bloodraven_group::view::recorded;
use bloodraven_group::{primary, succession};
use bloodraven_types::Group;
use bloodraven_types::source::SourceState;

use crate::status::readiness::{not_ready, reason};
use crate::status::summary::ConditionState;

/// The state of `Following`, for a group that has that condition.
pub fn following(group: &Group) -> Option<ConditionState> {
    let status = group.status.source.as_deref();
    let status = if standby::is_standby(group) {
        standby::status(group)
    } else {
        Some(status.filter(|status| status.state == SourceState::CutOver && group.spec.source.is_some())?)
    };
    Some(status.map_or_else(
        || {
            not_ready(
                SourceState::Connecting.as_str(),
                "the topology manager has not chosen a head yet",
            )
        },
        |status| ConditionState {
            holds: status.state == SourceState::Following,
            reason: status.state.as_str(),
            message: after_cutover::describe_late_writes(group).unwrap_or_else(|| status.message.clone()),
        },
    ))
}

/// The reason and the message of `Degraded`, if a standby does not keep up with its source.
pub fn source_problem(group: &Group) -> Option<(&'static str, String)> {
    let state = following(group).filter(|_| standby::is_standby(group))?;
    if !state.holds {
        return Some(("SourceNotFollowed", state.message));
    }
    let lag = standby::status(group)?.seconds_behind_source?;
    (lag > u64::from(group.spec.replication.max_lag_seconds)).then(|| {
        (
            "ReplicationLagging",
            "the head lags behind the source by more than spec.replication.maxLagSeconds".to_owned(),
        )
    })
}

/// The state of `FailoverReady`: whether another site could become the head.
pub fn forecast(group: &Group) -> ConditionState {
    let mut sites = group.spec.sites.iter().map(|site| &site.name);
    let is_replicating = |site| recorded::status_of(group, site).is_some_and(|status| status.replicating);
    match sites.find(|site| {
        !primary::is_head(group, site) && succession::find_obstacle(group, site).is_none() && is_replicating(site)
    }) {
        Some(site) => ConditionState {
            holds: true,
            reason: reason::STANDBY,
            message: format!("the group is a standby, and \"{site}\" could replace its head"),
        },
        None => not_ready(
            reason::STANDBY,
            "the group is a standby, and no site could replace its head",
        ),
    }
}
