//! Describes an applier's error without the application's data.
//!
//! MySQL's message may quote a row's key or a whole statement. The status and Events can be read by people who may not read the
//! database, so only the server's own log keeps that text.

use std::fmt;

use crate::sql::summary::Summary;
use crate::text::escape_controls;

/// The errors whose messages are about relay logs or column types, and quote no data.
const WITHOUT_DATA: [u64; 6] = [1594, 1677, 1872, 13_121, 13_124, 13_146];
/// MySQL cuts a message off at this many bytes.
const MAX_MESSAGE_BYTES: usize = 1023;
/// Separates the cause from the statement.
const BEFORE_STATEMENT: &str = "' on query. Default database: '";

/// What an applier has failed to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplierError {
    /// MySQL's error number.
    pub number: u64,
    /// The transaction.
    pub gtid: Option<String>,
    /// The table of a row change, as `schema.name`.
    pub table: Option<String>,
    /// The statement, unless it was a row change.
    pub statement: Option<Summary>,
    /// Whether the message had all of the statement, and so all of its objects.
    pub is_complete: bool,
}

/// A setting that only validates definitions, and that the binary log does not carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusingSetting {
    /// `log_bin_trust_function_creators=OFF`.
    TrustFunctionCreators,
    /// `innodb_strict_mode=ON`.
    StrictMode,
}

impl ApplierError {
    /// Reads MySQL's message. A worker's is "Worker 1 failed executing transaction 'GTID' at …; CAUSE", and only the cause can
    /// quote data.
    pub fn parse(number: u64, message: &str) -> Self {
        let is_from_worker = message.starts_with("Worker ") || message.starts_with("Coordinator stopped ");
        let (position, cause) = match message.split_once("; ") {
            Some(parts) if is_from_worker => parts,
            None if is_from_worker => (message, ""),
            Some(_) | None => ("", message),
        };
        let changed = cause.strip_prefix("Could not execute ");
        let missing = cause.strip_prefix("Error executing row event: 'Table '");
        let table = (changed.and_then(|event| between(event, " event on table ", "; ")))
            .or_else(|| Some(missing?.split_once("' ")?.0));
        // A value that imitates these words would make the beginning of the statement ambiguous.
        let statement = (cause.strip_prefix("Error '"))
            .and_then(|rest| Some(rest.split_once(BEFORE_STATEMENT)?.1))
            .filter(|rest| !rest.contains(BEFORE_STATEMENT))
            .and_then(|rest| rest.split_once("'. Query: '"));
        Self {
            number,
            gtid: between(position, "transaction '", "'").map(str::to_owned),
            table: table.map(str::to_owned),
            statement: statement
                .and_then(|(schema, text)| Summary::of(text.strip_suffix('\'').unwrap_or(text), schema)),
            is_complete: message.len() < MAX_MESSAGE_BYTES,
        }
    }

    /// The setting that makes this replica refuse a statement which its source has accepted.
    pub const fn refusing_setting(&self) -> Option<RefusingSetting> {
        match self.number {
            1418 => Some(RefusingSetting::TrustFunctionCreators),
            // A row that could be too large, and a table option that InnoDB would ignore.
            1031 | 1118 | 1478 if self.statement.is_some() => Some(RefusingSetting::StrictMode),
            _ => None,
        }
    }
}

impl fmt::Display for ApplierError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gtid = self.gtid.as_ref();
        let gtid = gtid.map_or_else(|| "a transaction".to_owned(), |gtid| format!("transaction {gtid}"));
        let table = self.table.as_ref().map(|table| format!(" to table {table}"));
        let object = table.or_else(|| Some(format!(" ({})", self.statement.as_ref()?)));
        let object = escape_controls(&object.unwrap_or_default());
        write!(
            f,
            "{}: cannot apply {gtid}{object}; the server's error log has the details",
            self.number
        )
    }
}

/// The error's number, followed by the transaction and its table or statement if the message names them.
pub fn describe(number: u64, message: &str) -> String {
    if WITHOUT_DATA.contains(&number) {
        return format!("{number}: {}", escape_controls(message));
    }
    ApplierError::parse(number, message).to_string()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

#[cfg(test)]
mod tests {
    use super::describe;

    /// A description has the number, the transaction and the table, but no value, even one that imitates MySQL's words.
    #[test]
    fn values_are_left_out() {
        const WORKER: &str = "Worker 1 failed executing transaction 'u:7' at source log binlog.000002, end_log_pos 9";
        const ROW: &str =
            "Could not execute Write_rows event on table app.users; Duplicate entry 'secret' for key 'users.mail'";
        const STATEMENT: &str =
            "Error 'x' on query. Query: 'DO \"transaction 'secret'; Could not execute event on table secret; \"'";
        const DDL: &str = "Error 'x' on query. Default database: 'app'. Query: 'ALTER TABLE t ADD c INT DEFAULT 7'";
        const MISSING: &str = "Error executing row event: 'Table 'app.gone' doesn't exist'";
        for (message, expected) in [
            (format!("{WORKER}; {DDL}"), "transaction u:7 (ALTER TABLE app.t)"),
            (
                format!("{WORKER}; Error 'Duplicate entry '{DDL}{DDL}"),
                "transaction u:7",
            ),
            (format!("{WORKER}; {MISSING}"), "transaction u:7 to table app.gone"),
            (format!("{WORKER}; {ROW}"), "transaction u:7 to table app.users"),
            (format!("{WORKER}; {STATEMENT}"), "transaction u:7"),
            (
                format!("Coordinator stopped because of errors: {WORKER}. See the log"),
                "transaction u:7",
            ),
            (ROW.to_owned(), "a transaction to table app.users"),
            (STATEMENT.to_owned(), "a transaction"),
        ] {
            let expected = format!("1062: cannot apply {expected}; the server's error log has the details");
            assert_eq!(describe(1062, &message), expected);
        }
        assert_eq!(
            describe(13_121, "Relay log read failure"),
            "13121: Relay log read failure"
        );
    }
}
