//! The `Surveying` and `DrainingRelay` phases: choose the target, and apply its relay log so that the promotion
//! discards no received transaction.

use std::time::Duration;

use bloodraven_group::lineage::History;
use bloodraven_group::names;
use bloodraven_group::run::step::{Step, Verdict};
use bloodraven_gtid::GtidSet;
use bloodraven_health::status::run_history;
use bloodraven_types::annotation::{self, EMERGENCY_CHOICE};
use bloodraven_types::command::Command;
use bloodraven_types::emergency::{
    CandidateStatus, DrainRelay, EmergencyFailover, EmergencyWaiting, RelayDrain, RelayDrained, RelayNotDrained,
    SurveyCandidates, Surveyed,
};
use bloodraven_types::enums::{EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, SiteRole, Unpromotable};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::record::Promotion;
use bloodraven_types::text::counted;
use bloodraven_types::{EventReason, Group, ServerUuid, SiteName, StepState, Timestamp};

use super::choice::{self, Choice};
use super::known;
use super::record::{add_event, clear_wait, end_run, record_wait as wait_on, write_next_revision};
use super::survey::undelayed_sites;

/// How long a site may stay writable despite the revoked lease before the emergency failover leaves it to split-brain
/// handling. Its sidecar should fence it within one lease duration, and its guard soon after.
const WRITABLE_SITE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a target applies its relay log before a candidate without its sidecar's consent is surveyed again.
const RECONSIDER_DELAY: Duration = Duration::from_secs(5);

/// The chosen target, with the fields of [`Choice::Promote`].
struct Target {
    site: SiteName,
    server_uuid: ServerUuid,
    goal: GtidSet,
    applied: bool,
    from: Option<SiteName>,
    left_behind: GtidSet,
    /// The delayed replicas that must apply their backlog.
    undelayed: Vec<SiteName>,
    /// Whether the former primary has responded, and has nothing beyond `goal`.
    is_source_intact: bool,
}

pub(super) fn survey_command(run: &EmergencyFailover) -> Option<Command> {
    let lease = run.lease.as_ref()?;
    let proof = lease.proof.as_ref()?;
    Some(Command::SurveyCandidates(SurveyCandidates {
        lease_epoch: lease.epoch,
        stopped: proof.outweighs_promises(),
        paced: run.wait_reason.is_some(),
    }))
}

pub(super) fn drain_command(run: &EmergencyFailover) -> Option<Command> {
    Some(Command::DrainRelay(DrainRelay {
        target: run.target_site.clone()?,
        target_server_uuid: run.target_server_uuid?,
        gtid_set: run.gtid_set.clone()?,
        from: run.relay.as_ref().and_then(|relay| relay.from_site.clone()),
    }))
}

/// Handles the report that the target has applied its relay log.
pub(super) fn handle_drained(
    group: &Group,
    run: &EmergencyFailover,
    drained: &RelayDrained,
    now: Timestamp,
) -> Verdict {
    if Some(drained.target_server_uuid) != run.target_server_uuid {
        let detail = format!(
            "a different server ({}) responded at the target's address",
            drained.target_server_uuid
        );
        return survey_again(group, run, EmergencyWaitReason::TargetChanged, &detail, now);
    }
    let mut next = run.clone();
    if let Some(relay) = &mut next.relay {
        relay.completion_time = Some(now);
    }
    let step = write_next_revision(group, record_intent(group, next, now));
    if drained.killed_sessions.is_empty() {
        return Verdict::Write(step);
    }
    let sessions: Vec<String> = drained.killed_sessions.iter().map(ToString::to_string).collect();
    let message = format!(
        "killed sessions that blocked the replication applier: {}",
        names::format_name_list(&sessions)
    );
    Verdict::Write(add_event(step, EventReason::EmergencyFailoverWaiting, message))
}

/// Abandons the target if the current spec no longer makes it a candidate (report B61), or if an administrator has
/// chosen another site. Otherwise clients might wait an hour for the target to apply its backlog.
pub(super) fn recheck_target(group: &Group, run: &EmergencyFailover, now: Timestamp) -> Verdict {
    let Some(target) = &run.target_site else {
        return Verdict::nothing();
    };
    match group.site(target).map(|site| site.role) {
        Some(SiteRole::PrimaryCandidate) => match chosen_replacement(group, run, target) {
            Some(other) => {
                let detail = format!("an administrator chose \"{other}\"; no longer waiting for \"{target}\"");
                survey_again(group, run, EmergencyWaitReason::TargetChanged, &detail, now)
            }
            None => Verdict::nothing(),
        },
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) | None => {
            let detail = format!("site \"{target}\" is not a PrimaryCandidate in the current spec");
            survey_again(group, run, EmergencyWaitReason::TargetChanged, &detail, now)
        }
    }
}

