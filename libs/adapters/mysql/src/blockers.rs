//! Finds sessions that would block a fence (X-PRE-01, reports B16, B19, B24) or that hold locks that would disrupt a
//! failover.
//!
//! Observed on MySQL 9.7: `SET GLOBAL super_read_only = ON` waits for write statements, commits in progress and
//! `LOCK TABLES … WRITE`. It does not wait for open transactions, or for another session's
//! `FLUSH TABLES WITH READ LOCK`, `LOCK TABLES … READ` or `LOCK INSTANCE FOR BACKUP`. Those locks are still reported,
//! because they block a replica's applier and writes on a promoted server.
//!
//! Killing a session does not always help: a commit that waits for a semi-sync acknowledgement keeps waiting after the
//! kill, and keeps blocking the fence. The wait ends only on an acknowledgement, on the timeout that was in effect when
//! the wait began, or when `rpl_semi_sync_source_enabled` is turned off.
//!
//! The process list shows running statements and commits that wait for an acknowledgement. Locks of idle sessions
//! appear only in `performance_schema.metadata_locks`. If the Performance Schema or its `wait/lock/metadata/sql/mdl`
//! instrument is disabled, those locks are invisible, as is a `SELECT` that calls a function that writes. They are then
//! detected only when the fence hits its one-second timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::observation::{BlockerKind, BlockingSession};
use bloodraven_types::sql::tokens::tokens;
use mysql_async::Row;

use crate::rows::{ResultSets, RowParseError, column, display_column, rows, seconds};

/// Lists the current statement of each session.
pub(crate) const STATEMENTS_QUERY: &str = "SELECT id AS id, user AS user, command AS command, time AS time, state AS state, \
     LEFT(info, 4096) AS info FROM information_schema.processlist \
     WHERE id <> CONNECTION_ID() AND command NOT IN ('Binlog Dump', 'Binlog Dump GTID', 'Daemon')";

/// Lists the metadata locks that sessions hold; empty if the Performance Schema is disabled. The event scheduler's
/// locks are not blockers, because a fence restarts the scheduler.
pub(crate) const LOCKS_QUERY: &str = "SELECT t.processlist_id AS id, t.processlist_user AS user, t.processlist_command AS command, \
     t.processlist_time AS time, m.object_type AS object_type, m.lock_type AS lock_type, \
     CONCAT_WS('.', m.object_schema, m.object_name) AS object \
     FROM performance_schema.metadata_locks m JOIN performance_schema.threads t ON t.thread_id = m.owner_thread_id \
     WHERE m.lock_status = 'GRANTED' AND t.processlist_id <> CONNECTION_ID() AND COALESCE(t.processlist_user, '') <> 'event_scheduler' \
     AND (m.object_type IN ('GLOBAL', 'COMMIT', 'BACKUP LOCK') \
     OR (m.object_type = 'TABLE' AND m.lock_type IN ('SHARED_NO_READ_WRITE', 'SHARED_NO_WRITE', 'SHARED_READ_ONLY')))";

/// First keywords of statements that write or that take write locks.
const WRITE_KEYWORDS: [&str; 25] = [
    "ALTER",
    "ANALYZE",
    "CALL",
    "COMMIT",
    "CREATE",
    "DELETE",
    "DROP",
    "FLUSH",
    "GRANT",
    "IMPORT",
    "INSERT",
    "INSTALL",
    "LOAD",
    "LOCK",
    "OPTIMIZE",
    "RENAME",
    "REPAIR",
    "REPLACE",
    "RESTART",
    "REVOKE",
    "TRUNCATE",
    "UNINSTALL",
    "UPDATE",
    "XA",
    "EXECUTE",
];

/// First keywords of statements that take as long on a replica as on the source, because the replica also rebuilds the
/// table.
const DDL_KEYWORDS: [&str; 4] = ["ALTER", "CREATE", "DROP", "OPTIMIZE"];

/// The session that a row describes.
struct SessionInfo {
    id: u64,
    user: String,
    seconds: u64,
    is_idle: bool,
}

/// A metadata lock that a session holds.
struct HeldLock {
    who: SessionInfo,
    object_type: String,
    lock_type: String,
    object: String,
}

