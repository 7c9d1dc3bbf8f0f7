//! Asserts that the fix of a finding contains a command.

use bloodraven_prerequisites::{Finding, Severity};

/// The prefixes of commands and statements that a user can run after filling in names.
const COMMAND_PREFIXES: [&str; 12] = [
    "kubectl ",
    "helm ",
    "systemctl ",
    "timedatectl ",
    "ALTER ",
    "CHANGE REPLICATION",
    "RESET REPLICA",
    "SELECT ",
    "SET ",
    "SHOW ",
    "START REPLICA",
    "STOP REPLICA",
];

/// Asserts that the fix of every error and warning contains a command.
pub(crate) fn assert_fixes_have_commands<'a>(findings: impl IntoIterator<Item = &'a Finding>) {
    for finding in findings.into_iter().filter(|found| found.severity != Severity::Note) {
        let fix = finding.fix.as_deref().unwrap_or_default();
        let names_one = COMMAND_PREFIXES.iter().any(|prefix| fix.contains(prefix));
        assert!(names_one, "the fix contains no command: {finding:#?}");
    }
}
