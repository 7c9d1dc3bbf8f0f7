//! Handles a shutdown that bypassed the fence of [`crate::shutdown`]. The server is killed before it gives up waiting for
//! replicas that are still connected. Without such replicas it confirms its commits at once, so a failover is told the last one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::{durability, fitness};
use bloodraven_mysql::{LocalServer, binlog};
use bloodraven_ports::{LocalDatabase as _, LocalError};
use bloodraven_types::SiteName;
use bloodraven_types::latest::{Group, UnfencedShutdown};
use tokio::fs;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// mysqld gives its sessions 8 s to end. It then disconnects the replicas, which ends the wait for their acknowledgements.
const KILL_DELAY: Duration = Duration::from_secs(6);

#[derive(Clone)]
pub(crate) struct ShutdownWatch {
    pub(crate) server: Arc<LocalServer>,
    pub(crate) site: SiteName,
    pub(crate) groups: watch::Receiver<Option<Group>>,
    pub(crate) binlog_index: Option<PathBuf>,
    /// Keeps the report when the sidecar is stopped with its server.
    pub(crate) file: PathBuf,
    pub(crate) report: watch::Sender<Option<UnfencedShutdown>>,
}

impl ShutdownWatch {
    /// Includes a shutdown that the loop has not seen yet, because a failover may be faster.
    pub(crate) fn current(&self) -> Option<UnfencedShutdown> {
        if self.has_new_shutdown() {
            return Some(UnfencedShutdown::default());
        }
        self.report.borrow().clone()
    }

    /// Never returns.
    pub(crate) async fn run(&self) {
        if let Ok(stored) = fs::read(&self.file).await {
            self.report
                .send_replace(Some(serde_json::from_slice(&stored).unwrap_or_default()));
        }
        let mut index = self.binlog_index.clone();
        loop {
            sleep(POLL_INTERVAL).await;
            if self.has_new_shutdown() {
                tracing::warn!("the primary was shut down without a fence");
                // The disk may hang, and the kill must not wait for it.
                tokio::spawn(self.clone().kill_if_stuck());
                self.record(Some(UnfencedShutdown::default())).await;
                self.server.forget_shutdown();
                index.clone_from(&self.binlog_index);
            }
            if let Err(error) = self.update_report(index.clone()).await {
                tracing::warn!(%error, "cannot find the server's last transaction, so a failover waits for this server");
                index = None;
            }
        }
    }

    fn has_new_shutdown(&self) -> bool {
        let is_semi_sync =
            (self.groups.borrow().as_ref()).is_some_and(|group| durability::wait_count(&group.spec).is_some());
        is_semi_sync && self.server.is_stopping_unfenced()
    }

    async fn kill_if_stuck(self) {
        let pid = self.server.running_pid();
        sleep(KILL_DELAY).await;
        let may_commit = self.current().is_some_and(|shutdown| shutdown.last_gtid.is_none());
        if may_commit && pid.is_some() && pid == self.server.running_pid() {
            tracing::warn!("killing mysqld before its shutdown confirms commits that no replica has acknowledged");
            self.server.kill_process();
        }
    }

    /// Adds the last transaction once it is known, and withdraws the report once the server has a role again.
    async fn update_report(&self, index: Option<PathBuf>) -> anyhow::Result<()> {
        let Some(mut shutdown) = self.report.borrow().clone() else {
            return Ok(());
        };
        let probe = self.server.probe().await;
        if probe.as_ref().is_ok_and(|probe| probe.writable || self.is_replica()) && !self.has_new_shutdown() {
            self.record(None).await;
        } else if let Some(index) = index.filter(|_| shutdown.last_gtid.is_none()) {
            let has_exited = matches!(probe, Err(LocalError::Exited(_)));
            let last = spawn_blocking(move || binlog::final_transaction(&index, has_exited)).await??;
            shutdown.last_gtid = last.map(|gtid| gtid.to_string());
            self.record(Some(shutdown)).await;
        }
        Ok(())
    }

    fn is_replica(&self) -> bool {
        self.groups.borrow().as_ref().is_some_and(|group| {
            group.status.active_site.as_ref() != Some(&self.site)
                && fitness::status_of(group, &self.site).is_some_and(|site| site.replicating)
        })
    }

    /// The report comes first, because a hung disk must not withhold it.
    async fn record(&self, shutdown: Option<UnfencedShutdown>) {
        if self.report.send_replace(shutdown.clone()) == shutdown {
            return;
        }
        let stored = match shutdown {
            Some(shutdown) => self.store(shutdown).await,
            None => fs::remove_file(&self.file).await,
        };
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot record the server's shutdown in sidecar.state-dir");
        }
    }

    /// Writes in place, because the sidecar may be stopped during the sync.
    async fn store(&self, shutdown: UnfencedShutdown) -> std::io::Result<()> {
        fs::write(&self.file, serde_json::json!(shutdown).to_string()).await?;
        fs::File::open(&self.file).await?.sync_all().await?;
        fs::File::open(self.file.with_file_name(".")).await?.sync_all().await
    }
}
