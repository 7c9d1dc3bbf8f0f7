//! The session state that the proxy knows from the server's responses, and the statements that restore it.

use std::sync::Arc;

use bloodraven_mysql_protocol::StatusFlags;
use bloodraven_mysql_protocol::reply::{Change, OkPacket};
use bloodraven_mysql_protocol::sql::History;
use mysql_common::constants::Command;

use crate::upstream::{command, literal, query};

pub(super) const ENABLE_TRACKERS: &str = "SET SESSION session_track_system_variables = '*', session_track_schema = ON, \
     session_track_state_change = ON, session_track_transaction_info = CHARACTERISTICS";

/// The variables that determine how the text of a statement is parsed, and the rest of `SET NAMES`.
const PARSER_VARIABLES: [&str; 4] = [
    "character_set_client",
    "character_set_results",
    "collation_connection",
    "sql_mode",
];

/// Selecting a schema resets this variable to the schema's default. `character_set_database` follows from it.
pub(super) const SCHEMA_COLLATION: &str = "collation_database";

/// Variables that are recorded from the login on, because drivers cache them and another server's defaults may differ.
pub(super) const BASELINE_VARIABLES: [&str; 7] = [
    "character_set_client",
    "character_set_results",
    "collation_connection",
    "sql_mode",
    "time_zone",
    "autocommit",
    "transaction_isolation",
];

/// The variables for which the tracker's empty string means `NULL`.
const NULLABLE_VARIABLES: [&str; 5] = [
    "character_set_results",
    "external_table_secondary_storage_engine",
    "external_table_storage_engine",
    "innodb_ft_user_stopword_table",
    "innodb_tmpdir",
];

/// How the last response ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Ending {
    #[default]
    Ok,
    /// The status is current, but the trackers' reports are outstanding.
    Eof,
    /// The status is unknown too: a failed statement can start or end a transaction.
    Error,
}

/// The default schema and the system variables. A prepared statement shares the version that it was prepared with.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    schema: Vec<u8>,
    /// In the order of assignment, since some assignments also change another variable.
    variables: Vec<(String, Vec<u8>)>,
}

impl Settings {
    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        let found = self.variables.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_slice())
    }

    /// Whether a statement's text means the same under both.
    pub(super) fn parses_like(&self, other: &Self) -> bool {
        self.schema == other.schema && PARSER_VARIABLES.iter().all(|name| self.get(name) == other.get(name))
    }

    /// The commands that apply only the settings that affect parsing, and the variable that the schema resets.
    pub(super) fn parser_commands(&self) -> Vec<Vec<u8>> {
        self.commands(Vec::new(), |name| {
            PARSER_VARIABLES.contains(&name) || name == SCHEMA_COLLATION
        })
    }

    /// The equivalent `SET NAMES`, if there is one. Only that form also restores the collation in column definitions.
    fn names(&self) -> Option<String> {
        let (client, collation) = (self.get("character_set_client")?, self.get("collation_connection")?);
        let is_uniform =
            self.get("character_set_results")? == client && collation.strip_prefix(client)?.starts_with(b"_");
        is_uniform.then(|| format!("NAMES {} COLLATE {}", client.escape_ascii(), collation.escape_ascii()))
    }

    /// `first` and the schema's name are UTF-8, whatever the client's character set.
    fn commands(&self, first: Vec<Vec<u8>>, select: impl Fn(&str) -> bool) -> Vec<Vec<u8>> {
        let mut commands = vec![query("SET SESSION character_set_client = utf8mb4")];
        commands.extend(first);
        if !self.schema.is_empty() {
            commands.push(command(Command::COM_INIT_DB, &self.schema));
        }
        let selected = self.variables.iter().filter(|(name, _)| select(name));
        let assignments: Vec<String> = selected
            .map(|(name, value)| assignment(name, value))
            .chain(self.names())
            .collect();
        commands.push(query(format!("SET {}", assignments.join(", "))));
        commands
    }
}

/// The tracker reports every value as text, but a numeric variable rejects a string.
fn assignment(name: &str, value: &[u8]) -> String {
    let text = String::from_utf8_lossy(value);
    if value.is_empty() && NULLABLE_VARIABLES.contains(&name) {
        format!("SESSION {name} = NULL")
    } else if text.parse::<f64>().is_ok_and(f64::is_finite) {
        format!("SESSION {name} = {text}")
    } else {
        format!("SESSION {name} = {}", literal("utf8mb4", value))
    }
}

/// The state that only a query reveals, as of the last such query.
#[derive(Default)]
pub(super) struct Captured {
    pub(super) last_insert_id: u64,
    /// `CURRENT_ROLE()`.
    pub(super) roles: String,
    /// An assignment for each user variable.
    pub(super) user_variables: Vec<String>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) settings: Arc<Settings>,
    pub(super) captured: Captured,
    pub(super) status: StatusFlags,
    pub(super) ending: Ending,
    pub(super) has_warnings: bool,
    pub(super) has_affected_rows: bool,
    has_table_locks: bool,
    has_transaction_characteristics: bool,
    pub(super) has_prepared_xa: bool,
    /// State that pins the session until it is reset.
    pub(super) permanent_pin: Option<&'static str>,
    /// Whether the last command hinted at state that only the server knows.
    pub(super) may_hide_state: bool,
    /// Whether `captured.last_insert_id` may be out of date.
    pub(super) has_new_insert_id: bool,
    /// Variables that may have changed without a report.
    pub(super) unreported: Vec<String>,
    /// The values that a move has destroyed. Reading one is an error, since the server would return a wrong value.
    pub(super) lost: History,
}

