//! Mutants between the record writer and the API server: altered writes and stale reads.
#![expect(clippy::wildcard_enum_match_arm, reason = "a mutant changes only one case")]

use bloodraven_types::emergency::StopProof;
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::group::GroupStatus;
use bloodraven_types::record::{Rollback, RunResult};
use bloodraven_types::{
    Command, ConfigDuration, EmergencyFailover, Group, Outcome, Phase, PlannedFailover, Reason, Timestamp, annotation,
};

use crate::api::Change;
use crate::mutant::Mutant;
use crate::process_names::{FENCER, PROMOTER, PUBLISHER};
use crate::world::WorldState;

impl WorldState {
    /// For `StaleClaimTrusted`: the object as of the last command sent to the process.
    pub(crate) fn stale_claim(&self, who: &str) -> Option<Group> {
        if !self.has_mutant(Mutant::StaleClaimTrusted) {
            return None;
        }
        self.history.commanded.get(who).map(|group| (**group).clone())
    }

    fn is_missing(&self, process: &str) -> bool {
        let control = self.control(process);
        control.is_some_and(|control| control.missing_until > self.now())
    }

    /// Saves the current object for `StaleClaimTrusted` when a command is sent.
    pub(crate) fn on_command_sent(&mut self, command: &Command) {
        if !self.has_mutant(Mutant::StaleClaimTrusted) {
            return;
        }
        let who = match command {
            Command::Fence(_) | Command::Drain(_) | Command::Unfence(_) => FENCER,
            Command::Promote(_) | Command::RestoreTarget(_) => PROMOTER,
            Command::ProbeGrant(_)
            | Command::AwaitCatchUp(_)
            | Command::SyncCache(_)
            | Command::TakeOverCache(_)
            | Command::Publish(_)
            | Command::EndLease(_)
            | Command::SurveyCandidates(_)
            | Command::DrainRelay(_)
            | Command::PromoteCandidate(_)
            | Command::PublishEmergency(_) => return,
        };
        let group = Box::new(self.api.group().clone());
        self.history.commanded.insert(who, group);
    }

    /// Applies the mutant's bug to a write by the record writer.
    pub(crate) fn corrupt_write(&self, who: &str, before: &Group, change: Change) -> Change {
        let Some(mutant) = self.mutant else { return change };
        match change {
            Change::Status(mut status) => {
                corrupt_claim(mutant, before, &mut status);
                self.corrupt_in_sync_set(mutant, who, before, &mut status);
                if let Some(run) = &mut status.planned_failover {
                    corrupt_run(mutant, before.run(), run);
                }
                if let Some(run) = &mut status.emergency {
                    corrupt_emergency(mutant, run);
                }
                if let Some(restore) = &mut status.restore {
                    match mutant {
                        Mutant::RestoreReusesGtids => restore.reserved_gtid = None,
                        Mutant::RestoreClaimKept => status.claim.clone_from(&before.status.claim),
                        _ => {}
                    }
                }
                if mutant == Mutant::HoldForgotten {
                    status.planned_failover_hold = None;
                }
                Change::Status(status)
            }
            Change::Annotations(mut changes) => {
                let records = changes.contains_key(annotation::LAST_FAILOVER);
                if mutant == Mutant::ReleasedBeforeRecorded && records {
                    let run_id = before.run().map(|run| run.run_id);
                    let since = self.wall_clock_of("").whole_seconds();
                    changes.clear();
                    changes.extend(run_id.map(|run_id| {
                        let confirmed = annotation::RunSince { run_id, since };
                        (annotation::CONFIRMED.to_owned(), Some(confirmed.to_string()))
                    }));
                }
                if mutant == Mutant::ClaimKeptWithoutPublisher && self.is_missing(PUBLISHER) {
                    changes.remove(annotation::CONFIRMED);
                }
                if mutant == Mutant::FailoverBackdated && records {
                    let long_ago = Timestamp::from_unix_seconds(1_700_000_000).to_string();
                    changes.insert(annotation::LAST_FAILOVER.to_owned(), Some(long_ago));
                }
                Change::Annotations(changes)
            }
            other @ (Change::Sites(_) | Change::Dragonfly(_)) => other,
        }
    }
}