/// Returns at most one blocker per session, ordered by session ID. The most informative description wins: a schema
/// change, then a held lock, then a statement's first keyword, then the mere fact that the session is writing.
pub(crate) fn blockers(answer: &ResultSets, longer_than: Duration) -> Result<Vec<BlockingSession>, RowParseError> {
    let locks = rows(answer, 1)
        .iter()
        .map(parse_held_lock)
        .collect::<Result<Vec<_>, _>>()?;
    let statements = rows(answer, 0)
        .iter()
        .map(parse_statement)
        .collect::<Result<Vec<_>, _>>()?;
    let mut found = BTreeMap::new();
    for one in &statements {
        record_blocker(&mut found, &one.who, one.as_schema_change_blocker());
    }
    for lock in &locks {
        record_blocker(&mut found, &lock.who, lock_blocker(lock, longer_than));
    }
    for one in &statements {
        record_blocker(&mut found, &one.who, one.as_blocker(longer_than));
    }
    for lock in &locks {
        record_blocker(&mut found, &lock.who, writer_blocker(lock, longer_than));
    }
    Ok(found.into_values().collect())
}

/// The kind and description of a blocker, and whether a fence waits for it.
struct Blocker {
    kind: BlockerKind,
    holds_up_fence: bool,
    what: String,
}

impl Blocker {
    fn new(kind: BlockerKind, holds_up_fence: bool, what: impl Into<String>) -> Self {
        Self {
            kind,
            holds_up_fence,
            what: what.into(),
        }
    }
}

/// Records a blocker. The first one found for a session describes it; `holds_up_fence` is set if any of them sets it.
fn record_blocker(found: &mut BTreeMap<u64, BlockingSession>, who: &SessionInfo, block: Option<Blocker>) {
    let Some(block) = block else { return };
    let SessionInfo { id, user, seconds, .. } = who;
    let known = found.entry(*id).or_insert_with(|| BlockingSession {
        id: *id,
        user: user.clone(),
        kind: block.kind,
        holds_up_fence: block.holds_up_fence,
        what: block.what,
        seconds: *seconds,
    });
    known.holds_up_fence |= block.holds_up_fence;
}

fn parse_held_lock(row: &Row) -> Result<HeldLock, RowParseError> {
    Ok(HeldLock {
        who: parse_session_info(row)?,
        object_type: column(row, "object_type")?,
        lock_type: column(row, "lock_type")?,
        object: display_column(row, "object")?,
    })
}

fn parse_session_info(row: &Row) -> Result<SessionInfo, RowParseError> {
    let command: Option<String> = column(row, "command")?;
    Ok(SessionInfo {
        id: column(row, "id")?,
        user: display_column(row, "user")?,
        seconds: seconds(row, "time")?,
        is_idle: command.as_deref() == Some("Sleep"),
    })
}

fn parse_statement(row: &Row) -> Result<Statement, RowParseError> {
    Ok(Statement {
        who: parse_session_info(row)?,
        state: column::<Option<String>>(row, "state")?.unwrap_or_default(),
        // A statement may contain binary literals.
        text: column::<Option<Vec<u8>>>(row, "info")?
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .filter(|text| !is_event_body(text)),
    })
}

/// The server compiles an event as a procedure, and shows that definition while the event is between two statements.
fn is_event_body(text: &str) -> bool {
    text.starts_with("CREATE PROCEDURE ") && text.contains("() SQL SECURITY INVOKER ")
}

/// A session's current statement. The text may contain personal data or a password, so only its first keyword is
/// reported.
struct Statement {
    who: SessionInfo,
    state: String,
    text: Option<String>,
}

impl Statement {
    fn as_blocker(&self, longer_than: Duration) -> Option<Blocker> {
        if self.who.is_idle || !has_run_for(&self.who, longer_than) {
            return None;
        }
        if self.is_waiting_for_acknowledgement() {
            let what = "a commit that waits for a semi-sync acknowledgement";
            return Some(Blocker::new(BlockerKind::SemiSyncAck, true, what));
        }
        let verb = verb(self.text.as_deref()?)?;
        let writes = WRITE_KEYWORDS.contains(&verb.as_str());
        writes.then(|| self.blocker(BlockerKind::Statement, &verb))
    }

    /// A schema change is a blocker at any age: its duration is unknown, and replicas start it only after it completes
    /// on the source. Temporary tables are exempt, because they do not affect replicas.
    fn as_schema_change_blocker(&self) -> Option<Blocker> {
        let mut words = words(self.text.as_deref()?);
        let verb = words.next()?;
        let changes = DDL_KEYWORDS.contains(&verb.as_str()) && words.next().is_some_and(|word| word != "TEMPORARY");
        (changes && !self.who.is_idle && !self.is_waiting_for_acknowledgement())
            .then(|| self.blocker(BlockerKind::SchemaChange, &verb))
    }

