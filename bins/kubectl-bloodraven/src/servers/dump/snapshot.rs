//! Opens a snapshot of the source whose GTID set is known exactly, without the privilege for a global lock.
//!
//! A transaction owns its GTID from before its rows become visible until the GTID is in `gtid_executed`. So if that set is the
//! same before and after the snapshot, and no GTID is owned in between, the snapshot has exactly that set. The
//! exception is a prepared XA transaction, whose GTID is in the set while its rows are invisible.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query;

use crate::servers::source::Source;

/// How long to look for a moment without a commit, before the tables are locked or the dump gives up.
const SEARCH_DURATION: Duration = Duration::from_secs(20);
const XA_PRIVILEGE: &str = "XA_RECOVER_ADMIN";
const SEARCH_INTERVAL: Duration = Duration::from_millis(3);

/// Begins a transaction in `session`, and returns its GTID set. `tables` are quoted names.
pub(super) async fn begin(session: &mut Administrator, source: &Source, tables: &[String]) -> anyhow::Result<GtidSet> {
    let lists_xa = query::grants(session).await?.has_global(XA_PRIVILEGE);
    let executed = find(session, source, tables, lists_xa).await?;
    find_hidden_xa(session)
        .await?
        .map_or(Ok(executed), |problem| bail!(problem))
}

/// The problem of a source that may have prepared transactions, if its account cannot list them.
pub(crate) async fn find_hidden_xa(session: &mut Administrator) -> anyhow::Result<Option<&'static str>> {
    // A transaction that was prepared before a restart has locks, but no thread.
    let signs = "SHOW GLOBAL STATUS WHERE variable_name = 'Com_xa_prepare' AND value > 0; \
                 SELECT 1 FROM performance_schema.data_locks WHERE IFNULL(thread_id, 0) = 0 LIMIT 1";
    let is_hidden =
        !query::grants(session).await?.has_global(XA_PRIVILEGE) && !query::rows(session, signs).await?.is_empty();
    Ok(is_hidden.then_some(
        "the source uses XA transactions, and a dump would lose a prepared one; GRANT XA_RECOVER_ADMIN ON *.* to its account",
    ))
}

async fn find(
    session: &mut Administrator,
    source: &Source,
    tables: &[String],
    lists_xa: bool,
) -> anyhow::Result<GtidSet> {
    if let Some(executed) = search(session, SEARCH_DURATION, lists_xa).await? {
        return Ok(executed);
    }
    if lists_xa && let Some(prepared) = query::rows(session, "XA RECOVER CONVERT XID").await?.first() {
        bail!(
            "the source has the prepared XA transaction {}, which a dump would lose; commit it or roll it back",
            prepared.text("data")
        );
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
    let executed = search(session, Duration::from_secs(1), lists_xa).await;
    locker.close().await;
    match executed? {
        Some(executed) => Ok(executed),
        None => bail!("{busy}; retry at a quieter time"),
    }
}

async fn search(session: &mut Administrator, limit: Duration, lists_xa: bool) -> anyhow::Result<Option<GtidSet>> {
    let attempt = format!(
        "SET @before = @@GLOBAL.gtid_executed; START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY; {} SET @owned = @@GLOBAL.gtid_owned; \
         SELECT @before AS executed, @owned = '' AND @before = @@GLOBAL.gtid_executed AS is_exact",
        if lists_xa { "XA RECOVER CONVERT XID;" } else { "" }
    );
    let end = Instant::now() + limit;
    while Instant::now() < end {
        if let [result] = query::rows(session, &attempt).await?.as_slice()
            && result.text("is_exact") == "1"
        {
            return Ok(Some(result.text("executed").parse()?));
        }
        tokio::time::sleep(SEARCH_INTERVAL).await;
    }
    Ok(None)
}
