//! Finds the reasons why a clone would fail, while the sites still have their data.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bloodraven_archive::Plan;
use bloodraven_failover::fitness::{self, code};
use bloodraven_failover::repair::reclone::check_droppable;
use bloodraven_failover::restore;
use bloodraven_ports::DatabaseSession as _;
use bloodraven_types::SiteName;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::latest::Group;
use tokio::time::{Instant, sleep};

use super::donor::Donor;
use super::site::{Site, with_pause_advice};
use super::{claim, record};
use crate::scratch::FILE_SETTINGS;
use crate::task::Task;

/// How long another clone may take to stop.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a session with each site that takes part.
pub(super) async fn check_sites<'a>(task: &'a Task, group: &Group, plan: &Plan) -> Result<Vec<Site<'a>>> {
    if let Some(problem) = group.problems.iter().find(|problem| !problem.is_about_publication()) {
        bail!("the group is invalid: {problem}");
    }
    record::choose_primary(group)?;
    let mut sites = Site::open_all(task, group).await?;
    for site in sites
        .iter_mut()
        .filter(|site| !site.executed.contains_gtid(task.uuid, None, 1))
    {
        let checked = check_site(site, plan).await;
        checked.map_err(|error| with_pause_advice(group, site.name(), &error))?;
    }
    if sites.iter().any(|site| site.seen.serves_writes()) && restore::unfinished(group).is_none() {
        check_fence_is_reversible(group)?;
    }
    Ok(sites)
}

/// A primary that lacks another site's transactions is not re-asserted. If the restore ended after its fence, only an
/// emergency failover would bring a writer back, and that needs the write lease.
fn check_fence_is_reversible(group: &Group) -> Result<()> {
    let is_errant =
        |site: &&SiteStatus| site.divergent_gtid.is_some() && !fitness::has_problem(&site.problems, code::NOT_RESTORED);
    match group.status.sites.iter().find(is_errant) {
        Some(site) if !group.spec.write_lease.enabled => bail!(
            "\"{}\" has errant transactions and the group has no write lease, so a restore that fails would leave the primary \
             read-only; reclone that site, or accept this by setting super_read_only = ON on the primary first",
            site.name
        ),
        Some(_) | None => Ok(()),
    }
}

async fn check_site(site: &mut Site<'_>, plan: &Plan) -> Result<()> {
    let progress = site.session.clone_progress().await?;
    progress.context("the clone plugin is not loaded; run `kubectl bloodraven prepare`")?;
    let grants = site.session.read_grants().await?.unwrap_or_default().join(" ");
    ensure!(
        grants.contains("CLONE_ADMIN") || grants.contains("ALL PRIVILEGES ON *.*"),
        "the controllers' account lacks CLONE_ADMIN; run `kubectl bloodraven prepare`"
    );
    // With another `lower_case_table_names`, the clone would succeed and the server would not start.
    for (name, found) in site.read_variables(&FILE_SETTINGS).await? {
        if let Some(wanted) = plan.backup.settings.get(name).filter(|wanted| **wanted != found) {
            bail!("it has {name}={found}; initialize it with {name}={wanted}, as in the backup");
        }
    }
    Ok(check_droppable(&site.session.table_inventory().await?)?)
}

/// A guard would fence the primary of a group that has no sidecars.
pub(super) async fn needs_guard(group: &Group, sites: &mut [Site<'_>]) -> Result<bool> {
    let mut is_needed = group.spec.write_lease.enabled;
    for site in sites {
        is_needed |= site.session.read_guard_state().await?.event_enabled;
    }
    Ok(is_needed)
}

/// Has each site begin a clone that stores nothing. Returns the sites that are busy with another clone.
pub(super) async fn rehearse(task: &Task, donor: &mut Donor) -> Result<Vec<SiteName>> {
    task.progress
        .begin("Rehearsing", "checking that every site can clone the copy");
    let mut busy = Vec::new();
    for site in Site::open_all(task, &task.clients.group().await?).await? {
        if !site.rehearse(donor).await? {
            busy.push(site.name().clone());
        }
    }
    Ok(busy)
}

/// A backup stops when it sees the claim, and a fence stops a reclone.
pub(super) async fn rehearse_busy(task: &Task, donor: &mut Donor, busy: &[SiteName]) -> Result<()> {
    let mut sites = Site::open_all(task, &claim::read(task).await?).await?;
    for site in sites.iter_mut().filter(|site| site.seen.clone_session.is_some()) {
        site.fence().await?;
    }
    let deadline = Instant::now() + BUSY_TIMEOUT;
    for site in sites.iter().filter(|site| busy.contains(site.name())) {
        while !site.rehearse(donor).await? {
            ensure!(
                Instant::now() < deadline,
                "\"{}\" takes part in another clone; retry when that is complete",
                site.name()
            );
            sleep(Duration::from_secs(1)).await;
        }
    }
    Ok(())
}
