//! Terminal states: `end` writes the terminal record, and the other functions prepare it for each outcome.

use bloodraven_group::ownership::claim;
use bloodraven_group::run::follow_up;
use bloodraven_group::run::step::{Effect, Input, Step, Verdict, Write};
use bloodraven_group::{durability, history, lineage};
use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::group::{
    ClaimKind, ClaimStatus, Condition, FailoverRecord, GroupStatus, HELD_CONDITION, PlannedFailoverHold,
};
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::record::{PlannedFailover, Rollback, RunResult};
use bloodraven_types::{
    EventReason, Group, Outcome, Phase, Reason, SiteName, StepState, Timestamp, Warning, released_text,
};

/// Recovery instructions for a fence that the run must not clear.
pub(super) const MANUAL_RECOVERY_ADVICE: &str = "check which site is writable; if none is, unfence the site with the most complete \
     GTID set by hand (confirm no other site is writable first); re-annotate only once a site is writable";

/// The result to record for a run.
pub(super) struct RunEnd {
    pub(super) outcome: Outcome,
    pub(super) reason: Option<Reason>,
    pub(super) warnings: Vec<Warning>,
    pub(super) message: String,
    /// For an automation hold: the sites that the failing step found writable or unreadable.
    pub(super) ambiguous_sites: Vec<SiteName>,
}

/// Builds the terminal write. The same write releases the claim or converts it to an automation hold, and records any
/// unconfirmed promotion or unattributed fence.
pub(super) fn end_run(group: &Group, mut run: PlannedFailover, end: RunEnd, now: Timestamp) -> Step {
    let held_claim = run.phase.needs_claim() && !claim::is_released(group, run.run_id);
    let started = run.clone();
    run.phase = if end.outcome == Outcome::Succeeded {
        Phase::Succeeded
    } else {
        Phase::Failed
    };
    run.message.clone_from(&end.message);
    let result = RunResult {
        outcome: end.outcome,
        reason: end.reason,
        completion_time: now,
        warnings: merge_warnings(&run, end.outcome, end.warnings),
    };
    let naming = follow_up::unconfirmed_promotion_entry(&run, &result);
    run.result = Some(result);
    let mut step = Step::status(group, run.clone());
    let held = end.outcome == Outcome::ManualRecoveryRequired;
    if let Write::Status(status) = &mut step.write {
        let run_id = run.run_id.to_string();
        if held {
            add_hold(group, status, &run, &end.ambiguous_sites, now);
        } else if let Some(claim) = status.claim.as_mut().filter(|claim| is_own_claim(claim, &run_id)) {
            *claim = ClaimStatus {
                epoch: claim.epoch,
                ..ClaimStatus::default()
            };
        }
        if let Some(promotion) = run.promotion.as_ref().filter(|_| naming.is_some()) {
            // If the target was opened, it was with the run's count, so a failover may still replace it.
            durability::record_promotion(group, status, promotion.target_server_uuid, []);
        }
        status.unconfirmed_promotion = naming.or_else(|| follow_up::unconfirmed_target(group));
        let after = group.with_status((**status).clone());
        status.unattributed_fence = follow_up::unattributed_fence(&after);
        step.effects.extend(follow_up::completion_logs(&after));
    }
    step.effects
        .extend(end_effects(&started, end.outcome, end.reason, &end.message, now));
    if held_claim && !held {
        step = step.effect(Effect::Released { why: "terminalRecord" });
    }
    // The tick removes the run's annotations once the terminal record is durable.
    step.then(Input::Tick)
}

/// Returns the Events and the metric sample for a run that has ended.
pub(super) fn end_effects(
    run: &PlannedFailover,
    outcome: Outcome,
    reason: Option<Reason>,
    message: &str,
    now: Timestamp,
) -> Vec<Effect> {
    let event = |event: &EventReason| Effect::Event {
        reason: *event,
        message: summary(message, outcome, reason),
    };
    let mut effects: Vec<Effect> = events_of(outcome).iter().map(event).collect();
    effects.push(Effect::Ended {
        target: run.target_site.clone(),
        outcome,
        duration: Some(now.since(run.start_time)),
    });
    effects
}

