//! Takes, renews and releases the claim for actors other than planned failovers (PF-CLM-01).
//!
//! Each function computes the complete next status from one read of the object. The write is conditional on that read's
//! resource version, so if two actors take the claim concurrently, one of them gets a conflict.

pub mod forgotten;

use std::time::Duration;

use bloodraven_types::annotation::RECOVERY_CLAIM;
use bloodraven_types::group::{ClaimKind, ClaimStatus, GroupStatus};
use bloodraven_types::{ConfigDuration, Epoch, Group, ObjectUid, Phase, RunId, SiteName, Timestamp};

use crate::ownership::claim::{self, Claim};
use crate::ownership::hold;
use crate::view::legacy_block;

/// A request for the claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimant {
    /// The operation that the claim is for.
    pub kind: ClaimKind,
    /// The identity of the requester. Only the same owner can renew or release the claim.
    pub owner: String,
    /// The affected site, if the operation is limited to one.
    pub site: Option<SiteName>,
    /// How long the claim lasts without a renewal. If `None`, it lasts until it is released, or until it has
    /// [blocked writes for too long](forgotten).
    pub ttl: Option<ConfigDuration>,
}

/// The result of taking the claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredClaim {
    /// The status to write.
    pub status: GroupStatus,
    /// Whether the owner already held the claim.
    pub renewed: bool,
}

/// Detects an expired claim using a single monotonic clock (report B42). After a restart, the full TTL is counted
/// again.
#[derive(Clone, Debug, Default)]
pub struct ClaimWatch {
    seen: Option<((ObjectUid, Epoch, u64), Duration)>,
    /// Since when the group has needed the claim in order to accept writes.
    needed_since: Option<Duration>,
    /// The value of a repair's claim annotation, and when it was first seen.
    beside: Option<(String, Duration)>,
}

/// Why the claim cannot be taken or released.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimRefusal {
    /// A planned failover owns the sites.
    #[error("planned failover {run_id} has held the claim since {} (phase {phase})", format_time(*.since))]
    Planned {
        /// The run.
        run_id: RunId,
        /// The run's phase.
        phase: Phase,
        /// When the run took the claim.
        since: Option<Timestamp>,
    },
    /// An automation hold is active.
    #[error(
        "{} (since {}); resolve it and acknowledge it first",
        claim::describe_hold(*.run_id),
        format_time(*.since)
    )]
    Held {
        /// The run, or `None` if only the condition records the hold.
        run_id: Option<RunId>,
        /// When the hold began.
        since: Option<Timestamp>,
    },
    /// Another actor holds the claim.
    #[error("{holder} has held the claim for {kind} since {}", format_time(*.since))]
    Other {
        /// The operation that the claim is for.
        kind: ClaimKind,
        /// The identity of the holder.
        holder: String,
        /// When the claim was taken.
        since: Option<Timestamp>,
    },
    /// A deployment holds the group, and this kind of claim honours deployment holds.
    #[error("{kind} must wait for deployments: {detail}")]
    Deployment {
        /// The requested kind.
        kind: ClaimKind,
        /// A description of the holds.
        detail: String,
    },
    /// The status contains a run that this version did not write, so the owner of the sites is unknown.
    #[error("status.plannedFailover contains a run that this version did not write; remove it first")]
    LegacyRun,
    /// The site is not in the spec.
    #[error("site \"{site}\" is not in spec.sites")]
    UnknownSite {
        /// The site.
        site: SiteName,
    },
    /// The claim is free.
    #[error("the claim is free")]
    Free,
}

fn format_time(time: Option<Timestamp>) -> String {
    time.map_or_else(|| "an unknown time".to_owned(), |time| time.to_string())
}

/// Takes the claim, or renews it for its current holder. Taking the claim increments the epoch, and renewing does not.
///
/// `group` must include the active deployment holds, listed after the object was read.
///
/// # Errors
/// Returns the reason for the refusal, such as who holds the claim and since when.
pub fn take(group: &Group, claimant: &Claimant, now: Timestamp) -> Result<AcquiredClaim, ClaimRefusal> {
    if let Some(site) = claimant.site.as_ref().filter(|site| group.site(site).is_none()) {
        return Err(ClaimRefusal::UnknownSite { site: site.clone() });
    }
    if let Some(own) = own_claim(group, claimant.kind, &claimant.owner) {
        let claim = ClaimStatus {
            site: claimant.site.clone().or_else(|| own.site.clone()),
            ttl: claimant.ttl.or(own.ttl),
            renewals: own.renewals.saturating_add(1),
            ..own.clone()
        };
        return Ok(AcquiredClaim {
            status: status_with_claim(group, claim),
            renewed: true,
        });
    }
    if legacy_block::is_live(group) {
        return Err(ClaimRefusal::LegacyRun);
    }
    if let Some(refused) = refusal_for_holder(group) {
        return Err(refused);
    }
    if claimant.kind.honours_holds()
        && let Some(holding) = hold::summarize_holds(group)
    {
        return Err(ClaimRefusal::Deployment {
            kind: claimant.kind,
            detail: holding.detail,
        });
    }
    let claim = ClaimStatus {
        epoch: group.epoch().next(),
        kind: Some(claimant.kind),
        holder: Some(claimant.owner.clone()),
        since: Some(now.whole_seconds()),
        site: claimant.site.clone(),
        ttl: claimant.ttl,
        renewals: 0,
    };
    Ok(AcquiredClaim {
        status: status_with_claim(group, claim),
        renewed: false,
    })
}

