//! The session state that only a query reveals, and the statements that restore it.

use bloodraven_mysql_protocol::reply::ValueType;

use crate::upstream::{Row, literal};

/// Stands in for a lost `LAST_INSERT_ID()`, so that the server shows whether an insert has replaced it. It is out of range
/// for every integer type but `BIGINT UNSIGNED`.
pub(super) const LOST_INSERT_ID: u64 = u64::MAX - 1;
pub(super) const NO_ROLES: &str = "NONE";
/// Restoring `FOUND_ROWS()` makes the server generate that many rows.
const MAX_FOUND_ROWS: u64 = 10_000;

/// The values as of the last query for them.
#[derive(Default)]
pub(super) struct Captured {
    pub(super) last_insert_id: u64,
    /// `None` if it is unknown or cannot be restored.
    pub(super) found_rows: Option<u64>,
    /// The time that `SET timestamp` has fixed.
    pub(super) timestamp: Option<String>,
    /// `CURRENT_ROLE()`.
    pub(super) roles: String,
    /// Whether the client chose those roles, as opposed to the account's defaults.
    pub(super) has_set_role: bool,
    /// An assignment for each user variable.
    pub(super) user_variables: Vec<String>,
}

impl Captured {
    pub(super) fn record_roles(&mut self, roles: String) {
        // A revocation can only remove roles, so a new one is the work of a stored program or a prepared statement.
        let known = split_roles(&self.roles);
        self.has_set_role |= split_roles(&roles).iter().any(|role| !known.contains(role));
        self.roles = roles;
    }

    pub(super) fn record_found_rows(&mut self, count: Option<u64>) {
        self.found_rows = count.filter(|count| *count <= MAX_FOUND_ROWS);
    }

    /// A session that never had a role gets the default roles, to which the account's privileges may have moved.
    pub(super) fn role_statement(&self) -> Option<String> {
        (self.has_set_role || self.roles != NO_ROLES).then(|| format!("SET ROLE {}", self.roles))
    }

    /// A query that changes `FOUND_ROWS()` from 1 to its captured value. The rows that an offset skips count as found.
    pub(super) fn found_rows_statement(&self) -> Option<String> {
        match self.found_rows? {
            0 => Some("SELECT 1 LIMIT 0".to_owned()),
            1 => None,
            count => Some(format!(
                "SELECT 1 FROM JSON_TABLE(CONCAT('[', REPEAT('0,', {count} - 1), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) j LIMIT {count}, 1"
            )),
        }
    }

    /// The remaining values, as a list for `SET`.
    pub(super) fn assignments(&self) -> String {
        let mut assignments = vec![format!("last_insert_id = {}", self.last_insert_id)];
        assignments.extend(self.timestamp.iter().map(|time| format!("timestamp = {time}")));
        assignments.extend_from_slice(&self.user_variables);
        assignments.join(", ")
    }
}

/// The roles in a value of `CURRENT_ROLE()`.
pub(super) fn split_roles(roles: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let is_separator = |character| {
        is_quoted ^= character == '`';
        character == ',' && !is_quoted
    };
    roles.split(is_separator).filter(|role| *role != NO_ROLES).collect()
}

/// An expression with the value and type of a user variable. Its bytes, digits and collation follow `column`.
pub(super) fn typed_value(kind: ValueType, row: &Row, column: usize) -> String {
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
            let value = bytes.map_or_else(
                || format!("CONVERT(NULL USING `{character_set}`)"),
                |bytes| literal(character_set, bytes),
            );
            format!("{value} COLLATE `{collation}`")
        }
    }
}
