//! Grows the server's volume before it fills, if the group has a maximum size. Only the `mysql-group` chart sets one.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use bloodraven_controllers::common::error_log::ErrorLog;
use bloodraven_kubernetes::{BoundClaim, KubernetesVolumes};
use bloodraven_reconcile::volumes::{Claim, FileSystem, next_size};
use bloodraven_types::annotation::MAX_VOLUME_SIZE;
use bloodraven_types::quantity::{format_bytes, parse_bytes};
use bloodraven_types::{Group, SiteName};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// How often the claims are read while the volume has room, and while a full one is waiting for its provisioner.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const GROWTH_FAILED: &str = "cannot grow the volume";

pub(crate) struct Grower {
    pub(crate) volumes: KubernetesVolumes,
    pub(crate) site: SiteName,
    /// Any directory on the volume. It is measured without mysqld, which may not start on a full one.
    pub(crate) directory: PathBuf,
    pub(crate) groups: watch::Receiver<Option<Group>>,
}

impl Grower {
    /// Never returns.
    pub(crate) async fn run(self) {
        let (errors, mut next_read, mut filling_for) = (ErrorLog::default(), Instant::now(), 0_u32);
        loop {
            sleep(MEASURE_INTERVAL).await;
            let has_maximum = |group: &&Group| group.annotation(MAX_VOLUME_SIZE).is_some();
            let Some(group) = self.groups.borrow().as_ref().filter(has_maximum).cloned() else {
                continue;
            };
            let filling = self.measure().await.filter(|found| found.is_filling());
            filling_for = filling.map_or(0, |_| filling_for.saturating_add(1));
            // One measurement may fall between a burst of writes and the purge.
            if filling_for != 2 && Instant::now() < next_read {
                continue;
            }
            next_read = Instant::now() + IDLE_INTERVAL;
            match self.grow(&group, filling.filter(|_| filling_for >= 2)).await {
                Ok(()) => errors.log_recovery(GROWTH_FAILED),
                Err(error) => {
                    errors.log_failure(GROWTH_FAILED, format!("{error:#}"));
                    next_read = Instant::now() + MEASURE_INTERVAL * 5;
                }
            }
        }
    }

    async fn measure(&self) -> Option<FileSystem> {
        let directory = self.directory.clone();
        // A hung disk must not block the thread that a fence needs.
        let measured = tokio::task::spawn_blocking(move || bloodraven_mysql::VolumeSpace::of(&directory));
        let space = measured.await.ok()?.ok()?;
        Some(FileSystem {
            size: space.capacity,
            free: space.free,
        })
    }

    async fn grow(&self, group: &Group, filling: Option<FileSystem>) -> anyhow::Result<()> {
        let maximum = group.annotation(MAX_VOLUME_SIZE).and_then(parse_bytes);
        let maximum =
            maximum.with_context(|| format!("the annotation {MAX_VOLUME_SIZE} is not a size such as 100Gi"))?;
        let sizes = |claim: &BoundClaim| Claim {
            requested: claim.requested,
            capacity: claim.capacity,
        };
        let (mut own, mut others) = (None, Vec::new());
        for site in &group.spec.sites {
            let name = format!("data-mysql-{}-{}-0", group.key.name, site.name);
            let claim = self.volumes.read(&name).await?;
            if site.name == self.site {
                own = claim;
            } else {
                others.extend(claim.as_ref().map(sizes));
            }
        }
        let own = own.context("the site has no claim of the mysql-group chart")?;
        if let Some(size) = next_size(sizes(&own), filling, &others, maximum) {
            self.volumes.expand(&own, size, false).await?;
            tracing::info!(claim = own.name, size = format_bytes(size), "requested a larger volume");
        }
        Ok(())
    }
}