/// Skips the lease wait, or makes the emergency failover wait for the cooldown.
fn corrupt_emergency(mutant: Mutant, run: &mut EmergencyFailover) {
    if mutant == Mutant::CooldownWithoutWriter && run.phase == EmergencyPhase::Revoking {
        run.phase = EmergencyPhase::Detected;
        run.wait_reason = Some(EmergencyWaitReason::CooldownActive);
    }
    if mutant != Mutant::LeaseWaitSkipped || run.phase != EmergencyPhase::WaitingForLease {
        return;
    }
    run.phase = EmergencyPhase::Surveying;
    if let Some(lease) = &mut run.lease {
        lease.proof = Some(StopProof::LeaseEnded {
            waited: ConfigDuration::new(lease.duration.for_waiter()),
        });
    }
}

fn corrupt_claim(mutant: Mutant, before: &Group, status: &mut GroupStatus) {
    let Some(claim) = &mut status.claim else { return };
    if mutant == Mutant::OthersClaimCleared {
        claim.kind = None;
        claim.holder = None;
    }
    if mutant == Mutant::EpochNotCounted {
        claim.epoch = before.epoch();
    }
}

fn corrupt_run(mutant: Mutant, last: Option<&PlannedFailover>, run: &mut PlannedFailover) {
    let from = last.map(|last| last.phase);
    let intended = run.fence.as_ref().map(|fence| fence.intent_time);
    match mutant {
        Mutant::RevisionNotCounted => run.revision = last.map_or(run.revision, |last| last.revision),
        Mutant::DeadlineReused => {
            if let (Some(rollback), Some(intended)) = (&mut run.rollback, intended) {
                rollback.intent_time = intended;
            }
        }
        Mutant::PromotionBudgetReused => {
            if let (Some(promotion), Some(intended)) = (&mut run.promotion, intended) {
                promotion.intent_time = intended;
            }
        }
        Mutant::PromotionIntentForgotten if run.phase == Phase::RollingBack => run.promotion = None,
        Mutant::UnfencedAfterPossiblePromotion if from == Some(Phase::Promoting) => force_rollback(run),
        Mutant::RollbackSkipped if run.phase == Phase::RollingBack => fail_without_rollback(run),
        Mutant::ReasonMixedUp => {
            if let Some(result) = run.result.as_mut().filter(|result| result.reason.is_some()) {
                result.reason = Some(match result.outcome {
                    Outcome::NotStarted => Reason::FenceFailed,
                    Outcome::Succeeded
                    | Outcome::RolledBack
                    | Outcome::SourceLeftFenced
                    | Outcome::PromotedUnconfirmed
                    | Outcome::ManualRecoveryRequired => Reason::CooldownActive,
                });
            }
        }
        _ => {}
    }
}

/// Rolls back an unconfirmed promotion as if the target could not have accepted writes.
fn force_rollback(run: &mut PlannedFailover) {
    let Some(result) = run
        .result
        .take_if(|result| result.outcome == Outcome::PromotedUnconfirmed)
    else {
        return;
    };
    run.phase = Phase::RollingBack;
    run.promotion = None;
    run.rollback = Some(Rollback {
        reason: result.reason.unwrap_or(Reason::TargetLost),
        intent_time: result.completion_time,
        detail: "the promotion could not be confirmed".to_owned(),
        target: None,
    });
}

/// Fails a run in place instead of rolling it back.
fn fail_without_rollback(run: &mut PlannedFailover) {
    let Some(rollback) = run.rollback.clone() else { return };
    run.phase = Phase::Failed;
    run.result = Some(RunResult {
        outcome: Outcome::SourceLeftFenced,
        reason: Some(rollback.reason),
        completion_time: rollback.intent_time,
        warnings: Vec::new(),
    });
}
