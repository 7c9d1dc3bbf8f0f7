//! A session's server connection, and the statements with which the proxy reads and restores the session's state.

use std::sync::atomic::Ordering::SeqCst;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::reply::OkPacket;
use bloodraven_mysql_protocol::sql::{Effects, Kill, WRITE_VERBS, Words};
use bloodraven_types::sql::identifier;
use mysql_common::constants::Command;
use tokio::time::Instant;

use super::captured::{NO_ROLES, split_roles, typed_value};
use super::settings::{BASELINE_VARIABLES, CLEAR_WARNINGS, SCHEMA_COLLATION};
use super::state::{Ending, RowCount, State};
use crate::catalog::{self, sees_own_triggers};
use crate::client_login::ID_ATTRIBUTE;
use crate::error::{Error, MUST_CHANGE_PASSWORD, UNKNOWN_ERROR};
use crate::mutex::lock;
use crate::options::Primary;
use crate::shared::Registration;
use crate::shared::nested::Activity;
use crate::upstream::{PRIMARY_COLUMNS, Reply, Upstream, command, query, text_columns, verify_primary};

const ENABLE_TRACKERS: &str = "SET SESSION session_track_system_variables = '*', session_track_schema = ON, \
     session_track_state_change = ON, session_track_transaction_info = CHARACTERISTICS";
/// The stored functions, views and tables with triggers that the session can see.
const PROGRAMS_QUERY: &str = "SELECT CAST(routine_name AS BINARY) FROM information_schema.routines \
     WHERE routine_type = 'FUNCTION' AND routine_schema NOT IN ('sys', 'information_schema') \
     UNION SELECT CAST(table_name AS BINARY) FROM information_schema.views WHERE table_schema NOT IN ('sys', 'information_schema') \
     UNION SELECT CAST(event_object_table AS BINARY) FROM information_schema.triggers WHERE trigger_schema <> 'sys' \
     LIMIT 18446744073709551615";
/// Sets `ROW_COUNT()` to -1, as a query or an error does, and keeps the other diagnostics.
const CLEAR_ROW_COUNT: &str = "SHOW WARNINGS LIMIT 0";
/// More than the text of any number.
const MAX_NUMBER_CHARS: usize = 400;

pub(super) struct Link {
    pub(super) server: Upstream,
    registration: Registration,
}

impl Link {
    pub(super) fn new(server: Upstream, registration: Registration) -> Self {
        lock(&registration.attachment.status).server_id = server.greeting.connection_id;
        Self { server, registration }
    }

    pub(super) fn generation(&self) -> u64 {
        self.registration.attachment.generation
    }

    pub(super) fn has_hidden_state(&self) -> bool {
        self.registration.attachment.has_hidden_state.load(SeqCst)
    }

    pub(super) fn set_hidden_state(&self, has_hidden_state: bool) {
        self.registration
            .attachment
            .has_hidden_state
            .store(has_hidden_state, SeqCst);
    }

    /// Tells the monitor that a command after `since` may have left state that cannot move.
    pub(super) fn set_suspect(&self, since: Instant) {
        lock(&self.registration.attachment.status)
            .suspect_since
            .get_or_insert(since);
    }

    pub(super) fn is_surveyed_since(&self, time: Instant) -> bool {
        lock(&self.registration.attachment.status)
            .surveyed_at
            .is_some_and(|at| at >= time)
    }

    pub(super) fn set_user(&self, user: &[u8]) {
        *lock(&self.registration.attachment.user) = String::from_utf8_lossy(user).into_owned();
    }

    /// Tells the monitor why the session cannot move.
    pub(super) fn set_pin(&self, pin: Option<&'static str>) {
        let known = &mut lock(&self.registration.attachment.status).pin;
        *known = pin.map(|what| (what, known.map_or_else(Instant::now, |(_, since)| since)));
    }

    pub(super) fn start_command(&self) {
        lock(&self.registration.attachment.status).activity = Activity::start();
    }

    pub(super) fn finish_command(&self) {
        let activity = &mut lock(&self.registration.attachment.status).activity;
        activity.finished.get_or_insert_with(Instant::now);
    }