/// Whether this run owns the claim. Only the owner may release it, and another actor may hold it by now (PF-CLM-01).
fn is_own_claim(claim: &ClaimStatus, run_id: &str) -> bool {
    claim.kind == Some(ClaimKind::PlannedFailover) && claim.holder.as_deref() == Some(run_id)
}

/// Merges the warnings on the record with those of the final step, in the order of `k8s/reference.md`.
pub(super) fn merge_warnings(run: &PlannedFailover, outcome: Outcome, of_end: Vec<Warning>) -> Vec<Warning> {
    let mut warnings = of_end;
    warnings.extend(run.fence.iter().flat_map(|fence| &fence.warnings));
    warnings.extend(run.promotion.iter().flat_map(|promotion| &promotion.warnings));
    let cache_moved = run
        .dragonfly
        .as_ref()
        .and_then(|dragonfly| dragonfly.takeover.as_ref())
        .is_some_and(|takeover| takeover.state == StepState::Succeeded);
    if cache_moved && outcome != Outcome::Succeeded {
        // The target's cache became the master, but the MySQL primary did not move (PF-DFY-09).
        warnings.push(Warning::DragonflySessionsLost);
    }
    warnings.sort_unstable();
    warnings.dedup();
    warnings
}

/// Ends the run as `NotStarted` (nothing was sent to any site) and removes its request annotation.
pub(super) fn end_not_started(
    group: &Group,
    run: PlannedFailover,
    reason: Reason,
    detail: &str,
    now: Timestamp,
) -> Step {
    let message = format!(
        "planned failover to \"{}\" not started ({reason}): {detail}",
        run.target_site
    );
    let judged = run.clone();
    let mut step = end_run(
        group,
        run,
        RunEnd {
            outcome: Outcome::NotStarted,
            reason: Some(reason),
            warnings: Vec::new(),
            message,
            ambiguous_sites: Vec::new(),
        },
        now,
    );
    // Only the evaluated request is removed. A newer one has a different value or resource version (PF-REQ-08).
    if let Some(value) = own_request(group, &judged) {
        step.next_input = Some(Input::RemoveRequest {
            value: value.to_owned(),
        });
    }
    step
}

/// The annotation's value while it is a copy of the run's own request.
pub(super) fn own_request<'a>(group: &'a Group, run: &PlannedFailover) -> Option<&'a str> {
    group
        .annotation(annotation::PLANNED_FAILOVER)
        .filter(|value| PlannedFailoverRequest::parse(value).is_ok_and(|request| is_own_request(run, &request)))
}

/// Whether an annotation is a copy of the run's own request: the same target, with the same overrides or none (PF-REQ-06).
pub(super) fn is_own_request(run: &PlannedFailover, request: &PlannedFailoverRequest) -> bool {
    let same_wait = request
        .max_lag_wait
        .is_none_or(|wait| wait == run.settings.max_lag_wait);
    let same_end_blockers = !request.end_blockers || run.settings.end_blockers;
    request.target == run.target_site && same_wait && same_end_blockers
}

/// Returns the warnings for a source that is left fenced, based on the record alone (PF-HEA-01).
pub(super) fn left_fenced_warnings(group: &Group, run: &PlannedFailover) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if run.fence.is_some() && !is_fence_attributable(group, run) {
        warnings.push(Warning::FenceNotAttributable);
    }
    let restored = run.rollback.as_ref().and_then(|rollback| rollback.target.as_ref());
    if restored.is_some_and(|target| !target.replicating) {
        warnings.push(Warning::TargetReplicationNotRestored);
    }
    warnings
}

