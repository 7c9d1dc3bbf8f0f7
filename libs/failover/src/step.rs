//! What goes into the decisions about a run and what comes out of them: the input, and the one write with what is to be told of it.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::cache::CachePromotionResult;
use bloodraven_types::fact::{
    CacheFailed, CacheOffset, CacheSynced, CacheTakenOver, CaughtUp, Drained, Fact, Fenced, Granted, Promoted,
    PromotionFailed, Published, Refused, StepFailed, TargetRestored, UnfenceFailed, Unfenced, Waiting,
};
use bloodraven_types::group::GroupStatus;
use bloodraven_types::words::{DeferReason, EmergencyOutcome};
use bloodraven_types::{EventReason, Group, Outcome, Phase, PlannedFailover, Reason, RunId, SiteName};

/// One conditioned write of the object. A step makes at most one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// The whole status.
    Status(Box<GroupStatus>),
    /// Annotations to set or remove.
    Annotations(BTreeMap<String, Option<String>>),
}

/// What to say once the write has committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A Kubernetes Event.
    Event {
        /// Its reason.
        reason: EventReason,
        /// Its message.
        message: String,
    },
    /// A run ended, or a request was refused without a block.
    Ended {
        /// The requested site.
        target: SiteName,
        /// How.
        outcome: Outcome,
        /// How long the run took; absent for a request without a block.
        duration: Option<Duration>,
    },
    /// The lag wait was over (one sample a run).
    LagWaited {
        /// The target.
        target: SiteName,
        /// How long.
        duration: Duration,
    },
    /// A request was deferred.
    Deferred {
        /// Why.
        reason: DeferReason,
    },
    /// The cache's part of the run is over (PF-DFY-10).
    CachePromoted {
        /// The site whose cache was to lead.
        target: SiteName,
        /// How.
        result: CachePromotionResult,
    },
    /// An emergency ended.
    EmergencyEnded {
        /// The site that was chosen, when one was.
        target: Option<SiteName>,
        /// How.
        outcome: EmergencyOutcome,
        /// How long the run took.
        duration: Duration,
    },
    /// A log line that the contract names.
    Log(LogLine),
    /// The claim was released.
    Released {
        /// Why, for the log.
        why: &'static str,
    },
}

/// What one input makes of the object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The conditioned write.
    pub write: Write,
    /// What to say after its commit.
    pub effects: Vec<Effect>,
    /// What to feed in after its commit, to the object as committed.
    pub then: Option<Input>,
}

/// What `step` says to an input.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "a verdict is consumed at once and never stored"
)]
pub enum Verdict {
    /// Write, then tell the effects.
    Write(Step),
    /// Nothing is to be written; the effects may be said.
    Nothing(Vec<Effect>),
}

/// An input that the record's phase has no place for. A late or repeated message: dropped, never acted on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a run in phase {phase:?} has no place for {input}")]
pub struct Illegal {
    /// The phase; none without a run.
    pub phase: Option<Phase>,
    /// The input's name.
    pub input: &'static str,
}

impl Verdict {
    /// Nothing to write and nothing to say.
    pub const fn nothing() -> Self {
        Self::Nothing(Vec::new())
    }
}

impl Step {
    /// A new status with the run moved on by one revision.
    pub(crate) fn status(group: &Group, run: PlannedFailover) -> Self {
        let mut status = group.status.clone();
        // A block that is no record of ours ends before a run takes its place, or has ended long ago (PF-DUR-10).
        status.legacy_run = None;
        status.planned_failover = Some(PlannedFailover {
            revision: run.revision.next(),
            ..run
        });
        Self {
            write: Write::Status(Box::new(status)),
            effects: Vec::new(),
            then: None,
        }
    }

    pub(crate) fn event(mut self, reason: EventReason, message: impl Into<String>) -> Self {
        self.effects.push(Effect::Event {
            reason,
            message: message.into(),
        });
        self
    }

