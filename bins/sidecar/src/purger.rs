//! Purges the server's binary logs before they fill its volume. It needs neither the controllers nor the API server.
//!
//! Measuring the volume is cheap and frequent. The server is queried only when the free space has changed, and rarely otherwise.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{BinaryLogs, LocalServer, PurgeBlocker, PurgeSuspect};
use bloodraven_ports::{Clock, LocalError};
use bloodraven_reconcile::binary_logs::{self, Needs, Plan, Usage};
use bloodraven_types::binary_logs::BinaryLogReport;
use bloodraven_types::{Group, SiteName};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::report;

const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// The interval after an error, and while logs wait for a consumer that may catch up.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A killed session needs a moment to close its file, and a killed replica reconnects at once.
const PURGE_ATTEMPTS_AFTER_KILL: usize = 20;
const PURGE_RETRY_DELAY: Duration = Duration::from_millis(5);
/// An oversized status would make the sidecar look unreachable.
const MAX_REPORTED_SET_LENGTH: usize = 16 << 10;
/// `ER_SPECIFIC_ACCESS_DENIED_ERROR`.
const PRIVILEGE_DENIED: u16 = 1227;

pub(crate) struct Purger<C> {
    pub(crate) server: Arc<LocalServer>,
    pub(crate) site: SiteName,
    pub(crate) clock: C,
    /// Exists while the spec enables the purge, for a sidecar that restarts while the API server is down.
    pub(crate) marker: PathBuf,
    pub(crate) groups: watch::Receiver<Option<Group>>,
    pub(crate) report: watch::Sender<BinaryLogReport>,
}

#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Server(#[from] LocalError),
    #[error(
        "the sidecar's account lacks {}; run `kubectl bloodraven prepare`, or `rollout` for the servers of the chart",
        .0.join(", ")
    )]
    Privileges(Vec<&'static str>),
    #[error(
        "the sidecar cannot measure the volume ({0}); give it sidecar.pid-file, shareProcessNamespace and mysqld's user and group"
    )]
    Volume(#[from] std::io::Error),
}

/// The logs and their volume at one time.
struct Snapshot {
    logs: BinaryLogs,
    usage: Usage,
}

