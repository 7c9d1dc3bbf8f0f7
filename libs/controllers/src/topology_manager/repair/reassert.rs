//! The re-assert: makes the recorded primary writable again if every other site is read-only and the primary lacks no
//! transaction (PF-HEA-02).

use bloodraven_failover::repair::{self, Named, reassert as rule};
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, Sidecars};
use bloodraven_types::group::GroupStatus;
use bloodraven_types::{EventReason, Group, GroupKey, HolderIdentity, ServerUuid, StepState};

use super::{Blocked, Taken, address, take_with_fallback};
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
) -> Result<Named, Blocked> {
    let group = ctx.store.get(key).await?;
    repair::free_for(&group, owner).map_err(Blocked::Owned)?;
    let named = named(ctx, &group).await?;
    let answers = probe::sites(ctx, &group, &[]).await;
    let server = rule::judge(&group, &named, &answers)?;
    if let Some(site) = group.site(&named.site)
        && let Some(problem) = lease::not_ready(ctx, sidecars, &group, site).await
    {
        return Err(Blocked::Other(problem));
    }
    let before = group.status.reassert.clone();
    let now = ctx.clock.now();
    let taken = take_with_fallback(ctx, &group, owner, &named.site, |status| {
        rule::intended(status, &named, server, now)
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
    ctx.store.emit(&group, EventReason::PrimaryReasserted, &message).await;
    Ok(named)
}

async fn named<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
) -> Result<Named, Blocked> {
    let lease = lease::known(&ctx.store, group).await;
    let lease = lease.map_err(|error| Blocked::Other(error.to_string()))?;
    let named = rule::named(group, lease.as_ref());
    named.ok_or_else(|| Blocked::Other("no site is recorded as the primary any more".to_owned()))
}

async fn make_writable<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    taken: &Taken<'_>,
    named: &Named,
    server: ServerUuid,
    sent: &mut bool,
) -> Result<(), Blocked> {
    let group = taken.read(ctx).await?;
    let locked = address(&group, &named.site)?;
    let mut session = ctx.sessions.checked(&locked).await?;
    session.take_authority().await?;
    let group = taken.read(ctx).await?;
    let except = [&named.site];
    let began = ctx.clock.monotonic();
    let (own, mut answers, lease) = futures::join!(
        session.observe(),
        probe::sites(ctx, &group, &except),
        lease::known(&ctx.store, &group)
    );
    answers.insert(named.site.clone(), Ok(own?));
    let found = rule::judge(&group, named, &answers)?;
    if found != server {
        return Err(Blocked::Other(format!(
            "site \"{}\" is now a different server ({found})",
            named.site
        )));
    }
    // A slow API server may have delayed the probes, so read the claim again right before the write.
    let group = taken.read(ctx).await?;
    if address(&group, &named.site)? != locked {
        return Err(Blocked::Other(format!(
            "the address of site \"{}\" has changed",
            named.site
        )));
    }
    let holder = HolderIdentity::new(named.site.clone(), server);
    let window = lease::give(&ctx.store, &ctx.clock, &group, lease, &holder).await?;
    if let Some(newer) = probe::refresh_if_stale(ctx, &group, &except, began).await {
        answers.extend(newer);
        rule::judge(&group, named, &answers)?;
    }
    window.check(&ctx.clock)?;
    tracing::warn!(group = %group.key, site = %named.site, by = ?named.by, "re-asserting fenced promoted primary");
    *sent = true;
    role::open_for_writes(&mut session, &group.spec).await?;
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
