//! Repairs outside failovers: fencing a site that must not be writable, and making a primary that was left fenced
//! writable again.
//!
//! ```text
//! probe ─► claim (conditional write) ─► role lock ─► recheck claim ─► probe ─► statement ─► confirm ─► release
//! ```
//!
//! The evidence that triggered a repair is not trusted: everything is read again under the claim and the role lock.

mod fence;
pub(super) mod maintenance;
pub(super) mod reader_locks;
mod reassert;
pub mod reclone;
pub(super) mod repairer;
mod replicas;
pub mod schedule;
pub(super) mod standby;
pub(super) mod stopped_members;

use bloodraven_group::claimant::{self, ClaimRefusal, Claimant};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_ports::{Authority, Clock, DatabaseError, GroupStore, Locked, Ports, ServerAddress, StoreError};
use bloodraven_reconcile::repair;
use bloodraven_reconcile::repair::reassert::ReassertObstacle;
use bloodraven_reconcile::repair::reclone::DataLoss;
use bloodraven_types::annotation::RECOVERY_CLAIM;
use bloodraven_types::group::{ClaimKind, ClaimStatus, GroupStatus};
use bloodraven_types::{ConfigDuration, Epoch, Group, GroupKey, SiteName};
pub use fence::{FenceResult, fence_foreign, fence_second_writer};
pub use reassert::reassert;

use crate::common::lease::GrantError;
use crate::common::role_lock::LockedSession;
use crate::common::step_context::StepContext;
use crate::common::writable::NotWritable;

/// How long the claim lasts if the process that took it dies. Far longer than any repair step.
const CLAIM_TTL: ConfigDuration = ConfigDuration::seconds(30);
/// How many times a release is attempted when it conflicts with other writers.
const RELEASE_ATTEMPTS: usize = 8;

/// Why a repair was not made. The repair is retried later.
#[derive(Debug, thiserror::Error)]
pub enum Blocked {
    /// Another controller or run holds the claim.
    #[error("{0:?} owns the sites")]
    Owned(Claim),
    /// The claim could not be taken.
    #[error(transparent)]
    Claim(#[from] ClaimRefusal),
    /// The live probes do not allow the repair.
    #[error(transparent)]
    Evidence(#[from] ReassertObstacle),
    /// A reclone would lose data.
    #[error(transparent)]
    DataLoss(#[from] DataLoss),
    /// A server operation failed.
    #[error(transparent)]
    Server(#[from] DatabaseError),
    /// The group could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Any other reason.
    #[error("{0}")]
    Other(String),
}

impl From<GrantError> for Blocked {
    fn from(error: GrantError) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<NotWritable<Self, Self>> for Blocked {
    fn from(error: NotWritable<Self, Self>) -> Self {
        match error {
            NotWritable::Claim(blocked) | NotWritable::Gate(blocked) => blocked,
            NotWritable::Guard(detail) | NotWritable::Changed(detail) => Self::Other(detail),
            NotWritable::Lease(error) => error.into(),
            NotWritable::Server(error) => error.into(),
        }
    }
}

/// The group's claim, held by this owner for one site.
struct HeldClaim<'a> {
    key: &'a GroupKey,
    owner: &'a str,
    epoch: Epoch,
    /// Whether the claim is stored in an annotation because the status could not be written.
    in_annotation: bool,
}

/// The administrative address of a site.
fn address(group: &Group, site: &SiteName) -> Result<ServerAddress, Blocked> {
    let found = group.site(site).map(|site| ServerAddress::administrative(group, site));
    found.ok_or_else(|| Blocked::Other(format!("site \"{site}\" is not in spec.sites")))
}

/// Takes the claim for a site, and applies `change` to the status in the same write.
async fn take_claim<'a, P: Ports>(
    ctx: &StepContext<P>,
    group: &'a Group,
    owner: &'a str,
    site: &SiteName,
    change: impl FnOnce(GroupStatus) -> GroupStatus,
) -> Result<HeldClaim<'a>, Blocked> {
    repair::check_claim_available(group, owner).map_err(Blocked::Owned)?;
    let claimant = Claimant {
        kind: ClaimKind::Recovery,
        owner: owner.to_owned(),
        site: Some(site.clone()),
        ttl: Some(CLAIM_TTL),
    };
    let taken = claimant::take(group, &claimant, ctx.clock.now())?;
    let committed = ctx.store.write_status(group, &change(taken.status)).await?;
    Ok(HeldClaim {
        key: &group.key,
        owner,
        epoch: committed.epoch(),
        in_annotation: false,
    })
}

/// Takes the claim as `take` does, or in an annotation if the status cannot be written. A webhook that rejects every
/// status write, and so has just ended a run, must not keep that run's source read-only. Like any claim, the annotation
/// write is conditional on the object's version, and a status write still in flight cannot commit after it.
async fn take_claim_with_fallback<'a, P: Ports>(
    ctx: &StepContext<P>,
    group: &'a Group,
    owner: &'a str,
    site: &SiteName,
    change: impl FnOnce(GroupStatus) -> GroupStatus,
) -> Result<HeldClaim<'a>, Blocked> {
    let left = ClaimStatus::beside(group).filter(|claim| claim.holder.as_deref() == Some(owner));
    if left.is_none() {
        match take_claim(ctx, group, owner, site, change).await {
            Err(Blocked::Store(error @ (StoreError::Refused { .. } | StoreError::Ambiguous { .. }))) => {
                tracing::warn!(group = %group.key, %error, "cannot write the status; storing the repair's claim in an annotation");
            }
            taken => return taken,
        }
    }
    let now = ctx.store.get(&group.key).await?;
    repair::check_claim_available(&now, owner).map_err(Blocked::Owned)?;
    let own = |claim: &ClaimStatus| claim.kind == Some(ClaimKind::Recovery) && claim.holder.as_deref() == Some(owner);
    if now.status.claim.as_ref().is_some_and(own) {
        // The status write succeeded after all.
        return Ok(HeldClaim {
            key: &group.key,
            owner,
            epoch: now.epoch(),
            in_annotation: false,
        });
    }
    let claim = ClaimStatus {
        epoch: now.epoch(),
        kind: Some(ClaimKind::Recovery),
        holder: Some(owner.to_owned()),
        since: Some(ctx.clock.now().whole_seconds()),
        site: Some(site.clone()),
        ttl: Some(CLAIM_TTL),
        renewals: 0,
    };
    let text = claim
        .to_annotation()
        .map_err(|error| Blocked::Other(error.to_string()))?;
    let changes = [(RECOVERY_CLAIM.to_owned(), Some(text))].into_iter().collect();
    let committed = ctx.store.write_annotations(&now, &changes).await?;
    Ok(HeldClaim {
        key: &group.key,
        owner,
        epoch: committed.epoch(),
        in_annotation: true,
    })
}

