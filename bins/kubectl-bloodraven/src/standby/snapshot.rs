//! Opens a snapshot of the source whose GTID set is known exactly, without the privilege for a global lock.
//!
//! A transaction owns its GTID from before its rows become visible until the GTID is in `gtid_executed`. So if that set is the
//! same before and after the snapshot, and no GTID is owned in between, the snapshot has exactly that set.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::Administrator;

use super::checks::Source;
use super::sql;

/// How long to look for a moment without a commit, before the tables are locked or the dump gives up.
const SEARCH_DURATION: Duration = Duration::from_secs(20);
const SEARCH_INTERVAL: Duration = Duration::from_millis(3);

/// Begins a transaction in `session`, and returns its GTID set. `tables` are quoted names.
pub(super) async fn begin(session: &mut Administrator, source: &Source, tables: &[String]) -> anyhow::Result<GtidSet> {
    if let Some(executed) = search(session, SEARCH_DURATION).await? {
        return Ok(executed);
    }
    let busy = "the source commits without a pause, so no snapshot has a known GTID set";
    let mut locker = source.connect().await?;
    let locks: Vec<String> = tables.iter().map(|table| format!("{table} READ")).collect();
    // New writes queue behind a lock that waits, and the session's end releases the locks if this process freezes.
    let lock = format!(
        "SET SESSION lock_wait_timeout = 2, wait_timeout = 3; LOCK TABLES {}",
        locks.join(", ")
    );
    let advice = || {
        format!(
            "{busy}, and its tables cannot be locked for a moment; GRANT LOCK TABLES to its account, or retry at a quieter time"
        )
    };
    locker.query(&lock).await.with_context(advice)?;
    let executed = search(session, Duration::from_secs(1)).await;
    locker.close().await;
    match executed? {
        Some(executed) => Ok(executed),
        None => bail!("{busy}; retry at a quieter time"),
    }
}

async fn search(session: &mut Administrator, limit: Duration) -> anyhow::Result<Option<GtidSet>> {
    const ATTEMPT: &str = "SET @before = @@GLOBAL.gtid_executed; START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY; \
                           SET @owned = @@GLOBAL.gtid_owned; \
                           SELECT @before AS executed, @owned = '' AND @before = @@GLOBAL.gtid_executed AS is_exact";
    let end = Instant::now() + limit;
    while Instant::now() < end {
        let attempt = sql::row(session, ATTEMPT).await?;
        if attempt.get("is_exact") == "1" {
            return Ok(Some(attempt.get("executed").parse()?));
        }
        tokio::time::sleep(SEARCH_INTERVAL).await;
    }
    Ok(None)
}
