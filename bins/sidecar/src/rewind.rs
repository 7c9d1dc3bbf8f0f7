//! Saves the unacknowledged tail of a former primary: for `rewind.sh` before mysqld starts, or else for a reclone afterwards.
//!
//! ```text
//! rewind.request: ID ─► rewind.answer: ID wait ─► the failover ends ─► tail saved ─► ID cut-as SIZE OFFSET UUID FILE, or ID start
//! ```
//!
//! The sidecar only reads the server's files. A script that cannot change the UUID does not know `cut-as`, and starts the
//! server unchanged.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use bloodraven_group::tail::{Doubt, prove_unacknowledged};
use bloodraven_mysql::binlog::{Cut, LogFiles, Tail};
use bloodraven_ports::GroupStore;
use bloodraven_reconcile::repair::rewind::{self, Fork, StartDecision};
use bloodraven_types::lease::UnfencedShutdown;
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{Group, GroupKey, ServerUuid, SiteName};
use tokio::fs;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::saved_tails::SavedTails;
use crate::shutdown::FenceMark;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Enough to detect a loss and outlast a lease with the default settings. The script allows another 10 s to save the tail.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// What the sidecar reports about its server's tail.
#[derive(Clone, Default)]
pub(crate) struct TailReport {
    pub(crate) saved: Option<SavedTail>,
    /// Why the tail that the status shows cannot be saved.
    pub(crate) problem: Option<String>,
}

pub(crate) struct Rewinder<S> {
    pub(crate) store: S,
    pub(crate) key: GroupKey,
    pub(crate) site: SiteName,
    pub(crate) logs: LogFiles,
    /// Its directory is shared with the server's container, so it also has the request and the answer.
    pub(crate) pid_file: PathBuf,
    pub(crate) tails: SavedTails,
    pub(crate) fence: FenceMark,
    pub(crate) shutdown: watch::Receiver<Option<UnfencedShutdown>>,
    pub(crate) latest: watch::Sender<TailReport>,
}