/// The other candidates to probe after the target has applied its relay log for `waited`, each with whether an
/// administrator chose it. One that the last survey found unpromotable is reconsidered only after a while: each survey
/// is a status write and an Event.
pub fn alternative_candidates(group: &Group, waited: Duration) -> Vec<(&SiteSpec, bool)> {
    let Some(run) = group.status.emergency.as_deref() else {
        return Vec::new();
    };
    let chosen = chosen_site(group, run);
    // Another survey would return the site that an administrator has chosen.
    if chosen.is_some() && chosen == run.target_site {
        return Vec::new();
    }
    let is_due = |candidate: &&CandidateStatus| match candidate.reason {
        Some(Unpromotable::Silent | Unpromotable::LessPreferred) if !run.commits_blocked => true,
        // A fetch from that site has its own timeout. Interrupting it would only restart it.
        Some(Unpromotable::ConsentMissing | Unpromotable::PromiseRunning) => {
            waited >= RECONSIDER_DELAY
                && run
                    .relay
                    .as_ref()
                    .is_none_or(|relay| relay.from_site.as_ref() != Some(&candidate.name))
        }
        Some(Unpromotable::Silent | Unpromotable::LessPreferred) => Some(&candidate.name) != run.source_site.as_ref(),
        Some(
            Unpromotable::Role
            | Unpromotable::Writable
            | Unpromotable::InvalidGTID
            | Unpromotable::RelayNotApplied
            | Unpromotable::Recloning,
        )
        | None => false,
    };
    let sites = run
        .candidates
        .iter()
        .filter(is_due)
        .filter_map(|candidate| group.site(&candidate.name));
    sites
        .filter(|site| site.role == SiteRole::PrimaryCandidate)
        .map(|site| (site, chosen.as_ref() == Some(&site.name)))
        .collect()
}

/// The site that an administrator has chosen instead of the target, if the last survey found it promotable.
fn chosen_replacement(group: &Group, run: &EmergencyFailover, target: &SiteName) -> Option<SiteName> {
    let named = chosen_site(group, run).filter(|named| named != target)?;
    let known = run.candidates.iter().find(|candidate| candidate.name == named)?;
    (known.reason == Some(Unpromotable::LessPreferred)).then_some(named)
}

/// The site that an administrator has chosen for this emergency failover.
pub fn chosen_site(group: &Group, run: &EmergencyFailover) -> Option<SiteName> {
    let value = group.annotation(EMERGENCY_CHOICE)?;
    annotation::emergency_choice(value, run.run_id)
}

/// Handles a survey, which is taken after the former primary has stopped. Promotes the chosen site; while there is
/// none, the topology manager repeats the survey.
pub(super) fn handle_survey(group: &Group, run: &EmergencyFailover, surveyed: &Surveyed, now: Timestamp) -> Verdict {
    let stopped = run
        .lease
        .as_ref()
        .and_then(|lease| lease.proof.as_ref())
        .is_some_and(bloodraven_types::emergency::StopProof::outweighs_promises);
    let selection = choice::choose_target(group, surveyed, stopped, chosen_site(group, run).as_ref());
    let mut next = run.clone();
    next.candidates = selection.candidates;
    match selection.choice {
        Choice::Promote {
            site,
            server_uuid,
            goal,
            applied,
            from,
            left_behind,
        } => {
            next.ackers_heard = known::responding_ackers(group, surveyed);
            next.wait_count = selection.wait_count;
            let target = Target {
                undelayed: undelayed_sites(surveyed, &site, from.as_ref(), &goal),
                is_source_intact: known::covers_intact_primary(group, surveyed, &goal),
                site,
                server_uuid,
                goal,
                applied,
                from,
                left_behind,
            };
            record_target(group, next, target, now)
        }
        Choice::Wait(wait) if has_writable_site_timed_out(run, &wait, now) => {
            let message = format!("{}; released the claim", wait.detail);
            Verdict::Write(end_run(group, next, EmergencyOutcome::SiteWritable, &message, now))
        }
        Choice::Wait(wait) => {
            // A live server's transaction counts change with every survey and do not justify a status write. Newly seen
            // transactions that the server could lose do.
            if is_wait_recorded(run, &wait) && !known::has_new_evidence(&next.candidates, &run.candidates) {
                next.candidates.clone_from(&run.candidates);
            }
            wait_on(group, next, &wait, now)
        }
    }
}

fn is_wait_recorded(run: &EmergencyFailover, wait: &EmergencyWaiting) -> bool {
    run.wait_reason == Some(wait.reason) && run.wait_detail.as_deref() == Some(&wait.detail)
}

fn has_writable_site_timed_out(run: &EmergencyFailover, wait: &EmergencyWaiting, now: Timestamp) -> bool {
    wait.reason == EmergencyWaitReason::SiteWritable
        && run.wait_reason == Some(EmergencyWaitReason::SiteWritable)
        && run
            .wait_time
            .is_some_and(|since| now.since(since) >= WRITABLE_SITE_TIMEOUT)
}

