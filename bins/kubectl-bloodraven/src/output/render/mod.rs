//! Output formatting, as pure functions of the group and the current time.

pub(crate) mod backup;
mod caches;
pub(crate) mod columns;
mod compact;
mod detail;
mod dry_run;
pub(crate) mod durability;
mod emergency;
mod explain;
mod findings;
pub(crate) mod formatting;
mod keys;
mod list;
mod operations;
pub(super) mod reasons;
mod recovery;
mod report;
mod run_history;
mod runbook;
pub(crate) mod staleness;
pub(crate) mod summaries;
mod timeline;
mod waterfall;

use bloodraven_types::Group;

use crate::cluster::queries::held_run;

pub(crate) use caches::cache_problem;
pub(crate) use detail::detail;
pub(crate) use dry_run::dry_run;
pub(crate) use explain::{PastRuns, explain, explanation};
pub(crate) use findings::{findings, findings_about, sort_by_severity};
pub(crate) use list::list;
pub(crate) use operations::operation_rows;
pub(crate) use run_history::{message_log, runs};
pub(crate) use waterfall::waterfalls;

/// Selects the optional columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Columns {
    /// Whether to add the columns of `-o wide`.
    pub(crate) wide: bool,
    /// Whether to add the namespace as the first column.
    pub(crate) namespace: bool,
}

/// The `+held` suffix if the group has an automation hold, or an empty string.
fn hold_suffix(group: &Group) -> &'static str {
    let condition = || {
        group
            .status
            .conditions
            .iter()
            .any(|found| found.kind == "AutomaticFailoverHeld" && found.status == "True")
    };
    if held_run(group).is_some() || condition() {
        "+held"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests;
