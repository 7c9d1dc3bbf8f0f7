//! `Surveying` and `DrainingRelay`: who is promoted, and that nothing that it has received is thrown away for it.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::annotation::{self, EMERGENCY_CHOICE};
use bloodraven_types::command::Command;
use bloodraven_types::emergency::{
    CandidateStatus, DrainRelay, EmergencyFailover, EmergencyWaiting, RelayDrain, RelayDrained, RelayNotDrained,
    SurveyCandidates, Surveyed,
};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::record::Promotion;
use bloodraven_types::words::{EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, SiteRole, Unpromotable};
use bloodraven_types::{EventReason, Group, ServerUuid, SiteName, StepState, Timestamp};

use super::choice::{self, Choice};
use super::known;
use super::record::{advance, end, event, not_waiting, waiting as wait_on};
use crate::step::Verdict;

/// How long a site may take writes, against the revoked lease, before the emergency leaves it to split-brain handling: its
/// sidecar fences it within a lease, and its guard soon after.
const WRITABLE_PATIENCE: Duration = Duration::from_secs(30);

/// How long a target applies its relay log before a candidate without its sidecar's consent is surveyed again.
const RECONSIDER_AFTER: Duration = Duration::from_secs(5);

/// What a target is, once it is chosen.
struct Target {
    site: SiteName,
    server_uuid: ServerUuid,
    goal: GtidSet,
    applied: bool,
    from: Option<SiteName>,
    left_behind: GtidSet,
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

/// The target has applied what it had received.
pub(super) fn drained_now(group: &Group, run: &EmergencyFailover, drained: &RelayDrained, now: Timestamp) -> Verdict {
    if Some(drained.target_server_uuid) != run.target_server_uuid {
        let detail = format!("server {} answered for the target", drained.target_server_uuid);
        return survey_again(group, run, EmergencyWaitReason::TargetChanged, &detail, now);
    }
    let mut next = run.clone();
    if let Some(relay) = &mut next.relay {
        relay.completion_time = Some(now);
    }
    let step = advance(group, intended(next, now));
    if drained.killed_sessions.is_empty() {
        return Verdict::Write(step);
    }
    let sessions: Vec<String> = drained.killed_sessions.iter().map(ToString::to_string).collect();
    let message = format!(
        "killed sessions that blocked the replication applier: {}",
        crate::preflight::listed(&sessions)
    );
    Verdict::Write(event(step, EventReason::EmergencyFailoverWaiting, message))
}

/// The target is given up when its role in the current spec is no candidate's any more (report B61), and when an administrator has chosen another
/// site, so that clients do not have to wait for an hour of transactions that are still to be applied.
pub(super) fn still_draining(group: &Group, run: &EmergencyFailover, now: Timestamp) -> Verdict {
    let Some(target) = &run.target_site else {
        return Verdict::nothing();
    };
    match group.site(target).map(|site| site.role) {
        Some(SiteRole::PrimaryCandidate) => match chosen_instead(group, run, target) {
            Some(other) => {
                let detail = format!("\"{other}\" was chosen, and \"{target}\" is not waited for");
                survey_again(group, run, EmergencyWaitReason::TargetChanged, &detail, now)
            }
            None => Verdict::nothing(),
        },
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) | None => {
            let detail = format!("site \"{target}\" is no PrimaryCandidate in the current spec");
            survey_again(group, run, EmergencyWaitReason::TargetChanged, &detail, now)
        }
    }
}

