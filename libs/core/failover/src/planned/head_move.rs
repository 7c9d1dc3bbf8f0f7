//! A planned failover in a standby. There are no writes to stop, so the whole run is one write that names the new head.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::run::step::{Input, Step, Write};
use bloodraven_group::view::recorded;
use bloodraven_group::{fitness, primary, standby, succession};
use bloodraven_types::annotation::PlannedFailoverRequest;
use bloodraven_types::{Group, Outcome, Reason, RunId, Timestamp};

use super::ending::{self, RunEnd};
use super::refusal::Refusal;
use super::{acceptance, request};

/// Checks that the target can be the head now.
pub(super) fn check(group: &Group, request: &PlannedFailoverRequest, now: Timestamp) -> Result<(), (Reason, String)> {
    let (target, holder) = (&request.target, claim::holder(group));
    match request::check_request_preconditions(group, request).or_else(|| request::validate(group, target, now).err()) {
        Some(Refusal::Reject { reason, detail }) => return Err((reason, detail)),
        Some(Refusal::Wait { detail, .. }) => return Err((Reason::ConcurrentOperation, detail)),
        // Both protect writes.
        Some(Refusal::Hold { .. } | Refusal::Cooldown { .. }) | None => {}
    }
    if holder != Claim::Free {
        return Err((Reason::ConcurrentOperation, holder.to_string()));
    }
    if standby::status(group).is_none_or(|status| status.writes_stopped.is_none()) {
        return Err((
            Reason::ConcurrentOperation,
            "the group is becoming a standby".to_owned(),
        ));
    }
    let is_replicating = fitness::status_of(group, target).is_some_and(|status| status.replicating);
    let executed = fitness::status_of(group, target)
        .and_then(recorded::executed)
        .unwrap_or_default();
    let lacks_history =
        succession::own_history(group).is_some_and(|own| !succession::has_history(own, target, &executed));
    let obstacle = succession::find_obstacle(group, target)
        .or(lacks_history.then_some("lacks the former primary's last transactions"))
        .or((!is_replicating).then_some("does not replicate"));
    obstacle.map_or(Ok(()), |obstacle| {
        Err((Reason::TargetUnhealthy, format!("site \"{target}\" {obstacle}")))
    })
}

/// Records the run and the new head. The topology manager then connects it to the source, and the other sites to it.
pub(super) fn step(group: &Group, run_id: RunId, request: &PlannedFailoverRequest, now: Timestamp) -> Step {
    let mut run = acceptance::new_run(group, run_id, request, now);
    run.source_site = primary::head(group).cloned();
    let own_request = ending::own_request(group, &run).map(str::to_owned);
    let end = RunEnd {
        outcome: Outcome::Succeeded,
        reason: None,
        warnings: Vec::new(),
        message: format!("\"{}\" is the head of the standby", request.target),
        ambiguous_sites: Vec::new(),
    };
    let mut step = ending::end_run(group, run, end, now);
    if let Write::Status(status) = &mut step.write {
        succession::record(group, status, &request.target, None, now);
        // That field is the topology manager's.
        status.active_site.clone_from(&group.status.active_site);
    }
    if let Some(value) = own_request {
        step.next_input = Some(Input::RemoveRequest { value });
    }
    step
}