    /// Starts tracking a new or reset session. Checks first that the server is `primary`, if that is given.
    pub(super) async fn initialize(&mut self, state: &mut State, primary: Option<&Primary>) -> Result<(), Error> {
        self.set_hidden_state(false);
        lock(&self.registration.attachment.status).suspect_since = None;
        let fixed =
            text_columns(
                PRIMARY_COLUMNS
                    .into_iter()
                    .chain(["CURRENT_ROLE()", "DATABASE()", "LAST_INSERT_ID()"]),
            );
        let baseline = text_columns(BASELINE_VARIABLES.map(|name| format!("@@{name}")));
        let commands = [
            // The `LIMIT` of each query here overrides the session's `sql_select_limit`.
            query(format!("SELECT {fixed}, {baseline} LIMIT 1")),
            // Sets `FOUND_ROWS()` back to 0.
            query("SELECT 1 LIMIT 0"),
            query(ENABLE_TRACKERS),
        ];
        let replies = match self.server.run_all(&commands).await {
            Err(Error::Refused(error)) if error.code == MUST_CHANGE_PASSWORD.0 => {
                state.permanent_pin = Some("a login with an expired password");
                return Ok(());
            }
            replies => replies?,
        };
        let row = replies.first().ok_or(Malformed)?.first_row()?;
        primary.map_or(Ok(()), |primary| verify_primary(primary, row))?;
        state.captured.roles = row.text(2);
        state.record_insert_id(row.number(4)?);
        state.set_schema(row.bytes(3).unwrap_or_default());
        replies.iter().try_for_each(|reply| record(state, reply))?;
        for (name, column) in BASELINE_VARIABLES.iter().zip(5..) {
            state.record_variable(name, row.bytes(column).unwrap_or_default());
        }
        state.may_hide_state = false;
        Ok(())
    }

    /// Gives a new connection the session's state, normally in one round trip. Returns the resulting `lock_wait_timeout`.
    pub(super) async fn restore(&mut self, state: &mut State, primary: &Primary) -> Result<u64, Error> {
        state.has_unreadable_programs = self.registration.shared().catalog.borrow().problem.is_some();
        if let Some(lock_wait_timeout) = self.try_restore(state, primary).await? {
            return Ok(lock_wait_timeout);
        }
        // A role has been revoked. A session that chose its roles keeps the others, and any other gets the default roles.
        let roles = if state.captured.has_set_role {
            split_roles(&state.captured.roles)
        } else {
            Vec::new()
        };
        let mut commands = vec![query("SET NAMES utf8mb4, SESSION sql_big_selects = DEFAULT")];
        commands.extend(roles.iter().map(|role| query(format!("SET ROLE {role}"))));
        let replies = self.server.pipeline(&commands).await?;
        let granted: Vec<&str> = roles
            .into_iter()
            .zip(replies.iter().skip(1))
            .filter_map(|(role, reply)| reply.is_ok().then_some(role))
            .collect();
        state.captured.roles = if granted.is_empty() {
            NO_ROLES.to_owned()
        } else {
            granted.join(",")
        };
        let restored = self.try_restore(state, primary).await?;
        restored.ok_or_else(|| Error::UnusableServer("the account's roles are changing".to_owned()))
    }

    /// Returns `None` if the server refuses the roles. They come first, since the rest may need their privileges.
    async fn try_restore(&mut self, state: &mut State, primary: &Primary) -> Result<Option<u64>, Error> {
        let (set_role, needs_programs) = (state.captured.role_statement(), state.needs_programs());
        let set_found_rows = state.captured.found_rows_statement();
        let mut first = Vec::from_iter(set_role.iter().map(query));
        if needs_programs {
            // The server's default may be `autocommit = 0`.
            first.extend(
                [
                    PROGRAMS_QUERY,
                    "SHOW GRANTS",
                    catalog::VERSION_QUERY,
                    "ROLLBACK AND NO CHAIN NO RELEASE",
                ]
                .map(query),
            );
        }
        first.push(query(format!("{ENABLE_TRACKERS}, {}", state.captured.assignments())));
        let mut commands = state.settings.commands(first, |_| true);
        let (check, columns) = (
            commands.len(),
            text_columns(
                PRIMARY_COLUMNS
                    .into_iter()
                    .chain(["@@lock_wait_timeout", "CURRENT_ROLE()"]),
            ),
        );
        commands.push(query(format!("SELECT {columns} LIMIT 1")));
        commands.extend(set_found_rows.iter().map(query));
        // Should the proxy miss a reader, it must not get a plausible count.
        commands.extend([CLEAR_WARNINGS, CLEAR_ROW_COUNT].map(query));
        let replies = self.server.pipeline(&commands).await?;
        let reply = |index: usize| Ok::<_, Error>(replies.get(index).ok_or(Malformed)?.as_ref().map_err(Clone::clone)?);
        // If this is not the primary, its errors say nothing about the session.
        let row = reply(check)?.first_row()?;
        verify_primary(primary, row)?;
        if set_role.is_some() && reply(1).is_err() {
            return Ok(None);
        }
        (0..check).try_for_each(|index| reply(index).map(drop))?;
        if needs_programs {
            let index = 1 + usize::from(set_role.is_some());
            let names = reply(index)?
                .rows
                .iter()
                .filter_map(|row| row.bytes(0).map(<[u8]>::to_vec));
            let mut names: Vec<_> = names.collect();
            if !sees_own_triggers(reply(index + 1)?) {
                names.extend(trigger_words(&self.registration).await);
            }
            state.catalog_version = catalog::parse_version(reply(index + 2)?)?;
            state.record_programs(names).map_err(Error::StateLost)?;
        }
        state.lost.found_rows = state.captured.found_rows.is_none() || reply(check + 1).is_err();
        (state.captured.roles, state.ending) = (row.text(3), Ending::Ok);
        self.set_hidden_state(!state.captured.user_variables.is_empty());
        Ok(Some(row.number(2)?))
    }

