//! The re-assert: makes the recorded primary writable again if every other site is read-only and the primary lacks no
//! transaction (PF-HEA-02).

use bloodraven_failover::repair::{self, IdentifiedPrimary, reassert as rule};
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, Sidecars};
use bloodraven_types::group::GroupStatus;
use bloodraven_types::{EventReason, Group, GroupKey, HolderIdentity, ServerUuid, StepState};

use super::{Blocked, HeldClaim, address, take_claim_with_fallback};
use crate::common::lease;
use crate::common::probe;
use crate::common::role;
use crate::common::step_context::StepContext;

/// Makes the recorded primary writable in a group that has no writable site, and returns that primary.
///
/// The probes are evaluated before the claim is taken, so that a group that cannot be repaired is not written to, and
/// again under the claim and the server's role lock.
///
/// # Errors
/// [`Blocked`] with the reason. The site was not made writable, or the outcome is unknown.
pub async fn reassert<D: Database, S: GroupStore, C: Clock, P: Sidecars>(
    ctx: &StepContext<D, S, C>,
    sidecars: &P,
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
    let mut sent = false;
    let opened = make_writable(ctx, &taken, &named, server, &mut sent).await;
    let applied = opened.is_ok();
    taken
        .release(ctx, |status: &mut GroupStatus| match (applied, sent) {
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

async fn identify_primary<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
) -> Result<IdentifiedPrimary, Blocked> {
    let lease = lease::read_current(&ctx.store, group).await;
    let lease = lease.map_err(|error| Blocked::Other(error.to_string()))?;
    let named = rule::identify_primary(group, lease.as_ref());
    named.ok_or_else(|| Blocked::Other("no site is recorded as the primary any more".to_owned()))
}

async fn make_writable<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    taken: &HeldClaim<'_>,
    named: &IdentifiedPrimary,
    server: ServerUuid,
    sent: &mut bool,
) -> Result<(), Blocked> {
    let group = taken.read_claimed_group(ctx).await?;
    let locked = address(&group, &named.site)?;
    let mut session = ctx.sessions.take_verified(&locked).await?;
    session.acquire_role_lock().await?;
    let group = taken.read_claimed_group(ctx).await?;
    let except = [&named.site];
    let began = ctx.clock.monotonic();
    let (own, mut answers, lease) = futures::join!(
        session.observe(),
        probe::probe_sites(ctx, &group, &except),
        lease::read_current(&ctx.store, &group)
    );
    answers.insert(named.site.clone(), Ok(own?));
    let found = rule::check_preconditions(&group, named, &answers)?;
    if found != server {
        return Err(Blocked::Other(format!(
            "site \"{}\" is now a different server ({found})",
            named.site
        )));
    }
    // A slow API server may have delayed the probes, so read the claim again right before the write.
    let group = taken.read_claimed_group(ctx).await?;
    if address(&group, &named.site)? != locked {
        return Err(Blocked::Other(format!(
            "the address of site \"{}\" has changed",
            named.site
        )));
    }
    let holder = HolderIdentity::new(named.site.clone(), server);
    let window = lease::grant_to_server(&ctx.store, &ctx.clock, &group, lease, &holder).await?;
    if let Some(newer) = probe::refresh_if_stale(ctx, &group, &except, began).await {
        answers.extend(newer);
        rule::check_preconditions(&group, named, &answers)?;
    }
    window.check(&ctx.clock)?;
    tracing::warn!(group = %group.key, site = %named.site, by = ?named.evidence, "re-asserting fenced promoted primary");
    *sent = true;
    role::make_writable(&mut session, &group.spec).await?;
    let opened = session.observe().await?;
    if opened.server_uuid != server || !opened.serves_writes() {
        let detail = format!(
            "site \"{}\" does not report being writable right after read-only mode was turned off",
            named.site
        );
        return Err(Blocked::Other(detail));
    }
    ctx.release_role_lock(session).await;
    Ok(())
}
