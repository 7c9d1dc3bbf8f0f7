//! Handles a shutdown that bypassed the fence of [`crate::shutdown`]. The sidecar reports the server's last GTID, and a failover
//! waits until a replica has it. If no failover is waiting, the sidecar kills the server before it confirms unacknowledged commits.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::emergency;
use bloodraven_group::fitness;
use bloodraven_mysql::LocalServer;
use bloodraven_mysql::binlog::LogFiles;
use bloodraven_ports::{LocalDatabase as _, LocalError};
use bloodraven_types::lease::UnfencedShutdown;
use bloodraven_types::{Group, SiteName};
use tokio::fs;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// mysqld gives its sessions 8 s to end. It then disconnects the replicas, which ends the wait for their acknowledgements.
const KILL_DELAY: Duration = Duration::from_secs(6);
/// By this time a shutdown has reached every session, so a server that still responds has only lost its socket file.
const SESSION_KILL_DURATION: Duration = Duration::from_secs(1);
/// Longer than the interval between two surveys, or two reads of the group.
const REPORT_DURATION: Duration = Duration::from_secs(2);
/// Within the default `shutdown-grace`.
const MAX_EXIT_DELAY: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(crate) struct ShutdownWatch {
    pub(crate) server: Arc<LocalServer>,
    pub(crate) site: SiteName,
    pub(crate) groups: watch::Receiver<Option<Group>>,
    pub(crate) logs: Option<LogFiles>,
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

    /// Continues from the state of an earlier process, which may have missed a shutdown.
    pub(crate) async fn load(&self) {
        if let Ok(stored) = fs::read(&self.file).await {
            self.report
                .send_replace(Some(serde_json::from_slice(&stored).unwrap_or_default()));
        }
        if fs::try_exists(self.writes_marker()).await.is_ok_and(|exists| exists) {
            // A reboot removes the socket too, but after a crash the log is open.
            let is_closed = |logs: &LogFiles| logs.index.exists() && logs.was_left_open().is_ok_and(|is_open| !is_open);
            let is_running = self.server.running_pid().is_some();
            self.server
                .record_accepts_writes(is_running || self.logs.as_ref().is_some_and(is_closed));
        }
    }

    /// Never returns.
    pub(crate) async fn run(&self) {
        tokio::join!(self.watch_server(), self.update_writes_marker());
    }

    /// Delays the sidecar's exit during a shutdown. A failover that has only the incomplete report would wait for the server.
    pub(crate) async fn finish_report(&self) {
        // The server may get its signal an instant later.
        sleep(POLL_INTERVAL).await;
        let is_needed = || self.may_commit() || self.is_awaited();
        let finish = async {
            while is_needed() {
                sleep(REPORT_DURATION).await;
            }
            sleep(REPORT_DURATION).await;
        };
        if is_needed() && timeout(MAX_EXIT_DELAY, finish).await.is_err() {
            tracing::warn!("exiting although a failover may still wait for the server's last transaction");
        }
    }

    /// A file that exists while the server accepts writes.
    fn writes_marker(&self) -> PathBuf {
        self.file.with_file_name("accepts-writes")
    }

    async fn update_writes_marker(&self) {
        let mut stored = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let accepts = self.server.has_accepted_writes();
            if stored != Some(accepts) {
                let result = if accepts {
                    fs::write(self.writes_marker(), "").await
                } else {
                    fs::remove_file(self.writes_marker()).await
                };
                let is_done = result.err().is_none_or(|error| error.kind() == ErrorKind::NotFound);
                stored = is_done.then_some(accepts);
            }
        }
    }

    async fn watch_server(&self) {
        let mut logs = self.logs.clone();
        loop {
            sleep(POLL_INTERVAL).await;
            if self.has_new_shutdown() {
                tracing::warn!("the primary was shut down without a fence");
                // The disk may hang, and the kill must not wait for it.
                tokio::spawn(self.clone().kill_unless_awaited());
                self.record(Some(UnfencedShutdown::default())).await;
                self.server.record_accepts_writes(false);
                logs.clone_from(&self.logs);
                sleep(SESSION_KILL_DURATION).await;
            }
            if let Err(error) = self.update_report(logs.clone()).await {
                tracing::warn!(%error, "cannot find the server's last transaction, so a failover waits for this server");
                logs = None;
            }
        }
    }

    fn has_new_shutdown(&self) -> bool {
        let is_semi_sync = (self.groups.borrow().as_ref()).is_some_and(|group| group.spec.wait_count().is_some());
        is_semi_sync && self.server.is_stopping_unfenced()
    }

    fn may_commit(&self) -> bool {
        self.current().is_some_and(|shutdown| shutdown.last_gtid.is_none()) && self.server.running_pid().is_some()
    }

    fn is_awaited(&self) -> bool {
        (self.groups.borrow().as_ref()).is_some_and(|group| emergency::waits_for_shutdown(group, &self.site))
    }

    async fn kill_unless_awaited(self) {
        let pid = self.server.running_pid();
        sleep(KILL_DELAY).await;
        if self.may_commit() && !self.is_awaited() && pid == self.server.running_pid() {
            tracing::warn!("killing mysqld before its shutdown confirms commits that no replica has acknowledged");
            self.server.kill_process();
        }
    }

    /// Adds the last transaction once it is known, and withdraws the report once the server has a role again.
    async fn update_report(&self, logs: Option<LogFiles>) -> anyhow::Result<()> {
        let Some(mut shutdown) = self.report.borrow().clone() else {
            return Ok(());
        };
        let probe = self.server.probe().await;
        if probe.as_ref().is_ok_and(|probe| probe.writable || self.is_replica()) && !self.has_new_shutdown() {
            self.record(None).await;
        } else if let Some(logs) = logs.filter(|_| shutdown.last_gtid.is_none()) {
            let has_exited = matches!(probe, Err(LocalError::Exited(_)));
            let last = spawn_blocking(move || logs.final_transaction(has_exited)).await??;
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
