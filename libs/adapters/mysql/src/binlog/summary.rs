//! Describes a transaction in one line that has no row values and no passwords.

use std::collections::BTreeSet;
use std::fmt;

use bloodraven_mysql_protocol::sql::external_storage_clause;
use bloodraven_types::text::escape_controls;
use mysql_async::binlog::EventType;
use mysql_async::binlog::events::{Event, QueryEvent, TableMapEvent, TransactionPayloadEvent};

use super::transactions::is_one_of;

const MAX_STATEMENT_CHARS: usize = 160;
const MAX_TABLES: usize = 3;
const TRANSACTION_CONTROL: [&str; 5] = ["BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "XA "];
const ACCOUNT_STATEMENTS: [&str; 9] = [
    "GRANT ",
    "REVOKE ",
    "CREATE USER ",
    "ALTER USER ",
    "DROP USER ",
    "RENAME USER ",
    "CREATE ROLE ",
    "DROP ROLE ",
    "SET DEFAULT ROLE ",
];
pub(super) const ROW_CHANGES: [(&str, &[EventType]); 3] = [
    ("INSERT", &[EventType::WRITE_ROWS_EVENT]),
    (
        "UPDATE",
        &[EventType::UPDATE_ROWS_EVENT, EventType::PARTIAL_UPDATE_ROWS_EVENT],
    ),
    ("DELETE", &[EventType::DELETE_ROWS_EVENT]),
];

/// What a transaction does.
#[derive(Debug, Default)]
pub struct Summary {
    statement: Option<String>,
    unreplayable_clause: Option<&'static str>,
    unreplayable_with_keyring: Option<&'static str>,
    changes: BTreeSet<&'static str>,
    tables: BTreeSet<String>,
    uncompressed_bytes: u64,
}

impl Summary {
    /// Whether the transaction is logged as a statement, as DDL is.
    pub const fn is_statement(&self) -> bool {
        self.statement.is_some()
    }

    /// The clause that a server cannot execute with only the earlier data and the binary log.
    pub const fn unreplayable_clause(&self, has_keyring: bool) -> Option<&'static str> {
        if has_keyring {
            self.unreplayable_with_keyring
        } else {
            self.unreplayable_clause
        }
    }

    /// The size of the transaction's changes before any compression.
    pub const fn uncompressed_bytes(&self) -> u64 {
        self.uncompressed_bytes
    }

    /// An event that cannot be parsed only makes the description less complete.
    pub(super) fn add(&mut self, event: &Event) {
        self.uncompressed_bytes += u64::from(event.header().event_size());
        if is_one_of(event, &[EventType::QUERY_EVENT]) && self.statement.is_none() {
            let query = event.read_event::<QueryEvent<'_>>().ok();
            let find_clause = |has_keyring| external_storage_clause(query.as_ref()?.query_raw(), has_keyring);
            self.unreplayable_clause = find_clause(false);
            self.unreplayable_with_keyring = self.unreplayable_clause.and_then(|_| find_clause(true));
            self.statement = query.and_then(|query| describe_statement(&query.schema(), &query.query()));
        } else if is_one_of(event, &[EventType::TABLE_MAP_EVENT]) && self.tables.len() < MAX_TABLES {
            let table = event.read_event::<TableMapEvent<'_>>();
            self.tables
                .extend(table.map(|table| format!("{}.{}", table.database_name(), table.table_name())));
        } else if is_one_of(event, &[EventType::TRANSACTION_PAYLOAD_EVENT])
            && let Ok(payload) = event.read_event::<TransactionPayloadEvent<'_>>()
        {
            self.uncompressed_bytes = payload.uncompressed_size();
        }
        let change = ROW_CHANGES.iter().find(|(_, types)| is_one_of(event, types));
        self.changes.extend(change.map(|(name, _)| *name));
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let changes = Vec::from_iter(self.changes.iter().copied()).join(", ");
        let tables = Vec::from_iter(self.tables.iter().map(String::as_str)).join(", ");
        f.write_str(&escape_controls(&match &self.statement {
            Some(statement) => statement.clone(),
            None if tables.is_empty() => "compressed row changes".to_owned(),
            None => format!("{changes} in {tables}"),
        }))
    }
}

/// Whether a [`Summary`] describes a statement about accounts, roles or privileges.
pub fn is_about_accounts(summary: &str) -> bool {
    let after_schema = summary.strip_prefix("in ").and_then(|rest| rest.split_once(": "));
    let words = after_schema
        .map_or(summary, |(_, statement)| statement)
        .split_whitespace();
    let start: String = words.take(3).map(|word| word.to_ascii_uppercase() + " ").collect();
    ACCOUNT_STATEMENTS.iter().any(|known| start.starts_with(known))
}

pub(super) fn describe_statement(schema: &str, mut statement: &str) -> Option<String> {
    if TRANSACTION_CONTROL.iter().any(|start| statement.starts_with(start)) {
        return None;
    }
    // Drivers prefix statements with long comments. MySQL executes those that begin with an exclamation mark.
    while let Some(comment) = statement
        .trim_start()
        .strip_prefix("/*")
        .filter(|rest| !rest.starts_with('!'))
    {
        statement = comment.split_once("*/").map_or("", |(_, rest)| rest);
    }
    let mut start: String = statement.chars().take(MAX_STATEMENT_CHARS).collect();
    let end = if is_about_accounts(&start) {
        // Up to these clauses, the only literals are the names of accounts.
        let upper = start.to_ascii_uppercase();
        ["IDENTIFIED", "FACTOR", "COMMENT '", "ATTRIBUTE '"]
            .iter()
            .filter_map(|clause| upper.find(clause))
            .min()
    } else {
        start.find(['\'', '"'])
    };
    start.truncate(end.unwrap_or(start.len()));
    let ellipsis = if start.len() < statement.len() { " …" } else { "" };
    let start = Vec::from_iter(start.split_whitespace()).join(" ");
    Some(match schema {
        "" => format!("{start}{ellipsis}"),
        schema => format!("in {schema}: {start}{ellipsis}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A description names the statement and its object, but has no string literal except the name of an account.
    #[test]
    fn statements_are_described_without_literals() {
        for (schema, statement, described) in [
            (
                "shop",
                "/* app='x' */ TRUNCATE\n  orders",
                Some("in shop: TRUNCATE orders"),
            ),
            (
                "",
                "ALTER USER 'app'@'%' IDENTIFIED WITH 'x' AS 'hash'",
                Some("ALTER USER 'app'@'%' …"),
            ),
            ("", "drop\nuser 'a', 'b'@'%'", Some("drop user 'a', 'b'@'%'")),
            (
                "",
                "CREATE SERVER s OPTIONS (PASSWORD 'x')",
                Some("CREATE SERVER s OPTIONS (PASSWORD …"),
            ),
            ("shop", "BEGIN", None),
            ("", "XA COMMIT X'61',X'',1", None),
        ] {
            assert_eq!(describe_statement(schema, statement).as_deref(), described);
        }
    }
}
