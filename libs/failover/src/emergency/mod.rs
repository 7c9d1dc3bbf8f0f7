//! The decisions of an emergency failover: [`step`] takes every input, [`commands`] derives what is to be done from the record.
//!
//! ```text
//! Detected ─► Revoking ─► WaitingForLease ─► Surveying ─► DrainingRelay ─► Promoting ─► Publishing ─► Ended
//! ```
//!
//! The order is the architecture's: the claim, the revocation, the proof that the old writer has stopped, and only then a
//! choice, the relay log, the gate, the lease and the write. Nothing is skipped and nothing is timed here: the proof comes
//! in with [`Input::Stopped`], and without it no command to promote is ever derived.

mod assessment;
mod choice;
mod choosing;
mod known;
mod promoting;
mod record;
mod revoking;
mod starting;

use bloodraven_types::command::Command;
use bloodraven_types::emergency::{EmergencyFailover, LeaseSight, PrimaryLost};
use bloodraven_types::words::{EmergencyCause, EmergencyOutcome, EmergencyPhase};
use bloodraven_types::{Group, RunId, SiteName, Timestamp, annotation};

use self::record::{end, illegal};
use crate::step::Verdict;
use crate::summary::summarised;

pub use crate::claim::{check_claimed_emergency as check_claimed, holds_claim};
pub use assessment::obstacle_to_promotion;
pub use choice::{Choice, Selection, choose, was_just_opened};
pub use choosing::{chosen_site, rivals};
pub use known::has_parted;
pub use record::{Illegal, Input};
pub use starting::lease_missing;

/// What `input` makes of `group` at `now`.
///
/// The caller has checked that a fact is about this object's latest emergency and not of a later revision than the record.
///
/// # Errors
/// [`Illegal`] for an input that does not belong to the record's phase.
pub fn step(group: &Group, input: Input, now: Timestamp) -> Result<Verdict, Illegal> {
    let now = now.whole_seconds();
    decided(group, input, now).map(|verdict| summarised(group, verdict, now))
}

fn decided(group: &Group, input: Input, now: Timestamp) -> Result<Verdict, Illegal> {
    let Some(run) = group.status.emergency.as_deref().filter(|run| run.is_live()) else {
        if let Input::Lost { run_id, lost } = input {
            // A repeated word of a loss that has been dealt with needs no other run.
            let is_over = has_ended(group, run_id);
            return Ok(if is_over {
                Verdict::nothing()
            } else {
                starting::begin(group, run_id, &lost, now)
            });
        }
        let phase = group.status.emergency.as_ref().map(|run| run.phase);
        let illegal = Illegal {
            phase,
            input: input.name(),
        };
        return if input == Input::Tick {
            Ok(Verdict::nothing())
        } else {
            Err(illegal)
        };
    };
    if run.phase.needs_claim() && !holds_claim(group, run) {
        let message = "another program or run has taken the group's claim; nothing more is sent";
        let step = end(group, run.clone(), EmergencyOutcome::Superseded, message, now);
        return Ok(Verdict::Write(step));
    }
    in_phase(group, run, input, now)
}

/// Whether this very run has promoted the site, and lost it before that was confirmed.
fn is_promoted(run: &EmergencyFailover, site: &SiteName) -> bool {
    run.cause == EmergencyCause::PromotedSiteLost && run.source_site.as_ref() == Some(site)
}

