//! The inputs and outputs of the run state machine. Each input yields at most one write, plus its effects.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::cache::CachePromotionResult;
use bloodraven_types::enums::{DeferReason, EmergencyOutcome};
use bloodraven_types::fact::{
    CacheFailed, CacheOffset, CacheSynced, CacheTakenOver, CaughtUp, Drained, Fact, Fenced, Granted, Promoted,
    PromotionFailed, Published, Refused, StepFailed, TargetRestored, UnfenceFailed, Unfenced, Waiting,
};
use bloodraven_types::group::GroupStatus;
use bloodraven_types::{EventReason, Group, Outcome, Phase, PlannedFailover, Reason, RunId, SiteName};

/// One conditional write to the object. A step makes at most one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// The whole status.
    Status(Box<GroupStatus>),
    /// Annotations to set or remove.
    Annotations(BTreeMap<String, Option<String>>),
}

/// An Event, metric sample or log line to emit once the write has committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A Kubernetes Event.
    Event {
        /// The Event's reason.
        reason: EventReason,
        /// The Event's message.
        message: String,
    },
    /// A run ended, or a request was refused without a status block.
    Ended {
        /// The requested site.
        target: SiteName,
        /// The outcome.
        outcome: Outcome,
        /// The run's duration, or `None` for a request without a status block.
        duration: Option<Duration>,
    },
    /// The lag wait ended. There is one sample per run.
    LagWaited {
        /// The target.
        target: SiteName,
        /// The duration of the wait.
        duration: Duration,
    },
    /// A request was deferred.
    Deferred {
        /// The reason for the deferral.
        reason: DeferReason,
    },
    /// The run's cache promotion ended (PF-DFY-10).
    CachePromoted {
        /// The site whose cache was to become the master.
        target: SiteName,
        /// The result of the cache promotion.
        result: CachePromotionResult,
    },
    /// An emergency failover ended.
    EmergencyEnded {
        /// The chosen site, if any.
        target: Option<SiteName>,
        /// The outcome.
        outcome: EmergencyOutcome,
        /// How long the run took.
        duration: Duration,
    },
    /// A log line whose text is part of the public contract.
    Log(LogLine),
    /// The claim was released.
    Released {
        /// The value of the `why` log field.
        why: &'static str,
    },
}

/// The change that one input causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The conditional write.
    pub write: Write,
    /// The effects to emit after the write commits.
    pub effects: Vec<Effect>,
    /// The next input, applied to the committed object.
    pub next_input: Option<Input>,
}

/// The result of applying an input with `step`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "a verdict is consumed at once and never stored"
)]
pub enum Verdict {
    /// Write, then emit the effects.
    Write(Step),
    /// Write nothing, and only emit the effects.
    Nothing(Vec<Effect>),
}

/// An input that is not valid in the run's phase, such as a late or duplicate message. It is dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("input {input} is not valid for a run in phase {phase:?}")]
pub struct IllegalInput {
    /// The run's phase, or `None` if there is no run.
    pub phase: Option<Phase>,
    /// The input's name.
    pub input: &'static str,
}

impl Verdict {
    /// Returns a verdict with no write and no effects.
    pub const fn nothing() -> Self {
        Self::Nothing(Vec::new())
    }
}

impl Step {
    /// Builds a status write that stores `run` with its revision incremented.
    pub fn status(group: &Group, run: PlannedFailover) -> Self {
        let mut status = group.status.clone();
        // A legacy block has always ended by the time a run replaces it (PF-DUR-10).
        status.legacy_run = None;
        status.planned_failover = Some(PlannedFailover {
            revision: run.revision.next(),
            ..run
        });
        Self {
            write: Write::Status(Box::new(status)),
            effects: Vec::new(),
            next_input: None,
        }
    }

    /// Adds an Event.
    pub fn event(mut self, reason: EventReason, message: impl Into<String>) -> Self {
        self.effects.push(Effect::Event {
            reason,
            message: message.into(),
        });
        self
    }

    /// Adds an effect.
    pub fn effect(mut self, effect: Effect) -> Self {
        self.effects.push(effect);
        self
    }

