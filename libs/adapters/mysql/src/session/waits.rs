//! Finds blocked commits.
//!
//! Measured on MySQL 9.7: when the binary log's disk is full, every commit stays in the state
//! `waiting for handler commit` and no error is returned. The server reports the cause only in its error log. A
//! semi-sync source waits for the acknowledgement of a transaction even if it did not send the transaction because the
//! replica already had its GTID.

use bloodraven_ports::DatabaseError;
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

/// `ER_RECORD_FILE_FULL`. `information_schema.processlist` is a temporary table on disk, so a full volume can make it unreadable.
const TABLE_FULL: u16 = 1114;

impl MysqlSession {
    pub(super) async fn read_commit_activity(&self) -> Result<CommitActivity, DatabaseError> {
        let mut activity = match self.read_commits(WAITING_COMMIT, parse_waiting_commit).await {
            Err(DatabaseError::Refused { code: TABLE_FULL, .. }) => {
                return self.read_commits("SHOW PROCESSLIST", find_storage_wait).await;
            }
            activity => activity?,
        };
        // Reading `innodb_trx` takes InnoDB's lock system latch, so skip the query on a healthy server.
        if activity
            .waiting
            .as_ref()
            .is_some_and(|commit| commit.cause == CommitWait::Storage)
        {
            let changed = |answer: &ResultSets| column(only_row(answer, 0)?, "changed");
            let statement = Statement::read_only(LARGEST_COMMIT);
            activity.largest_transaction_rows = match self.read(statement, self.statement_timeout(), changed).await {
                Err(DatabaseError::Refused { code: TABLE_FULL, .. }) => 0,
                rows => rows?,
            };
        }
        Ok(activity)
    }

    async fn read_commits(&self, sessions: &str, find_waiting: FindWaiting) -> Result<CommitActivity, DatabaseError> {
        let text = format!(
            "{sessions}; SELECT @@GLOBAL.gtid_executed AS gtid_executed, @@GLOBAL.gtid_owned AS gtid_owned; {}",
            semi_sync::STATE_QUERY
        );
        let statement = Statement::read_only(text).with_display_text("SELECT the commits that wait");
        let parse = |answer: &ResultSets| parse_commit_activity(answer, find_waiting);
        self.read(statement, self.statement_timeout(), parse).await
    }
}

type FindWaiting = fn(&ResultSets) -> Result<Option<WaitingCommit>, RowParseError>;

fn parse_waiting_commit(answer: &ResultSets) -> Result<Option<WaitingCommit>, RowParseError> {
    let Some(row) = rows(answer, 0).first() else {
        return Ok(None);
    };
    let cause = match (column(row, "acknowledgement")?, column(row, "global_lock")?) {
        (true, _) => CommitWait::Acknowledgement,
        (false, true) => CommitWait::GlobalLock,
        (false, false) => CommitWait::Storage,
    };
    Ok(Some(WaitingCommit::new(column(row, "id")?, cause)))
}

/// Searches the rows of `SHOW PROCESSLIST`, which needs no temporary table.
fn find_storage_wait(answer: &ResultSets) -> Result<Option<WaitingCommit>, RowParseError> {
    for row in rows(answer, 0) {
        let state = column::<Option<String>>(row, "State")?.unwrap_or_default();
        if ["waiting for handler commit", "Waiting for disk space"].contains(&state.as_str()) {
            return Ok(Some(WaitingCommit::new(column(row, "Id")?, CommitWait::Storage)));
        }
    }
    Ok(None)
}

fn parse_commit_activity(answer: &ResultSets, find_waiting: FindWaiting) -> Result<CommitActivity, RowParseError> {
    let activity = CommitActivity {
        waiting: find_waiting(answer)?,
        gtid_executed: column(only_row(answer, 1)?, "gtid_executed")?,
        in_progress: strip_owner_ids(
            &column::<Option<String>>(only_row(answer, 1)?, "gtid_owned")?.unwrap_or_default(),
        ),
        semi_sync: semi_sync::parse_state(answer.get(2), answer.get(3))?.source,
        ..CommitActivity::default()
    };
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
