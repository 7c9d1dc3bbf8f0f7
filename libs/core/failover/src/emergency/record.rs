//! The record of an emergency failover: its inputs, and the status writes that advance, pause and complete it.

use bloodraven_group::ownership::claim::has_claim;
use bloodraven_group::run::step::{Effect, Step, Verdict, Write};
use bloodraven_types::emergency::{
    CandidateNotPromoted, CandidatePromoted, EmergencyFailover, EmergencyResult, EmergencyWaiting, LeaseRevoked,
    PrimaryBack, PrimaryLost, RelayDrained, RelayNotDrained, Surveyed, WriterStopped,
};
use bloodraven_types::enums::{EmergencyOutcome, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::fact::{Fact, Published};
use bloodraven_types::group::ClaimStatus;
use bloodraven_types::{EventReason, Group, RunId, Timestamp, Warning};

/// An input to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The primary is lost. `run_id` is unused so far, and is only needed if a run starts.
    PrimaryLost {
        /// The id for a new run.
        run_id: RunId,
        /// The evidence of the loss.
        lost: PrimaryLost,
    },
    /// The primary is available, so no failover is needed.
    PrimaryRecovered(PrimaryBack),
    /// The lease is revoked.
    Revoked(LeaseRevoked),
    /// The former primary has provably stopped accepting writes.
    Stopped(WriterStopped),
    /// A step cannot be taken at the moment.
    Waiting(EmergencyWaiting),
    /// The responses of all sites.
    Surveyed(Surveyed),
    /// The target has applied its relay log.
    Drained(RelayDrained),
    /// The target has not applied its relay log.
    NotDrained(RelayNotDrained),
    /// The target accepts writes.
    Promoted(CandidatePromoted),
    /// The promotion failed, or its result is unknown.
    NotPromoted(CandidateNotPromoted),
    /// Publication was attempted.
    Published(Published),
    /// Time has passed, or the object has changed.
    Tick,
}

impl Input {
    /// Converts a fact to an input. Returns `None` for a fact about a planned failover.
    pub fn from_fact(run_id: RunId, fact: Fact) -> Option<Self> {
        match fact {
            Fact::PrimaryLost(lost) => Some(Self::PrimaryLost { run_id, lost }),
            Fact::PrimaryBack(fact) => Some(Self::PrimaryRecovered(fact)),
            Fact::LeaseRevoked(fact) => Some(Self::Revoked(fact)),
            Fact::WriterStopped(fact) => Some(Self::Stopped(fact)),
            Fact::EmergencyWaiting(fact) => Some(Self::Waiting(fact)),
            Fact::Surveyed(fact) => Some(Self::Surveyed(fact)),
            Fact::RelayDrained(fact) => Some(Self::Drained(fact)),
            Fact::RelayNotDrained(fact) => Some(Self::NotDrained(fact)),
            Fact::CandidatePromoted(fact) => Some(Self::Promoted(fact)),
            Fact::CandidateNotPromoted(fact) => Some(Self::NotPromoted(fact)),
            Fact::EmergencyPublished(fact) => Some(Self::Published(fact)),
            Fact::Requested(_)
            | Fact::Cancelled(_)
            | Fact::Granted(_)
            | Fact::Waiting(_)
            | Fact::Refused(_)
            | Fact::Fenced(_)
            | Fact::FenceFailed(_)
            | Fact::Drained(_)
            | Fact::DrainFailed(_)
            | Fact::CaughtUp(_)
            | Fact::Lagging(_)
            | Fact::CatchUpFailed(_)
            | Fact::CacheOffset(_)
            | Fact::CacheSynced(_)
            | Fact::CacheTakenOver(_)
            | Fact::CacheFailed(_)
            | Fact::Promoted(_)
            | Fact::PromotionFailed(_)
            | Fact::TargetRestored(_)
            | Fact::Unfenced(_)
            | Fact::UnfenceFailed(_)
            | Fact::Published(_) => None,
        }
    }

    /// A static name for logs.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::PrimaryLost { .. } => "primary-lost",
            Self::PrimaryRecovered(_) => "primary-back",
            Self::Revoked(_) => "lease-revoked",
            Self::Stopped(_) => "writer-stopped",
            Self::Waiting(_) => "emergency-waiting",
            Self::Surveyed(_) => "surveyed",
            Self::Drained(_) => "relay-drained",
            Self::NotDrained(_) => "relay-not-drained",
            Self::Promoted(_) => "candidate-promoted",
            Self::NotPromoted(_) => "candidate-not-promoted",
            Self::Published(_) => "emergency-published",
            Self::Tick => "tick",
        }
    }
}

