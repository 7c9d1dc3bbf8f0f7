//! `Promoting` and `Publishing`: from the promotion intent to the terminal record.
//!
//! During `Promoting`, the annotations show which of the final writes have committed: first the failover record, then
//! the confirmation that releases the claim. A restart therefore resumes from the last durable stage (PF-CLM-06).

use std::time::Duration;

use bloodraven_group::run::stage::{PromotionStage, promotion_stage};
use bloodraven_group::run::step::{Effect, Input, PromotionFact, Step, Verdict, Write};
use bloodraven_group::{deadlines, history};
use bloodraven_types::annotation::{self, RunSince};
use bloodraven_types::command::{Command, PromoteTarget, PublishAuthority};
use bloodraven_types::fact::{Promoted, PromotionFailed, PromotionReach, Published};
use bloodraven_types::record::{DnsPublication, PlannedFailover, Promotion};
use bloodraven_types::{EventReason, Group, Outcome, Phase, Reason, StepState, Timestamp, Warning, released_text};

use super::ending::{self, RunEnd, end_inconsistent, roll_back};

pub(super) fn commands(group: &Group, run: &PlannedFailover) -> Vec<Command> {
    let (Some(source), Some(fence), Some(promotion)) = (&run.source_site, &run.fence, &run.promotion) else {
        return Vec::new();
    };
    match promotion_stage(group, run) {
        PromotionStage::Intended => vec![Command::Promote(PromoteTarget {
            source: source.clone(),
            source_server_uuid: fence.source_server_uuid,
            target: run.target_site.clone(),
            target_server_uuid: promotion.target_server_uuid,
            gtid_set: fence.gtid_set.clone().unwrap_or_default(),
            deadline: promotion.intent_time.after(deadlines::PROMOTION_TIMEOUT),
        })],
        PromotionStage::Recorded { .. } | PromotionStage::Released { .. } => {
            vec![Command::Publish(PublishAuthority {
                target: run.target_site.clone(),
                source: source.clone(),
            })]
        }
    }
}

pub(super) fn handle_promoting(
    group: &Group,
    run: &PlannedFailover,
    reported: Option<PromotionFact>,
    now: Timestamp,
) -> Verdict {
    let Some(promotion) = &run.promotion else {
        return end_inconsistent(group, run, "no promotion intent in Promoting", now);
    };
    match reported {
        Some(PromotionFact::Promoted(promoted)) => handle_promoted(group, run, promotion, promoted, now),
        Some(PromotionFact::Failed(failed)) => handle_failure(group, run, &failed, now),
        None => check_timeout(group, run, promotion, now),
    }
}

/// Handles a confirmed promotion. The failover record must be durable before anything is published (PF-PUB-01).
fn handle_promoted(
    group: &Group,
    run: &PlannedFailover,
    promotion: &Promotion,
    promoted: Promoted,
    now: Timestamp,
) -> Verdict {
    if promoted.target_server_uuid != promotion.target_server_uuid {
        let failed = PromotionFailed {
            reason: Reason::TargetChanged,
            detail: format!(
                "the promotion was intended for server {} but reported by server {}",
                promotion.target_server_uuid, promoted.target_server_uuid
            ),
            reached: PromotionReach::MayBeWritable,
            ambiguous_sites: Vec::new(),
        };
        return handle_failure(group, run, &failed, now);
    }
    match promotion_stage(group, run) {
        PromotionStage::Intended => Verdict::Write(record_failover(run, promotion, promoted)),
        PromotionStage::Recorded { .. } | PromotionStage::Released { .. } => {
            let silent =
                !promoted.unreachable_peers.is_empty() && !promotion.warnings.contains(&Warning::UnreachablePeers);
            if !silent {
                return Verdict::nothing();
            }
            let mut next = run.clone();
            let mut promotion = promotion.clone();
            promotion.warnings.push(Warning::UnreachablePeers);
            next.promotion = Some(promotion);
            Verdict::Write(Step::status(group, next))
        }
    }
}

