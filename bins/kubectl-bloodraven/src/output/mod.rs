//! What the user sees: tables, verdicts, progress and exit codes.

#[macro_use]
pub(crate) mod terminal;

pub(crate) mod ending;
pub(crate) mod exit;
pub(crate) mod format;
pub(crate) mod progress;
pub(crate) mod render;
pub(crate) mod runbook;
pub(crate) mod verdict;