    fn is_waiting_for_acknowledgement(&self) -> bool {
        self.state.to_ascii_lowercase().contains("semi-sync ack")
    }

    fn blocker(&self, kind: BlockerKind, verb: &str) -> Blocker {
        Blocker::new(kind, true, format!("{verb} (state: {:?})", self.state))
    }
}

fn lock_blocker(lock: &HeldLock, longer_than: Duration) -> Option<Blocker> {
    let object = &lock.object;
    let block = |kind, holds_up_fence, what: &str| Some(Blocker::new(kind, holds_up_fence, what));
    match (lock.object_type.as_str(), lock.lock_type.as_str()) {
        ("GLOBAL" | "COMMIT", "SHARED") => block(BlockerKind::BackupLock, false, "FLUSH TABLES WITH READ LOCK"),
        ("BACKUP LOCK", "SHARED") => block(BlockerKind::BackupLock, false, "LOCK INSTANCE FOR BACKUP"),
        ("TABLE", "SHARED_NO_READ_WRITE") => {
            block(BlockerKind::TableLock, true, &format!("LOCK TABLES {object} WRITE"))
        }
        ("TABLE", "SHARED_READ_ONLY") => block(BlockerKind::TableLock, false, &format!("LOCK TABLES {object} READ")),
        // An idle session holds this lock for `FLUSH TABLES … WITH READ LOCK`, an active one for `ALTER TABLE`.
        ("TABLE", "SHARED_NO_WRITE") if lock.who.is_idle || has_run_for(&lock.who, longer_than) => {
            let kind = if lock.who.is_idle {
                BlockerKind::TableLock
            } else {
                BlockerKind::Statement
            };
            let what = format!("a lock that keeps others from writing to {object}");
            block(kind, !lock.who.is_idle, &what)
        }
        _ => None,
    }
}

/// Every write statement holds a global intention lock while it runs.
fn writer_blocker(lock: &HeldLock, longer_than: Duration) -> Option<Blocker> {
    let writes = lock.object_type == "GLOBAL" && lock.lock_type == "INTENTION_EXCLUSIVE" && !lock.who.is_idle;
    (writes && has_run_for(&lock.who, longer_than))
        .then(|| Blocker::new(BlockerKind::Statement, true, "a statement that writes"))
}

/// The server reports the time in whole seconds.
fn has_run_for(who: &SessionInfo, longer_than: Duration) -> bool {
    Duration::from_secs(who.seconds) >= longer_than
}

/// Returns the statement's verb in uppercase: the first keyword, or that of the main statement after a `WITH` clause.
fn verb(statement: &str) -> Option<String> {
    let mut words = words(statement);
    let first = words.next()?;
    if first != "WITH" {
        return Some(first);
    }
    words.find(|word| {
        matches!(
            word.as_str(),
            "SELECT" | "UPDATE" | "DELETE" | "INSERT" | "REPLACE" | "TABLE" | "VALUES"
        )
    })
}

