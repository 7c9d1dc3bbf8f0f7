//! Derives the claim and the automation hold from the object, to determine who may change roles now (PF-CLM-01).
//!
//! # Why there is a claim
//!
//! Planned failovers, emergency failovers, repairs and tools such as `seed` all change the roles of servers, from different
//! processes. Each is safe on its own, but a repair that makes a read-only primary writable would undo a failover's fence. So at
//! most one of them holds the claim. It is part of the group's object, and [taken](crate::claimant) by a write that is conditional
//! on the resource version: of two contenders, one gets a conflict. Its epoch tells one tenure from the next.
//!
//! # Why reading it is not enough
//!
//! A process can be paused between reading the claim and sending a statement, and MySQL knows nothing about epochs. The role
//! lock on the server closes that gap. A component takes the lock, then reads the group uncached and calls [`check_claimed`],
//! and sends its statements in the session that holds the lock. Whoever takes the lock next kills that session.
//!
//! ```text
//! promoter A   takes the role lock on pdx, reads the claim (run 7), and freezes
//! the run      ends without an answer, and the claim passes to someone else
//! component B  kills A's session, takes the role lock, reads the claim, and sees that pdx is still read-only
//! promoter A   resumes, and its statement fails on the closed connection
//! promoter A   retries: it reads the claim, gets NotLive, and does not take the lock again
//! ```
//!
//! The claim is also read before the lock is taken, so that a stale component does not kill the current owner's session. That
//! read is not sufficient: had A frozen right after it, A would take the lock from B and act on an outdated claim. The type
//! `Locked` in `bloodraven-ports` therefore offers the statements only after a read under the lock.
//!
//! The claim only orders Bloodraven's own changes. It does not stop an unreachable primary; the write lease does.

use std::fmt;

use bloodraven_types::annotation::{self, RunSince};
use bloodraven_types::emergency::EmergencyFailover;
use bloodraven_types::group::{ClaimKind, ClaimStatus, HELD_CONDITION};
use bloodraven_types::{
    EndedRun, Epoch, Group, Outcome, Phase, PlannedFailover, Reason, RunId, RunRef, TerminalMarker, Timestamp,
};

use crate::history;

/// The holder of the claim according to one read of the object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// No run or component holds the claim.
    Free,
    /// A planned run.
    Planned {
        /// The run.
        run_id: RunId,
    },
    /// An automation hold: a run ended in a state that an administrator must resolve.
    Held {
        /// The run, or `None` if only the condition records the hold. Such a hold is cleared only by removing the
        /// condition (PF-HLD-03).
        run_id: Option<RunId>,
    },
    /// Another actor.
    Other {
        /// The operation that the claim is for.
        kind: ClaimKind,
        /// The identity of the holder.
        holder: String,
    },
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Free => f.write_str("the claim is free"),
            Self::Planned { run_id } => write!(f, "planned failover {run_id} holds the claim"),
            Self::Held { run_id } => f.write_str(&describe_hold(*run_id)),
            Self::Other { kind, holder } => write!(f, "the claim is held for {kind} by {holder}"),
        }
    }
}

/// Why a command must not be executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotLive {
    /// The group was deleted and recreated under the same name.
    #[error("the group was recreated: the command is for object {expected}, but the current object is {found}")]
    Recreated {
        /// The UID in the command.
        expected: String,
        /// The UID of the object.
        found: String,
    },
    /// The command is not for the current live run.
    #[error("the command is for run {expected}, but the latest run is {found:?}")]
    OtherRun {
        /// The run in the command.
        expected: RunId,
        /// The run in the record.
        found: Option<RunId>,
    },
    /// The record is newer or older than the revision that the command was derived from.
    #[error("the command is for revision {expected}, but the record is at {found}")]
    OtherRevision {
        /// The revision in the command.
        expected: u64,
        /// The revision of the record.
        found: u64,
    },
    /// Another component or run has since taken the claim.
    #[error("the command is for claim epoch {expected}, but the group is at {found}")]
    OtherEpoch {
        /// The epoch in the command.
        expected: Epoch,
        /// The group's current epoch.
        found: Epoch,
    },
    /// The run does not hold the claim.
    #[error("run {run_id} does not hold the claim")]
    NotClaimed {
        /// The run.
        run_id: RunId,
    },
    /// Another failover was recorded after the run took the claim (PF-CLM-05).
    #[error("another failover was recorded after run {run_id} took the claim")]
    OtherFailoverRecorded {
        /// The run.
        run_id: RunId,
    },
    /// The command's deadline has passed.
    #[error("the deadline {deadline} has passed")]
    DeadlinePassed {
        /// The deadline in the command.
        deadline: Timestamp,
    },
}

/// Returns the holder of the group's claim.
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
    if let Some(standing) = active_hold(group) {
        return Claim::Held {
            run_id: standing.run_id,
        };
    }
    let slot = group.status.claim.as_ref().map_or(Claim::Free, slot_holder);
    if slot != Claim::Free {
        return slot;
    }
    // The status claim and the annotation claim are both taken with writes conditional on the object's resource
    // version, so at most one of them is held.
    ClaimStatus::beside(group).as_ref().map_or(Claim::Free, slot_holder)
}

