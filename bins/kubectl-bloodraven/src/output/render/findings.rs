//! Renders the findings of `doctor` and `prepare`, most severe first, each with its fix.

use bloodraven_prerequisites::{Finding, Severity};

/// Renders the findings and a summary line.
pub(crate) fn findings(found: &[Finding]) -> String {
    findings_about(found, "group")
}

/// The same, where a finding without a site is about `subject`.
pub(crate) fn findings_about(found: &[Finding], subject: &str) -> String {
    let mut text = String::new();
    for finding in found {
        let place = finding
            .site
            .as_ref()
            .map_or_else(|| subject.to_owned(), ToString::to_string);
        text.push_str(&format!(
            "{:<8} {place}: {}\n",
            finding.severity.as_str(),
            finding.detail
        ));
        if let Some(fix) = &finding.fix {
            text.push_str(&format!("         fix: {fix}\n"));
        }
    }
    let count = |severity| found.iter().filter(|finding| finding.severity == severity).count();
    let (errors, warnings) = (count(Severity::Error), count(Severity::Warning));
    if errors + warnings == 0 {
        text.push_str("no errors and no warnings");
    } else {
        text.push_str(&format!("errors: {errors}, warnings: {warnings}"));
    }
    if found.iter().any(|finding| finding.is_skipped) {
        text.push_str(", but some checks were not made; see \"not checked\" above");
    }
    text.push('\n');
    text
}

/// Sorts findings by severity, most severe first, and otherwise keeps their order.
pub(crate) fn sort_by_severity(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| finding.severity);
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The summary is an all-clear only if every check was made.
    #[test]
    fn the_summary_admits_skipped_checks() {
        assert!(findings(&[Finding::note("a remark")]).ends_with("\nno errors and no warnings\n"));
        let text = findings(&[Finding::skipped("the servers")]);
        assert!(
            text.contains("not checked: the servers") && text.contains("but some checks were not made"),
            "{text}"
        );
    }
}