/// Writes the failover record, then processes the promotion fact again.
fn record_failover(run: &PlannedFailover, promotion: &Promotion, promoted: Promoted) -> Step {
    // The newest failover record wins (PF-PUB-03), so this record must be newer than the claim's baseline, however
    // recent that is and regardless of clock skew. A record written after the baseline belongs to another failover and
    // is kept.
    let last = run.claim_baseline.as_ref().and_then(|baseline| baseline.time);
    let next = last.map(|last| last.after(Duration::from_secs(1)));
    let confirmed = promoted.confirmation_time.whole_seconds().max(promotion.intent_time);
    let time = next.map_or(confirmed, |next| next.max(confirmed));
    let fenced = run
        .fence
        .as_ref()
        .and_then(|fence| fence.gtid_set.as_deref())
        .unwrap_or_default();
    let changes = [
        (annotation::LAST_FAILOVER.to_owned(), Some(time.to_string())),
        (
            annotation::LAST_FAILOVER_TARGET.to_owned(),
            Some(run.target_site.to_string()),
        ),
        (
            annotation::LAST_FAILOVER_WATERMARK.to_owned(),
            history::watermark(fenced),
        ),
        (
            annotation::LAST_FAILOVER_REPLICA_SESSION.to_owned(),
            promoted.last_replica_session.map(|id| id.to_string()),
        ),
    ];
    Step {
        write: Write::Annotations(changes.into_iter().collect()),
        effects: Vec::new(),
        next_input: Some(Input::Promotion(PromotionFact::Promoted(promoted))),
    }
}

/// Handles the publication result. The confirmation releases the claim before `Publishing` is written (PF-CLM-06).
pub(super) fn handle_published(group: &Group, run: &PlannedFailover, published: Published, now: Timestamp) -> Verdict {
    let Some(promotion) = &run.promotion else {
        return end_inconsistent(group, run, "no promotion intent in Promoting", now);
    };
    match promotion_stage(group, run) {
        // Without a failover record, a publication result can only be a stray message.
        PromotionStage::Intended => Verdict::nothing(),
        PromotionStage::Recorded { at } => {
            let value = RunSince {
                run_id: run.run_id,
                since: at,
            }
            .to_string();
            Verdict::Write(Step {
                write: Write::Annotations([(annotation::CONFIRMED.to_owned(), Some(value))].into_iter().collect()),
                effects: vec![Effect::Released {
                    why: "promotionConfirmed",
                }],
                next_input: Some(Input::Published(published)),
            })
        }
        PromotionStage::Released { at } => {
            let mut next = run.clone();
            let mut promotion = promotion.clone();
            promotion.state = StepState::Confirmed;
            promotion.confirmation_time = Some(at);
            promotion.label_error.clone_from(&published.label_error);
            let mut failure = None;
            if published.dns == Some(StepState::Failed) {
                promotion.warnings.push(Warning::DNSUpdateFailed);
                failure.clone_from(&published.dns_error);
            }
            next.promotion = Some(promotion);
            next.dns = published.dns.map(|state| DnsPublication {
                state,
                attempt_time: published.attempt_time.whole_seconds(),
                last_error: published.dns_error,
            });
            next.phase = Phase::Publishing;
            next.message = released_text::publishing(run.target_site.as_str(), published.label_error.as_deref());
            let mut step = Step::status(group, next).then(Input::Tick);
            if let Some(error) = failure {
                let message = format!(
                    "\"{}\" is promoted, but the DNS record was not updated: {error}",
                    run.target_site
                );
                step = step.event(EventReason::PlannedFailoverDNSUpdateFailed, message);
            }
            Verdict::Write(step)
        }
    }
}

fn handle_failure(group: &Group, run: &PlannedFailover, failed: &PromotionFailed, now: Timestamp) -> Verdict {
    if promotion_stage(group, run) != PromotionStage::Intended {
        // The promotion is confirmed and recorded, so a late failure of another attempt is irrelevant.
        return Verdict::nothing();
    }
    match failed.reached {
        PromotionReach::NothingWritten => Verdict::Write(roll_back(group, run, failed.reason, &failed.detail, now)),
        PromotionReach::MayBeWritable | PromotionReach::Writable => {
            let (outcome, reason) = outcome_after_possible_write(failed.reason);
            let end = RunEnd {
                outcome,
                reason: Some(reason),
                warnings: Vec::new(),
                message: failed.detail.clone(),
                ambiguous_sites: failed.ambiguous_sites.clone(),
            };
            Verdict::Write(ending::end_run(group, run.clone(), end, now))
        }
    }
}

