//! General exit codes. [`crate::output::ending::RunResult::exit_code`] has those for the outcomes of a run.

use bloodraven_prerequisites::{Finding, Severity, worst_severity};

/// Done, or nothing to do.
pub(crate) const SUCCESS: u8 = 0;
/// The request was refused, and no site was changed.
pub(crate) const NOT_STARTED: u8 = 1;
/// A backup, a verification or a restore began and did not succeed.
pub(crate) const OPERATION_FAILED: u8 = 2;
/// The run is deferred or still in progress at the timeout.
pub(crate) const UNFINISHED: u8 = 6;
/// Usage error (`EX_USAGE` in sysexits).
pub(crate) const USAGE: u8 = 64;
/// The API server is unreachable or refused the request (`EX_UNAVAILABLE` in sysexits).
pub(crate) const UNAVAILABLE: u8 = 69;
/// The standard exit code of a Rust panic.
pub(crate) const PANICKED: i32 = 101;

/// Prints `problem` to stderr and returns `code`.
pub(crate) fn report_error(code: u8, problem: &str) -> u8 {
    eprintln!("{problem}");
    code
}

/// The exit code if there are errors. Warnings exit with [`NOT_STARTED`].
const ERRORS_FOUND: u8 = 2;

/// The exit code of a command that reports findings.
pub(crate) fn for_findings(found: &[Finding]) -> u8 {
    match worst_severity(found) {
        Some(Severity::Error) => ERRORS_FOUND,
        Some(Severity::Warning) => NOT_STARTED,
        Some(Severity::Note) | None => SUCCESS,
    }
}
