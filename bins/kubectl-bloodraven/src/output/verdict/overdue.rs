//! Names the controller of a phase that takes longer than usual.

use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_health::status::run_history::latest_runs;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::{Group, Phase, Timestamp};

use crate::output::render::formatting::age;

/// A phase without a wait reason normally takes milliseconds.
const OVERDUE_THRESHOLD: Duration = Duration::from_secs(5);

/// Describes the current phase if it is overdue, and the run does not say what it waits for.
pub(crate) fn describe_overdue_phase(group: &Group, now: Timestamp) -> Option<String> {
    let emergency = group.status.emergency.as_deref().filter(|run| run.is_live());
    let (run_id, phase, controller) = match (emergency, claim::live_run(group)) {
        (Some(run), _) if run.wait_reason.is_none() => {
            (run.run_id, run.phase.as_str(), emergency_controller(run.phase)?)
        }
        (None, Some(run)) if run.phase != Phase::Admitting || run.admission.wait_reason.is_none() => {
            (run.run_id, run.phase.as_str(), planned_controller(run.phase)?)
        }
        (Some(_) | None, _) => return None,
    };
    let summary = latest_runs(&group.status)
        .into_iter()
        .find(|summary| summary.run_id == run_id)?;
    let offset = summary
        .phase_starts()
        .last()
        .map(|(_, offset)| Duration::from_millis(*offset))?;
    let start = summary.start_time().after(offset);
    // These phases wait for the servers, so their controller is not the first suspect.
    let may_wait = [
        Phase::Fencing.as_str(),
        Phase::WaitingForLag.as_str(),
        EmergencyPhase::DrainingRelay.as_str(),
    ]
    .contains(&phase);
    let first = if may_wait {
        "unless a server is holding it up, "
    } else {
        ""
    };
    (now.since(start) > OVERDUE_THRESHOLD).then(|| {
        format!(
            "{phase} has lasted {}; {first}check that bloodraven-{controller} is running, and read its log",
            age(start, now)
        )
    })
}

const fn emergency_controller(phase: EmergencyPhase) -> Option<&'static str> {
    match phase {
        EmergencyPhase::Detected
        | EmergencyPhase::Revoking
        | EmergencyPhase::WaitingForLease
        | EmergencyPhase::Surveying => Some("topology-manager"),
        EmergencyPhase::DrainingRelay => Some("lag-watcher"),
        EmergencyPhase::Promoting => Some("promoter"),
        EmergencyPhase::Publishing => Some("publisher"),
        EmergencyPhase::Ended => None,
    }
}

const fn planned_controller(phase: Phase) -> Option<&'static str> {
    match phase {
        Phase::Admitting => Some("topology-manager"),
        Phase::Fencing | Phase::Draining | Phase::RollingBack => Some("fencer"),
        Phase::WaitingForLag => Some("lag-watcher"),
        Phase::WaitingForDragonflySync | Phase::PromotingDragonfly => Some("dragonfly-promoter"),
        Phase::Promoting => Some("promoter"),
        Phase::Publishing => Some("publisher"),
        Phase::Deferred | Phase::Succeeded | Phase::Failed => None,
    }
}
