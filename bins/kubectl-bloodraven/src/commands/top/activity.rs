//! Reads what a server is doing from the Performance Schema.
//!
//! Statements are read as digests, in which `?` replaces each value. The text of a statement, the data of a row lock and the name of a
//! user-level lock may all contain users' data.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bloodraven_mysql::Administrator as Session;

use super::statements::{Counters, Statement};
use crate::servers::rows::{number, text};

/// InnoDB reports a transaction's start in the system's time zone.
const SETTINGS: &str = "SET SESSION time_zone = 'SYSTEM', SESSION max_execution_time = 5000, @began = NOW(6); \
    SELECT @@performance_schema AS is_enabled, @@max_connections AS max_connections, @@version AS version";

/// A stored program has a row for each level, of which the client's statement is the first.
const SESSIONS: &str = "SELECT t.processlist_id AS id, t.processlist_user AS user, t.processlist_command AS command, \
    t.connection_type IS NOT NULL AS is_client, \
    t.processlist_time AS seconds, t.processlist_state AS state, s.digest_text AS statement, \
    TIMESTAMPDIFF(SECOND, x.trx_started, NOW()) AS transaction_seconds FROM performance_schema.threads t \
    LEFT JOIN performance_schema.events_statements_current s ON s.thread_id = t.thread_id \
    LEFT JOIN information_schema.innodb_trx x ON x.trx_mysql_thread_id = t.processlist_id \
    WHERE t.processlist_id <> CONNECTION_ID() ORDER BY s.event_id";

/// `data_locks` would name the table, but reading it can stall a server that has many locks. The guard always waits for its own lock.
const BLOCKERS: &str = "SELECT x.trx_mysql_thread_id AS id, COUNT(DISTINCT w.requesting_engine_transaction_id) AS waiting, 'rows' AS object \
    FROM performance_schema.data_lock_waits w JOIN information_schema.innodb_trx x ON x.trx_id = w.blocking_engine_transaction_id \
    GROUP BY id; \
    SELECT t.processlist_id AS id, COUNT(DISTINCT w.owner_thread_id) AS waiting, \
    IF(w.object_type = 'TABLE', CONCAT('table ', w.object_schema, '.', w.object_name), LOWER(w.object_type)) AS object \
    FROM performance_schema.metadata_locks w JOIN performance_schema.metadata_locks g ON g.object_type = w.object_type \
    AND g.object_schema <=> w.object_schema AND g.object_name <=> w.object_name AND g.owner_thread_id <> w.owner_thread_id \
    JOIN performance_schema.threads t ON t.thread_id = g.owner_thread_id \
    WHERE w.lock_status = 'PENDING' AND g.lock_status = 'GRANTED' \
    AND NOT (w.object_type = 'USER LEVEL LOCK' AND w.object_name LIKE 'bloodraven.%') GROUP BY id, object";

/// What a server did during an interval, and its sessions at the end.
#[derive(Debug, Default)]
pub(super) struct Activity {
    pub(super) interval: Duration,
    pub(super) max_connections: u64,
    /// Keyed by connection ID.
    pub(super) sessions: BTreeMap<u64, ServerSession>,
    pub(super) blockers: Vec<Blocker>,
    pub(super) statements: Vec<Statement>,
}

/// A client's session or a thread of the server.
#[derive(Debug, Default)]
pub(super) struct ServerSession {
    /// Whether it counts towards `max_connections`, unlike a replication applier or an event.
    pub(super) is_client: bool,
    pub(super) user: String,
    pub(super) command: String,
    pub(super) state: String,
    /// The current statement or, if the session is idle, its last one.
    pub(super) statement: String,
    /// The time in the current state.
    pub(super) seconds: u64,
    pub(super) transaction_seconds: Option<u64>,
}

/// A session that holds a lock for which others wait.
#[derive(Debug)]
pub(super) struct Blocker {
    /// Zero for a prepared XA transaction without a session.
    pub(super) id: u64,
    pub(super) waiting: u64,
    pub(super) object: String,
}

impl ServerSession {
    pub(super) fn is_executing(&self) -> bool {
        ["Query", "Execute"].contains(&self.command.as_str())
    }
}

/// Watches the server for `interval`.
pub(super) async fn observe(session: &mut Session, interval: Duration) -> anyhow::Result<Activity> {
    let settings = session.query(SETTINGS).await?.concat();
    let settings = settings.first().context("the server returned no settings")?;
    ensure!(
        number(settings, "is_enabled") == Some(1),
        "its Performance Schema is off; start it with performance_schema = ON"
    );
    let before = Counters::read(session, false).await?;
    let began = Instant::now();
    tokio::time::sleep(interval).await;
    let interval = began.elapsed();
    let after = Counters::read(session, true).await?;
    let mut sessions = BTreeMap::new();
    for row in session.query(SESSIONS).await?.concat() {
        sessions
            .entry(number(&row, "id").unwrap_or_default())
            .or_insert_with(|| ServerSession {
                is_client: number(&row, "is_client") == Some(1),
                user: text(&row, "user").to_owned(),
                command: text(&row, "command").to_owned(),
                state: text(&row, "state").to_owned(),
                statement: text(&row, "statement").to_owned(),
                seconds: number(&row, "seconds").unwrap_or_default(),
                transaction_seconds: number(&row, "transaction_seconds"),
            });
    }
    let blockers = session.query(BLOCKERS).await?.concat().into_iter().map(|row| Blocker {
        id: number(&row, "id").unwrap_or_default(),
        waiting: number(&row, "waiting").unwrap_or_default(),
        object: text(&row, "object").to_owned(),
    });
    Ok(Activity {
        interval,
        max_connections: number(settings, "max_connections").unwrap_or_default(),
        sessions,
        blockers: blockers.collect(),
        statements: after.since(&before, text(settings, "version")),
    })
}
