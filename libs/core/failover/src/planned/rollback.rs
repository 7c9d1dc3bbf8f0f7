//! `RollingBack`: restores the target as a replica if a promotion was intended, then makes the source writable again.

use bloodraven_group::deadlines;
use bloodraven_group::run::step::{RollbackFact, Step, Verdict};
use bloodraven_types::command::{Command, RestoreTarget, UnfenceSource};
use bloodraven_types::fact::{TargetRestored, UnfenceFailed, UnfenceObstacle, Unfenced};
use bloodraven_types::record::{PlannedFailover, Rollback, RollbackTarget};
use bloodraven_types::{Group, Outcome, Reason, Timestamp, Warning};

use super::ending::{self, RunEnd, end_inconsistent, is_fence_attributable};

pub(super) fn commands(group: &Group, run: &PlannedFailover) -> Vec<Command> {
    let (Some(source), Some(fence), Some(rollback)) = (&run.source_site, &run.fence, &run.rollback) else {
        return Vec::new();
    };
    let deadline = rollback.intent_time.after(deadlines::ROLLBACK_TIMEOUT);
    match (&run.promotion, rollback.target.is_some()) {
        (Some(promotion), false) => vec![Command::RestoreTarget(RestoreTarget {
            source: source.clone(),
            source_server_uuid: fence.source_server_uuid,
            target: run.target_site.clone(),
            target_server_uuid: promotion.target_server_uuid,
            gtid_set: fence.gtid_set.clone().unwrap_or_default(),
            deadline,
        })],
        (Some(_), true) | (None, _) => vec![Command::Unfence(UnfenceSource {
            source: source.clone(),
            source_server_uuid: fence.source_server_uuid,
            target: run.target_site.clone(),
            target_server_uuid: run.promotion.as_ref().map(|promotion| promotion.target_server_uuid),
            gtid_set: fence.gtid_set.clone(),
            attributable: is_fence_attributable(group, run),
            retry: rollback.reason != Reason::SourceLost,
            deadline,
        })],
    }
}

pub(super) fn handle_rolling_back(
    group: &Group,
    run: &PlannedFailover,
    reported: Option<RollbackFact>,
    now: Timestamp,
) -> Verdict {
    let Some(rollback) = &run.rollback else {
        return end_inconsistent(group, run, "no rollback in RollingBack", now);
    };
    match reported {
        Some(RollbackFact::TargetRestored(restored)) => handle_target_restored(group, run, rollback, &restored),
        Some(RollbackFact::Unfenced(unfenced)) => handle_unfenced(group, run, rollback, &unfenced, now),
        Some(RollbackFact::Failed(failed)) => handle_unfence_failure(group, run, rollback, &failed, now),
        None => {
            if now
                < rollback
                    .intent_time
                    .after(deadlines::ROLLBACK_TIMEOUT + deadlines::STATUS_WRITER_GRACE_PERIOD)
            {
                return Verdict::nothing();
            }
            // The promoter reported that it wrote nothing, but a later attempt cannot be ruled out.
            let failed = UnfenceFailed {
                cause: if run.promotion.is_some() && rollback.target.is_none() {
                    UnfenceObstacle::TargetUnreadable
                } else {
                    UnfenceObstacle::StatementsFailed
                },
                detail: format!(
                    "the rollback reported no result within {:?}",
                    deadlines::ROLLBACK_TIMEOUT
                ),
                target_replicating: rollback.target.as_ref().is_none_or(|target| target.replicating),
                ambiguous_sites: Vec::new(),
                source_server_uuid: None,
            };
            handle_unfence_failure(group, run, rollback, &failed, now)
        }
    }
}

fn handle_target_restored(
    group: &Group,
    run: &PlannedFailover,
    rollback: &Rollback,
    restored: &TargetRestored,
) -> Verdict {
    if rollback.target.is_some() {
        return Verdict::nothing();
    }
    let mut next = run.clone();
    next.rollback = Some(Rollback {
        target: Some(RollbackTarget {
            super_read_only: restored.super_read_only,
            replicating: restored.replicating,
        }),
        ..rollback.clone()
    });
    if !restored.detail.is_empty() {
        next.message = format!(
            "rolling back ({}): {}; {}",
            rollback.reason, rollback.detail, restored.detail
        );
    }
    Verdict::Write(Step::status(group, next))
}

