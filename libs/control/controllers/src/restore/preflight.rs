//! Finds the reasons why a clone would fail, while the sites still have their data.

use std::time::Duration;

use bloodraven_group::{primary, restore};
use bloodraven_ports::{Clock as _, DatabaseSession as _};
use bloodraven_reconcile::repair::reclone::check_recipient;
use bloodraven_reconcile::restore::record;
use bloodraven_types::{Group, SiteName};

use super::attempt::Attempt;
use super::backup::Backup;
use super::claim;
use super::error::{RestoreError, Result};
use super::site::Site;

/// How long another clone may take to stop.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
const BUSY_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a session with each site that takes part.
pub(super) async fn check_sites<'a, A: Attempt>(
    attempt: &'a A,
    backup: &impl Backup<A>,
    group: &Group,
) -> Result<Vec<Site<'a, A>>> {
    if let Some(problem) = group.problems.iter().find(|problem| !problem.is_about_publication()) {
        return Err(RestoreError::other(format!("the group is invalid: {problem}")));
    }
    record::choose_primary(group)?;
    let mut sites = Site::open_all(attempt, group).await?;
    for site in &mut sites {
        if !site.seen.executed.contains_gtid(attempt.marker().as_uuid(), None, 1) {
            check_site(backup, site)
                .await
                .map_err(|error| error.on_site(group, site.name()))?;
        }
    }
    if sites.iter().any(|site| site.seen.serves_writes()) && restore::unfinished(group).is_none() {
        record::check_fence_is_reversible(group)?;
    }
    Ok(sites)
}

async fn check_site<A: Attempt>(backup: &impl Backup<A>, site: &mut Site<'_, A>) -> Result<()> {
    let session = site.session.get()?;
    if session.clone_progress().await?.is_none() {
        return Err(RestoreError::other(
            "the clone plugin is not loaded; run `kubectl bloodraven prepare`",
        ));
    }
    let allows_clone = |grant: &String| grant.contains("CLONE_ADMIN") || grant.contains("ALL PRIVILEGES ON *.*");
    if !session.read_grants().await?.iter().flatten().any(allows_clone) {
        return Err(RestoreError::other(
            "the controllers' account lacks CLONE_ADMIN; run `kubectl bloodraven prepare`",
        ));
    }
    backup.check_settings(site).await?;
    check_recipient(&site.session.get()?.table_inventory().await?).map_err(|loss| RestoreError::other(loss.to_string()))
}

/// A guard would fence the primary of a group that has no sidecars.
pub(super) async fn needs_guard(group: &Group, sites: &mut [Site<'_, impl Attempt>]) -> Result<bool> {
    let mut is_needed = group.spec.write_lease.enabled;
    for site in sites {
        is_needed |= site.session.get()?.read_guard_state().await?.event_enabled;
    }
    Ok(is_needed)
}

/// Reads the primary's accounts or, once a site is restored, those that it was given.
pub(super) async fn read_accounts<A: Attempt, B: Backup<A>>(
    backup: &B,
    group: &Group,
    sites: &mut [Site<'_, A>],
) -> Result<B::Accounts> {
    let site = sites.iter_mut().max_by_key(|site| {
        // A primary on a new volume has lost the accounts that its replicas still have.
        let is_primary = primary::last_known(group) == Some(site.name())
            && primary::last_promoted(group).is_none_or(|last| last.server_uuid == site.seen.server_uuid);
        (
            !restore::has_missed(group, &site.seen.executed),
            is_primary,
            site.seen.executed.count(),
        )
    });
    let site = site.ok_or(record::Refusal::NoCandidate)?;
    // An earlier attempt has shut out the replication account too.
    let is_closed = site.seen.offline_mode && restore::unfinished(group).is_some();
    if is_closed {
        site.fence().await?;
        site.session.locked()?.disable_offline_mode().await?;
    }
    let accounts = backup.read_accounts(site).await;
    if is_closed {
        site.close().await?;
    }
    accounts
}

/// Has each site begin a clone that stores nothing. Returns the sites that are busy with another clone.
pub(super) async fn rehearse<A: Attempt, B: Backup<A>>(
    attempt: &A,
    backup: &B,
    donor: &mut B::Donor,
) -> Result<Vec<SiteName>> {
    attempt.begin_step("Rehearsing", "checking that every site can clone the copy");
    let mut busy = Vec::new();
    for site in Site::open_all(attempt, &attempt.read_group().await?).await? {
        if !backup.rehearse(donor, &site).await? {
            busy.push(site.name().clone());
        }
    }
    Ok(busy)
}

/// A backup stops when it sees the claim, and a fence stops a reclone.
pub(super) async fn rehearse_busy<A: Attempt, B: Backup<A>>(
    attempt: &A,
    backup: &B,
    donor: &mut B::Donor,
    busy: &[SiteName],
) -> Result<()> {
    let mut sites = Site::open_all(attempt, &claim::read(attempt).await?).await?;
    for site in &mut sites {
        if site.seen.clone_session.is_some() {
            site.fence().await?;
        }
    }
    let deadline = attempt.clock().monotonic() + BUSY_TIMEOUT;
    for site in &sites {
        while busy.contains(site.name()) && !backup.rehearse(donor, site).await? {
            if attempt.clock().monotonic() >= deadline {
                return Err(RestoreError::other(format!(
                    "\"{}\" takes part in another clone; retry when that is complete",
                    site.name()
                )));
            }
            attempt.clock().sleep(BUSY_POLL_INTERVAL).await;
        }
    }
    Ok(())
}