    /// Sets the input that follows the write.
    pub fn then(mut self, input: Input) -> Self {
        self.next_input = Some(input);
        self
    }
}

/// The error for an input that the run's phase does not accept.
pub fn illegal_input(run: &PlannedFailover, input: &Input) -> IllegalInput {
    IllegalInput {
        phase: Some(run.phase),
        input: input.name(),
    }
}

/// A contract log line with its fields. The state machine creates it and the status writer logs it (PF-OBS-05).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogLine {
    /// Status writes stalled, and the run has ended without them.
    StatusStalled {
        /// The run's outcome.
        outcome: Outcome,
        /// The reason for the outcome.
        reason: Option<Reason>,
    },
    /// A confirmed promotion cannot be ended by a marker before its failover record is durable with its fenced set.
    FailoverRecordNotDurable,
    /// Another run's hold marker must not be overwritten, so this run keeps the claim and retries.
    HoldMarkerStands {
        /// The hold's run.
        held: RunId,
    },
    /// The run's promotion was already recorded and its claim released, so only bookkeeping remains.
    PublishingWithoutClaim,
    /// The promotion is recorded, but its confirmation could not be written.
    ConfirmationNotRecorded {
        /// The error from the API server.
        error: String,
    },
    /// The run left its source fenced for the topology manager to make writable again.
    NamedForReassert {
        /// The source.
        site: SiteName,
    },
    /// The run's target may be writable, and another failover was recorded meanwhile.
    UnconfirmedTargetNotNamed {
        /// The target.
        target: SiteName,
    },
    /// The object no longer records the hold, although no administrator acknowledged it.
    OrphanHoldReleased,
}

impl LogLine {
    /// Returns the message text, which dashboards and alerts match.
    pub const fn text(&self) -> &'static str {
        match self {
            Self::StatusStalled { .. } => "planned failover: status stalled; ended the run with a terminal marker",
            Self::FailoverRecordNotDurable => {
                "planned failover: status stalled, but the promotion's failover record is not durable yet; retrying"
            }
            Self::HoldMarkerStands { .. } => {
                "planned failover: status stalled, but another run's hold marker stands; keeping the claim"
            }
            Self::PublishingWithoutClaim => {
                "planned failover: promotion already recorded; publishing without the claim"
            }
            Self::ConfirmationNotRecorded { .. } => {
                "planned failover: could not record the promotion's confirmation; keeping the claim"
            }
            Self::NamedForReassert { .. } => "planned failover: named fenced source for re-assert",
            Self::UnconfirmedTargetNotNamed { .. } => {
                "planned failover: a failover was recorded during the run; the unconfirmed target is not named"
            }
            Self::OrphanHoldReleased => "planned failover: released an automation hold no durable record backs",
        }
    }
}

/// An input to the planned failover state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// An annotation with this value was seen; `run_id` is fresh and used only if a run begins.
    Requested {
        /// The id for a new run.
        run_id: RunId,
        /// The annotation's value as it was seen.
        value: String,
    },
    /// Remove the request annotation that was evaluated.
    RemoveRequest {
        /// The evaluated value. A different value is left for the next pass.
        value: String,
    },
    /// The annotation of a deferred request is gone.
    Cancelled,
    /// A result of the admission probes.
    Admission(AdmissionFact),
    /// A result of fencing the source.
    Fence(FenceFact),
    /// A result of draining the source.
    Drain(DrainFact),
    /// A report on the target's catch-up.
    CatchUp(CatchUpFact),
    /// A result of the cache sync or takeover.
    Cache(CacheFact),
    /// A result of promoting the target.
    Promotion(PromotionFact),
    /// A result of the rollback.
    Rollback(RollbackFact),
    /// The result of a publication attempt.
    Published(Published),
    /// Time has passed, or the object has changed.
    Tick,
}

/// A result of the admission probes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum AdmissionFact {
    Granted(Granted),
    Waiting(Waiting),
    Refused(Refused),
}

/// A result of fencing the source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum FenceFact {
    Fenced(Fenced),
    Failed(StepFailed),
}

