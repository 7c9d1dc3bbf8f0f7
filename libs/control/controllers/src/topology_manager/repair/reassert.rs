//! The re-assert: makes the recorded primary writable again if every other site is read-only and the primary lacks no
//! transaction (PF-HEA-02).

use bloodraven_group::probe_results::ProbeResults;
use bloodraven_ports::{Clock, GroupStore, Ports, ServerObservation, Sidecars};
use bloodraven_reconcile::repair::{self, IdentifiedPrimary, reassert as rule};
use bloodraven_types::group::GroupStatus;
use bloodraven_types::{EventReason, Group, GroupKey, ServerUuid, StepState};

use super::{Blocked, HeldClaim, take_claim_with_fallback};
use crate::common::step_context::StepContext;
use crate::common::writable::{MakeWritable, Progress};
use crate::common::{lease, probe};

/// Makes the recorded primary writable in a group that has no writable site, and returns that primary.
///
/// The probes are evaluated before the claim is taken, so that a group that cannot be repaired is not written to, and
/// again under the claim and the server's role lock.
///
/// # Errors
/// [`Blocked`] with the reason. The site was not made writable, or the outcome is unknown.
pub async fn reassert<P: Ports, K: Sidecars>(
    ctx: &StepContext<P>,
    sidecars: &K,
    key: &GroupKey,
    owner: &str,
) -> Result<IdentifiedPrimary, Blocked> {
    let group = ctx.store.get(key).await?;
    repair::check_claim_available(&group, owner).map_err(Blocked::Owned)?;
    let named = identify_primary(ctx, &group).await?;
    let answers = probe::probe_sites(ctx, &group, &[]).await;
    let server = rule::check_preconditions(&group, &named, &answers)?;
    if let Some(site) = group.site(&named.site)
        && let Some(problem) = lease::check_lease_readiness(ctx, sidecars, &group, site).await
    {
        return Err(Blocked::Other(problem));
    }
    let before = group.status.reassert.clone();
    let now = ctx.clock.now();
    let taken = take_claim_with_fallback(ctx, &group, owner, &named.site, |status| {
        rule::with_reassert_intent(status, &named, server, now)
    })
    .await?;
    let mut progress = Progress::default();
    let opened = make_writable(ctx, &taken, &named, server, &mut progress).await;
    let applied = opened.is_ok();
    taken
        .release(ctx, |status: &mut GroupStatus| match (applied, progress.is_sent) {
            (true, _) => {
                if let Some(reassert) = &mut status.reassert {
                    reassert.state = StepState::Applied;
                }
            }
            // No statement was sent, so this attempt does not count against the next one.
            (false, false) => status.reassert.clone_from(&before),
            (false, true) => {}
        })
        .await;
    opened?;
    let message = format!("site \"{}\" was left read-only and is writable again", named.site);
    ctx.store
        .emit_event(&group, EventReason::PrimaryReasserted, &message)
        .await;
    Ok(named)
}

async fn identify_primary<P: Ports>(ctx: &StepContext<P>, group: &Group) -> Result<IdentifiedPrimary, Blocked> {
    let lease = lease::read_current(&ctx.store, group).await;
    let lease = lease.map_err(|error| Blocked::Other(error.to_string()))?;
    let named = rule::identify_primary(group, lease.as_ref());
    named.ok_or_else(|| Blocked::Other("no site is recorded as the primary any more".to_owned()))
}

async fn make_writable<P: Ports>(
    ctx: &StepContext<P>,
    taken: &HeldClaim<'_>,
    named: &IdentifiedPrimary,
    server: ServerUuid,
    progress: &mut Progress,
) -> Result<(), Blocked> {
    let mut locked = taken.lock(ctx, &named.site).await?;
    let gate = |group: &Group, own: &ServerObservation, others: &ProbeResults| {
        let mut answers = others.clone();
        answers.insert(named.site.clone(), Ok(own.clone()));
        let found = rule::check_preconditions(group, named, &answers)?;
        if found == server {
            return Ok(());
        }
        Err(Blocked::Other(format!(
            "site \"{}\" is now a different server ({found})",
            named.site
        )))
    };
    let outcome = MakeWritable::default()
        .run(ctx, &mut locked, progress, || taken.read_claimed_group(ctx), gate)
        .await;
    if progress.is_sent {
        tracing::warn!(group = %locked.group.key, site = %named.site, by = ?named.evidence, "re-asserting fenced promoted primary");
    }
    outcome?;
    ctx.release_role_lock(locked.session).await;
    Ok(())
}
