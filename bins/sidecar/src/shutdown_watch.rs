//! Notices a shutdown that bypassed the fence of [`crate::shutdown`]. Nothing can keep it from confirming commits, but a failover
//! can wait for the server that has them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bloodraven_failover::{durability, fitness};
use bloodraven_mysql::{CommitWaits, LocalServer};
use bloodraven_ports::LocalError;
use bloodraven_types::SiteName;
use bloodraven_types::latest::{Group, UnfencedShutdown};
use tokio::fs;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::shutdown::FenceMark;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// While commits are stalled, the report must be ready before a failover can choose its target.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct ShutdownWatch {
    pub(crate) server: Arc<LocalServer>,
    pub(crate) site: SiteName,
    pub(crate) groups: watch::Receiver<Option<Group>>,
    pub(crate) fence: FenceMark,
    /// Keeps the report when the sidecar is stopped with its server.
    pub(crate) file: PathBuf,
    pub(crate) report: watch::Sender<Option<UnfencedShutdown>>,
}

#[derive(Clone, Copy)]
struct Sample {
    waits: CommitWaits,
    is_stalled: bool,
    last_fence: Option<SystemTime>,
}

impl ShutdownWatch {
    /// Never returns.
    pub(crate) async fn run(self) {
        if let Ok(stored) = fs::read(&self.file).await {
            self.report
                .send_replace(Some(serde_json::from_slice(&stored).unwrap_or_default()));
        }
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let (is_primary, is_replica) = self.groups.borrow().as_ref().map_or((false, false), |group| {
                let is_replica = fitness::status_of(group, &self.site).is_some_and(|site| site.replicating);
                (group.status.active_site.as_ref() == Some(&self.site), is_replica)
            });
            if is_primary && self.wait_count() > 0 {
                self.watch_primary().await;
            } else if is_replica {
                self.record(None).await;
            }
        }
    }

    /// Returns when the server no longer accepts writes.
    async fn watch_primary(&self) {
        let (mut last, mut was_closed) = (None::<Sample>, false);
        loop {
            let last_fence = self.last_fence().await;
            match (self.server.commit_waits().await, last) {
                (Ok(Some(waits)), _) => {
                    let is_stalled = is_stalled(last.map(|last| last.waits), waits, self.wait_count());
                    (last, was_closed) = (
                        Some(Sample {
                            waits,
                            is_stalled,
                            last_fence,
                        }),
                        false,
                    );
                    self.record(None).await;
                }
                // A killed process looks the same for an instant, so it takes two observations.
                (Err(_), Some(last)) if self.server.is_shutting_down() => {
                    if last.last_fence != last_fence {
                        return;
                    }
                    if std::mem::replace(&mut was_closed, true) {
                        tracing::warn!("the primary was shut down without a fence");
                        let mut shutdown = UnfencedShutdown::default();
                        shutdown.was_stalled = last.is_stalled;
                        return self.record(Some(shutdown)).await;
                    }
                }
                (Ok(None) | Err(LocalError::Exited(_)), _) | (Err(_), None) => return,
                (Err(_), Some(_)) => {}
            }
            let is_urgent = was_closed || last.is_some_and(|last| last.is_stalled);
            sleep(if is_urgent { SHORT_INTERVAL } else { SAMPLE_INTERVAL }).await;
        }
    }

    fn wait_count(&self) -> u32 {
        let group = self.groups.borrow();
        group
            .as_ref()
            .and_then(|group| durability::wait_count(&group.spec))
            .unwrap_or(0)
    }

    async fn last_fence(&self) -> Option<SystemTime> {
        let fence = self.fence.clone();
        spawn_blocking(move || fence.modified()).await.ok()?
    }

    /// The report comes first, because it can only delay a failover, and a hung disk must not withhold it.
    async fn record(&self, shutdown: Option<UnfencedShutdown>) {
        if self.report.send_replace(shutdown) == shutdown {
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

/// A busy primary always has waiting commits, so only a lack of progress counts.
fn is_stalled(before: Option<CommitWaits>, now: CommitWaits, wait_count: u32) -> bool {
    now.clients < wait_count.into()
        || now.waiting > 0 && before.is_some_and(|before| before.waiting > 0 && before.acknowledged == now.acknowledged)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits are stalled without enough replicas or without progress, but not on an idle or a busy primary.
    #[test]
    fn only_missing_acknowledgements_are_a_stall() {
        let waits = |(clients, waiting, acknowledged)| CommitWaits {
            clients,
            waiting,
            acknowledged,
        };
        for (before, now, expected) in [
            ((2, 0, 7), (2, 0, 7), false),
            ((2, 0, 7), (2, 1, 7), false),
            ((2, 1, 7), (2, 1, 8), false),
            ((2, 1, 7), (2, 1, 7), true),
            ((2, 0, 7), (0, 0, 7), true),
        ] {
            assert_eq!(
                is_stalled(Some(waits(before)), waits(now), 1),
                expected,
                "{before:?} {now:?}"
            );
        }
    }
}