/// Maps a failure after a possible write to an outcome. An unexplained state causes an automation hold, and a state
/// that could not be observed leaves the promotion unconfirmed (PF-PRO-08, PF-PRO-09).
///
/// Some reasons are replaced, because they are reserved for runs that have not written to the target.
const fn outcome_after_possible_write(reason: Reason) -> (Outcome, Reason) {
    match reason {
        Reason::ForeignWritable | Reason::ExecuteFailed | Reason::AuthorityChanged => {
            (Outcome::ManualRecoveryRequired, reason)
        }
        // A source that is writable again, while the target may be writable too, is a second writer.
        Reason::SourceUnfenced => (Outcome::ManualRecoveryRequired, Reason::ForeignWritable),
        Reason::TargetChanged | Reason::DivergentTarget | Reason::InvalidGTID => {
            (Outcome::ManualRecoveryRequired, Reason::ExecuteFailed)
        }
        Reason::TargetLost | Reason::SourceLost | Reason::PeerUnreadable | Reason::UnknownSite => {
            (Outcome::PromotedUnconfirmed, reason)
        }
        Reason::PromotionUnconfirmed
        | Reason::ManagerUnavailable
        | Reason::StatusStalled
        | Reason::LegacyRunRefused
        | Reason::InternalError => (Outcome::PromotedUnconfirmed, reason),
        Reason::InvalidAnnotation
        | Reason::TargetNotPromotable
        | Reason::AlreadyActive
        | Reason::TargetUnhealthy
        | Reason::KeyringRotation
        | Reason::CooldownActive
        | Reason::ConcurrentOperation
        | Reason::InvalidFailoverState
        | Reason::Canceled
        | Reason::UnexpectedActiveSite
        | Reason::ManualRecoveryPending
        | Reason::AdmissionTimeout
        | Reason::FenceFailed
        | Reason::LagTimeout
        | Reason::DragonflySyncTimeout
        | Reason::DragonflyPromotionFailed
        | Reason::PromotionAborted => (Outcome::PromotedUnconfirmed, Reason::PromotionUnconfirmed),
    }
}

/// Handles an overdue promoter or publisher. An unresponsive promoter may have sent the write, so the target is assumed
/// to be possibly writable.
fn check_timeout(group: &Group, run: &PlannedFailover, promotion: &Promotion, now: Timestamp) -> Verdict {
    match promotion_stage(group, run) {
        PromotionStage::Recorded { at } | PromotionStage::Released { at }
            if now >= at.after(deadlines::PUBLICATION_TIMEOUT) =>
        {
            self::handle_published(group, run, timed_out_publication(group, now), now)
        }
        PromotionStage::Recorded { .. } | PromotionStage::Released { .. } => Verdict::nothing(),
        PromotionStage::Intended => {
            let limit = deadlines::PROMOTION_TIMEOUT + deadlines::LOSS_WINDOW + deadlines::STATUS_WRITER_GRACE_PERIOD;
            if now < promotion.intent_time.after(limit) {
                return Verdict::nothing();
            }
            let failed = PromotionFailed {
                reason: Reason::PromotionUnconfirmed,
                detail: format!(
                    "the promoter did not respond within {limit:?}; \"{}\" may be writable",
                    run.target_site
                ),
                reached: PromotionReach::MayBeWritable,
                ambiguous_sites: Vec::new(),
            };
            handle_failure(group, run, &failed, now)
        }
    }
}

/// Builds a failed publication result for an unresponsive publisher, so that the claim is released. Otherwise an
/// emergency failover of the new primary would have to wait for the claim. The labels and the DNS record are reconciled
/// once a publisher is available (PF-PUB-02).
fn timed_out_publication(group: &Group, now: Timestamp) -> Published {
    let error = format!("no publisher responded within {:?}", deadlines::PUBLICATION_TIMEOUT);
    Published {
        dns: group.spec.dns.as_ref().map(|_| StepState::Failed),
        dns_error: group.spec.dns.as_ref().map(|_| error.clone()),
        label_error: Some(error),
        attempt_time: now,
    }
}