const fn events_of(outcome: Outcome) -> &'static [EventReason] {
    match outcome {
        Outcome::Succeeded => &[EventReason::PlannedFailoverSucceeded],
        Outcome::NotStarted => &[EventReason::PlannedFailoverRejected],
        Outcome::RolledBack | Outcome::SourceLeftFenced => &[EventReason::PlannedFailoverFailed],
        Outcome::PromotedUnconfirmed => &[
            EventReason::PlannedFailoverPromotionConfirmationFailed,
            EventReason::PlannedFailoverFailed,
        ],
        Outcome::ManualRecoveryRequired => &[EventReason::PlannedFailoverManualRecoveryRequired],
    }
}

pub(super) fn summary(message: &str, outcome: Outcome, reason: Option<Reason>) -> String {
    match reason {
        Some(reason) => format!("{outcome} ({reason}): {message}"),
        None => message.to_owned(),
    }
}

/// Ends the run as `Succeeded` and updates `status.lastFailover`, which never moves to an older time (PF-PUB-03).
pub(super) fn end_succeeded(group: &Group, run: &PlannedFailover, now: Timestamp) -> Step {
    let error = run
        .promotion
        .as_ref()
        .and_then(|promotion| promotion.label_error.as_deref());
    let error = error.or_else(|| released_text::label_error(&run.message, run.target_site.as_str()));
    let labels = released_text::label_error_suffix(error);
    let end = RunEnd {
        outcome: Outcome::Succeeded,
        reason: None,
        warnings: Vec::new(),
        message: format!("promoted \"{}\"{labels}", run.target_site),
        ambiguous_sites: Vec::new(),
    };
    end_succeeded_with(group, run, end, now)
}

