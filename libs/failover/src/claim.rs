//! The claim and the automation hold as predicates over the object: who may change roles now (PF-CLM-01).

use std::fmt;

use bloodraven_types::annotation::{self, RunSince};
use bloodraven_types::emergency::EmergencyFailover;
use bloodraven_types::group::{ClaimKind, ClaimStatus, HELD_CONDITION};
use bloodraven_types::{
    EndedRun, Epoch, Group, Outcome, Phase, PlannedFailover, Reason, RunId, RunRef, TerminalMarker, Timestamp,
};

use crate::history;

/// Who holds the claim, as one read of the object shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// No run and no program.
    Free,
    /// A planned run.
    Planned {
        /// The run.
        run_id: RunId,
    },
    /// An automation hold: a run ended in a way that only an administrator can explain.
    Held {
        /// The run; none when only the condition says so, which nothing but its removal clears (PF-HLD-03).
        run_id: Option<RunId>,
    },
    /// Another actor.
    Other {
        /// What it is.
        kind: ClaimKind,
        /// Who it is.
        holder: String,
    },
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Free => f.write_str("the claim is free"),
            Self::Planned { run_id } => write!(f, "planned failover {run_id} holds the claim"),
            Self::Held { run_id } => f.write_str(&described(*run_id)),
            Self::Other { kind, holder } => write!(f, "the claim is held for {kind} by {holder}"),
        }
    }
}

/// Why a command must not be carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotLive {
    /// The object of that name is another one.
    #[error("the group was recreated: the command is for object {expected}, the object is {found}")]
    Recreated {
        /// The command's.
        expected: String,
        /// The object's.
        found: String,
    },
    /// The latest run is another one.
    #[error("the command is for run {expected}, the latest run is {found:?}")]
    OtherRun {
        /// The command's.
        expected: RunId,
        /// The record's.
        found: Option<RunId>,
    },
    /// The record moved on, or is behind what the command was derived from.
    #[error("the command is for revision {expected}, the record is at {found}")]
    OtherRevision {
        /// The command's.
        expected: u64,
        /// The record's.
        found: u64,
    },
    /// Another program or run has taken the claim since.
    #[error("the command is of claim epoch {expected}, the group is at {found}")]
    OtherEpoch {
        /// The command's.
        expected: Epoch,
        /// The group's.
        found: Epoch,
    },
    /// The run does not hold the claim.
    #[error("run {run_id} does not hold the claim")]
    NotClaimed {
        /// The run.
        run_id: RunId,
    },
    /// A failover that is not the run's was recorded since the run took its claim (PF-CLM-05).
    #[error("a failover was recorded beside run {run_id} since it took its claim")]
    AuthorityMoved {
        /// The run.
        run_id: RunId,
    },
    /// The time is over.
    #[error("the deadline {deadline} has passed")]
    DeadlinePassed {
        /// The command's.
        deadline: Timestamp,
    },
}

/// Who holds the group's claim.
pub fn holder(group: &Group) -> Claim {
    if let Some(hold) = &group.status.planned_failover_hold {
        return Claim::Held {
            run_id: Some(hold.run_id),
        };
    }
    if let Some(run) = live_run(group)
        && run.phase.needs_claim()
        && !is_released(group, run.run_id)
    {
        return Claim::Planned { run_id: run.run_id };
    }
    if let Some(standing) = standing(group) {
        return Claim::Held {
            run_id: standing.run_id,
        };
    }
    let slot = group.status.claim.as_ref().map_or(Claim::Free, taken);
    if slot != Claim::Free {
        return slot;
    }
    // Both are taken by a write that is conditioned on the same version of the object, so at most one of them ever is.
    ClaimStatus::beside(group).as_ref().map_or(Claim::Free, taken)
}

/// Who holds the slot, as far as it tells.
fn taken(claim: &ClaimStatus) -> Claim {
    match claim.kind {
        // A planned run's holding is told by the run itself, so what is left of it here is spent.
        Some(ClaimKind::PlannedFailover) | None => Claim::Free,
        Some(
            kind @ (ClaimKind::Emergency
            | ClaimKind::Update
            | ClaimKind::Restore
            | ClaimKind::Bootstrap
            | ClaimKind::KeyringRotation
            | ClaimKind::Recovery
            | ClaimKind::DragonflyUpgrade),
        ) => Claim::Other {
            kind,
            holder: claim.holder.clone().unwrap_or_default(),
        },
    }
}

