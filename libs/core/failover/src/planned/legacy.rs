//! Handles a `plannedFailover` block written by an older operator. Such a run is refused, never resumed, and causes no
//! access to any server (PF-DUR-10).

use bloodraven_group::run::step::{Effect, Input, Step};
use bloodraven_group::view::legacy_block::outcome;
use bloodraven_types::annotation::PlannedFailoverRequest;
use bloodraven_types::{EventReason, Group, Outcome, Phase, Reason, RunId, SiteName, Timestamp};

use super::acceptance;
use super::ending::{self, MANUAL_RECOVERY_ADVICE, RunEnd};

/// Returns the step that ends a legacy run, or `None` if there is no such run or it has already ended.
pub(super) fn end_legacy_run(group: &Group, now: Timestamp) -> Option<Step> {
    let block = group.status.legacy_run.as_ref()?;
    let text = |key: &str| block.get(key).and_then(|value| value.as_str());
    let phase = text("phase").unwrap_or_default();
    let outcome = outcome(group)?;
    let by_whom = format!("planned failover in phase \"{phase}\" was written by an older operator and is refused");
    let message = match outcome {
        Outcome::SourceLeftFenced => format!("{by_whom}: {MANUAL_RECOVERY_ADVICE}"),
        Outcome::PromotedUnconfirmed => {
            format!("{by_whom}: its promotion may have made the target writable; {MANUAL_RECOVERY_ADVICE}")
        }
        Outcome::NotStarted | Outcome::Succeeded | Outcome::RolledBack | Outcome::ManualRecoveryRequired => by_whom,
    };
    let target = text("targetSite").or_else(|| text("target")).unwrap_or("unknown");
    let asked = PlannedFailoverRequest {
        target: SiteName::new(target),
        max_lag_wait: None,
        expect: None,
        end_blockers: false,
    };
    let run_id = text("runID").and_then(|id| id.parse().ok()).unwrap_or(RunId::UNKNOWN);
    let mut run = acceptance::new_run(group, run_id, &asked, now);
    run.start_time = text("startTime").and_then(|time| time.parse().ok()).unwrap_or(now);
    run.admission.deadline_time = None;
    let copy = ending::own_request(group, &run).map(str::to_owned);
    let end = RunEnd {
        outcome,
        reason: Some(Reason::LegacyRunRefused),
        warnings: Vec::new(),
        message: message.clone(),
        ambiguous_sites: Vec::new(),
    };
    let mut step = ending::end_run(group, run, end, now);
    let event = Effect::Event {
        reason: EventReason::PlannedFailoverLegacyRunRefused,
        message,
    };
    step.effects.insert(0, event);
    // A deferred request is kept and runs again as a new, strict request. Any other unstarted request is removed.
    if let Some(value) = copy.filter(|_| outcome == Outcome::NotStarted && phase != Phase::Deferred.as_str()) {
        step.next_input = Some(Input::RemoveRequest { value });
    }
    Some(step)
}