/// The other candidates to probe after the target has applied its relay log for `waited`, each with whether an administrator chose it. One that
/// the last survey found unpromotable is reconsidered only after a while: each survey is a status write and an Event.
pub fn rivals(group: &Group, waited: Duration) -> Vec<(&SiteSpec, bool)> {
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
            waited >= RECONSIDER_AFTER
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

/// The site that an administrator has chosen in place of the target, if the last survey lets it be promoted.
fn chosen_instead(group: &Group, run: &EmergencyFailover, target: &SiteName) -> Option<SiteName> {
    let named = chosen_site(group, run).filter(|named| named != target)?;
    let known = run.candidates.iter().find(|candidate| candidate.name == named)?;
    (known.reason == Some(Unpromotable::LessPreferred)).then_some(named)
}

/// The site that an administrator has chosen for this emergency.
pub fn chosen_site(group: &Group, run: &EmergencyFailover) -> Option<SiteName> {
    let value = group.annotation(EMERGENCY_CHOICE)?;
    annotation::emergency_choice(value, run.run_id)
}

/// The old writer has stopped: a site that is found promotable is promoted, and while there is none the topology manager surveys again.
pub(super) fn surveyed_now(group: &Group, run: &EmergencyFailover, surveyed: &Surveyed, now: Timestamp) -> Verdict {
    let stopped = run
        .lease
        .as_ref()
        .and_then(|lease| lease.proof.as_ref())
        .is_some_and(bloodraven_types::emergency::StopProof::outweighs_promises);
    let weighed = choice::choose(group, surveyed, stopped, chosen_site(group, run).as_ref());
    let mut next = run.clone();
    next.candidates = weighed.candidates;
    match weighed.choice {
        Choice::Promote {
            site,
            server_uuid,
            goal,
            applied,
            from,
            left_behind,
        } => {
            next.ackers_heard = known::heard(group, surveyed);
            let target = Target {
                site,
                server_uuid,
                goal,
                applied,
                from,
                left_behind,
            };
            chosen(group, next, target, now)
        }
        Choice::Wait(told) if is_writable_for_long(run, &told, now) => {
            let message = format!("{}; the claim is given back", told.detail);
            Verdict::Write(end(group, next, EmergencyOutcome::SiteWritable, &message, now))
        }
        Choice::Wait(told) => {
            // Counts of a live server change with each look; alone they are not worth a write. What it could lose is.
            if told_already(run, &told) && !known::remembers_more(&next.candidates, &run.candidates) {
                next.candidates.clone_from(&run.candidates);
            }
            wait_on(group, next, &told, now)
        }
    }
}

fn told_already(run: &EmergencyFailover, told: &EmergencyWaiting) -> bool {
    run.wait_reason == Some(told.reason) && run.wait_detail.as_deref() == Some(&told.detail)
}

fn is_writable_for_long(run: &EmergencyFailover, told: &EmergencyWaiting, now: Timestamp) -> bool {
    told.reason == EmergencyWaitReason::SiteWritable
        && run.wait_reason == Some(EmergencyWaitReason::SiteWritable)
        && run.wait_time.is_some_and(|since| now.since(since) >= WRITABLE_PATIENCE)
}

fn chosen(group: &Group, mut run: EmergencyFailover, target: Target, now: Timestamp) -> Verdict {
    run.target_site = Some(target.site.clone());
    run.target_server_uuid = Some(target.server_uuid);
    run.gtid_set = Some(target.goal.to_string());
    run.left_behind = (!target.left_behind.is_empty()).then(|| target.left_behind.to_string());
    // With enough ackers heard, and no administrator overruling them, the goal holds every acknowledged write.
    let is_lossless = run.ackers_heard.is_some() && chosen_site(group, &run).is_none();
    let lost = (!target.left_behind.is_empty()).then(|| {
        format!(
            "\"{}\" is promoted without {} transactions that other servers have{}: {}",
            target.site,
            target.left_behind.count(),
            if is_lossless {
                " (no client saw them commit)"
            } else {
                ""
            },
            target.left_behind
        )
    });
    let step = if target.applied {
        advance(group, intended(run, now))
    } else {
        // A target whose relay log could not be applied before is still waited for: the reason stays until it is.
        if run.wait_reason != Some(EmergencyWaitReason::RelayNotApplied) {
            not_waiting(&mut run);
        }
        run.phase = EmergencyPhase::DrainingRelay;
        run.relay = Some(RelayDrain {
            start_time: now,
            from_site: target.from.clone(),
            completion_time: None,
        });
        run.message = match &target.from {
            Some(from) => format!(
                "\"{}\" gets from \"{from}\" what only that has of the lost primary",
                target.site
            ),
            None => format!("\"{}\" applies what it has received", target.site),
        };
        advance(group, run)
    };
    Verdict::Write(match lost {
        Some(message) => event(step, EventReason::DataLossDetected, message),
        None => step,
    })
}

/// The intent to promote, durable before anything is sent.
fn intended(mut run: EmergencyFailover, now: Timestamp) -> EmergencyFailover {
    not_waiting(&mut run);
    run.phase = EmergencyPhase::Promoting;
    run.promotion = run.target_server_uuid.map(|target_server_uuid| Promotion {
        state: StepState::Intended,
        intent_time: now,
        target_server_uuid,
        confirmation_time: None,
        warnings: Vec::new(),
    });
    let target = run.target_site.as_ref().map_or("", |site| site.as_str());
    run.message = format!("promoting \"{target}\"");
    run
}

pub(super) fn not_drained(group: &Group, run: &EmergencyFailover, not: &RelayNotDrained, now: Timestamp) -> Verdict {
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

/// Back to the survey, with the reason on the record: the next look decides anew.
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
    next.relay = None;
    next.promotion = None;
    let told = EmergencyWaiting {
        reason,
        detail: detail.to_owned(),
    };
    wait_on(group, next, &told, now)
}
