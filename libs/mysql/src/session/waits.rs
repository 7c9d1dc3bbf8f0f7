//! Finds blocked commits and blocked replication appliers.
//!
//! Measured on MySQL 9.7: when the binary log's disk is full, every commit stays in the state
//! `waiting for handler commit` and no error is returned. The server reports the cause only in its error log. A
//! semi-sync source waits for the acknowledgement of a transaction even if it did not send the transaction because the
//! replica already had its GTID.

use std::time::Duration;

use bloodraven_ports::{BlockedApplier, DatabaseError, TableLocks};
use bloodraven_types::inspection::{CommitActivity, CommitWait, WaitingCommit};

use super::MysqlSession;
use crate::rows::{ResultSets, RowParseError, column, only_row, rows};
use crate::semi_sync;
use crate::statement::Statement;

/// Finds a blocked commit. Appliers are exempt from the `time` threshold, because their `time` is the replication lag.
const WAITING_COMMIT: &str = "SELECT id AS id, state LIKE '%semi-sync ACK%' AS acknowledgement, state LIKE '%lock' AS global_lock \
     FROM information_schema.processlist WHERE user <> 'event_scheduler' AND (time >= 1 OR user = 'system user') \
     AND (state LIKE '%semi-sync ACK%' OR state IN ('waiting for handler commit', 'Waiting for disk space') \
     OR user <> 'system user' AND state IN ('Waiting for global read lock', 'Waiting for commit lock')) \
     ORDER BY acknowledgement DESC, global_lock, time DESC, id LIMIT 1";

const LARGEST_COMMIT: &str = "SELECT COALESCE(MAX(t.trx_rows_modified), 0) AS changed FROM information_schema.innodb_trx t \
     JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id WHERE p.state = 'waiting for handler commit'";

/// Finds the applier's lock wait and the sessions that hold the metadata lock or row lock. The second result set is
/// empty if the Performance Schema is disabled.
const APPLIER_WAIT: &str = "SELECT IF(p.state LIKE 'Waiting for%lock', p.state, 'Waiting for a row lock') AS state \
     FROM information_schema.processlist p WHERE p.user = 'system user' AND (p.state LIKE 'Waiting for%lock' \
     OR p.id IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx WHERE trx_state = 'LOCK WAIT')) LIMIT 1; \
     SELECT holder.processlist_id AS id FROM (\
     SELECT w.owner_thread_id AS waiting, h.owner_thread_id AS holding FROM performance_schema.metadata_locks w \
     JOIN performance_schema.metadata_locks h ON h.object_type = w.object_type AND h.object_schema <=> w.object_schema \
     AND h.object_name <=> w.object_name AND h.lock_status = 'GRANTED' WHERE w.lock_status = 'PENDING' \
     UNION SELECT requesting_thread_id, blocking_thread_id FROM performance_schema.data_lock_waits) waits \
     JOIN performance_schema.threads waiter ON waiter.thread_id = waits.waiting \
     JOIN performance_schema.threads holder ON holder.thread_id = waits.holding \
     WHERE waiter.name REGEXP '/(replica|slave)_(sql|worker)$' AND holder.processlist_id IS NOT NULL";

/// Finds the statements that wait for a table's metadata lock, and the sessions that hold the lock. The second result
/// set is empty if the Performance Schema is disabled.
const TABLE_WAITS: &str = "SELECT id AS id, time AS seconds FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'; \
     SELECT holder.processlist_id AS id FROM performance_schema.metadata_locks w JOIN performance_schema.metadata_locks h \
     ON h.object_type = w.object_type AND h.object_schema = w.object_schema AND h.object_name = w.object_name \
     JOIN performance_schema.threads holder ON holder.thread_id = h.owner_thread_id \
     WHERE w.object_type = 'TABLE' AND w.lock_status = 'PENDING' AND h.lock_status = 'GRANTED' AND holder.processlist_id IS NOT NULL";