impl HeldClaim<'_> {
    /// The authority that lasts while this owner holds the claim in this epoch.
    fn authority<'a, P: Ports>(&'a self, ctx: &'a StepContext<P>) -> impl Authority<Error = Blocked> + 'a {
        let own = Claim::Other {
            kind: ClaimKind::Recovery,
            holder: self.owner.to_owned(),
        };
        ctx.authority(self.key, move |group| {
            let holder = claim::holder(group);
            (holder == own && group.epoch() == self.epoch)
                .then_some(())
                .ok_or(Blocked::Owned(holder))
        })
    }

    async fn read_claimed_group<P: Ports>(&self, ctx: &StepContext<P>) -> Result<Group, Blocked> {
        self.authority(ctx).confirm().await
    }

    /// Takes a site's role lock. The claim is read before that too, because taking the lock kills its holder.
    async fn lock<P: Ports>(&self, ctx: &StepContext<P>, site: &SiteName) -> Result<LockedSession<P>, Blocked> {
        let address = address(&self.read_claimed_group(ctx).await?, site)?;
        let session = ctx.sessions.take_verified(&address).await?;
        let (session, group) = Locked::acquire(session, &self.authority(ctx)).await?;
        Ok(LockedSession { session, group })
    }

    /// Releases the claim, and applies `change` to the status in the same write. A claim that cannot be released
    /// expires.
    async fn release<P: Ports>(self, ctx: &StepContext<P>, change: impl Fn(&mut GroupStatus)) {
        for _ in 0..RELEASE_ATTEMPTS {
            let group = match self.read_claimed_group(ctx).await {
                Ok(group) => group,
                Err(Blocked::Owned(_)) => return,
                Err(error) => {
                    tracing::debug!(group = %self.key, %error, "could not release the claim yet");
                    continue;
                }
            };
            if self.in_annotation {
                let gone = [(RECOVERY_CLAIM.to_owned(), None)].into_iter().collect();
                match ctx.store.write_annotations(&group, &gone).await {
                    Ok(_) => return,
                    Err(error) => tracing::debug!(group = %self.key, %error, "could not release the claim yet"),
                }
                continue;
            }
            let Ok(mut status) = claimant::release(&group, ClaimKind::Recovery, self.owner) else {
                return;
            };
            change(&mut status);
            match ctx.store.write_status(&group, &status).await {
                Ok(_) => return,
                Err(error) => tracing::debug!(group = %self.key, %error, "could not release the claim yet"),
            }
        }
        tracing::warn!(group = %self.key, "could not release the repair's claim; it will expire automatically");
    }
}
