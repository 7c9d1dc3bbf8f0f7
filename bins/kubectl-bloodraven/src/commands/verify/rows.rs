//! Compares the rows of a key range while applications write.
//!
//! Snapshots that are taken within milliseconds usually have equal checksums. If not, a write may have come between them, so the
//! range is divided until it has a few rows. Those are then locked on the primary while the replica catches up, which makes the
//! comparison exact. Only that comparison reports a difference.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures::future::join_all;

use super::session::{RELEASE, Session, first, is_retryable};
use super::table::{Range, TablePlan};

/// A range that differs is divided into this many parts.
const PARTS: u64 = 16;
/// The most rows that are locked individually. A range has more than one only if it is growing or its key is not unique.
const MAX_LOCKED_ROWS: u64 = 100;
/// How long a replica may take to catch up, while writes to the locked rows wait.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the attempts to lock one range continue.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Checksum {
    pub(super) count: u64,
    sum: String,
}

/// The two sessions on the primary, and the limits of the comparison.
pub(super) struct Primary {
    pub(super) reader: Session,
    pub(super) locker: Session,
    /// Whether the server is the head of a standby.
    pub(super) is_head: bool,
    /// The percentage of the time in which queries run.
    pub(super) load: u32,
    pub(super) max_lag_wait: Duration,
}

impl Primary {
    /// The checksum of the primary and of each replica, and how long they took.
    pub(super) async fn compare(
        &mut self,
        replicas: &mut [&mut Session],
        table: &TablePlan,
        range: &Range,
        is_locked: bool,
    ) -> anyhow::Result<(Checksum, Vec<anyhow::Result<Checksum>>, Duration)> {
        let outcome = self.read_checksums(replicas, table, range, is_locked).await;
        if outcome.is_err() {
            let sessions = replicas
                .iter_mut()
                .map(|replica| &mut **replica)
                .chain([&mut self.reader, &mut self.locker]);
            join_all(sessions.map(Session::release)).await;
        }
        let (own, others, elapsed) = outcome?;
        tokio::time::sleep(elapsed * (100 - self.load) / self.load).await;
        Ok((own, others, elapsed))
    }

    async fn read_checksums(
        &mut self,
        replicas: &mut [&mut Session],
        table: &TablePlan,
        range: &Range,
        is_locked: bool,
    ) -> anyhow::Result<(Checksum, Vec<anyhow::Result<Checksum>>, Duration)> {
        // The query takes a metadata lock, so that the table is not replaced before it is read.
        let begin = format!(
            "SET SESSION wait_timeout = 10; START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT; SELECT 1 FROM {} LIMIT 0",
            table.name
        );
        self.reader.query(&begin).await?;
        let position = self.reader.position().await?;
        let snapshots = join_all(replicas.iter_mut().map(async |replica| {
            ensure!(
                replica.wait_for(&position, CATCH_UP_TIMEOUT).await? || !is_locked,
                Lagging
            );
            replica.query(&begin).await
        }))
        .await;
        if is_locked && table.has_snapshots {
            self.unlock().await?;
        }
        let others = replicas.iter_mut().zip(snapshots).map(async |(replica, snapshot)| {
            snapshot?;
            read_checksum(replica, table, range).await
        });
        let started = Instant::now();
        let (own, others) = tokio::join!(read_checksum(&mut self.reader, table, range), join_all(others));
        if is_locked && !table.has_snapshots {
            self.unlock().await?;
        }
        Ok((own?, others, started.elapsed()))
    }

    /// Fails if the lock may have ended early.
    async fn unlock(&mut self) -> anyhow::Result<()> {
        self.locker.check_is_primary(self.is_head).await?;
        self.locker.release().await;
        Ok(())
    }

    /// Waits until the replica has everything that the primary has now.
    pub(super) async fn wait_for(&mut self, replica: &mut Session) -> anyhow::Result<()> {
        let position = self.reader.position().await?;
        ensure!(
            replica.wait_for(&position, self.max_lag_wait).await?,
            "it did not catch up within --max-lag-wait"
        );
        Ok(())
    }