impl<S: GroupStore> Rewinder<S> {
    /// Never returns. `groups` has the group as the sidecar last polled it.
    pub(crate) async fn run(self, groups: watch::Receiver<Option<Group>>) {
        let (mut answered, mut last_attempt) = (String::new(), None);
        loop {
            let request = fs::read_to_string(self.pid_file.with_file_name("rewind.request"))
                .await
                .unwrap_or_default();
            if request.ends_with('\n') && request != answered {
                if let Err(error) = self.handle_request(request.trim()).await {
                    tracing::warn!(%error, "cannot answer rewind.sh in the directory of sidecar.pid-file");
                }
                answered = request;
            }
            let due = groups.borrow().as_ref().and_then(|group| {
                let errant = rewind::tail_to_save(group, &self.site)?;
                Some((Fork::of(group, &self.site), errant.to_owned()))
            });
            let is_recent = last_attempt
                .as_ref()
                .is_some_and(|(last, until)| *last == due && Instant::now() < *until);
            if !is_recent {
                last_attempt = Some((due.clone(), Instant::now() + SAVE_RETRY_INTERVAL));
                let saved = match due {
                    Some((fork, errant)) => self.save_errant(fork, errant).await,
                    None => Ok(()),
                };
                let problem = saved.err().map(|error| format!("{error:#}"));
                if let Some(error) = problem.as_ref().filter(|_| self.latest.borrow().problem != problem) {
                    tracing::warn!(
                        error,
                        "the tail is not saved, so the site is not recloned automatically"
                    );
                }
                self.latest.send_modify(|report| report.problem = problem);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// After a cut the tail is saved already, and the logs no longer have it.
    async fn save_errant(&self, fork: Option<Fork>, errant: String) -> anyhow::Result<()> {
        let fork = fork.context("status.lineage lacks the GTID set of the new primary")?;
        let saved = || {
            self.latest
                .borrow()
                .saved
                .clone()
                .filter(|saved| saved.run_id == fork.run_id)
        };
        if saved().is_some_and(|saved| saved.verified_gtid.as_ref() == Some(&errant)) {
            return Ok(());
        }
        let tail = self.find_tail(&fork).await?;
        if !tail.gtids.is_empty() {
            self.save(&fork, tail).await?;
        }
        let mut saved = saved().context("the binary logs no longer have the errant transactions")?;
        // An older CustomResourceDefinition drops this field from the status.
        ensure!(saved.unfenced_shutdown_time.is_none(), Doubt::ShutDown);
        saved.verified_gtid = Some(errant);
        self.latest.send_modify(|report| report.saved = Some(saved));
        Ok(())
    }

    async fn handle_request(&self, id: &str) -> std::io::Result<()> {
        self.answer(format!("{id} wait\n")).await?;
        let cut = Box::pin(self.prepare_cut()).await.unwrap_or_else(|error| {
            tracing::info!(detail = format!("{error:#}"), "the server starts without a rewind");
            None
        });
        match cut {
            Some((Cut { name, size, offset }, uuid)) => {
                tracing::warn!(
                    detail = format!("{name} ends at {offset} instead of {size}"),
                    "rewinding the server"
                );
                self.answer(format!("{id} cut-as {size} {offset} {uuid} {name}\n"))
                    .await
            }
            None => self.answer(format!("{id} start\n")).await,
        }
    }

    async fn answer(&self, line: String) -> std::io::Result<()> {
        let partial = self.pid_file.with_file_name("rewind.partial");
        fs::write(&partial, line).await?;
        fs::rename(partial, self.pid_file.with_file_name("rewind.answer")).await
    }

    /// The cut and the server's next UUID. `None` if there is nothing to cut, as after an interrupted start that has already
    /// saved and cut the tail.
    async fn prepare_cut(&self) -> anyhow::Result<Option<(Cut, ServerUuid)>> {
        let logs = self.logs.clone();
        if !spawn_blocking(move || logs.was_left_open()).await?? {
            return Ok(None);
        }
        // The server was killed during its shutdown, and the status may not show that yet.
        ensure!(self.shutdown.borrow().is_none(), Doubt::ShutDown);
        self.check_stopped().await?;
        let (group, fork) = self.await_fork().await?;
        let mut tail = self.find_tail(&fork).await?;
        if tail.gtids.is_empty() {
            return Ok(None);
        }
        prove_unacknowledged(&group, &self.site, &tail.gtids, tail.last_start)
            .with_context(|| format!("{} may have been acknowledged", tail.gtids))?;
        ensure!(
            tail.last_commit <= Some(fork.fenced_by),
            "the tail has commits from after the failover"
        );
        let cut = tail.cut.take();
        self.save(&fork, tail).await?;
        self.check_stopped().await?;
        let cut = cut.context("the tail has more than uncompressed changes to InnoDB rows, or was committed")?;
        Ok(Some((cut, fork.next_server_uuid)))
    }

    /// The file outlives a crash. After a reboot its PID is often that of another process, such as the script itself.
    async fn check_stopped(&self) -> anyhow::Result<()> {
        let pid = fs::read_to_string(&self.pid_file).await.unwrap_or_default();
        let program = fs::read_link(Path::new("/proc").join(pid.trim()).join("exe")).await;
        let name = program
            .ok()
            .and_then(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
        // mysqld may have been started through the dynamic loader.
        let is_server = name.is_some_and(|name| name.starts_with("mysqld") || name.starts_with("ld"));
        ensure!(!is_server, "the process in sidecar.pid-file is still running");
        Ok(())
    }

    /// Errors are retried, because a node's network is often not ready right after a reboot.
    async fn await_fork(&self) -> anyhow::Result<(Group, Fork)> {
        let mut obstacle = anyhow!("the API server does not respond");
        let waiting = async {
            loop {
                obstacle = match self.store.get(&self.key).await {
                    Err(error) => error.into(),
                    Ok(group) => match rewind::decide_start(&group, &self.site) {
                        StartDecision::Wait => anyhow!("no site has replaced this one yet"),
                        StartDecision::Unchanged(reason) => bail!(reason),
                        StartDecision::Rewind(fork) => return Ok((group, fork)),
                    },
                };
                sleep(POLL_INTERVAL).await;
            }
        };
        let result = timeout(FAILOVER_TIMEOUT, waiting).await;
        result.unwrap_or(Err(obstacle))
    }

    async fn find_tail(&self, fork: &Fork) -> anyhow::Result<Tail> {
        let (logs, history) = (self.logs.clone(), fork.history.clone());
        Ok(spawn_blocking(move || Tail::find(&logs, &history)).await??)
    }

    async fn save(&self, fork: &Fork, tail: Tail) -> anyhow::Result<()> {
        let (tails, fence, run_id) = (self.tails.clone(), self.fence.clone(), fork.run_id);
        let saved = spawn_blocking(move || tails.save(run_id, &tail, &fence)).await?;
        let saved = saved.context("cannot save the tail in sidecar.state-dir")?;
        tracing::warn!(
            detail = format!("{} in {}", saved.gtid_set, saved.path),
            "saved unacknowledged transactions"
        );
        self.latest.send_modify(|report| report.saved = Some(saved));
        Ok(())
    }
}