impl MysqlSession {
    pub(super) async fn read_table_locks(&self) -> Result<Option<TableLocks>, DatabaseError> {
        let parse = |answer: &ResultSets| {
            let waiter = |row| Ok((column::<u64>(row, "id")?, column::<u64>(row, "seconds")?));
            let waiters = rows(answer, 0)
                .iter()
                .map(waiter)
                .collect::<Result<Vec<_>, RowParseError>>()?;
            let holders = rows(answer, 1)
                .iter()
                .map(|row| column(row, "id"))
                .collect::<Result<Vec<u64>, _>>()?;
            Ok((!waiters.is_empty()).then_some((waiters, holders)))
        };
        let statement =
            Statement::read_only(TABLE_WAITS).with_display_text("SELECT the table locks that statements wait for");
        let Some((waiters, known)) = self.read(statement, self.statement_timeout(), parse).await? else {
            return Ok(None);
        };
        let mut holders = self.list_application_sessions().await?;
        holders.retain(|session| {
            waiters.iter().all(|(id, _)| *id != session.id) && (known.is_empty() || known.contains(&session.id))
        });
        let longest_wait = waiters.iter().map(|(_, seconds)| Duration::from_secs(*seconds)).max();
        Ok(Some(TableLocks { longest_wait, holders }))
    }
    pub(super) async fn read_commit_activity(&self) -> Result<CommitActivity, DatabaseError> {
        let text = format!(
            "{WAITING_COMMIT}; SELECT @@GLOBAL.gtid_executed AS gtid_executed, @@GLOBAL.gtid_owned AS gtid_owned; {}",
            semi_sync::STATE_QUERY
        );
        let statement = Statement::read_only(text).with_display_text("SELECT the commits that wait");
        let mut activity = self
            .read(statement, self.statement_timeout(), parse_commit_activity)
            .await?;
        // Reading `innodb_trx` takes InnoDB's lock system latch, so skip the query on a healthy server.
        if activity
            .waiting
            .as_ref()
            .is_some_and(|commit| commit.cause == CommitWait::Storage)
        {
            let changed = |answer: &ResultSets| column(only_row(answer, 0)?, "changed");
            let statement = Statement::read_only(LARGEST_COMMIT);
            activity.largest_transaction_rows = self.read(statement, self.statement_timeout(), changed).await?;
        }
        Ok(activity)
    }

    pub(super) async fn read_blocked_applier(&self) -> Result<Option<BlockedApplier>, DatabaseError> {
        let statement =
            Statement::read_only(APPLIER_WAIT).with_display_text("SELECT the lock that the applier waits for");
        let Some((state, holders)) = self
            .read(statement, self.statement_timeout(), parse_applier_wait)
            .await?
        else {
            return Ok(None);
        };
        let mut sessions = self.list_application_sessions().await?;
        if !holders.is_empty() {
            sessions.retain(|session| holders.contains(&session.id));
        }
        Ok(Some(BlockedApplier { state, sessions }))
    }
}

fn parse_commit_activity(answer: &ResultSets) -> Result<CommitActivity, RowParseError> {
    let mut activity = CommitActivity::default();
    if let Some(row) = rows(answer, 0).first() {
        let cause = match (column(row, "acknowledgement")?, column(row, "global_lock")?) {
            (true, _) => CommitWait::Acknowledgement,
            (false, true) => CommitWait::GlobalLock,
            (false, false) => CommitWait::Storage,
        };
        activity.waiting = Some(WaitingCommit::new(column(row, "id")?, cause));
    }
    activity.gtid_executed = column(only_row(answer, 1)?, "gtid_executed")?;
    activity.in_progress =
        strip_owner_ids(&column::<Option<String>>(only_row(answer, 1)?, "gtid_owned")?.unwrap_or_default());
    activity.semi_sync = semi_sync::parse_state(answer.get(2), answer.get(3))?.source;
    Ok(activity)
}

/// Strips the thread ID that `gtid_owned` appends to each transaction number, as in `uuid:7#12:8#13`.
fn strip_owner_ids(owned: &str) -> String {
    let mut parts = owned.split('#');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |set, part| {
        set + part.trim_start_matches(|c: char| c.is_ascii_digit())
    })
}

fn parse_applier_wait(answer: &ResultSets) -> Result<Option<(String, Vec<u64>)>, RowParseError> {
    let Some(waiter) = rows(answer, 0).first() else {
        return Ok(None);
    };
    let holders = rows(answer, 1).iter().map(|row| column(row, "id"));
    Ok(Some((column(waiter, "state")?, holders.collect::<Result<_, _>>()?)))
}