/// The words of a statement outside comments, quotes and parentheses, in uppercase.
fn words(statement: &str) -> impl Iterator<Item = String> {
    let statement = statement.trim_start_matches(|character: char| character == '(' || character.is_whitespace());
    let words = tokens(statement).filter(|token| token.depth == 0 && token.is_word());
    words.map(|token| token.text.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running_session(seconds: u64) -> SessionInfo {
        SessionInfo {
            id: 7,
            user: "app".to_owned(),
            seconds,
            is_idle: false,
        }
    }

    fn lock(object_type: &str, lock_type: &str, is_idle: bool) -> HeldLock {
        HeldLock {
            who: SessionInfo {
                is_idle,
                ..running_session(0)
            },
            object_type: object_type.to_owned(),
            lock_type: lock_type.to_owned(),
            object: "app.t".to_owned(),
        }
    }

    /// The verb is found after comments, parentheses and common table expressions.
    #[test]
    fn the_verb_of_a_statement() {
        for (statement, expected) in [
            ("UPDATE t SET n = 1", Some("UPDATE")),
            (
                "  /* app: it's (me */ -- don't\n# \"\ninsert INTO t VALUES (1)",
                Some("INSERT"),
            ),
            ("/*!80000 REPLACE */ INTO t VALUES (1)", Some("REPLACE")),
            ("( (SELECT 1) UNION (SELECT 2))", Some("SELECT")),
            (
                "WITH a AS (SELECT ')' AS x, 'it''s' FROM `update (`), b AS (DELETE) UPDATE t SET n = 1",
                Some("UPDATE"),
            ),
            ("WITH a AS (SELECT \"\\\") UPDATE\") SELECT * FROM a", Some("SELECT")),
            ("WITH a AS (SELECT 1", None),
            ("", None),
            ("/* nothing", None),
        ] {
            assert_eq!(verb(statement).as_deref(), expected, "{statement}");
        }
    }

    fn active_statement(seconds: u64, state: &str, text: &str) -> Statement {
        Statement {
            who: running_session(seconds),
            state: state.to_owned(),
            text: Some(text.to_owned()),
        }
    }

    /// A statement blocks when it writes and has run long enough; `spec: X-PRE-01`, `report: B16`.
    #[test]
    fn long_statements_that_write_block() {
        let threshold = Duration::from_secs(3);
        let blocks = |seconds, text| active_statement(seconds, "updating", text).as_blocker(threshold);
        let what = blocks(3, "UPDATE t SET secret = 'x'").unwrap().what;
        assert_eq!(what, "UPDATE (state: \"updating\")");
        assert!(blocks(2, "UPDATE t SET n = 1").is_none());
        assert!(blocks(99, "SELECT 1").is_none());
        let mut other = active_statement(99, "", "UPDATE t SET n = 1");
        other.who.is_idle = true;
        assert!(other.as_blocker(threshold).is_none());
        other = Statement {
            text: None,
            ..active_statement(99, "", "")
        };
        assert!(other.as_blocker(threshold).is_none());
    }

    /// A schema change blocks immediately, because its duration is unknown, unless the table is temporary.
    /// `spec: X-DDL-01`.
    #[test]
    fn schema_changes_block_at_any_age() {
        for (text, changes) in [
            ("ALTER TABLE t ADD INDEX (n)", true),
            ("/* app */ create unique index i on t (n)", true),
            ("DROP INDEX i ON t", true),
            ("OPTIMIZE TABLE t", true),
            ("CREATE TEMPORARY TABLE t (n INT)", false),
            ("DROP TEMPORARY TABLE t", false),
            ("INSERT INTO t VALUES ('ALTER TABLE t')", false),
        ] {
            let found = active_statement(0, "altering table", text).as_schema_change_blocker();
            let kind = found.map(|block| (block.kind, block.holds_up_fence));
            assert_eq!(kind, changes.then_some((BlockerKind::SchemaChange, true)), "{text}");
        }
    }

    /// A commit that waits for an acknowledgement is reported as such; `report: B19`.
    #[test]
    fn waiting_for_an_acknowledgement_blocks() {
        let statement = active_statement(1, "Waiting for semi-sync ACK from replica", "COMMIT");
        let block = statement.as_blocker(Duration::from_secs(1)).unwrap();
        assert!(
            block.kind == BlockerKind::SemiSyncAck && block.holds_up_fence,
            "{}",
            block.what
        );
    }

    /// Locks of idle sessions are reported regardless of the threshold, unlike those of running statements;
    /// `spec: X-PRE-01`, `report: B24`.
    #[test]
    fn locks_block() {
        let threshold = Duration::from_secs(1);
        let describe = |object_type, lock_type, is_idle| {
            lock_blocker(&lock(object_type, lock_type, is_idle), threshold).map(|block| block.what)
        };
        assert_eq!(
            describe("GLOBAL", "SHARED", true).as_deref(),
            Some("FLUSH TABLES WITH READ LOCK")
        );
        assert_eq!(
            describe("BACKUP LOCK", "SHARED", true).as_deref(),
            Some("LOCK INSTANCE FOR BACKUP")
        );
        assert_eq!(
            describe("TABLE", "SHARED_NO_READ_WRITE", true).as_deref(),
            Some("LOCK TABLES app.t WRITE")
        );
        assert_eq!(
            describe("TABLE", "SHARED_READ_ONLY", true).as_deref(),
            Some("LOCK TABLES app.t READ")
        );
        assert!(describe("TABLE", "SHARED_NO_WRITE", true).is_some());
        assert_eq!(describe("TABLE", "SHARED_NO_WRITE", false), None);
        assert_eq!(describe("BACKUP LOCK", "INTENTION_EXCLUSIVE", false), None);
        assert!(writer_blocker(&lock("GLOBAL", "INTENTION_EXCLUSIVE", false), threshold).is_none());
        assert!(writer_blocker(&lock("GLOBAL", "INTENTION_EXCLUSIVE", false), Duration::ZERO).is_some());
    }
}