impl<C: Clock> Purger<C> {
    /// Never returns.
    pub(crate) async fn run(self) {
        let mut is_enabled = tokio::fs::try_exists(&self.marker).await.unwrap_or(false);
        let mut next_privilege_check = Instant::now();
        loop {
            let wanted = self.groups.borrow().as_ref().map(binary_logs::is_enabled);
            if let Some(wanted) = wanted.filter(|wanted| *wanted != is_enabled) {
                is_enabled = wanted;
                self.remember(is_enabled).await;
                self.server.close_log_session().await;
            }
            if !is_enabled {
                self.report.send_replace(BinaryLogReport::default());
                sleep(MEASURE_INTERVAL).await;
                continue;
            }
            match self.pass(&mut next_privilege_check).await {
                Ok((snapshot, risk)) => {
                    report::update_binary_log_gauges(&snapshot.usage);
                    self.publish(risk, None, Some(snapshot.usage.purged.to_string()));
                    self.wait_for_change(&snapshot).await;
                }
                // An unreachable server is reported elsewhere.
                Err(PassError::Server(LocalError::Exited(_) | LocalError::Unresponsive(_))) => {
                    next_privilege_check = Instant::now();
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => {
                    self.publish(None, Some(error.to_string()), None);
                    next_privilege_check = Instant::now();
                    sleep(RETRY_INTERVAL).await;
                    // A session keeps the global privileges that it had at its login, although SHOW GRANTS lists the new ones.
                    if matches!(
                        error,
                        PassError::Privileges(_)
                            | PassError::Server(LocalError::Refused {
                                code: PRIVILEGE_DENIED,
                                ..
                            })
                    ) {
                        self.server.close_log_session().await;
                    }
                }
            }
        }
    }

    /// Rotates and purges. Returns the state afterwards, and the remaining risk.
    async fn pass(&self, next_privilege_check: &mut Instant) -> Result<(Snapshot, Option<String>), PassError> {
        // Otherwise a missing privilege would show only when the volume is nearly full.
        if Instant::now() >= *next_privilege_check {
            let missing = self.server.missing_purge_privileges().await?;
            if !missing.is_empty() {
                // The purge itself needs only some of them, and any error would follow from the missing ones.
                drop(self.make_room().await);
                return Err(PassError::Privileges(missing));
            }
            *next_privilege_check = Instant::now() + IDLE_INTERVAL;
        }
        self.make_room().await
    }

    async fn make_room(&self) -> Result<(Snapshot, Option<String>), PassError> {
        let mut snapshot = self.observe().await?;
        // A refusal of the other steps is reported only after the purge, which may be what removes its cause.
        let mut other_steps = Ok(());
        if snapshot.usage.must_rotate() {
            other_steps = self.server.rotate_binary_log().await;
            snapshot = self.observe().await?;
        }
        let needs = Needs::of(self.groups.borrow().as_ref(), &self.site, self.clock.now());
        let plan = snapshot.usage.plan(&needs, &self.read_ends(&snapshot).await?);
        if plan.pause_receiver && (snapshot.logs.is_receiving || !snapshot.usage.is_receiver_paused) {
            tracing::warn!("stopping the receiver, because relay logs have nearly filled the volume");
            other_steps = other_steps.and(self.server.pause_receiver().await);
        } else if !plan.pause_receiver && snapshot.usage.is_receiver_paused {
            other_steps = other_steps.and(self.server.release_receiver().await);
        }
        let purged = self.purge(snapshot, plan).await?;
        Ok(other_steps.map(|()| purged)?)
    }

    /// For each file that may be purged, the transactions up to its end. The next file begins with that set. If someone has removed
    /// or damaged that one, a later file's larger set stands in, which errs towards keeping the log.
    async fn read_ends(&self, Snapshot { logs, usage }: &Snapshot) -> Result<Vec<GtidSet>, LocalError> {
        let mut ends = Vec::new();
        for (position, (file, _)) in logs.files.iter().enumerate().skip(1) {
            if ends.len() >= usage.excess_files() {
                break;
            }
            match self.server.gtids_before(file).await {
                Ok(end) => ends.resize(position, end),
                Err(LocalError::Refused { .. }) if position + 1 < logs.files.len() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ends)
    }

    async fn purge(&self, snapshot: Snapshot, plan: Plan) -> Result<(Snapshot, Option<String>), PassError> {
        let files = &snapshot.logs.files;
        let Some((first_kept, _)) = files.get(plan.purge).filter(|_| plan.purge > 0) else {
            return Ok((snapshot, plan.risk));
        };
        let mut blocker = self.server.purge_binary_logs(first_kept).await?;
        let mut after = self.observe().await?;
        if let Some(kind) = blocker.filter(|_| after.usage.is_critical()) {
            blocker = self.force_purge(kind, first_kept).await?;
            after = self.observe().await?;
        }
        let kept = after.logs.files.first();
        let purged = files
            .iter()
            .take_while(|(name, _)| kept.is_some_and(|(kept, _)| kept != name));
        report::log_purge(purged.map(|(_, size)| size).sum(), &plan.deprived);
        let risk = blocker.and_then(|blocker| after.usage.describe_blocked_purge(describe(blocker)));
        Ok((after, risk.or(plan.risk)))
    }

    /// Kills sessions until this blocker is gone, and returns the next one.
    async fn force_purge(&self, blocker: PurgeBlocker, first_kept: &str) -> Result<Option<PurgeBlocker>, LocalError> {
        let mut suspects = self.server.find_purge_blockers(blocker).await?;
        let (mut kills, mut limit) = (Ok(()), 1);
        loop {
            let batch_size = match blocker {
                PurgeBlocker::BackupLock => binary_logs::kill_batch_size(suspects.iter().map(|one| one.seconds), limit),
                // A reader reconnects, so all of them must be gone at the same time.
                PurgeBlocker::Reader => suspects.len(),
            };
            let mut killed = Vec::new();
            for PurgeSuspect { id, .. } in suspects.drain(..batch_size) {
                let outcome = self.server.kill_purge_blocker(id).await;
                kills = kills.and(outcome.map(|()| killed.push(id)));
            }
            if !killed.is_empty() {
                let detail = format!("{}: {killed:?}", describe(blocker));
                tracing::warn!(
                    detail,
                    "killed sessions that prevented the purge of binary logs from a nearly full volume"
                );
            }
            let next = self.purge_after_kill(first_kept).await?;
            if next != Some(blocker) || suspects.is_empty() {
                return kills.map(|()| next);
            }
            limit = batch_size * 2;
        }
    }

    async fn purge_after_kill(&self, first_kept: &str) -> Result<Option<PurgeBlocker>, LocalError> {
        for _ in 1..PURGE_ATTEMPTS_AFTER_KILL {
            if self.server.purge_binary_logs(first_kept).await?.is_none() {
                return Ok(None);
            }
            sleep(PURGE_RETRY_DELAY).await;
        }
        self.server.purge_binary_logs(first_kept).await
    }

    async fn observe(&self) -> Result<Snapshot, PassError> {
        let logs = self.server.binary_logs().await?;
        let space = self.server.measure_volume(&logs.directory).await?;
        let usage = Usage {
            capacity: space.capacity,
            free: space.free,
            files: logs.files.iter().map(|(_, size)| *size).collect(),
            relay_logs: logs.relay_log_bytes,
            is_receiver_paused: logs.is_receiver_paused,
            purged: logs.purged.clone(),
            is_active: logs.is_active,
        };
        Ok(Snapshot { logs, usage })
    }

    async fn wait_for_change(&self, Snapshot { logs, usage }: &Snapshot) {
        let is_pending = usage.excess_files() > 0 || self.report.borrow().risk.is_some();
        let deadline = Instant::now() + if is_pending { RETRY_INTERVAL } else { IDLE_INTERVAL };
        while Instant::now() < deadline {
            sleep(MEASURE_INTERVAL).await;
            let space = self.server.measure_volume(&logs.directory).await;
            if !space.is_ok_and(|space| space.free.abs_diff(usage.free) < usage.file_limit() / 2) {
                return;
            }
        }
    }

    fn publish(&self, risk: Option<String>, failure: Option<String>, purged: Option<String>) {
        let mut report = BinaryLogReport::default();
        (report.risk, report.failure) = (risk.clone(), failure.clone());
        report.gtid_purged = purged.filter(|set| set.len() <= MAX_REPORTED_SET_LENGTH);
        let before = self.report.send_replace(report);
        if let Some(detail) = risk.or(failure)
            && before.risk.or(before.failure).as_ref() != Some(&detail)
        {
            tracing::warn!(detail, "binary logs may fill the volume");
        }
    }

    async fn remember(&self, is_enabled: bool) {
        let stored = if is_enabled {
            tokio::fs::write(&self.marker, "").await
        } else {
            tokio::fs::remove_file(&self.marker).await
        };
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot store spec.binaryLogs.autoPurge in sidecar.state-dir");
        }
    }
}

const fn describe(blocker: PurgeBlocker) -> &'static str {
    match blocker {
        PurgeBlocker::BackupLock => "LOCK INSTANCE FOR BACKUP",
        PurgeBlocker::Reader => "a slow reader of the binary log",
    }
}
