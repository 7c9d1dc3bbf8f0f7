//! A session's server connection, and the statements with which the proxy reads and restores the session's state.

use std::sync::atomic::Ordering::SeqCst;

use bloodraven_mysql_protocol::Malformed;
use bloodraven_mysql_protocol::reply::{OkPacket, ValueType};
use bloodraven_mysql_protocol::sql::Kill;
use mysql_common::constants::Command;
use tokio::time::Instant;

use super::state::{BASELINE_VARIABLES, Captured, ENABLE_TRACKERS, Ending, SCHEMA_COLLATION, State};
use crate::client_login::ID_ATTRIBUTE;
use crate::error::{Error, MUST_CHANGE_PASSWORD};
use crate::nested::Activity;
use crate::options::Primary;
use crate::shared::{Registration, lock};
use crate::upstream::{PRIMARY_COLUMNS, Reply, Row, Upstream, command, literal, query, text_columns, verify_primary};

/// Clears the warnings of the proxy's own statements.
const CLEAR_WARNINGS: &str = "DO 0";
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
        let fixed = text_columns(PRIMARY_COLUMNS.into_iter().chain(["CURRENT_ROLE()", "DATABASE()"]));
        let baseline = text_columns(BASELINE_VARIABLES.map(|name| format!("@@{name}")));
        let commands = [
            // The `LIMIT` of each query here overrides the session's `sql_select_limit`.
            query(format!("SELECT {fixed}, {baseline} LIMIT 1")),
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
        state.set_schema(row.bytes(3).unwrap_or_default());
        replies.iter().try_for_each(|reply| record(state, reply))?;
        for (name, column) in BASELINE_VARIABLES.iter().zip(4..) {
            state.record_variable(name, row.bytes(column).unwrap_or_default());
        }
        state.may_hide_state = false;
        Ok(())
    }

    /// Gives a new connection the session's state, in one round trip. Returns the resulting `lock_wait_timeout`.
    pub(super) async fn restore(&mut self, state: &mut State, primary: &Primary) -> Result<u64, Error> {
        let columns = text_columns(PRIMARY_COLUMNS.into_iter().chain(["@@lock_wait_timeout"]));
        let mut commands = state.restore_commands();
        commands.extend([query(format!("SELECT {columns} LIMIT 1")), query(CLEAR_WARNINGS)]);
        let replies = self.server.pipeline(&commands).await?;
        // If this is not the primary, its errors say nothing about the session.
        let check = replies.iter().nth_back(1).ok_or(Malformed)?;
        let row = check.as_ref().map_err(Clone::clone)?.first_row()?;
        verify_primary(primary, row)?;
        let lock_wait_timeout = row.number(2)?;
        replies.into_iter().try_for_each(|reply| reply.map(drop))?;
        state.ending = Ending::Ok;
        self.set_hidden_state(!state.captured.user_variables.is_empty());
        Ok(lock_wait_timeout)
    }

    /// Gets the status and the outstanding reports. A ping keeps the warnings.
    pub(super) async fn ping(&mut self, state: &mut State) -> Result<(), Error> {
        match self.server.run(command(Command::COM_PING, "")).await {
            // A session with an expired password may not even ping.
            Err(Error::Refused(_)) if state.permanent_pin.is_some() => state.ending = Ending::Ok,
            reply => record(state, &reply?)?,
        }
        Ok(())
    }

    /// Enables the trackers again, and has them report the variables that they missed. Clears the warnings.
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
        state.lost.warnings |= state.has_warnings;
        Ok(())
    }

    /// Reads the state that no tracker reports, or pins the session if that is impossible.
    pub(super) async fn capture(&mut self, state: &mut State, variables: &[String]) -> Result<(), Error> {
        let names: Vec<String> = variables
            .iter()
            .map(|name| format!("@`{}`", name.replace('`', "``")))
            .collect();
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
        let fixed = text_columns(["LAST_INSERT_ID()", "CURRENT_ROLE()", trackers, &collation]);
        let text = format!(
            "SELECT {fixed}{} LIMIT 1",
            names.iter().map(variable).collect::<String>()
        );
        state.lose_diagnostics();
        let reply = match self.server.run(query(text)).await {
            Err(Error::Refused(_)) => {
                state.permanent_pin = Some("state that the server refuses to return");
                return Ok(());
            }
            reply => reply?,
        };
        let row = reply.first_row()?;
        if row.text(2) != "*CHARACTERISTICS11" {
            state.permanent_pin = Some("session trackers that a stored program has changed");
        }
        // `ALTER DATABASE` and stored programs overwrite an assigned value without a report. Assigning is deprecated, so
        // the proxy does it only for a session that has.
        if state.settings.get(SCHEMA_COLLATION).is_some() {
            state.record_variable(SCHEMA_COLLATION, row.bytes(3).unwrap_or_default());
        }
        let assignments = names.iter().zip((4..).step_by(4)).map(|(name, column)| {
            let kind = *reply.types.get(column).ok_or(Malformed)?;
            Ok(format!("{name} = {}", typed_value(kind, row, column)))
        });
        state.captured = Captured {
            last_insert_id: row.number(0)?,
            roles: row.text(1),
            user_variables: assignments.collect::<Result<_, Malformed>>()?,
        };
        state.has_new_insert_id = false;
        Ok(())
    }

    /// The statement for a `KILL` of an ID that a proxy gave out. The table lists only the sessions of this account,
    /// but those of every proxy.
    pub(super) async fn translate_kill(&mut self, kill: Kill) -> Result<Option<Vec<u8>>, Error> {
        let lookup = format!(
            "SELECT {} FROM performance_schema.session_account_connect_attrs \
             WHERE ordinal_position = 0 AND attr_name = '{ID_ATTRIBUTE}' AND attr_value = '{}' LIMIT 2",
            text_columns(["processlist_id"]),
            kill.id
        );
        let scope = if kill.is_query { "QUERY" } else { "CONNECTION" };
        Ok(match self.server.run(query(lookup)).await?.rows.as_slice() {
            [only] => Some(query(format!("KILL {scope} {}", only.number::<u32>(0)?))),
            _ => None,
        })
    }
}

fn record(state: &mut State, reply: &Reply) -> Result<(), Malformed> {
    if let Some(packet) = &reply.ok {
        state.record_ok(&OkPacket::parse(packet)?);
    }
    Ok(())
}

/// An expression with the value and type of a user variable. Its bytes, digits and collation follow `column`.
fn typed_value(kind: ValueType, row: &Row, column: usize) -> String {
    let (bytes, digits, collation) = (row.bytes(column + 1), row.text(column + 2), row.text(column + 3));
    let number = || bytes.map_or_else(|| "NULL".to_owned(), |_| literal("ascii", digits.as_bytes()));
    match kind {
        ValueType::Signed => format!("CAST({} AS SIGNED)", number()),
        ValueType::Unsigned => format!("CAST({} AS UNSIGNED)", number()),
        ValueType::Double => format!("CAST({} AS DOUBLE)", number()),
        // A cast would round to 30 decimal places.
        ValueType::Decimal if digits.contains('.') => digits,
        ValueType::Decimal => format!("CAST({} AS DECIMAL(65))", number()),
        ValueType::String => {
            let character_set = collation.split('_').next().unwrap_or_default();
            bytes.map_or_else(number, |bytes| {
                format!("{} COLLATE `{collation}`", literal(character_set, bytes))
            })
        }
    }
}