/// A result of draining the source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum DrainFact {
    Drained(Drained),
    Failed(StepFailed),
}

/// A report on the target's catch-up.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum CatchUpFact {
    CaughtUp(CaughtUp),
    Lagging,
    Failed(StepFailed),
}

/// A result of the cache sync or takeover.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum CacheFact {
    Offset(CacheOffset),
    Synced(CacheSynced),
    TakenOver(CacheTakenOver),
    Failed(CacheFailed),
}

/// A result of promoting the target.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum PromotionFact {
    Promoted(Promoted),
    Failed(PromotionFailed),
}

/// A result of the rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum RollbackFact {
    TargetRestored(TargetRestored),
    Unfenced(Unfenced),
    Failed(UnfenceFailed),
}

impl Input {
    /// Converts a fact and its `run_id` to an input. Returns `None` for facts about an emergency failover.
    pub fn from_fact(run_id: RunId, fact: Fact) -> Option<Self> {
        Some(match fact {
            Fact::Requested(fact) => Self::Requested {
                run_id,
                value: fact.value,
            },
            Fact::Cancelled(_) => Self::Cancelled,
            Fact::Granted(fact) => Self::Admission(AdmissionFact::Granted(fact)),
            Fact::Waiting(fact) => Self::Admission(AdmissionFact::Waiting(fact)),
            Fact::Refused(fact) => Self::Admission(AdmissionFact::Refused(fact)),
            Fact::Fenced(fact) => Self::Fence(FenceFact::Fenced(fact)),
            Fact::FenceFailed(fact) => Self::Fence(FenceFact::Failed(fact)),
            Fact::Drained(fact) => Self::Drain(DrainFact::Drained(fact)),
            Fact::DrainFailed(fact) => Self::Drain(DrainFact::Failed(fact)),
            Fact::CaughtUp(fact) => Self::CatchUp(CatchUpFact::CaughtUp(fact)),
            Fact::Lagging(_) => Self::CatchUp(CatchUpFact::Lagging),
            Fact::CatchUpFailed(fact) => Self::CatchUp(CatchUpFact::Failed(fact)),
            Fact::CacheOffset(fact) => Self::Cache(CacheFact::Offset(fact)),
            Fact::CacheSynced(fact) => Self::Cache(CacheFact::Synced(fact)),
            Fact::CacheTakenOver(fact) => Self::Cache(CacheFact::TakenOver(fact)),
            Fact::CacheFailed(fact) => Self::Cache(CacheFact::Failed(fact)),
            Fact::Promoted(fact) => Self::Promotion(PromotionFact::Promoted(fact)),
            Fact::PromotionFailed(fact) => Self::Promotion(PromotionFact::Failed(fact)),
            Fact::TargetRestored(fact) => Self::Rollback(RollbackFact::TargetRestored(fact)),
            Fact::Unfenced(fact) => Self::Rollback(RollbackFact::Unfenced(fact)),
            Fact::UnfenceFailed(fact) => Self::Rollback(RollbackFact::Failed(fact)),
            Fact::Published(fact) => Self::Published(fact),
            Fact::PrimaryLost(_)
            | Fact::PrimaryBack(_)
            | Fact::LeaseRevoked(_)
            | Fact::WriterStopped(_)
            | Fact::EmergencyWaiting(_)
            | Fact::Surveyed(_)
            | Fact::RelayDrained(_)
            | Fact::RelayNotDrained(_)
            | Fact::CandidatePromoted(_)
            | Fact::CandidateNotPromoted(_)
            | Fact::EmergencyPublished(_) => return None,
        })
    }

    /// A static name for logs.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Requested { .. } => "requested",
            Self::RemoveRequest { .. } => "remove-request",
            Self::Cancelled => "cancelled",
            Self::Admission(_) => "admission",
            Self::Fence(_) => "fence",
            Self::Drain(_) => "drain",
            Self::CatchUp(_) => "catch-up",
            Self::Cache(_) => "cache",
            Self::Promotion(_) => "promotion",
            Self::Rollback(_) => "rollback",
            Self::Published(_) => "published",
            Self::Tick => "tick",
        }
    }
}