/// Returns the holder that a claim slot records.
fn slot_holder(claim: &ClaimStatus) -> Claim {
    match claim.kind {
        // The run's own record determines whether a planned run holds the claim, so this slot entry is stale.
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

/// Whether the run has ended, according to its record or to the annotations that replace an unwritable record.
pub fn has_ended(group: &Group, run: &PlannedFailover) -> bool {
    run.phase.is_terminal()
        || TerminalMarker::ending(group, run.run_id).is_some()
        || EndedRun::of(group, run.run_id).is_some()
}

/// Whether the run's confirmed annotation has released its claim (PF-CLM-06).
pub fn is_released(group: &Group, run_id: RunId) -> bool {
    confirmed_at(group, run_id).is_some()
}

/// Returns the confirmation time from the run's confirmation annotation.
pub fn confirmed_at(group: &Group, run_id: RunId) -> Option<Timestamp> {
    let value = group.annotation(annotation::CONFIRMED)?;
    RunSince::parse(value)
        .ok()
        .filter(|confirmed| confirmed.run_id == run_id)
        .map(|confirmed| confirmed.since)
}

/// Checks that a command derived from `about` may still be executed. `group` must be an uncached read (PF-CLM-04).
///
/// # Errors
/// Returns the mismatch, with the expected and actual values.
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

/// Runs [`check_live`], and checks that the run holds the claim and that its authority is intact. Required before every
/// statement that changes a role.
///
/// # Errors
/// Returns the mismatch, with the expected and actual values.
pub fn check_claimed(
    group: &Group,
    about: &RunRef,
    deadline: Option<Timestamp>,
    now: Timestamp,
) -> Result<(), NotLive> {
    if is_about_emergency(group, about) {
        return check_claimed_emergency(group, about);
    }
    check_live(group, about, deadline, now)?;
    match holder(group) {
        Claim::Planned { run_id } if run_id == about.run_id => match group.run() {
            Some(run) if history::has_no_other_failover(group, run) || is_probe_only_rollback(run) => Ok(()),
            Some(_) | None => Err(NotLive::OtherFailoverRecorded { run_id }),
        },
        Claim::Planned { .. } | Claim::Free | Claim::Held { .. } | Claim::Other { .. } => {
            Err(NotLive::NotClaimed { run_id: about.run_id })
        }
    }
}

/// Whether the run is rolling back because its authority changed. Such a run no longer owns its fence and sends no more
/// changes. It only probes the source to report its state.
fn is_probe_only_rollback(run: &PlannedFailover) -> bool {
    run.phase == Phase::RollingBack
        && run.promotion.is_none()
        && run
            .rollback
            .as_ref()
            .is_some_and(|rollback| rollback.reason == Reason::AuthorityChanged)
}

/// An active automation hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveHold {
    /// The run, or `None` if only the condition records the hold.
    pub run_id: Option<RunId>,
    /// When the hold began, if the object records that.
    pub since: Option<Timestamp>,
}

/// Returns the active automation hold according to one read of the object (PF-HLD-03).
pub fn active_hold(group: &Group) -> Option<ActiveHold> {
    if let Some(hold) = &group.status.planned_failover_hold {
        return Some(ActiveHold {
            run_id: Some(hold.run_id),
            since: Some(hold.hold_time),
        });
    }
    if let Some(standing) = hold_from_annotations(group) {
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

/// Describes an active automation hold for use in refusal messages.
pub fn describe_hold(run_id: Option<RunId>) -> String {
    match run_id {
        Some(run_id) => format!("the automation hold of planned failover {run_id} is active"),
        None => format!("the condition {HELD_CONDITION} is blocking automation; remove it once the sites are resolved"),
    }
}

/// Returns a hold that only the annotations record: any run's hold marker, or the full result of a run whose terminal
/// record is unwritten.
fn hold_from_annotations(group: &Group) -> Option<ActiveHold> {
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

/// Whether a command belongs to the group's latest emergency failover rather than to a planned run.
fn is_about_emergency(group: &Group, about: &RunRef) -> bool {
    let latest = group.status.emergency.as_ref();
    latest.is_some_and(|run| run.run_id == about.run_id)
}

/// Whether the emergency failover still holds the claim: the kind, the run id and the epoch all match.
pub fn has_claim(group: &Group, run: &EmergencyFailover) -> bool {
    group.status.claim.as_ref().is_some_and(|claim| {
        claim.kind == Some(ClaimKind::Emergency)
            && claim.holder.as_deref() == Some(&run.run_id.to_string())
            && claim.epoch == run.epoch
    })
}

/// Checks that an emergency command derived from `about` may still be executed. `group` must be an uncached read.
///
/// # Errors
/// Returns the mismatch, with the expected and actual values.
fn check_live_emergency(group: &Group, about: &RunRef) -> Result<(), NotLive> {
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

/// Checks that the command may still be executed and that its emergency failover holds the claim. Required before every
/// statement that changes a role (X-AUTH-01).
///
/// # Errors
/// Returns the mismatch, with the expected and actual values.
pub fn check_claimed_emergency(group: &Group, about: &RunRef) -> Result<(), NotLive> {
    check_live_emergency(group, about)?;
    let holds = group
        .status
        .emergency
        .as_ref()
        .is_some_and(|run| run.phase.needs_claim() && has_claim(group, run));
    if holds {
        return Ok(());
    }
    Err(NotLive::NotClaimed { run_id: about.run_id })
}
