//! Setting right what was seen beside failovers: fencing a writer that must not be, and opening a primary that was left fenced.
//!
//! ```text
//! wanted ─► live look ─► claim (conditioned write) ─► authority lock ─► claim again ─► live look ─► statement ─► read back ─► release
//! ```
//!
//! Nothing is taken for granted of what made it wanted: under the claim and the lock everything is read again.

mod fence;
mod reassert;
pub mod reclone;
pub mod schedule;

use bloodraven_failover::claim::{self, Claim};
use bloodraven_failover::claimant::{self, ClaimRefusal, Claimant};
use bloodraven_failover::repair::{self, reassert::NotNow};
use bloodraven_ports::{Clock, Database, DatabaseError, GroupStore, ServerAddress, StoreError};
use bloodraven_types::annotation::RECOVERY_CLAIM;
use bloodraven_types::group::{ClaimKind, ClaimStatus, GroupStatus};
use bloodraven_types::{ConfigDuration, Epoch, Group, GroupKey, SiteName};

pub use fence::{SessionsEnded, fence_foreign, fence_second_writer};
pub use reassert::reassert;

use crate::common::step_context::StepContext;

/// How long the claim stands when the process that took it is gone: far longer than any of these steps.
const TTL: ConfigDuration = ConfigDuration::seconds(30);
/// How often a release that meets other writers is tried.
const RELEASES: usize = 8;

/// Why nothing was done. It is looked at again.
#[derive(Debug, thiserror::Error)]
pub enum Blocked {
    /// Another program or run owns the sites.
    #[error("{0:?} owns the sites")]
    Owned(Claim),
    /// The claim is not to be had.
    #[error(transparent)]
    Claim(#[from] ClaimRefusal),
    /// The live answers do not allow it.
    #[error(transparent)]
    Evidence(#[from] NotNow),
    /// A server did not do it.
    #[error(transparent)]
    Server(#[from] DatabaseError),
    /// The record could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Anything else, in words.
    #[error("{0}")]
    Other(String),
}

/// The group's one slot, taken by this owner for one site.
struct Taken<'a> {
    key: &'a GroupKey,
    owner: &'a str,
    epoch: Epoch,
    /// Whether it is an annotation, since the status could not be written.
    beside: bool,
}

/// Where the controllers reach a site of the group.
fn address(group: &Group, site: &SiteName) -> Result<ServerAddress, Blocked> {
    let found = group.site(site).map(ServerAddress::administrative);
    found.ok_or_else(|| Blocked::Other(format!("site \"{site}\" is not in spec.sites")))
}

/// Takes the claim for a site; what `change` makes of the status is in the same write.
async fn take<'a, D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &'a Group,
    owner: &'a str,
    site: &SiteName,
    change: impl FnOnce(GroupStatus) -> GroupStatus,
) -> Result<Taken<'a>, Blocked> {
    repair::free_for(group, owner).map_err(Blocked::Owned)?;
    let claimant = Claimant {
        kind: ClaimKind::Recovery,
        owner: owner.to_owned(),
        site: Some(site.clone()),
        ttl: Some(TTL),
    };
    let taken = claimant::take(group, &claimant, ctx.clock.now())?;
    let committed = ctx.store.write_status(group, &change(taken.status)).await?;
    Ok(Taken {
        key: &group.key,
        owner,
        epoch: committed.epoch(),
        beside: false,
    })
}

/// Takes the claim as [`take`] does, or beside the status when that cannot be written: a webhook that refuses every status write, which a
/// run has just ended without, is not to keep its source read-only. The annotation is conditioned on the object's version like any
/// claim, and a status write that is still on its way can no longer commit once it is there.
async fn take_anyhow<'a, D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &'a Group,
    owner: &'a str,
    site: &SiteName,
    change: impl FnOnce(GroupStatus) -> GroupStatus,
) -> Result<Taken<'a>, Blocked> {
    let left = ClaimStatus::beside(group).filter(|claim| claim.holder.as_deref() == Some(owner));
    if left.is_none() {
        match take(ctx, group, owner, site, change).await {
            Err(Blocked::Store(error @ (StoreError::Refused { .. } | StoreError::Ambiguous { .. }))) => {
                tracing::warn!(group = %group.key, %error, "the status cannot be written; the claim of a repair is put beside it");
            }
            taken => return taken,
        }
    }
    let now = ctx.store.get(&group.key).await?;
    repair::free_for(&now, owner).map_err(Blocked::Owned)?;
    let own = |claim: &ClaimStatus| claim.kind == Some(ClaimKind::Recovery) && claim.holder.as_deref() == Some(owner);
    if now.status.claim.as_ref().is_some_and(own) {
        // The write was carried out after all.
        return Ok(Taken {
            key: &group.key,
            owner,
            epoch: now.epoch(),
            beside: false,
        });
    }
    let claim = ClaimStatus {
        epoch: now.epoch(),
        kind: Some(ClaimKind::Recovery),
        holder: Some(owner.to_owned()),
        since: Some(ctx.clock.now().whole_seconds()),
        site: Some(site.clone()),
        ttl: Some(TTL),
        renewals: 0,
    };
    let text = claim
        .to_annotation()
        .map_err(|error| Blocked::Other(error.to_string()))?;
    let changes = [(RECOVERY_CLAIM.to_owned(), Some(text))].into_iter().collect();
    let committed = ctx.store.write_annotations(&now, &changes).await?;
    Ok(Taken {
        key: &group.key,
        owner,
        epoch: committed.epoch(),
        beside: true,
    })
}

impl Taken<'_> {
    /// The group as it is now, if the claim is still this very taking.
    async fn read<D: Database, S: GroupStore, C: Clock>(&self, ctx: &StepContext<D, S, C>) -> Result<Group, Blocked> {
        let group = ctx.store.get(self.key).await?;
        if self.is_of(&group) {
            Ok(group)
        } else {
            Err(Blocked::Owned(claim::holder(&group)))
        }
    }

    fn is_of(&self, group: &Group) -> bool {
        let own = Claim::Other {
            kind: ClaimKind::Recovery,
            holder: self.owner.to_owned(),
        };
        claim::holder(group) == own && group.epoch() == self.epoch
    }

    /// Gives the claim back, with what `change` makes of the status in the same write. A claim that could not be given back lapses.
    async fn release<D: Database, S: GroupStore, C: Clock>(
        self,
        ctx: &StepContext<D, S, C>,
        change: impl Fn(&mut GroupStatus),
    ) {
        for _ in 0..RELEASES {
            let group = match self.read(ctx).await {
                Ok(group) => group,
                Err(Blocked::Owned(_)) => return,
                Err(error) => {
                    tracing::debug!(group = %self.key, %error, "the claim is not given back yet");
                    continue;
                }
            };
            if self.beside {
                let gone = [(RECOVERY_CLAIM.to_owned(), None)].into_iter().collect();
                match ctx.store.write_annotations(&group, &gone).await {
                    Ok(_) => return,
                    Err(error) => tracing::debug!(group = %self.key, %error, "the claim is not given back yet"),
                }
                continue;
            }
            let Ok(mut status) = claimant::release(&group, ClaimKind::Recovery, self.owner) else {
                return;
            };
            change(&mut status);
            match ctx.store.write_status(&group, &status).await {
                Ok(_) => return,
                Err(error) => tracing::debug!(group = %self.key, %error, "the claim is not given back yet"),
            }
        }
        tracing::warn!(group = %self.key, "the claim of a repair could not be given back; it lapses by itself");
    }
}
