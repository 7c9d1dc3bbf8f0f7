//! Finds the session state that no tracker reports, in tables that an application's account may not read.

use std::collections::HashMap;

use bloodraven_mysql_protocol::Malformed;
use tokio::time::Instant;

use crate::error::Error;
use crate::instruments::{self, Gaps, Reading, TABLE_INSTRUMENTS};
use crate::options::Primary;
use crate::upstream::{PRIMARY_COLUMNS, Reply, Upstream, query, verify_primary};
use crate::{catalog, former_ids};

/// The limits on the user variables that move with one session.
const MAX_VARIABLE_BYTES: usize = 1 << 20;
const MAX_VARIABLES: usize = 500;

/// The user variables with their sizes. The server's cost is quadratic in its number of sessions, and reaches 0.3 s at 10,000.
const VARIABLES_QUERY: &str = "SELECT t.processlist_id, v.variable_name, COALESCE(LENGTH(v.variable_value), 0) \
     FROM performance_schema.user_variables_by_thread v STRAIGHT_JOIN performance_schema.threads t ON t.thread_id = v.thread_id";

/// The former IDs that the proxies have published. This order of the join reads only the proxies' own variables.
fn former_ids_query() -> String {
    format!(
        "SELECT v.variable_value FROM performance_schema.threads t \
         STRAIGHT_JOIN performance_schema.user_variables_by_thread v FORCE INDEX (PRIMARY) ON v.thread_id = t.thread_id \
         WHERE t.processlist_user = SUBSTRING_INDEX(USER(), '@', 1) AND v.variable_name = '{}'",
        former_ids::VARIABLE
    )
}

/// Locks that outlast a transaction. Like the following queries, it returns a connection ID and an [`Obstacle`].
const LOCKS_QUERY: &str = "SELECT t.processlist_id, CASE m.object_type \
     WHEN 'USER LEVEL LOCK' THEN CONCAT('GET_LOCK(', QUOTE(m.object_name), ')') \
     WHEN 'TABLE' THEN CONCAT('a HANDLER or lock on ', m.object_schema, '.', m.object_name) \
     ELSE CONCAT('a lock of type ', m.object_type) END, CONCAT_WS(' ', m.object_instance_begin, m.owner_event_id) \
     FROM performance_schema.metadata_locks m STRAIGHT_JOIN performance_schema.threads t ON t.thread_id = m.owner_thread_id \
     WHERE m.lock_status = 'GRANTED' AND m.lock_duration = 'EXPLICIT'";

const SQL_STATEMENTS_QUERY: &str = "SELECT t.processlist_id, CONCAT('the SQL statement PREPARE ', p.statement_name), p.statement_id \
     FROM performance_schema.prepared_statements_instances p STRAIGHT_JOIN performance_schema.threads t ON t.thread_id = p.owner_thread_id \
     WHERE p.statement_name IS NOT NULL";

/// A session keeps its tablespace after it has dropped its tables, hence the join.
const INNODB_TABLES_QUERY: &str = "SELECT s.id, 'a temporary table', i.table_id FROM information_schema.innodb_session_temp_tablespaces s \
     JOIN information_schema.innodb_temp_table_info i ON i.space = s.space WHERE s.purpose = 'USER'";

/// Sessions in a resource group, and suspects whose statements and memory the server does not record.
fn threads_query(suspects: &str) -> String {
    format!(
        "SELECT processlist_id, IF(resource_group <> 'USR_default', 'SET RESOURCE GROUP', \
         'unknown state, because performance_schema.setup_actors excludes it'), '' FROM performance_schema.threads \
         WHERE resource_group <> 'USR_default' OR (instrumented = 'NO' AND processlist_id IN ({suspects}))"
    )
}

/// No table lists the temporary tables of other engines, but their memory is charged to the session. Reading that
/// costs 0.2 ms per session, which the subquery saves on a server that has no such table open. Permanent tables look
/// the same, so only suspects count, and sessions that have run a stored program.
fn other_tables_query(suspects: &str) -> String {
    format!(
        "SELECT t.processlist_id, 'a temporary table that is not InnoDB', m.count_alloc FROM performance_schema.threads t \
         STRAIGHT_JOIN performance_schema.memory_summary_by_thread_by_event_name m ON m.thread_id = t.thread_id \
         WHERE m.event_name IN ({TABLE_INSTRUMENTS}) AND m.current_count_used > 0 \
         AND (SELECT COUNT(*) FROM performance_schema.memory_summary_global_by_event_name g \
         WHERE g.event_name IN ({TABLE_INSTRUMENTS}) AND g.current_count_used > 0) > 0 \
         AND (t.processlist_id IN ({suspects}) OR (SELECT SUM(s.count_star) FROM \
         performance_schema.events_statements_summary_by_thread_by_event_name s \
         WHERE s.thread_id = t.thread_id AND s.event_name = 'statement/sp/stmt') > 0)"
    )
}

/// The hidden state of all sessions of a writable server.
pub(crate) struct Survey {
    pub(crate) started: Instant,
    pub(crate) generation: u64,
    /// Whether the sessions' state was read. A light survey only confirms that none of them can have any.
    pub(crate) is_complete: bool,
    /// Keyed by the connection ID on the server. Sessions without hidden state are absent.
    pub(crate) sessions: HashMap<u32, HiddenState>,
    /// Changes when a stored program is created or dropped.
    pub(crate) catalog_version: u64,
    gaps: Gaps,
    /// Each proxy's list.
    pub(crate) former_ids: Vec<String>,
}