/// Like [`end_succeeded`], with the given message and warnings.
pub(super) fn end_succeeded_with(group: &Group, run: &PlannedFailover, mut ending: RunEnd, now: Timestamp) -> Step {
    let warnings = merge_warnings(run, Outcome::Succeeded, ending.warnings.clone());
    if !warnings.is_empty() {
        let list = warnings
            .iter()
            .map(|warning| warning.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        ending.message = format!("{} (warnings: {list})", ending.message);
    }
    let record = run
        .promotion
        .as_ref()
        .and_then(|promotion| promotion.confirmation_time)
        .map(|time| FailoverRecord {
            time,
            target: run.target_site.clone(),
            promotion_gtid_executed: run.fence.as_ref().and_then(|fence| fence.gtid_set.clone()),
            last_replica_session: history::annotated_replica_session(group),
        });
    let mut step = end_run(group, run.clone(), ending, now);
    if let (Write::Status(status), Some(record)) = (&mut step.write, record) {
        let older = history::failover_record(group)
            .ok()
            .flatten()
            .is_some_and(|last| last.time > record.time);
        if !older {
            if let Some((promotion, fenced)) = run.promotion.as_ref().zip(record.promotion_gtid_executed.clone()) {
                let entry = LineageEntry::new(record.target.clone(), promotion.target_server_uuid, fenced);
                lineage::record_promotion(&mut status.lineage, entry);
                durability::record_promotion(group, status, promotion.target_server_uuid, []);
            }
            history::store_failover_record(status, record);
        }
    }
    step
}

/// Starts the rollback and records its reason (PF-RBK-01).
pub(super) fn roll_back(group: &Group, run: &PlannedFailover, reason: Reason, detail: &str, now: Timestamp) -> Step {
    let mut next = run.clone();
    if next.phase != Phase::Promoting {
        // Nothing is written to the target before `Promoting`. Until then `promotion` only pins the target's identity.
        next.promotion = None;
    }
    next.phase = Phase::RollingBack;
    next.rollback = Some(Rollback {
        reason,
        intent_time: now,
        detail: detail.to_owned(),
        target: None,
    });
    next.message = format!("rolling back ({reason}): {detail}");
    let message = next.message.clone();
    Step::status(group, next).event(EventReason::PlannedFailoverRollbackStarted, message)
}

/// Whether the run may clear a fence on the source: its authority is intact, and had not changed before the fence was
/// verified.
pub(super) fn is_fence_attributable(group: &Group, run: &PlannedFailover) -> bool {
    let applied = run
        .fence
        .as_ref()
        .is_some_and(|fence| fence.state == StepState::Applied);
    let moved = run
        .rollback
        .as_ref()
        .is_some_and(|rollback| rollback.reason == Reason::AuthorityChanged);
    history::has_no_other_failover(group, run) && (applied || !moved)
}

/// Returns the outcome of a run that ends without probing any server again.
pub(super) fn outcome_without_probe(run: &PlannedFailover) -> Outcome {
    if may_have_written(run) {
        Outcome::PromotedUnconfirmed
    } else {
        Outcome::SourceLeftFenced
    }
}

/// Whether the target may have been written to. This is true from the promotion intent until a rollback has checked the
/// target. Even if the promoter reports that it wrote nothing, it may have started another attempt before that report
/// was processed.
pub(super) fn may_have_written(run: &PlannedFailover) -> bool {
    let looked_at = run.rollback.as_ref().is_some_and(|rollback| rollback.target.is_some());
    match run.phase {
        Phase::Promoting => true,
        Phase::RollingBack => run.promotion.is_some() && !looked_at,
        Phase::Admitting
        | Phase::Deferred
        | Phase::Fencing
        | Phase::Draining
        | Phase::WaitingForLag
        | Phase::WaitingForDragonflySync
        | Phase::PromotingDragonfly
        | Phase::Publishing
        | Phase::Succeeded
        | Phase::Failed => false,
    }
}

/// Ends a run whose record is inconsistent with `InternalError`. This indicates a bug in Bloodraven, not a problem with
/// the group.
pub(super) fn end_inconsistent(group: &Group, run: &PlannedFailover, what: &str, now: Timestamp) -> Verdict {
    let ending = RunEnd {
        outcome: outcome_without_probe(run),
        reason: Some(Reason::InternalError),
        warnings: Vec::new(),
        message: format!("the run's record is inconsistent: {what}; {}", MANUAL_RECOVERY_ADVICE),
        ambiguous_sites: Vec::new(),
    };
    Verdict::Write(end_run(group, run.clone(), ending, now))
}

/// Adds an automation hold and its summary condition to a terminal status (PF-HLD-01).
fn add_hold(group: &Group, status: &mut GroupStatus, run: &PlannedFailover, classified: &[SiteName], now: Timestamp) {
    let reason = run
        .result
        .as_ref()
        .and_then(|result| result.reason)
        .unwrap_or(Reason::InternalError);
    let mut sites: Vec<SiteName> = Vec::new();
    let all = run.source_site.iter().chain(std::iter::once(&run.target_site));
    for site in all.chain(classified) {
        if !sites.contains(site) {
            sites.push(site.clone());
        }
    }
    let list = sites.iter().map(|site| site.as_str()).collect::<Vec<_>>().join(", ");
    let message = format!(
        "planned failover run {} ended ManualRecoveryRequired ({reason}); writable or ambiguous sites: {list}. Automatic failover \
         is held: resolve the split brain by hand, then annotate {}={}",
        run.run_id,
        annotation::ACKNOWLEDGE_HOLD,
        run.run_id
    );
    status.planned_failover_hold = Some(PlannedFailoverHold {
        run_id: run.run_id,
        reason,
        source_site: run.source_site.clone(),
        target_site: run.target_site.clone(),
        ambiguous_sites: sites,
        hold_time: now,
    });
    status.conditions.retain(|condition| condition.kind != HELD_CONDITION);
    status.conditions.push(Condition {
        kind: HELD_CONDITION.to_owned(),
        status: "True".to_owned(),
        reason: "PlannedFailoverManualRecoveryRequired".to_owned(),
        message,
        observed_generation: Some(group.generation),
        last_transition_time: now,
    });
}
