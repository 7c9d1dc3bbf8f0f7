//! Reports the reclones that complete a restore. The topology manager carries them out, with or without this process.

use bloodraven_group::primary;
use bloodraven_group::restore::deferred;
use bloodraven_ports::Clock as _;
use bloodraven_reconcile::repair::reclone;
use bloodraven_reconcile::restore::record;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::{Group, SiteName};

use super::attempt::Attempt;
use super::error::{RestoreError, Result};
use super::install::STATUS_TIMEOUT;
use super::site::POLL_INTERVAL;

/// Returns the sites that it has waited for.
pub(super) async fn follow(attempt: &impl Attempt) -> Result<Vec<SiteName>> {
    let (clock, sites) = (attempt.clock(), pending_sites(&attempt.read_group().await?));
    if sites.is_empty() {
        return Ok(sites);
    }
    attempt.begin_step("Recloning", "the group accepts writes; recloning the other sites");
    let mut last_active = clock.monotonic();
    while clock.monotonic() < last_active + STATUS_TIMEOUT {
        clock.sleep(POLL_INTERVAL * 2).await;
        let group = attempt.read_group().await?;
        attempt.check_current(&group)?;
        if let Some(latest) = group.status.reclone.as_deref() {
            let (site, message) = (&latest.site, &latest.message);
            if latest.phase == ReclonePhase::Failed {
                return Err(RestoreError::other(format!(
                    "the reclone of \"{site}\" has failed: {message}"
                )));
            }
            // Without a primary, the reclone may have to wait for an administrator.
            let has_primary = primary::observed(&group).is_some();
            if has_primary && !latest.phase.is_terminal() && clock.now() < reclone::deadline(&group, latest) {
                attempt.report(format!("writes have resumed; \"{site}\": {message}"));
                last_active = clock.monotonic();
            }
        }
        if pending_sites(&group).is_empty() {
            return Ok(sites);
        }
    }
    Err(RestoreError::other("the automatic reclones make no progress"))
}

fn pending_sites(group: &Group) -> Vec<SiteName> {
    let sites = record::participants(group).map(|site| site.name.clone());
    sites.filter(|site| deferred::server(group, site).is_some()).collect()
}
