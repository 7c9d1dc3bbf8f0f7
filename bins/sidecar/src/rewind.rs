//! Saves the unacknowledged tail of a former primary: for `rewind.sh` before mysqld starts, or else for a reclone afterwards.
//!
//! ```text
//! rewind.request: ID ─► rewind.answer: ID wait ─► the failover ends ─► tail saved ─► ID cut SIZE OFFSET FILE, or ID start
//! ```
//!
//! The sidecar only reads the server's files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_failover::repair::rewind::{self, Fork, StartDecision};
use bloodraven_mysql::binlog::{self, Cut, Tail};
use bloodraven_ports::GroupStore;
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{Group, GroupKey, SiteName};
use tokio::fs;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::saved_tails::SavedTails;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Enough to detect a loss and outlast a lease with the default settings. The script allows another 10 s to save the tail.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(300);

pub(crate) struct Rewinder<S> {
    pub(crate) store: S,
    pub(crate) key: GroupKey,
    pub(crate) site: SiteName,
    pub(crate) binlog_index: PathBuf,
    /// Its directory is shared with the server's container, so it also has the request and the answer.
    pub(crate) pid_file: PathBuf,
    pub(crate) tails: SavedTails,
    pub(crate) latest: watch::Sender<Option<SavedTail>>,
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
                let tail = rewind::tail_to_save(group, &self.site)?;
                let is_recent = last_attempt
                    .as_ref()
                    .is_some_and(|(last, until)| *last == tail && Instant::now() < *until);
                (!is_recent).then(|| (group.clone(), tail))
            });
            if let Some((group, tail)) = due {
                last_attempt = Some((tail.clone(), Instant::now() + SAVE_RETRY_INTERVAL));
                if let Err(error) = self.save_errant(group, tail).await {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "the tail is not saved, so the site is not recloned automatically"
                    );
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// After a cut the tail is saved already, but only the logs show whether someone has used its GTIDs again.
    async fn save_errant(&self, group: Group, (fork, errant): (Fork, String)) -> anyhow::Result<()> {
        let run_id = fork.run_id;
        let is_verified = |saved: &SavedTail| saved.run_id == run_id && saved.verified_gtid.as_ref() == Some(&errant);
        if !self.latest.borrow().as_ref().is_some_and(is_verified) {
            self.save(group, fork).await?;
            let saved = self.latest.borrow().clone().filter(|saved| saved.run_id == run_id);
            let mut saved = saved.context("the binary logs no longer have it")?;
            saved.verified_gtid = Some(errant);
            self.latest.send_replace(Some(saved));
        }
        Ok(())
    }

    async fn handle_request(&self, id: &str) -> std::io::Result<()> {
        self.answer(format!("{id} wait\n")).await?;
        let cut = Box::pin(self.prepare_cut()).await.unwrap_or_else(|error| {
            tracing::info!(detail = format!("{error:#}"), "the server starts without a rewind");
            None
        });
        match cut {
            Some(Cut { name, size, offset }) => {
                tracing::warn!(
                    detail = format!("{name} ends at {offset} instead of {size}"),
                    "rewinding the server"
                );
                self.answer(format!("{id} cut {size} {offset} {name}\n")).await
            }
            None => self.answer(format!("{id} start\n")).await,
        }
    }

    async fn answer(&self, line: String) -> std::io::Result<()> {
        let partial = self.pid_file.with_file_name("rewind.partial");
        fs::write(&partial, line).await?;
        fs::rename(partial, self.pid_file.with_file_name("rewind.answer")).await
    }

    /// `None` if there is nothing to cut.
    async fn prepare_cut(&self) -> anyhow::Result<Option<Cut>> {
        let index = self.binlog_index.clone();
        if !spawn_blocking(move || binlog::was_left_open(&index)).await?? {
            return Ok(None);
        }
        self.check_stopped().await?;
        let (group, fork) = timeout(FAILOVER_TIMEOUT, self.await_fork())
            .await
            .context("the other sites do not follow a new primary yet")??;
        let Some(tail) = self.save(group, fork).await? else {
            return Ok(None);
        };
        self.check_stopped().await?;
        tail.cut
            .context("the tail has more than uncompressed changes to InnoDB rows, or was committed")
            .map(Some)
    }

    async fn check_stopped(&self) -> anyhow::Result<()> {
        let pid = fs::read_to_string(&self.pid_file).await.unwrap_or_default();
        let program = fs::read_link(Path::new("/proc").join(pid.trim()).join("exe")).await;
        ensure!(program.is_err(), "the process in sidecar.pid-file is still running");
        Ok(())
    }

    async fn await_fork(&self) -> anyhow::Result<(Group, Fork)> {
        loop {
            let group = self.store.get(&self.key).await?;
            match rewind::decide_start(&group, &self.site) {
                StartDecision::Wait => sleep(POLL_INTERVAL).await,
                StartDecision::Unchanged(reason) => anyhow::bail!(reason),
                StartDecision::Rewind(fork) => return Ok((group, fork)),
            }
        }
    }

    /// `None` if the logs have no tail. One that an interrupted start has already saved and cut is then kept.
    async fn save(&self, group: Group, fork: Fork) -> anyhow::Result<Option<Tail>> {
        let (index, site, tails, latest) = (
            self.binlog_index.clone(),
            self.site.clone(),
            self.tails.clone(),
            self.latest.clone(),
        );
        spawn_blocking(move || {
            let tail = Tail::find(&index, &fork.history)?;
            if tail.gtids.is_empty() {
                return Ok(None);
            }
            ensure!(
                fork.covers(&group, &site, &tail.gtids, tail.last_commit, tail.last_start),
                "{} may have been acknowledged",
                tail.gtids
            );
            let saved = tails
                .save(fork.run_id, &tail)
                .context("cannot save the tail in sidecar.state-dir")?;
            tracing::warn!(
                detail = format!("{} in {}", saved.gtid_set, saved.path),
                "saved unacknowledged transactions"
            );
            latest.send_replace(Some(saved));
            Ok(Some(tail))
        })
        .await?
    }
}
