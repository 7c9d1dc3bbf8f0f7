//! Taking, renewing and releasing the claim for an actor that is no planned failover (PF-CLM-01).
//!
//! Each function makes a whole next status out of one read of the object. The write is conditioned on that read's version,
//! so of two actors that take the slot at the same moment one finds that it has changed.

use std::time::Duration;

use bloodraven_types::annotation::RECOVERY_CLAIM;
use bloodraven_types::group::{ClaimKind, ClaimStatus, GroupStatus};
use bloodraven_types::{ConfigDuration, Epoch, Group, ObjectUid, Phase, RunId, SiteName, Timestamp};

use crate::claim::{self, Claim};
use crate::hold;
use crate::planned::legacy;

/// Who asks for the claim, and for what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claimant {
    /// What it is for.
    pub kind: ClaimKind,
    /// Who asks: the same owner renews and releases.
    pub owner: String,
    /// The one site that it is about, when it is about one.
    pub site: Option<SiteName>,
    /// How long it stands without a renewal; without one until it is released.
    pub ttl: Option<ConfigDuration>,
}

/// What a taking came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taken {
    /// The status to write.
    pub status: GroupStatus,
    /// Whether the owner held it already.
    pub renewed: bool,
}

/// Watches a claim on one monotonic clock, and so knows when it was not renewed in time (report B42). A process that starts
/// counts the whole time again.
#[derive(Clone, Debug, Default)]
pub struct ClaimWatch {
    seen: Option<((ObjectUid, Epoch, u64), Duration)>,
    /// The same of a repair's claim beside the status, by its text.
    beside: Option<(String, Duration)>,
}

/// Why the claim is not to be had, or not to be released.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimRefusal {
    /// A planned failover owns the sites.
    #[error("planned failover {run_id} holds the claim since {} (phase {phase})", when(*.since))]
    Planned {
        /// The run.
        run_id: RunId,
        /// Where it stands.
        phase: Phase,
        /// Since when.
        since: Option<Timestamp>,
    },
    /// An automation hold stands.
    #[error(
        "{} (since {}); resolve it and acknowledge it first",
        claim::described(*.run_id),
        when(*.since)
    )]
    Held {
        /// The run; none when only the condition holds.
        run_id: Option<RunId>,
        /// Since when.
        since: Option<Timestamp>,
    },
    /// Another actor holds it.
    #[error("{holder} holds the claim for {kind} since {}", when(*.since))]
    Other {
        /// What for.
        kind: ClaimKind,
        /// Who.
        holder: String,
        /// Since when.
        since: Option<Timestamp>,
    },
    /// A deployment holds the group, and this kind honours that.
    #[error("{kind} waits for deployments: {detail}")]
    Deployment {
        /// What was asked for.
        kind: ClaimKind,
        /// The holds.
        detail: String,
    },
    /// The status holds a run that this version did not write, so that it is not known who owns the sites.
    #[error("status.plannedFailover holds a block that this version did not write; remove it first")]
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

fn when(time: Option<Timestamp>) -> String {
    time.map_or_else(|| "an unknown time".to_owned(), |time| time.to_string())
}

/// Takes the claim, or renews it for who holds it already. Each taking makes the epoch one greater, a renewal does not.
///
/// `group` carries the deployment holds that stand, listed after the object was read.
///
/// # Errors
/// Says who holds it and since when.
pub fn take(group: &Group, claimant: &Claimant, now: Timestamp) -> Result<Taken, ClaimRefusal> {
    if let Some(site) = claimant.site.as_ref().filter(|site| group.site(site).is_none()) {
        return Err(ClaimRefusal::UnknownSite { site: site.clone() });
    }
    if let Some(own) = own(group, claimant.kind, &claimant.owner) {
        let claim = ClaimStatus {
            site: claimant.site.clone().or_else(|| own.site.clone()),
            ttl: claimant.ttl.or(own.ttl),
            renewals: own.renewals.saturating_add(1),
            ..own.clone()
        };
        return Ok(Taken {
            status: with(group, claim),
            renewed: true,
        });
    }
    if legacy::is_live(group) {
        return Err(ClaimRefusal::LegacyRun);
    }
    if let Some(refused) = holder(group) {
        return Err(refused);
    }
    if claimant.kind.honours_holds()
        && let Some(holding) = hold::holding(group)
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
    Ok(Taken {
        status: with(group, claim),
        renewed: false,
    })
}

/// Releases the owner's claim of that kind. The epoch stays, so that no later holder can be taken for this one.
///
/// # Errors
/// When it is not this owner's: says whose it is and since when.
pub fn release(group: &Group, kind: ClaimKind, owner: &str) -> Result<GroupStatus, ClaimRefusal> {
    match own(group, kind, owner) {
        Some(own) => Ok(with(group, spent(own.epoch))),
        None => Err(holder(group).unwrap_or(ClaimRefusal::Free)),
    }
}

/// Ends a claim that was not renewed for its whole `ttl`: the status writer, which watched it, says which taking and which renewal it saw
/// last. Nothing when the claim is another one by now, or was renewed.
pub fn lapse(group: &Group, epoch: Epoch, renewals: u64) -> Option<GroupStatus> {
    let claim = group.status.claim.as_ref()?;
    let same = claim.epoch == epoch && claim.renewals == renewals && claim.ttl.is_some();
    let other = matches!(claim::holder(group), Claim::Other { .. });
    (same && other).then(|| with(group, spent(epoch)))
}

/// Whether the claim is one that ends by itself when its owner does not renew it.
pub fn may_lapse(group: &Group) -> bool {
    group.status.claim.as_ref().is_some_and(|claim| claim.ttl.is_some())
}

impl ClaimWatch {
    /// The status without the claim, once the same renewal of the same taking was watched for its whole time to live.
    pub fn lapsed(&mut self, group: &Group, monotonic: Duration) -> Option<GroupStatus> {
        let claim = group.status.claim.as_ref()?;
        let key = (group.uid.clone(), claim.epoch, claim.renewals);
        let since = match &self.seen {
            Some((seen, since)) if *seen == key => *since,
            Some(_) | None => {
                self.seen = Some((key, monotonic));
                monotonic
            }
        };
        let over = monotonic.saturating_sub(since) >= claim.ttl?.get();
        over.then(|| lapse(group, claim.epoch, claim.renewals)).flatten()
    }

    /// Whether a repair's claim beside the status was watched for its whole time to live: then its annotation is to go.
    pub fn lapsed_beside(&mut self, group: &Group, monotonic: Duration) -> bool {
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

/// The claim as this owner holds it.
fn own<'a>(group: &'a Group, kind: ClaimKind, owner: &str) -> Option<&'a ClaimStatus> {
    let held = matches!(claim::holder(group), Claim::Other { .. });
    let claim = group.status.claim.as_ref().filter(|_| held)?;
    (claim.kind == Some(kind) && claim.holder.as_deref() == Some(owner)).then_some(claim)
}

fn holder(group: &Group) -> Option<ClaimRefusal> {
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
            since: claim::standing(group).and_then(|standing| standing.since),
        }),
        Claim::Other { kind, holder } => Some(ClaimRefusal::Other {
            kind,
            holder,
            since: slot.and_then(|claim| claim.since),
        }),
    }
}

fn spent(epoch: Epoch) -> ClaimStatus {
    ClaimStatus {
        epoch,
        ..ClaimStatus::default()
    }
}

fn with(group: &Group, claim: ClaimStatus) -> GroupStatus {
    GroupStatus {
        claim: Some(claim),
        ..group.status.clone()
    }
}
