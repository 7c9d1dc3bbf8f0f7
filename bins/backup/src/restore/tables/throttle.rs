//! Keeps a load from occupying the primary, delaying the replicas or filling a volume.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_group::fitness;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, FreeSpace};
use bloodraven_ports::ServerAddress;
use bloodraven_types::{SiteName, SiteState};
use tokio::time::{Instant, sleep, timeout};

use super::Refusal;
use crate::sites::Server;
use crate::sql;
use crate::task::Task;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const SITE_TIMEOUT: Duration = Duration::from_secs(10);
/// For the applications' writes.
const RESERVE_BYTES: u64 = 128 << 20;

pub(super) struct Throttle<'a> {
    task: &'a Task,
    sessions: BTreeMap<SiteName, Administrator>,
    next_batch: Instant,
    next_check: Instant,
    has_warned: bool,
}

struct SiteProgress {
    is_current: bool,
    free_bytes: Option<u64>,
}

impl<'a> Throttle<'a> {
    pub(super) fn new(task: &'a Task) -> Self {
        let now = Instant::now();
        Self {
            task,
            sessions: BTreeMap::new(),
            next_batch: now,
            next_check: now,
            has_warned: false,
        }
    }

    /// The primary gets as much time without a batch as the last one has taken.
    pub(super) fn record(&mut self, batch: Duration) {
        self.next_batch = Instant::now() + batch.min(SITE_TIMEOUT);
    }

    pub(super) async fn pause(&mut self, primary: &mut Server, remaining_bytes: u64) -> Result<()> {
        if Instant::now() >= self.next_check {
            self.wait_for_sites(primary, Some(remaining_bytes)).await?;
            self.next_check = Instant::now() + CHECK_INTERVAL;
        }
        tokio::time::sleep_until(self.next_batch).await;
        Ok(())
    }

    /// Waits until the running replicas have what the primary has now. Fails if a site has no room for the rest of the load.
    pub(super) async fn wait_for_sites(&mut self, primary: &mut Server, remaining_bytes: Option<u64>) -> Result<()> {
        let executed = primary.state().await?.executed;
        while let Some(site) = self.find_slow_site(&executed, remaining_bytes).await? {
            self.task.progress.report(format!(
                "waiting for \"{site}\" to catch up; pause that site to continue without it"
            ));
            sleep(CHECK_INTERVAL / 10).await;
            // This also keeps the session from timing out.
            ensure!(primary.state().await?.is_writable, "the primary is fenced");
        }
        Ok(())
    }

    async fn find_slow_site(&mut self, executed: &GtidSet, remaining_bytes: Option<u64>) -> Result<Option<SiteName>> {
        let group = self
            .task
            .clients
            .watched
            .borrow()
            .clone()
            .context("the group cannot be read")?;
        for site in group
            .spec
            .sites
            .iter()
            .filter(|site| !fitness::is_paused(&group, &site.name))
        {
            let status = fitness::status_of(&group, &site.name);
            let Some(status) =
                status.filter(|status| [SiteState::Writable, SiteState::ReadOnly].contains(&status.state))
            else {
                continue;
            };
            let required = if status.replicating && status.source_delay_seconds == 0 {
                executed
            } else {
                &GtidSet::new()
            };
            let read = timeout(
                SITE_TIMEOUT,
                self.read_site(&ServerAddress::client(&group, site), required),
            )
            .await;
            let Ok(Ok(SiteProgress {
                is_current: true,
                free_bytes,
            })) = read
            else {
                return Ok(Some(site.name.clone()));
            };
            // The binary log has each row again.
            let needed = remaining_bytes.map_or(0, |bytes| 2 * bytes + RESERVE_BYTES);
            if let Some(free) = free_bytes {
                ensure!(
                    free >= needed,
                    Refusal(format!(
                        "the volume of \"{}\" needs {} MiB of free space for the tables and their binary log, and has {} MiB; enlarge it",
                        site.name,
                        needed.div_ceil(1 << 20),
                        free >> 20
                    ))
                );
            } else if !std::mem::replace(&mut self.has_warned, true) {
                self.task.progress.warn(format!(
                    "no sidecar reports the free space of \"{}\", so it is not checked",
                    site.name
                ));
            }
        }
        Ok(None)
    }

    async fn read_site(&mut self, address: &ServerAddress, required: &GtidSet) -> Result<SiteProgress> {
        let mut session = match self.sessions.remove(&address.site) {
            Some(session) => session,
            None => Administrator::connect(&self.task.clients.mysql, address).await?,
        };
        let progress = SiteProgress {
            is_current: sql::value::<u8>(&mut session, &format!("WAIT_FOR_EXECUTED_GTID_SET('{required}', 2)")).await?
                == 0,
            free_bytes: FreeSpace::read(&mut session).await?.map(|space| space.bytes),
        };
        self.sessions.insert(address.site.clone(), session);
        Ok(progress)
    }
}
