//! The re-assert: the named primary is opened again, when every other site answers read-only and it lacks nothing (PF-HEA-02).

use bloodraven_failover::repair::{self, Named, reassert as rule};
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, Sidecars};
use bloodraven_types::group::GroupStatus;
use bloodraven_types::{EventReason, Group, GroupKey, HolderIdentity, ServerUuid, StepState};

use super::{Blocked, Taken, address, take_anyhow};
use crate::common::lease;
use crate::common::probe;
use crate::common::role;
use crate::common::step_context::StepContext;

/// Opens the named primary of a group without one. Says which server it was.
///
/// The answers are judged before the claim is taken, so that a group which cannot be helped is not written to, and once more
/// under the claim and the server's authority lock.
///
/// # Errors
/// Says what is in the way; nothing was opened then, or that is not known.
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
    let taken = take_anyhow(ctx, &group, owner, &named.site, |status| {
        rule::intended(status, &named, server, now)
    })
    .await?;
    let mut sent = false;
    let opened = open(ctx, &taken, &named, server, &mut sent).await;
    let applied = opened.is_ok();
    taken
        .release(ctx, |status: &mut GroupStatus| match (applied, sent) {
            (true, _) => {
                if let Some(reassert) = &mut status.reassert {
                    reassert.state = StepState::Applied;
                }
            }
            // Nothing was opened, so nothing counts against the next try.
            (false, false) => status.reassert.clone_from(&before),
            (false, true) => {}
        })
        .await;
    opened?;
    let message = format!("site \"{}\" was left read-only and takes writes again", named.site);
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
    named.ok_or_else(|| Blocked::Other("nothing names the primary any more".to_owned()))
}

async fn open<D: Database, S: GroupStore, C: Clock>(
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
            "site \"{}\" is server {found} by now",
            named.site
        )));
    }
    // A silent API server may have held the answers up: the claim is read again right before the write.
    let group = taken.read(ctx).await?;
    if address(&group, &named.site)? != locked {
        return Err(Blocked::Other(format!(
            "site \"{}\" has another address by now",
            named.site
        )));
    }
    let holder = HolderIdentity::new(named.site.clone(), server);
    let window = lease::give((&ctx.store, &ctx.clock), &group, lease, &holder)
        .await
        .map_err(Blocked::Other)?;
    if let Some(newer) = probe::refreshed(ctx, &group, &except, began).await {
        answers.extend(newer);
        rule::judge(&group, named, &answers)?;
    }
    window.check(&ctx.clock).map_err(Blocked::Other)?;
    tracing::warn!(group = %group.key, site = %named.site, by = ?named.by, "re-asserting fenced promoted primary");
    *sent = true;
    role::open_for_writes(&mut session, &group.spec).await?;
    let opened = session.observe().await?;
    if opened.server_uuid != server || !opened.serves_writes() {
        let detail = format!(
            "site \"{}\" does not read writable right after it was opened",
            named.site
        );
        return Err(Blocked::Other(detail));
    }
    ctx.give_back(session).await;
    Ok(())
}
