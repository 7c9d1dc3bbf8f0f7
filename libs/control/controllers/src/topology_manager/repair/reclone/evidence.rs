//! Reads the evidence that a reclone loses no data: the sites' tables, and what the other replicas have received.

use std::time::Duration;

use bloodraven_group::gtids;
use bloodraven_ports::{Clock, DatabaseSession, Ports};
use bloodraven_reconcile::repair::reclone as rule;
use bloodraven_reconcile::repair::reclone::Inventories;
use bloodraven_types::inspection::TableInventory;
use bloodraven_types::{Group, SiteName};

use crate::common::probe;
use crate::common::step_context::StepContext;
use crate::topology_manager::repair::{Blocked, address};

/// How long another replica may take to receive the recipient's transactions.
const SECOND_COPY_TIMEOUT: Duration = Duration::from_secs(2);
const SECOND_COPY_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn read_tables<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
) -> Result<TableInventory, Blocked> {
    // A global privilege takes effect only in sessions that begin after it was granted.
    let mut session = ctx.sessions.open(&address(group, site)?).await?;
    Ok(session.table_inventory().await?)
}

/// The tables of the primary, the recipient and the possible donors. A donor that cannot list them is left out.
pub(super) async fn read_inventories<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    recipient: &SiteName,
) -> Result<Inventories, Blocked> {
    let mut inventories = Inventories::new();
    for site in group.status.active_site.iter().chain([recipient]) {
        inventories.insert(site.clone(), read_tables(ctx, group, site).await?);
    }
    for site in &group.spec.sites {
        if !inventories.contains_key(&site.name)
            && rule::may_donate(group, &site.name)
            && let Ok(tables) = read_tables(ctx, group, &site.name).await
        {
            inventories.insert(site.name.clone(), tables);
        }
    }
    Ok(inventories)
}

/// Waits until another replica has received everything that the recipient has now.
pub(super) async fn await_second_copy<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    recipient: &SiteName,
) -> Result<(), Blocked> {
    let mut session = ctx.sessions.take_verified(&address(group, recipient)?).await?;
    let held = gtids::executed_or_received(&session.observe().await?)
        .ok_or_else(|| Blocked::Other(format!("cannot parse the GTID sets of site \"{recipient}\"")))?;
    ctx.sessions.put(session);
    let deadline = ctx.clock.monotonic() + SECOND_COPY_TIMEOUT;
    loop {
        let answers = probe::probe_sites(ctx, group, &[recipient]).await;
        let checked = rule::check_second_copy(group, recipient, &held, &answers);
        if checked.is_ok() || ctx.clock.monotonic() >= deadline {
            return Ok(checked?);
        }
        ctx.clock.sleep(SECOND_COPY_POLL_INTERVAL).await;
    }
}
