//! Before anything is owned: what stands in the way of an emergency, and the write that takes the claim.

use bloodraven_types::emergency::{EmergencyFailover, EmergencyWaiting, LeaseSight, PrimaryLost};
use bloodraven_types::group::{ClaimKind, GroupStatus, SiteSpec};
use bloodraven_types::words::{EmergencyCause, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::{
    Epoch, EventReason, Group, Revision, RunId, SiteName, SiteRole, SiteState, Timestamp, annotation,
};

use super::record::{event, not_waiting, waiting};
use crate::claimant::{self, ClaimRefusal, Claimant};
use crate::step::{Step, Verdict, Write};
use crate::{fitness, history};

/// The first report of a loss.
pub(super) fn begin(group: &Group, run_id: RunId, lost: &PrimaryLost, now: Timestamp) -> Verdict {
    let run = fresh(run_id, lost, now);
    begin_or_wait(group, run, lost, now)
}

/// Takes the claim when nothing stands in the way; else the record says what does.
fn begin_or_wait(group: &Group, run: EmergencyFailover, lost: &PrimaryLost, now: Timestamp) -> Verdict {
    match take(group, &run, lost, now) {
        Ok(status) => Verdict::Write(claim_taken(status, run, lost, now)),
        // A run that decides by itself what becomes of its source is not written beside: it is on its write-outage path.
        Err(told) if told.reason == EmergencyWaitReason::PlannedFailoverInProgress => Verdict::nothing(),
        Err(told) => waiting(group, run, &told, now),
    }
}

/// The loss is known and something stood in the way: looked at again with each report (level-triggered).
pub(super) fn told_again(group: &Group, run: &EmergencyFailover, lost: &PrimaryLost, now: Timestamp) -> Verdict {
    let mut run = run.clone();
    run.cause = lost.cause;
    run.commits_blocked = lost.commits_blocked;
    // A topology manager that has just begun knows less than the one before.
    if lost.source != run.source_site || lost.source_server_uuid.is_some() {
        run.source_server_uuid = lost.source_server_uuid;
        run.source_gtid_set.clone_from(&lost.source_gtid_set);
    }
    run.source_site.clone_from(&lost.source);
    begin_or_wait(group, run, lost, now)
}

fn fresh(run_id: RunId, lost: &PrimaryLost, now: Timestamp) -> EmergencyFailover {
    EmergencyFailover {
        run_id,
        revision: Revision::default(),
        epoch: Epoch::default(),
        phase: EmergencyPhase::Detected,
        cause: lost.cause,
        source_site: lost.source.clone(),
        source_server_uuid: lost.source_server_uuid,
        source_gtid_set: lost.source_gtid_set.clone(),
        commits_blocked: lost.commits_blocked,
        start_time: now,
        claim_time: None,
        wait_reason: None,
        wait_detail: None,
        wait_time: None,
        lease: None,
        candidates: Vec::new(),
        target_site: None,
        target_server_uuid: None,
        gtid_set: None,
        left_behind: None,
        lost_gtid: None,
        lost_transaction_count: None,
        ackers_heard: None,
        relay: None,
        promotion: None,
        dns: None,
        result: None,
        message: String::new(),
    }
}

/// The status with the claim taken, or what stands in the way of that. A deployment hold never does (PF-TOP-07).
fn take(
    group: &Group,
    run: &EmergencyFailover,
    lost: &PrimaryLost,
    now: Timestamp,
) -> Result<GroupStatus, EmergencyWaiting> {
    let claimant = Claimant {
        kind: ClaimKind::Emergency,
        owner: run.run_id.to_string(),
        site: None,
        ttl: None,
    };
    let taken = claimant::take(group, &claimant, now).map_err(|refused| EmergencyWaiting {
        reason: match refused {
            ClaimRefusal::Planned { .. } => EmergencyWaitReason::PlannedFailoverInProgress,
            ClaimRefusal::Held { .. } => EmergencyWaitReason::AutomationHeld,
            ClaimRefusal::Other { .. }
            | ClaimRefusal::Deployment { .. }
            | ClaimRefusal::LegacyRun
            | ClaimRefusal::UnknownSite { .. }
            | ClaimRefusal::Free => EmergencyWaitReason::ClaimHeld,
        },
        detail: refused.to_string(),
    })?;
    let is_chosen = super::chosen_site(group, run).is_some();
    if lost.lease == LeaseSight::None && group.spec.write_lease.enabled {
        // An administrator who confirms that the former primary has stopped also overrules the cooldown.
        return if is_chosen {
            Ok(taken.status)
        } else {
            Err(lease_missing(group, lost.source.as_ref()))
        };
    }
    cooled_down(group, lost, now).map(|()| taken.status)
}

/// Without a Lease nothing shows that the former primary ever had a sidecar and a guard, so no wait proves that it has stopped.
pub fn lease_missing(group: &Group, source: Option<&SiteName>) -> EmergencyWaiting {
    let responds = |site: &&SiteSpec| {
        let status = fitness::status_of(group, &site.name);
        site.role == SiteRole::PrimaryCandidate && status.is_some_and(|status| status.state == SiteState::ReadOnly)
    };
    let candidate = group.spec.sites.iter().filter(responds).min_by_key(|site| {
        // A site whose sidecar is down cannot be promoted, even by choice.
        let lacks_sidecar =
            fitness::status_of(group, &site.name).is_some_and(|status| status.sidecar_problem.is_some());
        (lacks_sidecar, Some(&site.name) != source)
    });
    EmergencyWaiting {
        reason: EmergencyWaitReason::LeaseUnreachable,
        detail: format!(
            "the group has no write Lease, so nothing proves that an unreachable site accepts no writes; make sure that every unreachable \
             server is stopped or has its sidecar and guard, then run: kubectl bloodraven choose {} {} --accept-loss",
            group.key.name,
            candidate.map_or("SITE", |site| site.name.as_str())
        ),
    }
}

/// No failover was recorded within the cooldown, or the old primary is seen to have stopped.
fn cooled_down(group: &Group, lost: &PrimaryLost, now: Timestamp) -> Result<(), EmergencyWaiting> {
    let waits = |reason, detail: String| Err(EmergencyWaiting { reason, detail });
    match history::failover_record(group) {
        Ok(None) => Ok(()),
        Ok(Some(record)) => {
            let until = record.time.after(group.spec.failover_cooldown.get());
            if now >= until || is_stopped(lost) {
                return Ok(());
            }
            let detail = format!(
                "\"{}\" was promoted at {}; until {until} its loss counts only once its lease has lapsed or was released",
                record.target, record.time
            );
            waits(EmergencyWaitReason::CooldownActive, detail)
        }
        // A site that has left the group since is no site to wait for: the cooldown is for two that live.
        Err(_) if left_the_group(group) => Ok(()),
        Err(error) => waits(EmergencyWaitReason::InvalidFailoverState, error.to_string()),
    }
}

/// Whether the last failover went to a site that is none of the group's any more.
fn left_the_group(group: &Group) -> bool {
    let recorded = group.status.last_failover.as_ref().map(|record| record.target.clone());
    let annotated = group.annotation(annotation::LAST_FAILOVER_TARGET).map(SiteName::new);
    let has_time = group
        .annotation(annotation::LAST_FAILOVER)
        .is_none_or(|time| time.parse::<Timestamp>().is_ok());
    let mut targets = recorded.into_iter().chain(annotated).peekable();
    has_time && targets.peek().is_some() && targets.all(|target| group.site(&target).is_none())
}

/// Whether the old primary is seen to have stopped. The cooldown keeps the role from going to and fro between sites that live;
/// it is not to keep a group whose new primary has died without one.
fn is_stopped(lost: &PrimaryLost) -> bool {
    let lapsed = match lost.lease {
        LeaseSight::Lapsed | LeaseSight::Released => true,
        LeaseSight::Unknown | LeaseSight::Renewed | LeaseSight::None => false,
    };
    let seen_stopped = match lost.cause {
        EmergencyCause::PrimaryGone | EmergencyCause::NoWriter => true,
        EmergencyCause::PrimaryUnreachable | EmergencyCause::PromotedSiteLost => false,
    };
    lapsed || seen_stopped
}

/// One write takes the claim and announces the revocation, whose command follows from it.
fn claim_taken(mut status: GroupStatus, mut run: EmergencyFailover, lost: &PrimaryLost, now: Timestamp) -> Step {
    not_waiting(&mut run);
    run.revision = run.revision.next();
    run.epoch = status.claim.as_ref().map_or(Epoch::default(), |claim| claim.epoch);
    run.phase = EmergencyPhase::Revoking;
    run.claim_time = Some(now);
    let source = lost.source.as_ref().map_or("unknown", |site| site.as_str());
    run.message = format!("the primary \"{source}\" is lost ({}): {}", lost.cause, lost.detail);
    let message = run.message.clone();
    status.emergency = Some(Box::new(run));
    let step = Step {
        write: Write::Status(Box::new(status)),
        effects: Vec::new(),
        then: None,
    };
    event(step, EventReason::EmergencyFailoverStarted, message)
}
