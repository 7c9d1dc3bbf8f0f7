//! Reads the stores and the surviving servers, and evaluates them.

use std::path::Path;
use std::time::Duration;

use crate::table::{DEFAULT_TIMEOUT, read_within};
use crate::{LedgerError, OrderReport, Report, Survivor, evaluate, load};

/// Reads the stores and every survivor, and builds the report. The first survivor must be the final primary, which is
/// the reference. Call this after the writers have stopped. All stores must record writes to the same table.
///
/// # Errors
/// [`LedgerError`] when a store or a survivor cannot be read, or there is nothing to evaluate.
pub async fn report(stores: &[impl AsRef<Path>], survivors: &[Survivor]) -> Result<Report, LedgerError> {
    report_within(stores, survivors, DEFAULT_TIMEOUT).await
}

/// Like [`report`], with `timeout` for each step at each survivor.
///
/// # Errors
/// As [`report`]; [`LedgerError::Deadline`] when a step takes longer.
pub async fn report_within(
    stores: &[impl AsRef<Path>],
    survivors: &[Survivor],
    timeout: Duration,
) -> Result<Report, LedgerError> {
    let mut loaded = stores.iter().map(|store| load(store.as_ref()));
    let (mut history, table) = loaded.next().ok_or(LedgerError::NothingToEvaluate {
        missing: "no store was named",
    })??;
    for other in loaded {
        history = history.merge(other?.0);
    }
    let tables = read_within(survivors, &table, timeout).await?;
    if history.transactions.is_empty() {
        return evaluate(history, &tables);
    }
    let order = OrderReport::read(&history.transactions, survivors, &table, timeout).await?;
    Ok(evaluate(history, &tables)?.with_order(order))
}
