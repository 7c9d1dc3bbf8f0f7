//! Renders the history of rewinds, clones and restores.

use bloodraven_health::status::operations::{MAX_OPERATIONS, latest_operations};
use bloodraven_types::{Group, Timestamp};
use serde::Serialize;

use super::columns::table;
use super::formatting::{ago, duration_between, or_placeholder};

/// One operation, as the terminal and the console show it.
#[derive(Debug, Serialize)]
pub(crate) struct OperationRow {
    started: String,
    kind: String,
    site: String,
    outcome: String,
    duration: Option<String>,
    message: String,
}

/// The latest operations, newest first.
pub(crate) fn operation_rows(group: &Group, now: Timestamp) -> Vec<OperationRow> {
    let operations = latest_operations(group, now).into_iter().take(MAX_OPERATIONS);
    let rows = operations.map(|operation| OperationRow {
        started: ago(operation.start_time, now),
        kind: operation.kind,
        site: operation.site.map_or_else(|| "all".to_owned(), |site| site.to_string()),
        outcome: operation.outcome.unwrap_or_else(|| "in progress".to_owned()),
        duration: operation
            .completion_time
            .map(|end| duration_between(operation.start_time, end)),
        message: operation.message,
    });
    rows.collect()
}

/// A table of at most `limit` operations. Empty if there are none.
pub(super) fn operations(group: &Group, limit: usize, now: Timestamp) -> String {
    let rows = operation_rows(group, now);
    if rows.is_empty() {
        return String::new();
    }
    let cells = rows.into_iter().take(limit).map(|row| {
        vec![
            row.started,
            row.kind,
            row.site,
            row.outcome,
            or_placeholder(row.duration),
            row.message,
        ]
    });
    let heading = ["STARTED", "KIND", "SITE", "OUTCOME", "DURATION", "NOTES"];
    format!("\nHistory of rewinds, clones and restores\n{}", table(&heading, cells))
}
