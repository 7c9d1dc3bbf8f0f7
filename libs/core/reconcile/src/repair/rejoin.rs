//! The recovery of a former primary: its progress and its Events (PF-TOP-03).

use std::time::Duration;

use bloodraven_group::run::follow_up;
use bloodraven_group::view::recorded::delay_before_failover;
use bloodraven_gtid::GtidSet;
use bloodraven_types::annotation::{EMERGENCY_CHOICE, emergency_choice};
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState, DivergentTail, EventReason, RecoveryState};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::rejoin::RejoinPolicy;
use bloodraven_types::text::counted;
use bloodraven_types::{EmergencyFailover, Group, SiteName, Timestamp};

/// After this time from an emergency failover, a replica that lacks its former delay is assumed to have been changed by
/// an administrator.
const DELAY_RESTORE_WINDOW: Duration = Duration::from_secs(600);

/// The recovery state of a replica, derived from the result of a convergence pass.
pub const fn derive_recovery_state(state: ConvergenceState, reason: ConvergenceReason) -> Option<RecoveryState> {
    match (state, reason) {
        (ConvergenceState::Blocked, ConvergenceReason::GTIDDiverged) => Some(RecoveryState::RecoveryBlocked),
        (ConvergenceState::Pending, ConvergenceReason::SourceMismatch | ConvergenceReason::Recloning) => {
            Some(RecoveryState::RecoveryInProgress)
        }
        (ConvergenceState::Blocked, ConvergenceReason::TransactionsPurged | ConvergenceReason::RecloneFailed) => {
            Some(RecoveryState::NeedsReclone)
        }
        (
            ConvergenceState::Blocked,
            ConvergenceReason::DirectSource
            | ConvergenceReason::SourceMismatch
            | ConvergenceReason::ProbeFailed
            | ConvergenceReason::MutationFailed
            | ConvergenceReason::Recloning,
        )
        | (
            ConvergenceState::Pending,
            ConvergenceReason::DirectSource
            | ConvergenceReason::ProbeFailed
            | ConvergenceReason::MutationFailed
            | ConvergenceReason::GTIDDiverged
            | ConvergenceReason::TransactionsPurged
            | ConvergenceReason::RecloneFailed,
        )
        | (ConvergenceState::Converged, _) => None,
    }
}

/// Whether a site may drop these transactions from its relay log: the emergency failover that replaced their origin
/// knew everything that had been acknowledged, and this site had no part in that. Keeping them would cost a delayed
/// replica a reclone. The same holds for what a standby's former head has received from another server than the source.
pub fn may_discard_received(group: &Group, site: &SiteName, unapplied: &GtidSet) -> bool {
    let discards = |run: &EmergencyFailover| {
        let heard = run.ackers_heard.as_ref()?;
        let origin = run.source_server_uuid?;
        let is_chosen = group
            .annotation(EMERGENCY_CHOICE)
            .and_then(|value| emergency_choice(value, run.run_id))
            .is_some();
        let is_primary = run.is_live() || follow_up::last_failover_target(group) == run.target_site;
        Some(is_primary && !is_chosen && !heard.heard.contains(site) && unapplied.without(origin.as_uuid()).is_empty())
    };
    crate::standby::received::are_foreign(group, site, unapplied)
        || delay_before_failover(group, site).is_some()
            && group.status.emergency.as_deref().and_then(discards).unwrap_or(false)
}

/// The delay to restore on a site that is being re-pointed: the emergency failover may have suspended it to fetch
/// transactions.
pub fn suspended_delay(group: &Group, site: &SiteName, now: Timestamp) -> Option<u64> {
    let result = group.status.emergency.as_deref()?.result.as_ref();
    let is_recent = result.is_none_or(|result| now.since(result.completion_time) < DELAY_RESTORE_WINDOW);
    delay_before_failover(group, site).filter(|_| is_recent)
}

/// Whether sites rejoin without an administrator.
pub fn is_automatic(group: &Group) -> bool {
    match group.spec.replication.rejoin {
        Some(policy) => policy == RejoinPolicy::Automatic,
        // The primary of two sites would stay alone after every crash.
        None => group.spec.wait_count().is_some() && group.spec.min_wait_count() == 0,
    }
}

/// The Event to emit if a site's recovery state differs from the recorded one. A recorded state has already been
/// reported, so a restarted process emits no duplicates.
pub fn recovery_event(
    before: Option<&SiteStatus>,
    now: &SiteStatus,
    primary: &SiteName,
) -> Option<(EventReason, String)> {
    let known = before.and_then(|before| before.recovery_state);
    match (known, now.recovery_state) {
        (_, Some(RecoveryState::RecoveryBlocked)) => {
            let set = now.divergent_gtid.as_deref().unwrap_or_default();
            let tail = now.divergent_tail.unwrap_or(DivergentTail::AcknowledgedPossible);
            // An Event that called the transactions unacknowledged must not remain the last word.
            let is_reported = |before: &SiteStatus| {
                before.divergent_gtid.as_deref() == Some(set)
                    && (tail == DivergentTail::NeverAcknowledged
                        || before.divergent_tail != Some(DivergentTail::NeverAcknowledged))
            };
            if before.is_some_and(is_reported) {
                return None;
            }
            let count = now.divergent_transaction_count.unwrap_or_default();
            let message = format!(
                "site \"{}\" has {count} that primary \"{primary}\" lacks: {set}; {} ({tail}). The site is \
                 left unchanged: save what you need from them, and then reclone it",
                now.name,
                tail.meaning(),
                count = counted(count, "transaction")
            );
            Some((EventReason::DataLossDetected, message))
        }
        (Some(RecoveryState::NeedsReclone), Some(RecoveryState::NeedsReclone)) => None,
        (None | Some(_), Some(RecoveryState::NeedsReclone)) => {
            let why = now
                .message
                .as_deref()
                .unwrap_or("it lacks transactions that the primary has purged");
            let message = format!(
                "site \"{}\" cannot replicate from primary \"{primary}\" without a reclone: {why}",
                now.name
            );
            Some((EventReason::RecloneNeeded, message))
        }
        (Some(_), None) if now.source_convergence_state == Some(ConvergenceState::Converged) => {
            let message = format!("site \"{}\" is replicating from primary \"{primary}\" again", now.name);
            Some((EventReason::RecoveryComplete, message))
        }
        (None | Some(_), None) | (_, Some(RecoveryState::RecoveryInProgress)) => None,
    }
}