    pub(crate) fn effect(mut self, effect: Effect) -> Self {
        self.effects.push(effect);
        self
    }

    pub(crate) fn then(mut self, input: Input) -> Self {
        self.then = Some(input);
        self
    }
}

pub(crate) fn illegal(run: &PlannedFailover, input: &Input) -> Illegal {
    Illegal {
        phase: Some(run.phase),
        input: input.name(),
    }
}

/// One named log line, with its fields: the decision makes it, the status writer writes it (PF-OBS-05).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogLine {
    /// Status writes stalled, and the run has ended without them.
    StatusStalled {
        /// What the group was left in.
        outcome: Outcome,
        /// Why.
        reason: Option<Reason>,
    },
    /// A confirmed promotion cannot be ended by a marker before its failover record is durable with its fenced set.
    FailoverRecordNotDurable,
    /// Another run's hold marker is evidence that is not replaced, so this run keeps its claim and is tried again.
    HoldMarkerStands {
        /// The hold's run.
        held: RunId,
    },
    /// The run's promotion was recorded before, and its claim released: only the bookkeeping is left.
    PublishingWithoutClaim,
    /// The promotion is recorded, and its confirmation could not be written.
    ConfirmationNotRecorded {
        /// What the API server said.
        error: String,
    },
    /// The run left its source fenced, and the topology manager is to make it writable again.
    NamedForReassert {
        /// The source.
        site: SiteName,
    },
    /// The run's target may be writable, and another failover was recorded meanwhile.
    UnconfirmedTargetNotNamed {
        /// The target.
        target: SiteName,
    },
    /// Nothing on the object carries the hold any more, and no administrator acknowledged it.
    OrphanHoldReleased,
}

impl LogLine {
    /// The line's text, as dashboards and alerts look for it.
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

/// What comes in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// An annotation with this value was seen; `run_id` is fresh and used only if a run begins.
    Requested {
        /// The id for a new run.
        run_id: RunId,
        /// The annotation's value as it was seen.
        value: String,
    },
    /// The annotation whose value was judged is to go.
    RemoveRequest {
        /// That value; another one is left for the next pass.
        value: String,
    },
    /// The annotation of a deferred request is gone.
    Cancelled,
    /// Something about the claim.
    Admission(AdmissionFact),
    /// Something about the fence.
    Fence(FenceFact),
    /// Something about the drain.
    Drain(DrainFact),
    /// Something about the target's catching up.
    CatchUp(CatchUpFact),
    /// Something about the cache.
    Cache(CacheFact),
    /// Something about the promotion.
    Promotion(PromotionFact),
    /// Something about the rollback.
    Rollback(RollbackFact),
    /// Publication was tried.
    Published(Published),
    /// Time has passed, or the object has changed.
    Tick,
}

/// What the claim's probes found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum AdmissionFact {
    Granted(Granted),
    Waiting(Waiting),
    Refused(Refused),
}

/// What became of the fence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum FenceFact {
    Fenced(Fenced),
    Failed(StepFailed),
}

/// What became of the drain.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum DrainFact {
    Drained(Drained),
    Failed(StepFailed),
}

/// What became of the wait.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum CatchUpFact {
    CaughtUp(CaughtUp),
    Lagging,
    Failed(StepFailed),
}

/// What became of the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum CacheFact {
    Offset(CacheOffset),
    Synced(CacheSynced),
    TakenOver(CacheTakenOver),
    Failed(CacheFailed),
}

/// What became of the promotion.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum PromotionFact {
    Promoted(Promoted),
    Failed(PromotionFailed),
}

/// What became of the rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the fact of the same name")]
pub enum RollbackFact {
    TargetRestored(TargetRestored),
    Unfenced(Unfenced),
    Failed(UnfenceFailed),
}

impl Input {
    /// The input that a fact is; `run_id` is the id that came with it. Nothing for a fact about an emergency.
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
