//! The start of an emergency failover: the conditions that block it, and the write that takes the claim.

use bloodraven_cache_topology::upgrade::upgraded_site;
use bloodraven_group::claimant::{self, ClaimRefusal, Claimant, forgotten};
use bloodraven_group::run::step::{Step, Verdict, Write};
use bloodraven_group::{durability, history};
use bloodraven_types::emergency::{EmergencyFailover, EmergencyWaiting, LeaseSight, PrimaryLost};
use bloodraven_types::enums::{EmergencyCause, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::group::{ClaimKind, GroupStatus};
use bloodraven_types::{Epoch, EventReason, Group, Revision, RunId, SiteName, Timestamp, annotation};

use super::advice::suggest_from_status;
use super::record::{add_event, clear_wait, record_wait};

/// Handles the first report of a loss.
pub(super) fn handle_first_loss(group: &Group, run_id: RunId, lost: &PrimaryLost, now: Timestamp) -> Verdict {
    let run = new_run(run_id, lost, now);
    begin_or_wait(group, run, lost, now)
}

/// Takes the claim, or records the reason why the run must wait.
fn begin_or_wait(group: &Group, run: EmergencyFailover, lost: &PrimaryLost, now: Timestamp) -> Verdict {
    match try_take_claim(group, &run, lost, now) {
        Ok(status) => Verdict::Write(enter_revoking(status, run, lost, now)),
        // A planned failover in its write outage decides the fate of its source itself, so no emergency failover is
        // recorded alongside it.
        Err(wait) if wait.reason == EmergencyWaitReason::PlannedFailoverInProgress => Verdict::nothing(),
        Err(wait) => record_wait(group, run, &wait, now),
    }
}

/// Handles a repeated report of a loss whose run is blocked. The check is level-triggered and runs on every report.
pub(super) fn retry_start(group: &Group, run: &EmergencyFailover, lost: &PrimaryLost, now: Timestamp) -> Verdict {
    let mut run = run.clone();
    run.cause = lost.cause;
    run.commits_blocked = lost.commits_blocked;
    // A topology manager that has just started knows less than its predecessor, so keep the recorded values.
    if lost.source != run.source_site || lost.source_server_uuid.is_some() {
        run.source_server_uuid = lost.source_server_uuid;
        run.source_gtid_set.clone_from(&lost.source_gtid_set);
    }
    run.source_site.clone_from(&lost.source);
    begin_or_wait(group, run, lost, now)
}

pub(super) fn new_run(run_id: RunId, lost: &PrimaryLost, now: Timestamp) -> EmergencyFailover {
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
        wait_count: None,
        relay: None,
        promotion: None,
        dns: None,
        write_outage: None,
        result: None,
        message: String::new(),
    }
}

/// Returns the status with the claim taken, or the reason to wait. A deployment hold never blocks this (PF-TOP-07).
pub(super) fn try_take_claim(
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
    // An upgrade of the caches holds the claim for as long as they restart, and may lose it at any step.
    let preempted = upgraded_site(group).map(|_| group.with_status(claimant::without_claim(group)));
    let taken =
        claimant::take(preempted.as_ref().unwrap_or(group), &claimant, now).map_err(|refused| EmergencyWaiting {
            reason: match refused {
                ClaimRefusal::Planned { .. } => EmergencyWaitReason::PlannedFailoverInProgress,
                ClaimRefusal::Held { .. } => EmergencyWaitReason::AutomationHeld,
                ClaimRefusal::Other { .. }
                | ClaimRefusal::Deployment { .. }
                | ClaimRefusal::LegacyRun
                | ClaimRefusal::UnknownSite { .. }
                | ClaimRefusal::Free => EmergencyWaitReason::ClaimHeld,
            },
            detail: describe_refusal(group, &refused),
        })?;
    let is_chosen = super::chosen_site(group, run).is_some();
    if lost.lease == LeaseSight::None && group.spec.write_lease.enabled {
        // An administrator who confirms that the former primary has stopped also overrules the cooldown.
        return if is_chosen {
            Ok(taken.status)
        } else {
            Err(missing_lease_wait(group, lost.source.as_ref()))
        };
    }
    if !is_chosen {
        check_lone_primary(group, lost)?;
    }
    check_cooldown(group, lost, now).map(|()| taken.status)
}