fn record_target(group: &Group, mut run: EmergencyFailover, target: Target, now: Timestamp) -> Verdict {
    run.target_site = Some(target.site.clone());
    run.target_server_uuid = Some(target.server_uuid);
    run.gtid_set = Some(target.goal.to_string());
    run.left_behind = (!target.left_behind.is_empty()).then(|| target.left_behind.to_string());
    // If enough ackers responded and no administrator overruled them, the goal contains every acknowledged write.
    let is_lossless = run.ackers_heard.is_some() && chosen_site(group, &run).is_none();
    // Errant transactions are reported as the divergence of their site.
    let lost = History::of_lost_primary(group).part_of(&target.left_behind);
    let lost = (!lost.is_empty()).then(|| {
        format!(
            "promoting \"{}\" without {} that other servers have{}: {}",
            target.site,
            counted(lost.count(), "transaction"),
            if is_lossless {
                " (no client saw them commit)"
            } else {
                ""
            },
            lost
        )
    });
    let step = if target.applied {
        write_next_revision(group, record_intent(group, run, now))
    } else {
        // Keep `RelayNotApplied` as the wait reason until a relay log has been applied.
        if run.wait_reason != Some(EmergencyWaitReason::RelayNotApplied) {
            clear_wait(&mut run);
        }
        run.phase = EmergencyPhase::DrainingRelay;
        run.relay = Some(RelayDrain {
            start_time: now,
            from_site: target.from.clone(),
            completion_time: None,
        });
        run.message = match &target.from {
            Some(from) => format!(
                "\"{}\" is fetching missing transactions of the lost primary from \"{from}\"",
                target.site
            ),
            None => format!("\"{}\" is applying its relay log", target.site),
        };
        write_next_revision(group, run)
    };
    let mut step = target.undelayed.iter().fold(step, report_undelayed_site);
    if let Some(summary) = run_history::emergency_summary(&mut step) {
        summary.source_intact = target.is_source_intact;
    }
    Verdict::Write(match lost {
        Some(message) => add_event(step, EventReason::DataLossDetected, message),
        None => step,
    })
}

/// A delayed replica exists to undo mistakes, so its owners must learn that it no longer can.
fn report_undelayed_site(mut step: Step, site: &SiteName) -> Step {
    if let Some(summary) = run_history::emergency_summary(&mut step) {
        if summary.undelayed_sites.contains(site) {
            return step;
        }
        summary.undelayed_sites.push(site.clone());
    }
    let message = format!(
        "the delayed replica \"{site}\" must apply its whole backlog, because the failover needs those transactions; it can \
         no longer undo a mistake from before the failover"
    );
    add_event(step, EventReason::EmergencyFailoverWaiting, message)
}

/// Records the intent to promote, which must be durable before any statement is sent.
fn record_intent(group: &Group, mut run: EmergencyFailover, now: Timestamp) -> EmergencyFailover {
    clear_wait(&mut run);
    run.phase = EmergencyPhase::Promoting;
    run.promotion = run.target_server_uuid.map(|target_server_uuid| Promotion {
        state: StepState::Intended,
        intent_time: now,
        target_server_uuid,
        confirmation_time: None,
        wait_count: run.wait_count,
        semi_sync_generation: group
            .status
            .semi_sync
            .as_ref()
            .and_then(|status| status.generation.clone()),
        warnings: Vec::new(),
        label_error: None,
    });
    let target = run.target_site.as_ref().map_or("", |site| site.as_str());
    run.message = format!("promoting \"{target}\"");
    run
}

pub(super) fn handle_not_drained(
    group: &Group,
    run: &EmergencyFailover,
    not: &RelayNotDrained,
    now: Timestamp,
) -> Verdict {
    if not.superseded {
        return survey_again(group, run, EmergencyWaitReason::TargetChanged, &not.detail, now);
    }
    let target = run.target_site.as_ref().map_or("", |site| site.as_str());
    let detail = if not.missing.is_empty() {
        format!("\"{target}\": {}", not.detail)
    } else {
        format!("\"{target}\" would lose {}: {}", not.missing, not.detail)
    };
    survey_again(group, run, EmergencyWaitReason::RelayNotApplied, &detail, now)
}

/// Returns to `Surveying` and records the reason. The next survey chooses a target again.
pub(super) fn survey_again(
    group: &Group,
    run: &EmergencyFailover,
    reason: EmergencyWaitReason,
    detail: &str,
    now: Timestamp,
) -> Verdict {
    let mut next = run.clone();
    next.phase = EmergencyPhase::Surveying;
    next.target_site = None;
    next.target_server_uuid = None;
    next.gtid_set = None;
    next.left_behind = None;
    next.ackers_heard = None;
    next.wait_count = None;
    next.relay = None;
    next.promotion = None;
    let wait = EmergencyWaiting {
        reason,
        detail: detail.to_owned(),
    };
    wait_on(group, next, &wait, now)
}
