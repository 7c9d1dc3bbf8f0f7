//! The state machine of an emergency failover. [`step`] handles each input, and [`commands`] derives the pending
//! commands from the record.
//!
//! ```text
//! Detected ─► Revoking ─► WaitingForLease ─► Surveying ─► DrainingRelay ─► Promoting ─► Publishing ─► Ended
//! ```
//!
//! The architecture fixes the order: take the claim, revoke the lease and prove that the former primary has stopped;
//! only then choose a target, apply its relay log, pass the gate, grant the lease and make the target writable. No step
//! is skipped, and this module does not time the wait: the proof arrives as [`Input::Stopped`], and no promote command
//! is derived without it.

mod advice;
mod assessment;
mod choice;
mod choosing;
pub mod forecast;
mod known;
mod loss;
mod plan;
mod promoting;
mod record;
mod revoking;
mod starting;
mod survey;

pub use assessment::errant_transactions;
use bloodraven_group::ownership::claim::has_claim;
use bloodraven_group::primary::is_replaced_automatically;
use bloodraven_group::run::step::Verdict;
use bloodraven_group::{restore, standby};
use bloodraven_health::status::outage;
use bloodraven_health::status::run_history::{emergency_summary, with_history};
use bloodraven_health::status::summary::with_summary;
use bloodraven_types::command::Command;
use bloodraven_types::emergency::{EmergencyFailover, LeaseSight, PrimaryLost};
use bloodraven_types::enums::{EmergencyCause, EmergencyOutcome, EmergencyPhase};
use bloodraven_types::{Group, RunId, SiteName, Timestamp};
pub use choice::{Choice, Selection, choose_target, describe_unpromotable, was_just_promoted};
pub use choosing::{alternative_candidates, chosen_site};
pub use known::waits_for_shutdown;
pub use record::{IllegalInput, Input};
pub use revoking::are_peers_confirmed_stopped;
pub use starting::missing_lease_wait;
pub use survey::surveyed_site;

use self::record::{end_run, illegal_input};
pub use crate::checks::emergency_gate::has_errant_transactions;

/// Decides how `input` changes `group` at `now`.
///
/// The caller must have checked that a fact refers to this object's latest emergency failover, and not to a later
/// revision than the record's.
///
/// # Errors
/// [`IllegalInput`] for an input that does not belong to the record's phase.
pub fn step(group: &Group, input: Input, now: Timestamp) -> Result<Verdict, IllegalInput> {
    let last_working = if let Input::PrimaryLost { run_id, lost } = &input {
        lost.last_working_unix_milliseconds.map(|time| (*run_id, time))
    } else {
        None
    };
    let verdict = apply_input(group, input, now.whole_seconds())?;
    let verdict = with_summary(group, verdict, now.whole_seconds());
    let mut verdict = with_history(group, outage::record_emergency(group, verdict, now), now);
    if let (Verdict::Write(step), Some((run_id, time))) = (&mut verdict, last_working)
        && let Some(summary) = emergency_summary(step).filter(|summary| summary.run_id == run_id)
    {
        let detection = summary.start_unix_milliseconds.saturating_sub(time);
        summary
            .detection_milliseconds
            .get_or_insert(u64::try_from(detection).unwrap_or(0));
    }
    Ok(verdict)
}

fn apply_input(group: &Group, input: Input, now: Timestamp) -> Result<Verdict, IllegalInput> {
    let Some(run) = group.status.emergency.as_deref().filter(|run| run.is_live()) else {
        if let Input::PrimaryLost { run_id, lost } = input {
            // A repeated report of a loss that was already handled must not start another run.
            let is_over = has_ended(group, run_id);
            return Ok(
                if is_over || restore::is_replacing_data(group) || standby::is_standby(group) {
                    Verdict::nothing()
                } else {
                    starting::handle_first_loss(group, run_id, &lost, now)
                },
            );
        }
        let phase = group.status.emergency.as_ref().map(|run| run.phase);
        let illegal = IllegalInput {
            phase,
            input: input.name(),
        };
        return if input == Input::Tick {
            Ok(Verdict::nothing())
        } else {
            Err(illegal)
        };
    };
    if standby::is_standby(group) {
        let message = "the group has become a standby, which needs no primary";
        return Ok(Verdict::Write(end_run(
            group,
            run.clone(),
            EmergencyOutcome::Superseded,
            message,
            now,
        )));
    }
    if run.phase.needs_claim() && !has_claim(group, run) || restore::is_replacing_data(group) {
        let message = "another controller or run has taken the group's claim; no further commands are sent";
        let step = end_run(group, run.clone(), EmergencyOutcome::Superseded, message, now);
        return Ok(Verdict::Write(step));
    }
    handle_in_phase(group, run, input, now)
}

/// Whether this run promoted the site and lost it before the promotion was confirmed.
fn is_unconfirmed_target(run: &EmergencyFailover, site: &SiteName) -> bool {
    run.cause == EmergencyCause::PromotedSiteLost && run.source_site.as_ref() == Some(site)
}