fn describe_refusal(group: &Group, refused: &ClaimRefusal) -> String {
    let limit = group.status.claim.as_ref().and_then(forgotten::outage_limit);
    match limit.filter(|_| matches!(refused, ClaimRefusal::Other { .. })) {
        Some(limit) => format!("{refused}; unless it is renewed, it expires after {limit} without a writer"),
        None => refused.to_string(),
    }
}

/// Fails for a lone primary that may still renew its lease. No site could replace it, so a revocation would only stop the writes
/// of the clients that reach it.
fn check_lone_primary(group: &Group, lost: &PrimaryLost) -> Result<(), EmergencyWaiting> {
    let may_renew = lost.cause == EmergencyCause::PrimaryUnreachable
        && matches!(lost.lease, LeaseSight::Renewed | LeaseSight::Unknown);
    let is_alone = |(site, server): &(&SiteName, _)| {
        group.spec.wait_count().is_some() && durability::quorum(group, site, *server).is_none()
    };
    match lost.source.as_ref().zip(lost.source_server_uuid).filter(is_alone) {
        Some((site, _)) if may_renew => Err(EmergencyWaiting {
            reason: EmergencyWaitReason::AckersSilent,
            detail: format!(
                "\"{site}\" is alone, so it may have the only copy of acknowledged writes, and it keeps the write lease while it renews it; to lose nothing, \
                 restore the controllers' connection to it; otherwise {}",
                suggest_from_status(group, Some(site))
            ),
        }),
        Some(_) | None => Ok(()),
    }
}

/// Without a Lease nothing shows that the former primary ever had a sidecar and a guard, so no wait proves that it has
/// stopped.
pub fn missing_lease_wait(group: &Group, source: Option<&SiteName>) -> EmergencyWaiting {
    let expected = if source.is_none() && group.status.lineage.is_empty() {
        "no action is needed while a new group starts. Otherwise: "
    } else {
        ""
    };
    EmergencyWaiting {
        reason: EmergencyWaitReason::LeaseUnreachable,
        detail: format!(
            "{expected}the group has no write Lease, so nothing proves that an unreachable site accepts no writes; start every server and sidecar that is down, \
             which loses nothing; or make sure that every unreachable \
             server is stopped or has its sidecar and guard, then {}",
            suggest_from_status(group, source)
        ),
    }
}

/// Succeeds if no failover was recorded within the cooldown, or if the former primary is seen to have stopped.
fn check_cooldown(group: &Group, lost: &PrimaryLost, now: Timestamp) -> Result<(), EmergencyWaiting> {
    let waits = |reason, detail: String| Err(EmergencyWaiting { reason, detail });
    match history::failover_record(group) {
        Ok(None) => Ok(()),
        Ok(Some(record)) => {
            let until = record.time.after(group.spec.failover_cooldown.get());
            if now >= until || is_former_primary_stopped(lost) {
                return Ok(());
            }
            let detail = format!(
                "\"{}\" was promoted at {}; until {until} it is replaced only if its lease is about to expire or is released",
                record.target, record.time
            );
            waits(EmergencyWaitReason::CooldownActive, detail)
        }
        // The cooldown prevents flapping between live sites, so it does not apply to a site that has left the group.
        Err(_) if is_last_target_removed(group) => Ok(()),
        Err(error) => waits(EmergencyWaitReason::InvalidFailoverState, error.to_string()),
    }
}

/// Whether the target of the last failover is no longer in the group.
fn is_last_target_removed(group: &Group) -> bool {
    let recorded = group.status.last_failover.as_ref().map(|record| record.target.clone());
    let annotated = group.annotation(annotation::LAST_FAILOVER_TARGET).map(SiteName::new);
    let has_time = group
        .annotation(annotation::LAST_FAILOVER)
        .is_none_or(|time| time.parse::<Timestamp>().is_ok());
    let mut targets = recorded.into_iter().chain(annotated).peekable();
    has_time && targets.peek().is_some() && targets.all(|target| group.site(&target).is_none())
}

/// Whether the former primary is seen to have stopped. The cooldown prevents flapping between live sites; it must not
/// prolong the outage of a group whose new primary has died.
fn is_former_primary_stopped(lost: &PrimaryLost) -> bool {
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

/// A single write takes the claim and enters `Revoking`, from which the revocation command is derived.
fn enter_revoking(mut status: GroupStatus, mut run: EmergencyFailover, lost: &PrimaryLost, now: Timestamp) -> Step {
    clear_wait(&mut run);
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
        next_input: None,
    };
    add_event(step, EventReason::EmergencyFailoverStarted, message)
}