/// A session of this proxy.
pub(crate) struct Subject {
    pub(crate) server_id: u32,
    /// Whether its statements or trackers have hinted at hidden state of any kind.
    pub(crate) has_hint: bool,
    pub(crate) suspect_since: Option<Instant>,
}

#[derive(Default)]
pub(crate) struct HiddenState {
    /// The names of the user variables.
    pub(crate) variables: Vec<String>,
    variable_bytes: usize,
    /// The state that cannot move, and when each was first seen.
    pub(crate) obstacles: HashMap<Obstacle, Instant>,
}

#[derive(PartialEq, Eq, Hash)]
pub(crate) struct Obstacle {
    pub(crate) what: String,
    /// Distinguishes a lock that is held for long from one that is taken often.
    instance: String,
}

impl Survey {
    pub(crate) fn empty(generation: u64) -> Self {
        Self {
            started: Instant::now(),
            generation,
            is_complete: false,
            sessions: HashMap::new(),
            catalog_version: 0,
            gaps: Gaps::default(),
            former_ids: Vec::new(),
        }
    }

    pub(crate) fn has_obstacle(&self, id: u32) -> bool {
        self.sessions.get(&id).is_some_and(|state| !state.obstacles.is_empty())
    }

    /// Fills a new survey in one round trip. The costliest queries run only if a session has given a hint.
    pub(crate) async fn read(
        &mut self,
        server: &mut Upstream,
        primary: &Primary,
        subjects: &[Subject],
        previous: &Self,
    ) -> Result<(), Error> {
        let check = format!("SELECT {}, @@performance_schema", PRIMARY_COLUMNS.join(", "));
        let suspects = subjects.iter().filter(|subject| subject.suspect_since.is_some());
        // No session has the ID 0, which keeps the list from being empty.
        let suspects = suspects
            .map(|subject| format!("{}, ", subject.server_id))
            .collect::<String>()
            + "0";
        let mut queries = Vec::from(
            [
                &check,
                catalog::VERSION_QUERY,
                &instruments::query(),
                &former_ids_query(),
            ]
            .map(query),
        );
        if self.is_complete {
            queries.extend(
                [
                    VARIABLES_QUERY,
                    LOCKS_QUERY,
                    INNODB_TABLES_QUERY,
                    &other_tables_query(&suspects),
                ]
                .map(query),
            );
            if subjects.iter().any(|subject| subject.has_hint) {
                queries.extend([SQL_STATEMENTS_QUERY, &threads_query(&suspects)].map(query));
            }
        }
        let replies = server.run_all(&queries).await?;
        let [check, counters, readings, lists, state @ ..] = replies.as_slice() else {
            return Err(Malformed.into());
        };
        verify_primary(primary, check.first_row()?)?;
        if check.first_row()?.number::<u8>(2)? == 0 {
            return Err(Error::UnusableServer("set performance_schema=ON".to_owned()));
        }
        self.catalog_version = catalog::parse_version(counters)?;
        self.former_ids = lists.rows.iter().map(|row| row.text(0)).collect();
        if let Some(variables) = state.first() {
            self.add_variables(variables, previous)?;
        }
        for row in state.iter().skip(1).flat_map(|reply| &reply.rows) {
            // The server's background threads have no connection ID.
            if let Ok(id) = row.number(0) {
                self.add_obstacle(id, row.text(1), row.text(2), previous);
            }
        }
        self.gaps = previous.gaps.clone();
        self.gaps.record(
            readings.rows.iter().map(Reading::parse).collect::<Result<_, _>>()?,
            Instant::now(),
        );
        for subject in subjects {
            if !self.has_obstacle(subject.server_id)
                && let Some(what) = self.gaps.obstacle(subject.suspect_since)
            {
                self.add_obstacle(subject.server_id, what, String::new(), previous);
            }
        }
        Ok(())
    }

    fn add_variables(&mut self, reply: &Reply, previous: &Self) -> Result<(), Malformed> {
        for row in &reply.rows {
            let (Ok(id), name) = (row.number(0), row.text(1)) else {
                continue;
            };
            let state = self.sessions.entry(id).or_default();
            state.variable_bytes += row.number::<usize>(2)?;
            let what = if !name.is_ascii() {
                // The name would have to be sent in the client's character set.
                "a user variable whose name is not ASCII"
            } else if state.variable_bytes > MAX_VARIABLE_BYTES || state.variables.len() >= MAX_VARIABLES {
                "too many or too large user variables"
            } else {
                state.variables.push(name);
                continue;
            };
            self.add_obstacle(id, what.to_owned(), String::new(), previous);
        }
        Ok(())
    }

    fn add_obstacle(&mut self, id: u32, what: String, instance: String, previous: &Self) {
        let obstacle = Obstacle { what, instance };
        let known = previous
            .sessions
            .get(&id)
            .and_then(|state| state.obstacles.get(&obstacle));
        let since = known.copied().unwrap_or(self.started);
        self.sessions.entry(id).or_default().obstacles.insert(obstacle, since);
    }
}