/// The latest run, unless it has ended, by its record or by its terminal marker (PF-DUR-06).
pub fn live_run(group: &Group) -> Option<&PlannedFailover> {
    group.run().filter(|run| !has_ended(group, run))
}

/// Whether the run has ended: its record says so, or the annotations that stand for a record that could not be written.
pub fn has_ended(group: &Group, run: &PlannedFailover) -> bool {
    run.phase.is_terminal()
        || TerminalMarker::ending(group, run.run_id).is_some()
        || EndedRun::of(group, run.run_id).is_some()
}

/// Whether the run's confirmed annotation has released its claim (PF-CLM-06).
pub fn is_released(group: &Group, run_id: RunId) -> bool {
    confirmed_at(group, run_id).is_some()
}

/// When the run's promotion was confirmed, as its annotation says.
pub fn confirmed_at(group: &Group, run_id: RunId) -> Option<Timestamp> {
    let value = group.annotation(annotation::CONFIRMED)?;
    RunSince::parse(value)
        .ok()
        .filter(|confirmed| confirmed.run_id == run_id)
        .map(|confirmed| confirmed.since)
}

/// Whether a command derived from `about` may still be carried out against `group`, an uncached read (PF-CLM-04).
///
/// # Errors
/// Says what moved on, with both values.
pub fn check_live(group: &Group, about: &RunRef, deadline: Option<Timestamp>, now: Timestamp) -> Result<(), NotLive> {
    if is_about_emergency(group, about) {
        return check_live_emergency(group, about);
    }
    if group.uid != about.uid {
        return Err(NotLive::Recreated {
            expected: about.uid.to_string(),
            found: group.uid.to_string(),
        });
    }
    let found = group.run().map(|run| run.run_id);
    let Some(run) = live_run(group).filter(|run| run.run_id == about.run_id) else {
        return Err(NotLive::OtherRun {
            expected: about.run_id,
            found,
        });
    };
    if run.revision != about.revision {
        return Err(NotLive::OtherRevision {
            expected: about.revision.get(),
            found: run.revision.get(),
        });
    }
    if group.epoch() != about.epoch {
        return Err(NotLive::OtherEpoch {
            expected: about.epoch,
            found: group.epoch(),
        });
    }
    if let Some(deadline) = deadline.filter(|deadline| now >= *deadline) {
        return Err(NotLive::DeadlinePassed { deadline });
    }
    Ok(())
}

/// [`check_live`], and the run holds the claim with its authority unbroken: what every statement that changes a role needs.
///
/// # Errors
/// Says what moved on, with both values.
pub fn check_claimed(
    group: &Group,
    about: &RunRef,
    deadline: Option<Timestamp>,
    now: Timestamp,
) -> Result<(), NotLive> {
    check_live(group, about, deadline, now)?;
    if is_about_emergency(group, about) {
        return check_claimed_emergency(group, about);
    }
    match holder(group) {
        Claim::Planned { run_id } if run_id == about.run_id => match group.run() {
            Some(run) if history::authority_holds(group, run) || only_looks(run) => Ok(()),
            Some(_) | None => Err(NotLive::AuthorityMoved { run_id }),
        },
        Claim::Planned { .. } | Claim::Free | Claim::Held { .. } | Claim::Other { .. } => {
            Err(NotLive::NotClaimed { run_id: about.run_id })
        }
    }
}

/// A run that goes back because its authority moved: it has nothing left to send, its fence is not its own any more, and
/// what it still does is to look how it left the source.
fn only_looks(run: &PlannedFailover) -> bool {
    run.phase == Phase::RollingBack
        && run.promotion.is_none()
        && run
            .rollback
            .as_ref()
            .is_some_and(|rollback| rollback.reason == Reason::AuthorityChanged)
}

