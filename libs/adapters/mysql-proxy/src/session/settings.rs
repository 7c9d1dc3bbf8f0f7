//! A session's default schema and system variables, and the statements that restore them.

use bloodraven_types::sql::identifier;

use mysql_common::constants::Command;

use crate::upstream::{command, literal, query};

/// Clears the warnings of the proxy's own statements. Unlike `DO`, it keeps `FOUND_ROWS()`.
pub(super) const CLEAR_WARNINGS: &str = "SET SESSION session_track_schema = ON";

/// The variables that determine how the text of a statement is parsed, and the rest of `SET NAMES`.
pub(super) const PARSER_VARIABLES: [&str; 4] = [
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

    pub(super) fn set(&mut self, name: &str, value: &[u8]) {
        self.variables.retain(|(known, _)| known != name);
        self.variables.push((name.to_owned(), value.to_vec()));
    }

    pub(super) fn schema(&self) -> &[u8] {
        &self.schema
    }

    pub(super) fn set_schema(&mut self, schema: &[u8]) {
        self.schema = schema.to_vec();
        self.variables.retain(|(name, _)| name != SCHEMA_COLLATION);
    }

    /// Statements that change nothing, but fail if the account could not restore these settings. Each comes with the name
    /// of that obstacle.
    pub(super) fn checks(&self) -> Vec<(String, &'static str)> {
        let mut checks = Vec::new();
        let is_utf8 = self
            .get("character_set_client")
            .is_some_and(|name| name.starts_with(b"utf8"));
        // Every account may select these, but not show their definitions.
        let is_public = ["", "information_schema", "performance_schema"]
            .iter()
            .any(|name| self.schema.eq_ignore_ascii_case(name.as_bytes()));
        if !is_public && (is_utf8 || self.schema.is_ascii()) {
            let schema = identifier(&String::from_utf8_lossy(&self.schema));
            checks.push((
                format!("SHOW CREATE DATABASE {schema}"),
                "a default schema that it can no longer select",
            ));
        }
        let names = self.variables.iter().map(|(name, _)| name.as_str());
        let assignments: Vec<String> = names
            .filter(|name| !BASELINE_VARIABLES.contains(name))
            .map(|name| format!("SESSION {name} = @@SESSION.{name}"))
            .collect();
        if !assignments.is_empty() {
            checks.push((
                format!("SET {}", assignments.join(", ")),
                "a variable that it may no longer set",
            ));
        }
        checks
    }

    /// Whether a session with these settings can adopt `other` and then return. No command deselects a schema.
    pub(super) fn can_return_from(&self, other: &Self) -> bool {
        !self.schema.is_empty() || other.schema.is_empty()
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
    pub(super) fn commands(&self, first: Vec<Vec<u8>>, select: impl Fn(&str) -> bool) -> Vec<Vec<u8>> {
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
