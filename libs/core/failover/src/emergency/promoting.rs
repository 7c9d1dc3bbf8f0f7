//! The `Promoting` and `Publishing` phases: from the intent to promote until the run completes.

use std::time::Duration;

use bloodraven_group::lineage::{self, History};
use bloodraven_group::run::step::{Effect, Verdict, Write};
use bloodraven_group::{durability, history, tail};
use bloodraven_health::status::run_history;
use bloodraven_types::command::{Command, PublishAuthority};
use bloodraven_types::emergency::{
    CandidateNotPromoted, CandidatePromoted, EmergencyFailover, EmergencyWaiting, PrimaryLost, PromoteCandidate,
};
use bloodraven_types::enums::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::fact::Published;
use bloodraven_types::group::{FailoverRecord, GroupStatus, MemberServer};
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::record::DnsPublication;
use bloodraven_types::{EventReason, Group, SiteName, StepState, Timestamp, Warning, released_text};

use super::choosing::survey_again;
use super::loss::{describe_hidden_loss, loss_window_seconds, record_loss};
use super::record::{add_event, clear_wait, end_run, record_wait as wait_on, release_claim, write_next_revision};

/// How long publication may take before the run completes without it. The level-triggered publisher keeps trying.
const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn promote_command(run: &EmergencyFailover) -> Option<Command> {
    Some(Command::PromoteCandidate(PromoteCandidate {
        source: run.source_site.clone(),
        target: run.target_site.clone()?,
        target_server_uuid: run.target_server_uuid?,
        gtid_set: run.gtid_set.clone()?,
        left_behind: run.left_behind.clone().unwrap_or_default(),
        lease_epoch: run.lease.as_ref()?.epoch,
        // A promotion that has certainly opened nothing leaves this phase instead of waiting in it.
        may_be_writable: run.wait_reason.is_some(),
    }))
}

pub(super) fn publish_command(run: &EmergencyFailover) -> Option<Command> {
    let target = run.target_site.clone()?;
    Some(Command::PublishEmergency(PublishAuthority {
        source: run.source_site.clone().unwrap_or_else(|| target.clone()),
        target,
    }))
}

/// Completes the run if publication has timed out. The level-triggered publisher continues without the run.
pub(super) fn check_publication_timeout(group: &Group, run: &EmergencyFailover, now: Timestamp) -> Verdict {
    // Measured from the failover record, whose time comes from the same clock.
    let recorded = group.status.last_failover.as_ref().map(|record| record.time);
    if recorded.is_some_and(|recorded| now.since(recorded) < PUBLICATION_TIMEOUT) {
        return Verdict::nothing();
    }
    let error = format!("the publisher did not respond within {PUBLICATION_TIMEOUT:?}");
    handle_published(group, run, &failed_publication(error, now), now)
}

/// Completes the run if the new primary is lost. The next report of that loss starts another emergency failover.
pub(super) fn handle_target_lost(
    group: &Group,
    run: &EmergencyFailover,
    lost: &PrimaryLost,
    now: Timestamp,
) -> Verdict {
    if lost.source.is_none() || lost.source != run.target_site {
        return Verdict::nothing();
    }
    let published = failed_publication(
        "the promoted site was lost before publication completed".to_owned(),
        now,
    );
    handle_published(group, run, &published, now)
}

/// The result to record when the publisher has not reported one.
const fn failed_publication(error: String, now: Timestamp) -> Published {
    Published {
        dns: Some(StepState::Failed),
        dns_error: Some(error),
        label_error: None,
        attempt_time: now,
    }
}