/// What the run's phase makes of an input.
fn in_phase(group: &Group, run: &EmergencyFailover, input: Input, now: Timestamp) -> Result<Verdict, Illegal> {
    use EmergencyPhase::{
        Detected, DrainingRelay, Ended, Promoting, Publishing, Revoking, Surveying, WaitingForLease as Waiting,
    };
    let not_needed = |message: String| {
        let step = end(group, run.clone(), EmergencyOutcome::NotNeeded, &message, now);
        Verdict::Write(step)
    };
    Ok(match (input, run.phase) {
        (Input::Lost { lost, .. }, Detected) => starting::told_again(group, run, &lost, now),
        (Input::Back(back), Detected) => not_needed(format!("\"{}\" takes writes; nothing was changed", back.site)),
        (Input::Back(back), Revoking) if is_promoted(run, &back.site) => promoting::promoted_after_all(group, run, now),
        (Input::Back(back), Revoking) => not_needed(format!("\"{}\" is back; its lease was not revoked", back.site)),
        (Input::Revoked(revoked), Revoking) => revoking::revoked_now(group, run, &revoked, now),
        (Input::Revoked(revoked), Waiting) => revoking::revoked_again(group, run, &revoked, now),
        (Input::Stopped(stopped), Revoking | Waiting) => revoking::stopped_now(group, run, &stopped),
        (Input::Surveyed(surveyed), Surveying) => choosing::surveyed_now(group, run, &surveyed, now),
        (Input::Drained(drained), DrainingRelay) => choosing::drained_now(group, run, &drained, now),
        (Input::NotDrained(not), DrainingRelay) => choosing::not_drained(group, run, &not, now),
        (Input::Tick, DrainingRelay) => choosing::still_draining(group, run, now),
        (Input::Promoted(promoted), Promoting) => promoting::promoted_now(group, run, &promoted, now),
        (Input::NotPromoted(not), Promoting) => promoting::not_promoted(group, run, &not, now),
        (Input::Published(published), Publishing) => promoting::published_now(group, run, &published, now),
        (Input::Lost { lost, .. }, Publishing) => promoting::lost_again(group, run, &lost, now),
        (Input::Tick, Publishing) => promoting::late_publication(group, run, now),
        (Input::Waiting(told), Revoking | Waiting | Surveying | DrainingRelay | Promoting) => {
            record::waiting(group, run.clone(), &told, now)
        }
        // The loss is told every second, and the last fact of a phase may come twice.
        (Input::Lost { .. }, Revoking | Waiting | Surveying | DrainingRelay | Promoting)
        | (Input::Tick, Detected | Revoking | Waiting | Surveying | Promoting | Ended)
        | (Input::Stopped(_), Surveying)
        | (Input::Promoted(_), Publishing) => Verdict::nothing(),
        (
            input @ (Input::Lost { .. }
            | Input::Back(_)
            | Input::Revoked(_)
            | Input::Stopped(_)
            | Input::Waiting(_)
            | Input::Surveyed(_)
            | Input::Drained(_)
            | Input::NotDrained(_)
            | Input::Promoted(_)
            | Input::NotPromoted(_)
            | Input::Published(_)),
            _,
        ) => return Err(illegal(run, &input)),
    })
}

/// The commands of the record as it stands: the same before and after a crash.
pub fn commands(group: &Group) -> Vec<Command> {
    let Some(run) = group.status.emergency.as_deref() else {
        return Vec::new();
    };
    if run.phase.needs_claim() && !holds_claim(group, run) {
        return Vec::new();
    }
    match run.phase {
        EmergencyPhase::Revoking | EmergencyPhase::WaitingForLease => vec![revoking::command(run)],
        EmergencyPhase::Surveying => choosing::survey_command(run).into_iter().collect(),
        EmergencyPhase::DrainingRelay => choosing::drain_command(run).into_iter().collect(),
        EmergencyPhase::Promoting => promoting::promote_command(run).into_iter().collect(),
        EmergencyPhase::Publishing => promoting::publish_command(run).into_iter().collect(),
        EmergencyPhase::Detected | EmergencyPhase::Ended => Vec::new(),
    }
}

/// Whether the latest emergency is that one; an id is never used twice.
fn has_ended(group: &Group, run_id: RunId) -> bool {
    let latest = group.status.emergency.as_ref();
    latest.is_some_and(|run| run.run_id == run_id)
}

/// Whether an emergency can deal with a loss. With the write lease switched off nothing could ever prove that the old primary has stopped:
/// an administrator has to, unless the group says that it does without proof.
pub fn can_deal_with(group: &Group, lost: &PrimaryLost) -> bool {
    let needs_no_proof = group.annotation(annotation::EMERGENCY_WITHOUT_LEASE) == Some("true");
    lost.lease != LeaseSight::None || group.spec.write_lease.enabled || needs_no_proof
}

/// Whether a loss that is seen now has to be told: not while an emergency is at work on it, and again once what that has promoted is lost
/// in turn.
pub fn is_news(group: &Group, lost: &PrimaryLost) -> bool {
    let live = group.status.emergency.as_deref().filter(|run| run.is_live());
    live.is_none_or(|run| match run.phase {
        EmergencyPhase::Detected | EmergencyPhase::Ended => true,
        EmergencyPhase::Publishing => lost.source.is_some() && lost.source == run.target_site,
        EmergencyPhase::Revoking
        | EmergencyPhase::WaitingForLease
        | EmergencyPhase::Surveying
        | EmergencyPhase::DrainingRelay
        | EmergencyPhase::Promoting => false,
    })
}
