//! Reads the columns of an administrator's query.

use bloodraven_types::sql::result::Row;

/// Empty for NULL.
pub(crate) fn text<'a>(row: &'a Row, column: &str) -> &'a str {
    row.get(column).and_then(Option::as_deref).unwrap_or_default()
}

pub(crate) fn number(row: &Row, column: &str) -> Option<u64> {
    text(row, column).parse().ok()
}