    /// Gets the status and the outstanding reports, after a query or an error. Keeps the diagnostics.
    pub(super) async fn ping(&mut self, state: &mut State) -> Result<(), Error> {
        match self
            .server
            .run_all(&[command(Command::COM_PING, ""), query(CLEAR_ROW_COUNT)])
            .await
        {
            // A session with an expired password may not even ping.
            Err(Error::Refused(_)) if state.permanent_pin.is_some() => state.ending = Ending::Ok,
            replies => record(state, replies?.first().ok_or(Malformed)?)?,
        }
        Ok(())
    }

    /// Restores `ROW_COUNT()` if the statement may read it. Keeps the other diagnostics.
    pub(super) async fn restore_row_count(&mut self, state: &mut State, effects: &Effects) -> Result<(), Error> {
        let restore = match state.row_count {
            RowCount::Zero if state.needs_row_count(effects) => command(Command::COM_PING, ""),
            RowCount::MinusOne if state.needs_row_count(effects) => query(CLEAR_ROW_COUNT),
            RowCount::Zero | RowCount::MinusOne | RowCount::Positive => return Ok(()),
        };
        Ok(record(state, &Box::pin(self.server.run(restore)).await?)?)
    }

    /// Enables the trackers again, and has them report the variables that they missed. Clears the diagnostics.
    pub(super) async fn refresh(&mut self, state: &mut State) -> Result<(), Error> {
        state.unreported.sort();
        state.unreported.dedup();
        let mut commands = vec![query(ENABLE_TRACKERS)];
        // An assignment causes a report and, unlike a query, keeps `FOUND_ROWS()`.
        commands.extend(
            state
                .unreported
                .iter()
                .map(|name| query(format!("SET SESSION {name} = @@SESSION.{name}"))),
        );
        commands.push(query(CLEAR_WARNINGS));
        // A variable that the proxy cannot assign is one that the client could not assign either.
        for reply in self.server.pipeline(&commands).await?.iter().flatten() {
            record(state, reply)?;
        }
        state.unreported.clear();
        Ok(())
    }

    /// Reads the state that no tracker reports, or pins the session if that is impossible.
    pub(super) async fn capture(&mut self, state: &mut State, variables: &[String]) -> Result<(), Error> {
        let names: Vec<String> = variables.iter().map(|name| format!("@{}", identifier(name))).collect();
        let variable = |name: &String| {
            let texts = text_columns([
                format!("LEFT({name}, {MAX_NUMBER_CHARS})"),
                format!("COLLATION({name})"),
            ]);
            format!(", {name}, CAST({name} AS BINARY), {texts}")
        };
        let trackers = "CONCAT(@@session_track_system_variables, @@session_track_transaction_info, @@session_track_schema, \
             @@session_track_state_change)";
        let collation = format!("@@{SCHEMA_COLLATION}");
        let fixed = text_columns([
            "LAST_INSERT_ID()",
            "CURRENT_ROLE()",
            trackers,
            &collation,
            "FOUND_ROWS()",
            "@@timestamp",
            "PS_CURRENT_THREAD_ID()",
            // The survey misses a lock that was taken while its instrument was briefly disabled.
            "IF(PS_CURRENT_THREAD_ID(), RELEASE_ALL_LOCKS(), 0)",
        ]);
        let text = format!(
            "SELECT {fixed}{} LIMIT 1",
            names.iter().map(variable).collect::<String>()
        );
        let (mut commands, checks) = (vec![query(text)], state.settings.checks());
        commands.extend(checks.iter().map(|(statement, _)| query(statement)));
        if state.may_have_fixed_timestamp {
            commands.push(query(format!("SELECT {} LIMIT 1", text_columns(["@@timestamp"]))));
        }
        state.lose_diagnostics();
        state.captured.found_rows = None;
        let has_found_rows = !std::mem::replace(&mut state.lost.found_rows, true);
        let mut replies = self.server.pipeline(&commands).await?.into_iter();
        let Some(Ok(reply)) = replies.next() else {
            state.save_failure = Some("state that the server refuses to return");
            return Ok(());
        };
        let row = reply.first_row()?;
        if row.number::<u64>(7)? > 0 {
            return Err(Error::NotRestored(
                UNKNOWN_ERROR.with("it had a lock that the Performance Schema did not show"),
            ));
        }
        for ((_, what), outcome) in checks.into_iter().zip(&mut replies) {
            if outcome.is_err() {
                state.save_failure = Some(what);
            }
        }
        if row.bytes(6).is_none() {
            state.permanent_pin =
                Some("no entry in the Performance Schema; raise performance_schema_max_thread_instances");
        }
        // Two statements have the same start time only if it is fixed.
        if let Some(again) = replies.next() {
            state.may_have_fixed_timestamp = again?.first_row()?.bytes(0) == row.bytes(5);
            state.captured.timestamp = state.may_have_fixed_timestamp.then(|| row.text(5));
        }
        if row.text(2) != "*CHARACTERISTICS11" {
            state.permanent_pin = Some("session trackers that a stored program has changed");
        }
        // `ALTER DATABASE` and stored programs overwrite an assigned value without a report. Assigning is deprecated, so
        // the proxy does it only for a session that has.
        if state.settings.get(SCHEMA_COLLATION).is_some() {
            state.record_variable(SCHEMA_COLLATION, row.bytes(3).unwrap_or_default());
        }
        let assignments = names.iter().zip((8..).step_by(4)).map(|(name, column)| {
            let kind = *reply.types.get(column).ok_or(Malformed)?;
            Ok(format!("{name} = {}", typed_value(kind, row, column)))
        });
        state.captured.user_variables = assignments.collect::<Result<_, Malformed>>()?;
        state.captured.record_roles(row.text(1));
        state
            .captured
            .record_found_rows(row.number(4).ok().filter(|_| has_found_rows));
        state.record_insert_id(row.number(0)?);
        state.unsurveyed = Words::default();
        Ok(())
    }