/// Releases the owner's claim of that kind. The epoch is kept, so that a later holder cannot be mistaken for this one.
///
/// # Errors
/// Fails if this owner does not hold the claim, reporting who does and since when.
pub fn release(group: &Group, kind: ClaimKind, owner: &str) -> Result<GroupStatus, ClaimRefusal> {
    match own_claim(group, kind, owner) {
        Some(_) => Ok(without_claim(group)),
        None => Err(refusal_for_holder(group).unwrap_or(ClaimRefusal::Free)),
    }
}

/// Whether the claim can expire unless its owner renews it.
pub fn can_expire(group: &Group) -> bool {
    let claim = group.status.claim.as_ref();
    claim.is_some_and(|claim| claim.ttl.is_some() || forgotten::outage_limit(claim).is_some())
}

impl ClaimWatch {
    /// Returns the status without the claim once its epoch and renewal count have been unchanged for the full TTL, or
    /// for its [limit in a write outage](forgotten).
    pub fn expire_if_due(&mut self, group: &Group, monotonic: Duration) -> Option<GroupStatus> {
        let claim = group.status.claim.as_ref()?;
        let key = (group.uid.clone(), claim.epoch, claim.renewals);
        let since = match &self.seen {
            Some((seen, since)) if *seen == key => *since,
            Some(_) | None => {
                (self.seen, self.needed_since) = (Some((key, monotonic)), None);
                monotonic
            }
        };
        self.needed_since = forgotten::is_claim_needed(group).then(|| self.needed_since.unwrap_or(monotonic));
        let has_lasted = |since: Option<Duration>, limit: Option<ConfigDuration>| {
            (since.zip(limit)).is_some_and(|(since, limit)| monotonic.saturating_sub(since) >= limit.get())
        };
        let is_due =
            has_lasted(Some(since), claim.ttl) || has_lasted(self.needed_since, forgotten::outage_limit(claim));
        (is_due && matches!(claim::holder(group), Claim::Other { .. })).then(|| without_claim(group))
    }

    /// Whether a repair's claim annotation has been unchanged for the full TTL, and should be removed.
    pub fn is_annotation_claim_expired(&mut self, group: &Group, monotonic: Duration) -> bool {
        let (Some(text), Some(claim)) = (group.annotation(RECOVERY_CLAIM), ClaimStatus::beside(group)) else {
            self.beside = None;
            return false;
        };
        let since = match &self.beside {
            Some((seen, since)) if seen == text => *since,
            Some(_) | None => {
                self.beside = Some((text.to_owned(), monotonic));
                monotonic
            }
        };
        claim
            .ttl
            .is_some_and(|ttl| monotonic.saturating_sub(since) >= ttl.get())
    }
}

/// Returns the claim if this owner holds it.
fn own_claim<'a>(group: &'a Group, kind: ClaimKind, owner: &str) -> Option<&'a ClaimStatus> {
    let held = matches!(claim::holder(group), Claim::Other { .. });
    let claim = group.status.claim.as_ref().filter(|_| held)?;
    (claim.kind == Some(kind) && claim.holder.as_deref() == Some(owner)).then_some(claim)
}

fn refusal_for_holder(group: &Group) -> Option<ClaimRefusal> {
    let slot = group.status.claim.as_ref();
    match claim::holder(group) {
        Claim::Free => None,
        Claim::Planned { run_id } => Some(ClaimRefusal::Planned {
            run_id,
            phase: group.run().map_or(Phase::Fencing, |run| run.phase),
            since: group.run().and_then(|run| run.claim_time),
        }),
        Claim::Held { run_id } => Some(ClaimRefusal::Held {
            run_id,
            since: claim::active_hold(group).and_then(|standing| standing.since),
        }),
        Claim::Other { kind, holder } => Some(ClaimRefusal::Other {
            kind,
            holder,
            since: slot.and_then(|claim| claim.since),
        }),
    }
}

/// The status with the claim released, regardless of its holder.
pub fn without_claim(group: &Group) -> GroupStatus {
    let claim = ClaimStatus {
        epoch: group.status.claim.as_ref().map(|claim| claim.epoch).unwrap_or_default(),
        ..ClaimStatus::default()
    };
    status_with_claim(group, claim)
}

fn status_with_claim(group: &Group, claim: ClaimStatus) -> GroupStatus {
    GroupStatus {
        claim: Some(claim),
        ..group.status.clone()
    }
}
