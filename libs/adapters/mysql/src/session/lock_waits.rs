//! Finds appliers and writes that wait for a lock, and the sessions that hold it.
//!
//! Measured on MySQL 8.4: `FLUSH TABLES WITH READ LOCK` waits for running queries. After it is killed, every statement
//! on their tables stays in `Waiting for table flush` until those queries end, with no pending metadata lock.

use std::time::Duration;

use bloodraven_ports::{DatabaseError, LockWait};

use super::MysqlSession;
use crate::rows::{ResultSets, RowParseError, column, rows, seconds};
use crate::statement::Statement;

/// An applier's `time` is its replication lag, not the length of its wait.
const WAITING_APPLIERS: &str = "SELECT id AS id, 0 AS time, 0 AS is_ddl, \
     IF(state LIKE 'Waiting for%lock' OR state = 'Waiting for table flush', state, 'Waiting for a row lock') AS state \
     FROM information_schema.processlist WHERE user = 'system user' AND (state LIKE 'Waiting for%lock' OR state = 'Waiting for table flush' \
     OR id IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT'))";

const WAITING_WRITES: &str = "SELECT id AS id, time AS time, state AS state, \
     COALESCE(LEFT(LTRIM(info), 5) IN ('ALTER', 'CREAT', 'DROP ', 'OPTIM', 'RENAM', 'TRUNC'), 0) AS is_ddl \
     FROM information_schema.processlist WHERE user <> 'system user' AND state IN ('Waiting for table metadata lock', \
     'Waiting for table level lock', 'Waiting for table flush', 'Waiting for global read lock', 'Waiting for commit lock') ORDER BY time DESC";

const GLOBAL_LOCK_STATES: [&str; 2] = ["Waiting for global read lock", "Waiting for commit lock"];

/// The holders of the row locks that appliers wait for.
const ROW_LOCK_HOLDERS: &str = "SELECT holder.processlist_id FROM performance_schema.data_lock_waits \
     JOIN performance_schema.threads waiter ON waiter.thread_id = requesting_thread_id \
     JOIN performance_schema.threads holder ON holder.thread_id = blocking_thread_id WHERE holder.processlist_id IS NOT NULL";

const IS_APPLIER: &str = "waiter.name REGEXP '/(replica|slave)_(sql|worker)$'";
/// Leaves out schema changes, which also wait for every open transaction, and write locks, which no session can have
/// taken on a replica.
const IS_WRITE: &str = "w.lock_type IN ('SHARED_WRITE', 'INTENTION_EXCLUSIVE') AND w.object_type <> 'BACKUP LOCK' \
     AND h.lock_type NOT IN ('SHARED_WRITE', 'SHARED_NO_WRITE', 'SHARED_NO_READ_WRITE', 'EXCLUSIVE')";

/// Returns a row if metadata locks are instrumented, because the query holds one itself.
const SEES_LOCKS: &str = "SELECT 1 FROM performance_schema.metadata_locks LIMIT 1";

struct Waiter {
    id: u64,
    state: String,
    seconds: u64,
    is_ddl: bool,
}

impl MysqlSession {
    pub(super) async fn read_blocked_applier(&self) -> Result<Option<LockWait>, DatabaseError> {
        let holders = format!(
            "{} UNION {ROW_LOCK_HOLDERS} AND {IS_APPLIER}",
            holders_query(IS_APPLIER)
        );
        self.read_lock_wait(WAITING_APPLIERS, &holders).await
    }

    pub(super) async fn read_blocked_writes(&self) -> Result<Option<LockWait>, DatabaseError> {
        self.read_lock_wait(WAITING_WRITES, &holders_query(IS_WRITE)).await
    }

    async fn read_lock_wait(&self, waiters: &str, holders: &str) -> Result<Option<LockWait>, DatabaseError> {
        let statement = Statement::read_only(waiters).with_display_text("SELECT the sessions that wait for a lock");
        let waiters = self.read(statement, self.statement_timeout(), parse_waiters).await?;
        let Some(longest) = waiters.first() else {
            return Ok(None);
        };
        let statement =
            Statement::read_only(format!("{holders}; {SEES_LOCKS}")).with_display_text("SELECT the holders of a lock");
        let known = self.read(statement, self.statement_timeout(), parse_holders).await?;
        let is_global = GLOBAL_LOCK_STATES.contains(&longest.state.as_str());
        let mut holders = self.list_application_sessions().await?;
        holders.retain(|session| match &known {
            Some(known) => known.contains(&session.id),
            // Writes queue behind a schema change that waits for any open transaction, which points to no reader.
            None if longest.is_ddl && !is_global => false,
            None => waiters.iter().all(|waiter| waiter.id != session.id),
        });
        Ok(Some(LockWait {
            state: longest.state.clone(),
            duration: Duration::from_secs(longest.seconds),
            is_global,
            holders,
            are_holders_known: known.is_some(),
        }))
    }
}

/// Builds the query for the sessions that block the `waiter` threads, or their metadata locks `w`, that meet the
/// condition. Ordinary reads and writes of the same table do not block a write, unless it waits for the table itself.
fn holders_query(condition: &str) -> String {
    const ORDINARY: &str =
        "('SHARED_READ', 'SHARED_WRITE', 'SHARED_HIGH_PRIO', 'SHARED_UPGRADABLE', 'INTENTION_EXCLUSIVE')";
    const TABLE_WAITS: &str = "('Waiting for table flush', 'Waiting for table level lock')";
    format!(
        "SELECT DISTINCT holder.processlist_id AS id FROM performance_schema.metadata_locks w \
         JOIN performance_schema.metadata_locks h ON h.object_type = w.object_type AND h.object_schema <=> w.object_schema \
         AND h.object_name <=> w.object_name AND h.lock_status = 'GRANTED' \
         JOIN performance_schema.threads waiter ON waiter.thread_id = w.owner_thread_id \
         JOIN performance_schema.threads holder ON holder.thread_id = h.owner_thread_id \
         WHERE {condition} AND holder.processlist_id IS NOT NULL AND IF(w.lock_status = 'PENDING', \
         w.lock_type NOT IN {ORDINARY} OR h.lock_type NOT IN {ORDINARY}, \
         w.object_type = 'TABLE' AND waiter.processlist_state IN {TABLE_WAITS} AND COALESCE(holder.processlist_state, '') NOT IN {TABLE_WAITS})"
    )
}

fn parse_waiters(answer: &ResultSets) -> Result<Vec<Waiter>, RowParseError> {
    let waiters = rows(answer, 0).iter().map(|row| {
        Ok(Waiter {
            id: column(row, "id")?,
            state: column(row, "state")?,
            seconds: seconds(row, "time")?,
            is_ddl: column(row, "is_ddl")?,
        })
    });
    waiters.collect()
}

/// `None` if the server does not show who holds a lock.
fn parse_holders(answer: &ResultSets) -> Result<Option<Vec<u64>>, RowParseError> {
    let holders = rows(answer, 0).iter().map(|row| column(row, "id"));
    let holders = holders.collect::<Result<Vec<u64>, _>>()?;
    Ok((!holders.is_empty() || !rows(answer, 1).is_empty()).then_some(holders))
}