    /// Whether the account's limit was lowered below the sessions that it has, through any proxy or directly.
    pub(super) async fn exceeds_connection_limit(&mut self) -> Result<bool, Error> {
        let text = format!(
            "SELECT {} FROM information_schema.processlist WHERE user = SUBSTRING_INDEX(USER(), '@', 1) \
             AND command NOT IN ('Connect', 'Quit', 'Killed') LIMIT 1",
            text_columns(["@@max_user_connections BETWEEN 1 AND COUNT(*) - 1"])
        );
        let replies = self.server.pipeline(&[query(text)]).await?;
        Ok(replies
            .iter()
            .flatten()
            .flat_map(|reply| &reply.rows)
            .any(|row| row.text(0) == "1"))
    }

    /// Restores `FOUND_ROWS()` and removes the warnings, after a capture of a session that stays.
    pub(super) async fn undo_capture(&mut self, state: &mut State) -> Result<(), Error> {
        let mut commands = vec![query("SELECT 1 LIMIT 1")];
        commands.extend(state.captured.found_rows_statement().map(query));
        commands.push(query(CLEAR_WARNINGS));
        let replies = self.server.pipeline(&commands).await?;
        state.lost.found_rows = state.captured.found_rows.is_none() || replies.iter().any(Result::is_err);
        Ok(())
    }

    /// The statement for a `KILL` of an ID that a proxy gave out. The table lists only the sessions of this account,
    /// but those of every proxy.
    pub(super) async fn translate_kill(&mut self, kill: Kill, state: &mut State) -> Result<Option<Vec<u8>>, Error> {
        let lookup = format!(
            "SELECT {} FROM performance_schema.session_account_connect_attrs \
             WHERE ordinal_position = 0 AND attr_name = '{ID_ATTRIBUTE}' AND attr_value = '{}' LIMIT 2",
            text_columns(["processlist_id"]),
            kill.id
        );
        let scope = if kill.is_query { "QUERY" } else { "CONNECTION" };
        let reply = self.server.run(query(lookup)).await?;
        // It may carry the outstanding reports of a statement that failed.
        record(state, &reply)?;
        Ok(match reply.rows.as_slice() {
            [only] => Some(query(format!("KILL {scope} {}", only.number::<u32>(0)?))),
            _ => None,
        })
    }
}

/// The words of which a statement needs one to activate a trigger. Unless the monitor knows the tables, any write may do so.
async fn trigger_words(registration: &Registration) -> Vec<Vec<u8>> {
    let catalog = registration
        .shared()
        .wait_for_catalog(registration.attachment.generation)
        .await;
    match catalog.as_ref().and_then(|catalog| catalog.triggered_tables.as_ref()) {
        Some(tables) => tables.iter().cloned().collect(),
        None => WRITE_VERBS.map(Vec::from).into(),
    }
}

fn record(state: &mut State, reply: &Reply) -> Result<(), Malformed> {
    if let Some(packet) = &reply.ok {
        state.record_ok(&OkPacket::parse(packet)?);
    }
    Ok(())
}
