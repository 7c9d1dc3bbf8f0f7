//! The result of a query, as text.

use std::collections::BTreeMap;

/// A row, keyed by lowercase column name. `None` is SQL NULL.
pub type Row = BTreeMap<String, Option<String>>;

/// The rows of one statement.
pub type Table = Vec<Row>;