/// A hold that stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveHold {
    /// The run; none when only the condition says so.
    pub run_id: Option<RunId>,
    /// Since when, as far as the object tells.
    pub since: Option<Timestamp>,
}

/// The hold that stands, as one read of the object shows it (PF-HLD-03).
pub fn standing(group: &Group) -> Option<ActiveHold> {
    if let Some(hold) = &group.status.planned_failover_hold {
        return Some(ActiveHold {
            run_id: Some(hold.run_id),
            since: Some(hold.hold_time),
        });
    }
    if let Some(standing) = on_the_annotations(group) {
        return Some(standing);
    }
    let condition = group
        .condition(HELD_CONDITION)
        .filter(|condition| condition.status == "True")?;
    Some(ActiveHold {
        run_id: None,
        since: Some(condition.last_transition_time),
    })
}

/// A standing hold in words, for the refusals that it causes.
pub fn described(run_id: Option<RunId>) -> String {
    match run_id {
        Some(run_id) => format!("the automation hold of planned failover {run_id} stands"),
        None => format!("the condition {HELD_CONDITION} holds automation; remove it once the sites are resolved"),
    }
}

/// A hold that the annotations carry alone: a marker of whatever run, or what is left of it beside an unwritten record.
fn on_the_annotations(group: &Group) -> Option<ActiveHold> {
    let marker = TerminalMarker::of(group).filter(TerminalMarker::is_hold);
    let unwritten = || {
        let run = group.run().filter(|run| !run.phase.is_terminal())?;
        EndedRun::of(group, run.run_id).filter(|ended| ended.result.outcome == Outcome::ManualRecoveryRequired)
    };
    let run_id = match &marker {
        Some(marker) => marker.run_id,
        None => unwritten()?.run_id,
    };
    Some(ActiveHold {
        run_id: Some(run_id),
        since: EndedRun::of(group, run_id).map(|ended| ended.result.completion_time),
    })
}

/// Whether a command is derived from the group's latest emergency rather than from a planned run.
pub fn is_about_emergency(group: &Group, about: &RunRef) -> bool {
    let latest = group.status.emergency.as_ref();
    latest.is_some_and(|run| run.run_id == about.run_id)
}

/// Whether the run's claim is still its own: its kind, its id and its epoch.
pub fn holds_claim(group: &Group, run: &EmergencyFailover) -> bool {
    group.status.claim.as_ref().is_some_and(|claim| {
        claim.kind == Some(ClaimKind::Emergency)
            && claim.holder.as_deref() == Some(&run.run_id.to_string())
            && claim.epoch == run.epoch
    })
}

/// Whether a command derived from `about` may still be carried out against `group`, an uncached read.
///
/// # Errors
/// Says what moved on, with both values.
pub fn check_live_emergency(group: &Group, about: &RunRef) -> Result<(), NotLive> {
    if group.uid != about.uid {
        return Err(NotLive::Recreated {
            expected: about.uid.to_string(),
            found: group.uid.to_string(),
        });
    }
    let latest = group.status.emergency.as_ref();
    let Some(run) = latest.filter(|run| run.run_id == about.run_id && run.is_live()) else {
        return Err(NotLive::OtherRun {
            expected: about.run_id,
            found: latest.map(|run| run.run_id),
        });
    };
    if run.revision != about.revision {
        return Err(NotLive::OtherRevision {
            expected: about.revision.get(),
            found: run.revision.get(),
        });
    }
    if run.epoch != about.epoch {
        return Err(NotLive::OtherEpoch {
            expected: about.epoch,
            found: run.epoch,
        });
    }
    Ok(())
}

/// [`check_live_emergency`], and the emergency holds the claim: what every statement that changes a role needs (X-AUTH-01).
///
/// # Errors
/// Says what moved on, with both values.
pub fn check_claimed_emergency(group: &Group, about: &RunRef) -> Result<(), NotLive> {
    check_live_emergency(group, about)?;
    let holds = group
        .status
        .emergency
        .as_ref()
        .is_some_and(|run| run.phase.needs_claim() && holds_claim(group, run));
    if holds {
        return Ok(());
    }
    Err(NotLive::NotClaimed { run_id: about.run_id })
}
