//! `retire`: takes a site out of service for good, after which it may be removed from the spec.
//!
//! ```text
//! checks ─► pause ─► the topology manager finds its acknowledgements covered by other sites ─► spec.retiredSites
//! ```

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use bloodraven_group::view::work;
use bloodraven_group::{durability, fitness};
use bloodraven_reconcile::repair;
use bloodraven_types::{Group, SiteName, SiteRole, SiteState, plugin};
use clap::Args;
use serde_json::json;

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::operations::site_change::{self, Change};
use crate::output::exit;
use crate::values::parse_group;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `retire`.
#[derive(Debug, Args)]
pub(crate) struct Retire {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the site.
    pub(crate) site: String,
    /// Confirm that the site's unreachable server will never run again.
    #[arg(long)]
    pub(crate) destroyed: bool,
}

pub(crate) async fn run(server: &ApiServer, options: &Retire) -> anyhow::Result<u8> {
    let (site, started, mut is_written) = (SiteName::new(&options.site), Instant::now(), false);
    loop {
        let group = server.group(&options.group).await?;
        if group.spec.retired_sites.contains(&site) {
            println!(
                "{site} is retired. Remove it from spec.sites or from the chart's value `sites`, and then delete its volume"
            );
            return Ok(exit::SUCCESS);
        }
        ensure!(
            !is_written,
            "{site} is only paused, because the CRD has no spec.retiredSites; upgrade Bloodraven"
        );
        let is_paused = fitness::is_paused(&group, &site);
        let pause = match check(&group, &site, options.destroyed) {
            Ok(pause) => pause,
            Err(problem) => {
                eprintln!(
                    "{site} is {}not retired: {problem}",
                    if is_paused { "paused, but " } else { "" }
                );
                return Ok(exit::NOT_STARTED);
            }
        };
        let is_busy = repair::check_claim_available(&group, "").is_err() || group.status.active_site.is_none();
        if !is_paused && !is_busy {
            pause.write(server, &group).await?;
        } else if !is_busy && !durability::is_listed_acker(&group, &site) {
            let retired: Vec<_> = group.spec.retired_sites.iter().chain([&site]).collect();
            is_written = server.patch_spec(&group, json!({ "retiredSites": retired })).await? == WriteOutcome::Done;
        }
        ensure!(
            is_written || started.elapsed() < TIMEOUT,
            "{site} is not retired yet, and may be paused: a failover is in progress, or no other replica has all that it \
             acknowledged; see {}, and repeat the command",
            plugin!(group.key, "status")
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the change that pauses the site, if the group can do without it.
fn check(group: &Group, site: &SiteName, is_destroyed: bool) -> anyhow::Result<Change> {
    let pause = site_change::pause(group, site)?;
    let mut rest = group.spec.clone();
    rest.sites.retain(|other| other.name != *site);
    ensure!(
        !rest.has_one_site(),
        "without it, no site could take over; add its replacement first"
    );
    if let Some(problem) = bloodraven_crd::validate(&rest).first() {
        bail!("without it, {problem}");
    }
    let is_standby = |name: &SiteName| {
        group
            .site(name)
            .is_some_and(|spec| spec.role == SiteRole::PrimaryCandidate)
            && fitness::status_of(group, name)
                .is_some_and(|status| status.replicating && !fitness::is_unfit_target(&status.problems))
    };
    ensure!(
        !is_standby(site)
            || rest
                .sites
                .iter()
                .any(|other| is_standby(&other.name) && !fitness::is_paused(group, &other.name)),
        "it is the only candidate that could take over; wait until another one replicates"
    );
    ensure!(
        work::active_reclone(group).is_none(),
        "a reclone is in progress; retry afterwards"
    );
    ensure!(
        is_destroyed || fitness::status_of(group, site).is_some_and(|status| status.state == SiteState::ReadOnly),
        "its server is not known to be read-only. If it returned, it could acknowledge commits that no other site has; make sure \
         that it never runs again, and add --destroyed"
    );
    Ok(pause)
}
