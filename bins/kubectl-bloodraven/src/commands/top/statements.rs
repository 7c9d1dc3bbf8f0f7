//! Computes the time that each kind of statement took between two reads of a server's counters.
//!
//! MySQL 8 has no digests for the executions of prepared statements, which many drivers use for everything. It counts them only while
//! the statement stays prepared, and in one total.

use std::collections::BTreeMap;

use bloodraven_mysql::{Administrator as Session, AdministratorError};
use bloodraven_types::sql::result::{Row, Table};
use bloodraven_types::sql::tokens::tokens;

use crate::servers::rows::{number, text};

/// A full table counts all further digests in one row without a text.
const OTHER_DIGESTS: &str =
    "all others; to tell them apart: TRUNCATE performance_schema.events_statements_summary_by_digest";
const OTHER_PREPARED: &str =
    "prepared statements that were closed after use, which this MySQL release does not tell apart";

/// The executions of one kind of statement that ended during the interval.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Statement {
    pub(super) schema: String,
    pub(super) text: String,
    pub(super) executions: u64,
    pub(super) microseconds: u64,
    pub(super) rows_examined: u64,
}

/// One read of the counters. The rows of all tables have the same columns.
pub(super) struct Counters {
    digests: Table,
    prepared: Table,
    all_prepared: Table,
}

impl Counters {
    /// Only the last read needs the texts, and only of the digests that were used since `@began`.
    pub(super) async fn read(session: &mut Session, is_last: bool) -> Result<Self, AdministratorError> {
        let (digest_text, sql_text, recent) = if is_last {
            ("digest_text", "sql_text", "last_seen >= @began")
        } else {
            ("NULL", "NULL", "TRUE")
        };
        let counters =
            "count_star AS executions, sum_timer_wait DIV 1000000 AS microseconds, sum_rows_examined AS rows_examined";
        // `EXECUTE` of a named statement has a digest. The table's index on the name finds no NULL.
        let query = format!(
            "SELECT schema_name, digest AS id, {digest_text} AS text, {counters} FROM performance_schema.events_statements_summary_by_digest \
             WHERE {recent} AND IFNULL(digest_text, '') NOT LIKE '%events_statements_summary%'; \
             SELECT CONCAT(owner_thread_id, ':', statement_id) AS id, {sql_text} AS text, count_execute AS executions, \
             sum_timer_execute DIV 1000000 AS microseconds, sum_rows_examined AS rows_examined \
             FROM performance_schema.prepared_statements_instances WHERE IFNULL(statement_name, '') = ''; \
             SELECT {counters} FROM performance_schema.events_statements_summary_global_by_event_name WHERE event_name = 'statement/com/Execute'"
        );
        let mut tables = session.query(&query).await?.into_iter();
        let [digests, prepared, all_prepared] = std::array::from_fn(|_| tables.next().unwrap_or_default());
        Ok(Self {
            digests,
            prepared,
            all_prepared,
        })
    }

    /// The statements that ended since `before`, on a server of this version.
    pub(super) fn since(&self, before: &Self, version: &str) -> Vec<Statement> {
        let mut statements = subtract(&self.digests, &before.digests);
        for other in statements.iter_mut().filter(|statement| statement.text.is_empty()) {
            OTHER_DIGESTS.clone_into(&mut other.text);
        }
        if !version.starts_with("8.")
            && statements
                .iter()
                .any(|statement| statement.text.starts_with("EXECUTE "))
        {
            return statements;
        }
        let mut closed = subtract(&self.all_prepared, &before.all_prepared)
            .pop()
            .unwrap_or_default();
        let mut by_text = BTreeMap::<String, Statement>::new();
        for one in subtract(&self.prepared, &before.prepared) {
            let sum = by_text.entry(without_values(&one.text)).or_default();
            sum.executions += one.executions;
            sum.microseconds += one.microseconds;
            sum.rows_examined += one.rows_examined;
            closed.executions = closed.executions.saturating_sub(one.executions);
            closed.microseconds = closed.microseconds.saturating_sub(one.microseconds);
            closed.rows_examined = closed.rows_examined.saturating_sub(one.rows_examined);
        }
        by_text.extend((closed.executions > 0).then(|| (OTHER_PREPARED.to_owned(), closed)));
        statements.extend(by_text.into_iter().map(|(text, sum)| Statement { text, ..sum }));
        statements
    }
}

/// The growth of each row's counters.
fn subtract(after: &Table, before: &Table) -> Vec<Statement> {
    fn key(row: &Row) -> (&str, &str) {
        (text(row, "schema_name"), text(row, "id"))
    }
    let before: BTreeMap<_, _> = before.iter().map(|row| (key(row), row)).collect();
    let growth = |row: &Row| {
        // A lower count means that the table was truncated meanwhile.
        let earlier = before
            .get(&key(row))
            .filter(|earlier| number(earlier, "executions") <= number(row, "executions"));
        let of = |column| {
            let earlier = earlier.and_then(|earlier| number(earlier, column));
            number(row, column)
                .unwrap_or_default()
                .saturating_sub(earlier.unwrap_or_default())
        };
        Statement {
            schema: text(row, "schema_name").to_owned(),
            text: text(row, "text").to_owned(),
            executions: of("executions"),
            microseconds: of("microseconds"),
            rows_examined: of("rows_examined"),
        }
    };
    after
        .iter()
        .map(growth)
        .filter(|statement| statement.executions > 0)
        .collect()
}

/// A prepared statement's text without its comments and numbers. It is cut at the first string, whose end depends on the session's SQL mode.
fn without_values(text: &str) -> String {
    let (mut shown, mut end) = (String::new(), 0);
    for token in tokens(text) {
        if token.start > end && !shown.is_empty() {
            shown.push(' ');
        }
        if token.text.starts_with(['\'', '"']) {
            return shown + "? …";
        }
        let is_number = token.text.starts_with(|first: char| first.is_ascii_digit());
        shown += if is_number { "?" } else { token.text };
        end = token.end();
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(schema: &str, executions: u64) -> Row {
        let values = [
            ("schema_name", schema.to_owned()),
            ("id", "d".to_owned()),
            ("executions", executions.to_string()),
        ];
        values.map(|(name, value)| (name.to_owned(), Some(value))).into()
    }

    /// Only the interval counts, separately for each schema, also if a digest is new or its table was truncated.
    #[test]
    fn counters_are_subtracted() {
        let before = vec![row("grown", 100), row("idle", 5), row("truncated", 100)];
        let after = vec![row("grown", 103), row("idle", 5), row("truncated", 2), row("new", 7)];
        let found = subtract(&after, &before);
        let found = Vec::from_iter(found.iter().map(|one| (one.schema.as_str(), one.executions)));
        assert_eq!(found, [("grown", 3), ("truncated", 2), ("new", 7)]);
    }

    /// No number, string or comment of a prepared statement is shown, even if the server has truncated its text.
    #[test]
    fn values_are_removed() {
        for (text, expected) in [
            (
                "-- name: a 42\nSELECT c1,\n 0x2A /* 42 */ FROM t2 LIMIT 42",
                "SELECT c1, ? FROM t2 LIMIT ?",
            ),
            (r"SELECT é, -4.2e1, 'a\', '42'", "SELECT é, -?.?, ? …"),
            ("SELECT ? /*/ 42", "SELECT ?"),
        ] {
            assert_eq!(without_values(text), expected);
        }
    }
}