    /// Describes the first real difference in a range of `count` rows whose checksums did not match.
    pub(super) async fn find_difference(
        &mut self,
        replica: &mut Session,
        table: &TablePlan,
        range: Range,
        count: u64,
    ) -> anyhow::Result<Option<String>> {
        // All bounds are read first, so that the search does not follow the inserts at the end of a table.
        let mut parts = Vec::new();
        for closed in table.close([&mut self.reader, replica], range).await? {
            let mut rest = Some(closed);
            while let Some(range) = rest.take_if(|_| parts.len() as u64 <= PARTS) {
                let part;
                (part, rest) = table.split(&mut self.reader, range, count.div_ceil(PARTS)).await?;
                parts.push(part);
            }
            parts.extend(rest);
        }
        for part in parts {
            let (own, other) = self.compare_one(replica, table, &part, false).await?;
            let difference = if own == other {
                None
            } else if own.count > 1 && own.count < count {
                Box::pin(self.find_difference(replica, table, part, own.count)).await?
            } else {
                self.compare_exactly(replica, table, &part, own.count).await?
            };
            if difference.is_some() {
                return Ok(difference);
            }
        }
        Ok(None)
    }

    async fn compare_one(
        &mut self,
        replica: &mut Session,
        table: &TablePlan,
        range: &Range,
        is_locked: bool,
    ) -> anyhow::Result<(Checksum, Checksum)> {
        let (own, mut others, _) = self.compare(&mut [replica], table, range, is_locked).await?;
        Ok((own, others.pop().context("the replica was not read")??))
    }

    async fn compare_exactly(
        &mut self,
        replica: &mut Session,
        table: &TablePlan,
        range: &Range,
        count: u64,
    ) -> anyhow::Result<Option<String>> {
        let lock = if table.has_snapshots && count <= MAX_LOCKED_ROWS {
            // Waiting for one row while holding another could make an application the victim of a deadlock.
            let option = if count > 1 { "NOWAIT" } else { "" };
            format!(
                "START TRANSACTION; {} FOR SHARE {option}",
                table.checksum_query(range, CATCH_UP_TIMEOUT)
            )
        } else {
            // A waiting read lock does not block writers.
            format!("LOCK TABLES {} READ", table.name)
        };
        let deadline = Instant::now() + LOCK_TIMEOUT;
        let (own, other) = loop {
            self.wait_for(replica).await?;
            let started = Instant::now();
            let attempt = async {
                self.locker
                    .query(&format!("SET SESSION wait_timeout = 3; {lock}"))
                    .await?;
                self.compare_one(replica, table, range, true).await
            };
            match attempt.await {
                Err(error) if started < deadline && (is_retryable(&error) || error.is::<Lagging>()) => {}
                outcome => {
                    break outcome.with_context(|| {
                        format!(
                            "cannot lock {}; retry at a quieter time, or add a unique key",
                            table.describe(range)
                        )
                    })?;
                }
            }
            // The applications may have waited for this attempt.
            tokio::time::sleep(started.elapsed()).await;
        };
        Ok((own != other).then(|| {
            let how = if own.count == other.count {
                "the values differ".to_owned()
            } else {
                format!("the row count is {}, and {} on the primary", other.count, own.count)
            };
            format!("{}: {how}", table.describe(range))
        }))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the replica lags by more than {CATCH_UP_TIMEOUT:?}")]
struct Lagging;

async fn read_checksum(session: &mut Session, table: &TablePlan, range: &Range) -> anyhow::Result<Checksum> {
    let rows = session
        .query_within(
            &format!("{}; {RELEASE}", table.checksum_query(range, table.time_limit())),
            table.time_limit(),
        )
        .await?;
    Ok(Checksum {
        count: first(&rows, "count").parse()?,
        sum: first(&rows, "sum").to_owned(),
    })
}