fn handle_unfenced(
    group: &Group,
    run: &PlannedFailover,
    rollback: &Rollback,
    unfenced: &Unfenced,
    now: Timestamp,
) -> Verdict {
    let mut warnings = Vec::new();
    let recorded = run.fence.as_ref().map(|fence| fence.source_server_uuid);
    if recorded != Some(unfenced.source_server_uuid) {
        warnings.push(Warning::SourceReplaced);
        warnings.push(Warning::TargetReplicationNotRestored);
    }
    let restored = rollback.target.as_ref();
    if !unfenced.target.replicating || restored.is_some_and(|target| !target.replicating) {
        warnings.push(Warning::TargetReplicationNotRestored);
    }
    // The fencer checks the target just before it unfences the source, and does not proceed while the target has
    // `super_read_only=OFF`. The target can be in that state, or in an unknown one, only if another component or an
    // administrator made the source writable (PF-RBK-03).
    if unfenced.already_writable && !unfenced.target.super_read_only {
        // In this case the target's replication channel was not restored either.
        warnings.push(Warning::TargetSuperReadOnlyNotRestored);
        warnings.push(Warning::TargetReplicationNotRestored);
    }
    let source = run
        .source_site
        .clone()
        .map_or_else(String::new, |site| site.to_string());
    let how = if unfenced.already_writable {
        "was already writable"
    } else {
        "is writable again"
    };
    let end = RunEnd {
        outcome: Outcome::RolledBack,
        reason: Some(rollback.reason),
        warnings,
        message: format!("\"{source}\" {how}: {}", rollback.detail),
        ambiguous_sites: Vec::new(),
    };
    Verdict::Write(ending::end_run(group, run.clone(), end, now))
}

/// Ends a run whose rollback could not unfence the source (PF-RBK-02).
fn handle_unfence_failure(
    group: &Group,
    run: &PlannedFailover,
    rollback: &Rollback,
    failed: &UnfenceFailed,
    now: Timestamp,
) -> Verdict {
    let mut warnings = Vec::new();
    let left_fenced = |reason| (Outcome::SourceLeftFenced, reason);
    let (outcome, reason) = match failed.cause {
        UnfenceObstacle::TargetUnreadable => (Outcome::PromotedUnconfirmed, Reason::TargetLost),
        UnfenceObstacle::TargetHasOtherTransactions => (Outcome::ManualRecoveryRequired, Reason::ExecuteFailed),
        UnfenceObstacle::BothWritable => (Outcome::ManualRecoveryRequired, Reason::ForeignWritable),
        UnfenceObstacle::ForeignWritable => left_fenced(Reason::ForeignWritable),
        UnfenceObstacle::FenceNotAttributable => {
            warnings.push(Warning::FenceNotAttributable);
            left_fenced(rollback.reason)
        }
        UnfenceObstacle::SourceLost | UnfenceObstacle::StatementsFailed => left_fenced(rollback.reason),
    };
    let recorded = run.fence.as_ref().map(|fence| fence.source_server_uuid);
    if failed.source_server_uuid.is_some() && failed.source_server_uuid != recorded {
        warnings.push(Warning::SourceReplaced);
    }
    let not_restored = rollback.target.as_ref().is_some_and(|target| !target.replicating);
    if outcome == Outcome::SourceLeftFenced && (not_restored || !failed.target_replicating) {
        warnings.push(Warning::TargetReplicationNotRestored);
    }
    let advice = if warnings.contains(&Warning::FenceNotAttributable) {
        format!("; {}", ending::MANUAL_RECOVERY_ADVICE)
    } else {
        String::new()
    };
    let end = RunEnd {
        outcome,
        reason: Some(reason),
        warnings,
        message: format!("{}; {}{advice}", rollback.detail, failed.detail),
        ambiguous_sites: failed.ambiguous_sites.clone(),
    };
    Verdict::Write(ending::end_run(group, run.clone(), end, now))
}