impl State {
    pub(super) fn set_schema(&mut self, schema: &[u8]) {
        let settings = Arc::make_mut(&mut self.settings);
        settings.schema = schema.to_vec();
        settings.variables.retain(|(name, _)| name != SCHEMA_COLLATION);
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.status.contains(StatusFlags::SERVER_STATUS_IN_TRANS)
    }

    pub(super) fn has_backslash_escapes(&self) -> bool {
        !self.status.contains(StatusFlags::SERVER_STATUS_NO_BACKSLASH_ESCAPES)
    }

    /// Whether a `COM_PING` could change the result of [`Self::pin`].
    pub(super) fn needs_ping(&self) -> bool {
        match self.ending {
            Ending::Ok => false,
            Ending::Eof => !self.is_in_transaction(),
            Ending::Error => true,
        }
    }

    /// Why the session cannot move now.
    pub(super) fn pin(&self) -> Option<&'static str> {
        if self.has_table_locks {
            Some("LOCK TABLES")
        } else if self.is_in_transaction() {
            Some("an open transaction")
        } else if self.has_prepared_xa {
            Some("a prepared XA transaction")
        } else if self.has_transaction_characteristics {
            Some("a pending SET TRANSACTION")
        } else if self.settings.get("gtid_next").is_some_and(|next| next != b"AUTOMATIC") {
            Some("SET gtid_next")
        } else {
            self.permanent_pin
        }
    }

    pub(super) fn record_ok(&mut self, ok: &OkPacket<'_>) {
        (self.status, self.ending) = (ok.status, Ending::Ok);
        self.has_affected_rows = ok.affected_rows > 0;
        if ok.last_insert_id != 0 {
            self.record_insert_id();
        }
        let (mut has_changed, mut is_explained) = (false, false);
        for change in ok.changes() {
            match change {
                Change::Variable(b"statement_id", _) | Change::Other => {}
                Change::Variable(name, value) => {
                    is_explained = true;
                    let name = String::from_utf8_lossy(name);
                    self.record_variable(&name, value);
                    // A procedure restores these when it returns, without another report.
                    if ok.status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS) && PARSER_VARIABLES.contains(&&*name)
                    {
                        self.unreported.push(name.into_owned());
                    }
                }
                Change::Schema(schema) => {
                    is_explained = true;
                    self.set_schema(schema);
                }
                Change::State => has_changed = true,
                Change::TransactionCharacteristics(statements) => {
                    is_explained |= !statements.is_empty();
                    self.has_transaction_characteristics = !statements.is_empty();
                }
                Change::TransactionState(state) => self.has_table_locks = state.contains(&b'L'),
            }
        }
        self.may_hide_state |= has_changed && !is_explained;
    }

    pub(super) fn record_insert_id(&mut self) {
        (self.has_new_insert_id, self.lost.last_insert_id) = (true, false);
    }

    pub(super) fn record_variable(&mut self, name: &str, value: &[u8]) {
        match name {
            // `SET NAMES` does not report its collation, which implies the character set.
            "character_set_connection" => self.unreported.push("collation_connection".to_owned()),
            "character_set_database" => self.unreported.push(SCHEMA_COLLATION.to_owned()),
            "last_insert_id" | "identity" => self.record_insert_id(),
            // The server changes these without a report.
            "timestamp" => self.permanent_pin = Some("SET timestamp"),
            "insert_id" => self.permanent_pin = Some("SET insert_id"),
            "rand_seed1" | "rand_seed2" => self.permanent_pin = Some("SET rand_seed"),
            "pseudo_thread_id" => self.permanent_pin = Some("SET pseudo_thread_id"),
            // These belong to the proxy.
            "session_track_system_variables"
            | "session_track_schema"
            | "session_track_state_change"
            | "session_track_transaction_info" => {}
            _ => {
                let variables = &mut Arc::make_mut(&mut self.settings).variables;
                variables.retain(|(known, _)| known != name);
                variables.push((name.to_owned(), value.to_vec()));
            }
        }
    }

    /// Records that the server no longer has the previous statement's diagnostics.
    pub(super) fn lose_diagnostics(&mut self) {
        (self.lost.row_count, self.lost.found_rows) = (true, true);
        self.lost.warnings |= self.has_warnings;
    }

    /// The commands that give a new connection this state. Roles come first, since the rest may need their privileges.
    pub(super) fn restore_commands(&self) -> Vec<Vec<u8>> {
        let Captured {
            last_insert_id,
            roles,
            user_variables,
        } = &self.captured;
        let mut first = vec![
            query(format!("SET ROLE {roles}")),
            query(format!("{ENABLE_TRACKERS}, last_insert_id = {last_insert_id}")),
        ];
        if !user_variables.is_empty() {
            first.push(query(format!("SET {}", user_variables.join(", "))));
        }
        self.settings.commands(first, |_| true)
    }
}