/// Handles an input according to the run's phase.
fn handle_in_phase(
    group: &Group,
    run: &EmergencyFailover,
    input: Input,
    now: Timestamp,
) -> Result<Verdict, IllegalInput> {
    use EmergencyPhase::{
        Detected, DrainingRelay, Ended, Promoting, Publishing, Revoking, Surveying, WaitingForLease as Waiting,
    };
    let not_needed = |message: String| {
        let step = end_run(group, run.clone(), EmergencyOutcome::NotNeeded, &message, now);
        Verdict::Write(step)
    };
    Ok(match (input, run.phase) {
        (Input::PrimaryLost { lost, .. }, Detected) => starting::retry_start(group, run, &lost, now),
        (Input::PrimaryRecovered(back), Detected) => {
            not_needed(format!("\"{}\" accepts writes; nothing was changed", back.site))
        }
        (Input::PrimaryRecovered(back), Revoking) if is_unconfirmed_target(run, &back.site) => {
            promoting::confirm_late_promotion(group, run, now)
        }
        (Input::PrimaryRecovered(back), Revoking) => {
            not_needed(format!("\"{}\" is back; its lease was not revoked", back.site))
        }
        (Input::Revoked(revoked), Revoking) => revoking::handle_revoked(group, run, &revoked, now),
        (Input::Revoked(revoked), Waiting) => revoking::handle_repeated_revocation(group, run, &revoked, now),
        (Input::Stopped(stopped), Revoking | Waiting) => revoking::handle_stopped(group, run, &stopped),
        (Input::Surveyed(surveyed), Surveying) => choosing::handle_survey(group, run, &surveyed, now),
        (Input::Drained(drained), DrainingRelay) => choosing::handle_drained(group, run, &drained, now),
        (Input::NotDrained(not), DrainingRelay) => choosing::handle_not_drained(group, run, &not, now),
        (Input::Tick, DrainingRelay) => choosing::recheck_target(group, run, now),
        (Input::Promoted(promoted), Promoting) => promoting::handle_promoted(group, run, &promoted, now),
        (Input::NotPromoted(not), Promoting) => promoting::handle_not_promoted(group, run, &not, now),
        (Input::Published(published), Publishing) => promoting::handle_published(group, run, &published, now),
        (Input::PrimaryLost { lost, .. }, Publishing) => promoting::handle_target_lost(group, run, &lost, now),
        (Input::Tick, Publishing) => promoting::check_publication_timeout(group, run, now),
        (Input::Waiting(wait), Revoking | Waiting | Surveying | DrainingRelay | Promoting) => {
            record::record_wait(group, run.clone(), &wait, now)
        }
        // The loss is reported every second, and the last fact of a phase may be delivered twice.
        (Input::PrimaryLost { .. }, Revoking | Waiting | Surveying | DrainingRelay | Promoting)
        | (Input::Tick, Detected | Revoking | Waiting | Surveying | Promoting | Ended)
        | (Input::Stopped(_), Surveying)
        | (Input::Promoted(_), Publishing) => Verdict::nothing(),
        (
            input @ (Input::PrimaryLost { .. }
            | Input::PrimaryRecovered(_)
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
        ) => return Err(illegal_input(run, &input)),
    })
}

/// The commands that the current record calls for. They are the same before and after a crash.
pub fn commands(group: &Group) -> Vec<Command> {
    let Some(run) = group.status.emergency.as_deref() else {
        return Vec::new();
    };
    if run.phase.needs_claim() && !has_claim(group, run) {
        return Vec::new();
    }
    match run.phase {
        EmergencyPhase::Revoking | EmergencyPhase::WaitingForLease => vec![revoking::end_lease_command(run)],
        EmergencyPhase::Surveying => choosing::survey_command(run).into_iter().collect(),
        EmergencyPhase::DrainingRelay => choosing::drain_command(run).into_iter().collect(),
        EmergencyPhase::Promoting => promoting::promote_command(run).into_iter().collect(),
        EmergencyPhase::Publishing => promoting::publish_command(run).into_iter().collect(),
        EmergencyPhase::Detected | EmergencyPhase::Ended => Vec::new(),
    }
}

/// Whether `run_id` identifies the latest emergency failover. Run ids are never reused.
fn has_ended(group: &Group, run_id: RunId) -> bool {
    let latest = group.status.emergency.as_ref();
    latest.is_some_and(|run| run.run_id == run_id)
}

/// Whether an emergency failover can handle this loss. With the write lease disabled, nothing can prove that the former
/// primary has stopped, so an administrator must act unless the group has opted out of the proof.
pub fn can_handle_loss(group: &Group, lost: &PrimaryLost) -> bool {
    lost.lease != LeaseSight::None || is_replaced_automatically(group)
}

/// Whether a loss must be reported. It is not reported while an emergency failover is handling it, but is again if the
/// newly promoted site is lost too. A restore restarts every server, and chooses the primary itself.
pub fn should_report_loss(group: &Group, lost: &PrimaryLost) -> bool {
    if restore::is_replacing_data(group) {
        return false;
    }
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