/// Handles a promotion that was confirmed on the live server. A single write records the failover, releases the claim
/// and requests publication (PF-TOP-01).
pub(super) fn handle_promoted(
    group: &Group,
    run: &EmergencyFailover,
    promoted: &CandidatePromoted,
    now: Timestamp,
) -> Verdict {
    let (Some(target), true) = (
        &run.target_site,
        run.target_server_uuid == Some(promoted.target_server_uuid),
    ) else {
        let wait = EmergencyWaiting {
            reason: EmergencyWaitReason::TargetChanged,
            detail: format!(
                "a different server ({}) responded at the target's address",
                promoted.target_server_uuid
            ),
        };
        return wait_on(group, run.clone(), &wait, now);
    };
    let mut next = run.clone();
    clear_wait(&mut next);
    next.phase = EmergencyPhase::Publishing;
    if let Some(promotion) = &mut next.promotion {
        promotion.state = StepState::Confirmed;
        promotion.confirmation_time = Some(promoted.confirmation_time.whole_seconds());
    }
    // The failover record never moves to an older time, whatever the clocks say (PF-PUB-03).
    let last = group.status.last_failover.as_ref().map(|record| record.time);
    let time = last.map_or(now, |last| last.max(now));
    next.message = format!("promoted \"{target}\"");
    let message = match &run.source_site {
        Some(source) if source == target => format!("\"{target}\" accepts writes again ({})", run.cause),
        Some(source) => format!("\"{target}\" was promoted in place of \"{source}\" ({})", run.cause),
        None => format!("\"{target}\" was promoted ({})", run.cause),
    };
    let record = FailoverRecord {
        time,
        target: target.clone(),
        // A site that was only seen to accept writes has not reported its GTID set at promotion.
        promotion_gtid_executed: Some(promoted.gtid_executed.clone()).filter(|set| !set.is_empty()),
        last_replica_session: promoted.last_replica_session,
    };
    let loss = record_loss(group, &mut next, promoted);
    let has_moved = !History::of_lost_primary(group).is_primary(promoted.target_server_uuid);
    let hidden_loss =
        describe_hidden_loss(group, target).filter(|_| has_moved || super::chosen_site(group, run).is_some());
    if hidden_loss.is_some() {
        // GTID sets prove nothing about this site's rows.
        next.ackers_heard = None;
    }
    // If enough ackers responded and no administrator overruled them, the target has every acknowledged write.
    let is_lossless = next.ackers_heard.is_some() && super::chosen_site(group, run).is_none();
    let unacknowledged = next.lost_transaction_count.filter(|_| is_lossless && loss.is_none());
    let is_complete = hidden_loss.is_none() && loss.is_none() && next.lost_transaction_count.is_none();
    let mut step = write_next_revision(group, next);
    if let Some(summary) = run_history::emergency_summary(&mut step) {
        summary.unacknowledged_transaction_count = unacknowledged;
        summary.source_intact &= is_complete;
        summary.loss_window_seconds =
            loss_window_seconds(group, run, time).filter(|_| is_complete && !is_lossless && !summary.source_intact);
    }
    if let Some(loss) = loss {
        step = add_event(step, EventReason::DataLossDetected, format!("\"{target}\" {loss}"));
    }
    if let Some(loss) = hidden_loss {
        step = add_event(step, EventReason::DataLossDetected, loss);
    }
    release_claim(&mut step);
    if let Write::Status(status) = &mut step.write {
        history::store_failover_record(status, record);
        // A late confirmation has no set. Its entry was recorded when the target stopped responding.
        if run.gtid_set.is_some() {
            let entry = LineageEntry {
                replaced: tail::replaced_by(run, promoted.confirmation_time),
                ..LineageEntry::new(
                    target.clone(),
                    promoted.target_server_uuid,
                    promoted.gtid_executed.clone(),
                )
            };
            record_term(group, run, status, entry);
        }
    }
    step.effects.push(Effect::Released {
        why: "emergencyRecorded",
    });
    Verdict::Write(add_event(step, EventReason::FailoverExecuted, message))
}

/// Begins the target's term in the lineage and in the in-sync set.
fn record_term(group: &Group, run: &EmergencyFailover, status: &mut GroupStatus, entry: LineageEntry) {
    if let Some((semi_sync, source)) = status.semi_sync.as_mut().zip(durability::lost_former_primary(group)) {
        *semi_sync = durability::with_site_excluded(group, semi_sync, source);
    }
    let members = run.candidates.iter().filter_map(|site| {
        let server = MemberServer {
            server_uuid: site.server_uuid?,
            start_time: Some(site.start_time?),
        };
        Some((&site.name, server))
    });
    durability::record_promotion(group, status, entry.server_uuid, members);
    lineage::record_promotion(&mut status.lineage, entry);
}

