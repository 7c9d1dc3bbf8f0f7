//! Renders the findings of `doctor` and `prepare`, most severe first, each with its fix.

use bloodraven_prerequisites::{Finding, Severity};

/// Renders the findings and a summary line.
pub(crate) fn findings(found: &[Finding]) -> String {
    let mut text = String::new();
    for finding in found {
        let place = finding
            .site
            .as_ref()
            .map_or_else(|| "group".to_owned(), ToString::to_string);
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
        text.push_str("no errors and no warnings\n");
    } else {
        text.push_str(&format!("errors: {errors}, warnings: {warnings}\n"));
    }
    text
}