/// An input that is invalid in the record's phase. It is a late or duplicate message, and is always dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an emergency failover in phase {phase:?} does not accept {input}")]
pub struct IllegalInput {
    /// The phase, or `None` if there is no run.
    pub phase: Option<EmergencyPhase>,
    /// The input's name.
    pub input: &'static str,
}

pub(super) fn illegal_input(run: &EmergencyFailover, input: &Input) -> IllegalInput {
    IllegalInput {
        phase: Some(run.phase),
        input: input.name(),
    }
}

/// A conditional status write that stores the run with its next revision.
pub(super) fn write_next_revision(group: &Group, run: EmergencyFailover) -> Step {
    let mut status = group.status.clone();
    status.emergency = Some(Box::new(EmergencyFailover {
        revision: run.revision.next(),
        ..run
    }));
    Step {
        write: Write::Status(Box::new(status)),
        effects: Vec::new(),
        next_input: None,
    }
}

pub(super) fn add_event(mut step: Step, reason: EventReason, message: impl Into<String>) -> Step {
    step.effects.push(Effect::Event {
        reason,
        message: message.into(),
    });
    step
}

/// Clears the wait reason.
pub(super) fn clear_wait(run: &mut EmergencyFailover) {
    run.wait_reason = None;
    run.wait_detail = None;
    run.wait_time = None;
}

/// Sets the wait reason, and returns whether it changed. A new reason warrants an Event; a new detail only warrants a
/// status write.
fn set_wait_reason(run: &mut EmergencyFailover, reason: EmergencyWaitReason, detail: &str, now: Timestamp) -> bool {
    let other = run.wait_reason != Some(reason);
    if other {
        run.wait_time = Some(now);
    }
    run.wait_reason = Some(reason);
    run.wait_detail = Some(detail.to_owned());
    run.message = format!("waiting ({reason}): {detail}");
    other
}

/// Records a wait. Writes nothing if the record is unchanged.
pub(super) fn record_wait(
    group: &Group,
    mut run: EmergencyFailover,
    wait: &EmergencyWaiting,
    now: Timestamp,
) -> Verdict {
    let other = set_wait_reason(&mut run, wait.reason, &wait.detail, now);
    if group.status.emergency.as_deref() == Some(&run) {
        return Verdict::nothing();
    }
    let message = run.message.clone();
    let step = write_next_revision(group, run);
    Verdict::Write(if other {
        add_event(step, EventReason::EmergencyFailoverWaiting, message)
    } else {
        step
    })
}

/// The terminal record, with the claim released in the same write.
pub(super) fn end_run(
    group: &Group,
    mut run: EmergencyFailover,
    outcome: EmergencyOutcome,
    message: &str,
    now: Timestamp,
) -> Step {
    let held = run.phase.needs_claim() && has_claim(group, &run);
    let warnings = warnings(&run);
    let target = run.target_site.clone();
    let duration = now.since(run.start_time);
    clear_wait(&mut run);
    run.phase = EmergencyPhase::Ended;
    run.message = message.to_owned();
    run.result = Some(EmergencyResult {
        outcome,
        completion_time: now,
        warnings,
    });
    let mut step = write_next_revision(group, run);
    if held {
        release_claim(&mut step);
        step.effects.push(Effect::Released { why: "emergencyEnded" });
    }
    let reason = match outcome {
        EmergencyOutcome::Promoted => None,
        EmergencyOutcome::NotNeeded | EmergencyOutcome::Superseded | EmergencyOutcome::SiteWritable => {
            Some(EventReason::EmergencyFailoverEnded)
        }
    };
    if let Some(reason) = reason {
        step = add_event(step, reason, format!("{outcome}: {message}"));
    }
    step.effects.push(Effect::EmergencyEnded {
        target,
        outcome,
        duration,
    });
    step
}

fn warnings(run: &EmergencyFailover) -> Vec<Warning> {
    run.promotion
        .as_ref()
        .map(|promotion| promotion.warnings.clone())
        .unwrap_or_default()
}

/// Releases the claim. The epoch is kept so that the next holder gets a higher one.
pub(super) fn release_claim(step: &mut Step) {
    if let Write::Status(status) = &mut step.write
        && let Some(claim) = &mut status.claim
    {
        *claim = ClaimStatus {
            epoch: claim.epoch,
            ..ClaimStatus::default()
        };
    }
}