/// Records the promotion of a site that did not respond to the promoter but has since been seen to accept writes.
pub(super) fn confirm_late_promotion(group: &Group, run: &EmergencyFailover, now: Timestamp) -> Verdict {
    let Some(target_server_uuid) = run.source_server_uuid else {
        return Verdict::nothing();
    };
    let mut promoted = run.clone();
    promoted.target_site.clone_from(&run.source_site);
    promoted.target_server_uuid = Some(target_server_uuid);
    let confirmed = CandidatePromoted {
        target_server_uuid,
        gtid_executed: String::new(),
        confirmation_time: now,
        last_replica_session: None,
    };
    handle_promoted(group, &promoted, &confirmed, now)
}

pub(super) fn handle_not_promoted(
    group: &Group,
    run: &EmergencyFailover,
    not: &CandidateNotPromoted,
    now: Timestamp,
) -> Verdict {
    match (not.may_be_writable, not.reason) {
        // Another controller has written the lease since the revocation, so the earlier proof no longer holds.
        (false, EmergencyWaitReason::LeaseNotGranted) => {
            return revoke_again(group, run, run.source_site.clone(), &not.detail, now);
        }
        (false, _) => return survey_again(group, run, not.reason, &not.detail, now),
        (true, _) => {}
    }
    if not.reason == EmergencyWaitReason::TargetUnreachable {
        // The target is unreachable and may be writable. It now counts as the lost primary, and its own lease must be
        // revoked.
        let Verdict::Write(mut step) = revoke_again(group, run, run.target_site.clone(), &not.detail, now) else {
            return Verdict::nothing();
        };
        if let Write::Status(status) = &mut step.write
            && let Some(next) = &mut status.emergency
        {
            next.cause = EmergencyCause::PromotedSiteLost;
            next.source_server_uuid = run.target_server_uuid;
            next.source_gtid_set = None;
            next.commits_blocked = false;
            if let Some(intent) = promote_intent(run) {
                record_term(group, run, status, intent);
            }
        }
        return Verdict::Write(step);
    }
    let wait = EmergencyWaiting {
        reason: not.reason,
        detail: not.detail.clone(),
    };
    wait_on(group, run.clone(), &wait, now)
}

/// The lineage entry of a target that may have accepted writes.
fn promote_intent(run: &EmergencyFailover) -> Option<LineageEntry> {
    Some(LineageEntry::new(
        run.target_site.clone()?,
        run.target_server_uuid?,
        run.gtid_set.clone()?,
    ))
}

/// Returns to `Revoking`. The lease is revoked again, and all results of the previous attempt are discarded.
fn revoke_again(
    group: &Group,
    run: &EmergencyFailover,
    source: Option<SiteName>,
    detail: &str,
    now: Timestamp,
) -> Verdict {
    let Verdict::Write(mut step) = survey_again(group, run, EmergencyWaitReason::LeaseNotGranted, detail, now) else {
        return Verdict::nothing();
    };
    if let Write::Status(status) = &mut step.write
        && let Some(next) = &mut status.emergency
    {
        clear_wait(next);
        next.phase = EmergencyPhase::Revoking;
        next.source_site = source;
        next.lease = None;
        next.candidates = Vec::new();
        next.message = format!("revoking the lease again: {detail}");
    }
    Verdict::Write(step)
}

pub(super) fn handle_published(
    group: &Group,
    run: &EmergencyFailover,
    published: &Published,
    now: Timestamp,
) -> Verdict {
    let mut next = run.clone();
    next.dns = published.dns.map(|state| DnsPublication {
        state,
        attempt_time: published.attempt_time.whole_seconds(),
        last_error: published.dns_error.clone(),
    });
    let failed = published.dns == Some(StepState::Failed) || published.dns_error.is_some();
    if let Some(promotion) = next.promotion.as_mut().filter(|_| failed) {
        promotion.warnings.push(Warning::DNSUpdateFailed);
    }
    let message = next.message.clone() + &released_text::label_error_suffix(published.label_error.as_deref());
    Verdict::Write(end_run(group, next, EmergencyOutcome::Promoted, &message, now))
}
