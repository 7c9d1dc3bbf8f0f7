//! Deployment holds: which operations they block, when they expire, and when a group is stable enough to grant one.
//!
//! ```text
//! hold:  write the Lease ─► read the group: a run in flight? ─► delete the Lease
//! run:   write Admitting ─► list the Leases: any active?     ─► the run ends
//! ```
//!
//! Each side writes before it reads, and both reads are uncached, so in a race at least one side sees the other. A hold
//! is active as long as its Lease exists and is not revoked. Decisions depend only on stored state, never on a clock.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::enums::UnstableReason;
use bloodraven_types::hold::{DeploymentHold, HOLD_DURATION_BOUNDS, StandingHold};
use bloodraven_types::{Group, ObjectUid, Phase, ResourceVersion, Timestamp};

use crate::ownership::claim::{self, Claim};
use crate::view::settlement::{Settlement, evaluate_settlement};

/// Precedes the owner in the holder of a hold that an administrator has revoked. Clients of every release then refuse to renew it.
pub const REVOKED_PREFIX: &str = "revoked/";

/// A summary of the group's active deployment holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldSummary {
    /// The operation, instance and holder of each hold.
    pub detail: String,
    /// When the earliest hold expires unless it is renewed.
    pub until: Timestamp,
}

/// Why a deployment must not begin now (PF-OBS-07).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the group is not stable ({reason}): {detail}")]
pub struct Unstable {
    /// `unstableReason`.
    pub reason: UnstableReason,
    /// A description of the cause.
    pub detail: String,
}

/// Detects expired holds using a single monotonic clock (report B42).
///
/// After a restart, the full duration of each hold is counted again. A hold may therefore last longer than requested,
/// but never expires early.
#[derive(Clone, Debug, Default)]
pub struct HoldWatch {
    seen: BTreeMap<ObjectUid, ObservedHold>,
}

#[derive(Clone, Debug)]
struct ObservedHold {
    version: ResourceVersion,
    at: Duration,
    until: Timestamp,
}

/// Summarizes the group's deployment holds, if there are any (PF-ADM-07).
pub fn summarize_holds(group: &Group) -> Option<HoldSummary> {
    let until = group.holds.iter().map(|hold| hold.until).min()?;
    let mut holds: Vec<&StandingHold> = group.holds.iter().collect();
    holds.sort_by(|one, other| (&one.operation, &one.instance).cmp(&(&other.operation, &other.instance)));
    let listed: Vec<String> = holds
        .into_iter()
        .map(|hold| {
            format!(
                "deployment hold of operation \"{}\" on instance \"{}\", held by {}",
                hold.operation, hold.instance, hold.holder
            )
        })
        .collect();
    Some(HoldSummary {
        detail: listed.join("; "),
        until,
    })
}

/// Checks that a deployment may start: no run is in progress, no automation hold is active, no other component holds
/// the claim, and the primary is settled.
///
/// # Errors
/// Returns the reason why the group is unstable.
pub fn check_stability(group: &Group, now: Timestamp) -> Result<(), Unstable> {
    let unstable = |reason, detail| Err(Unstable { reason, detail });
    match claim::holder(group) {
        Claim::Held { run_id } => {
            return unstable(UnstableReason::AutomaticFailoverHeld, claim::describe_hold(run_id));
        }
        Claim::Other { kind, holder } => {
            return unstable(
                UnstableReason::ClaimHeld,
                format!("the claim is held for {kind} by {holder}"),
            );
        }
        Claim::Planned { .. } | Claim::Free => {}
    }
    // A deferred run holds no claim, and may itself be waiting for a deployment.
    let in_flight = claim::live_run(group).filter(|run| run.phase != Phase::Deferred);
    if let Some(run) = in_flight {
        return unstable(
            UnstableReason::PlannedFailover,
            format!(
                "planned failover {} to \"{}\" is {}",
                run.run_id, run.target_site, run.phase
            ),
        );
    }
    match evaluate_settlement(group, None, now) {
        Settlement::Settled => Ok(()),
        Settlement::Unsettled { detail } => unstable(UnstableReason::AuthorityUnsettled, detail),
    }
}

/// Whether an administrator has revoked the hold, or the primary role has moved since it was taken (PF-TOP-07).
///
/// `group` may have been read before the hold. That is safe: the generation only increases, so an older read never
/// revokes a newer hold.
pub fn is_revoked(hold: &DeploymentHold, group: &Group) -> bool {
    describe_revocation(hold, group).is_some()
}

/// Why the hold is [revoked](is_revoked).
pub fn describe_revocation(hold: &DeploymentHold, group: &Group) -> Option<String> {
    let (taken, now) = (hold.topology_generation, group.status.topology_generation);
    if !hold.is_about(&group.key, &group.uid) {
        None
    } else if hold.holder.starts_with(REVOKED_PREFIX) {
        Some("an administrator ran revoke-hold".to_owned())
    } else {
        (taken < now).then(|| {
            format!("the primary has changed since the hold was taken (topology generation {taken}, now {now})")
        })
    }
}

/// Who took the hold, even if it has been revoked since.
pub fn owner_of(hold: &DeploymentHold) -> &str {
    hold.holder.strip_prefix(REVOKED_PREFIX).unwrap_or(&hold.holder)
}

impl HoldWatch {
    /// Returns the hold with its expiry time. `monotonic` and `now` are the current values of this process's two
    /// clocks.
    pub fn with_expiry(&mut self, hold: &DeploymentHold, monotonic: Duration, now: Timestamp) -> StandingHold {
        StandingHold {
            operation: hold.operation.clone(),
            instance: hold.instance.clone(),
            holder: hold.holder.clone(),
            until: self.observe(hold, monotonic, now).until,
        }
    }

    /// Returns the hold's remaining time, which is zero once this version has been observed for its full duration.
    pub fn remaining_time(&mut self, hold: &DeploymentHold, monotonic: Duration, now: Timestamp) -> Duration {
        let seen_at = self.observe(hold, monotonic, now).at;
        clamped_duration(hold).saturating_sub(monotonic.saturating_sub(seen_at))
    }

    /// Forgets all holds that are not in `there`.
    pub fn retain<'a>(&mut self, there: impl IntoIterator<Item = &'a ObjectUid>) {
        let there: std::collections::BTreeSet<&ObjectUid> = there.into_iter().collect();
        self.seen.retain(|uid, _| there.contains(uid));
    }

    fn observe(&mut self, hold: &DeploymentHold, monotonic: Duration, now: Timestamp) -> &ObservedHold {
        let fresh = || ObservedHold {
            version: hold.resource_version.clone(),
            at: monotonic,
            until: now.after(clamped_duration(hold)).whole_seconds(),
        };
        let seen = self.seen.entry(hold.uid.clone()).or_insert_with(fresh);
        if seen.version != hold.resource_version {
            *seen = fresh();
        }
        seen
    }
}

/// Clamps the hold's duration to its bounds. Other clients write the Lease, and none may hold the group forever.
fn clamped_duration(hold: &DeploymentHold) -> Duration {
    let (least, most) = HOLD_DURATION_BOUNDS;
    hold.duration.get().clamp(least, most)
}
