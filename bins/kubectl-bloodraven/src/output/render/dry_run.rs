//! Renders the result of a dry run as a table, with blockers first.

use std::time::Duration;

use bloodraven_types::preflight::{DryRun, Finding};

use super::columns::{fields, table};
use super::formatting::{duration_text, or_placeholder};

/// Renders the output of `promote --dry-run`.
pub(crate) fn dry_run(answer: &DryRun) -> String {
    let source = or_placeholder(answer.source_site.as_ref());
    let lag = answer
        .target_lag_milliseconds
        .map(|milliseconds| format!("at most {milliseconds} ms"));
    let blocking = answer
        .findings
        .iter()
        .filter(|finding| finding.severity == bloodraven_types::enums::Severity::Blocks)
        .count();
    let verdict = match blocking {
        0 => "ready to fail over".to_owned(),
        1 => "blocked by 1 problem".to_owned(),
        many => format!("blocked by {many} problems"),
    };
    let mut text = fields(
        0,
        [
            ("From, to", format!("{source} ─► {}", answer.target_site)),
            ("Target lag", or_placeholder(lag)),
            ("Checked at", answer.time.to_string()),
            ("Verdict", verdict),
        ],
    );
    if answer.findings.is_empty() {
        text.push_str("\nNo problems found.\n");
        return text;
    }
    text.push('\n');
    let heading = ["SEVERITY", "CHECK", "SITE", "SESSION", "USER", "DURATION", "DETAIL"];
    text.push_str(&table(&heading, answer.findings.iter().map(row)));
    text
}

fn row(finding: &Finding) -> Vec<String> {
    let code = finding.code.as_ref().filter(|code| *code != finding.label());
    vec![
        finding.severity.to_string(),
        finding.label().to_owned(),
        or_placeholder(finding.site.as_ref()),
        or_placeholder(finding.session),
        or_placeholder(finding.user.as_ref()),
        or_placeholder(
            finding
                .seconds
                .map(|seconds| duration_text(Duration::from_secs(seconds))),
        ),
        code.map_or_else(|| finding.detail.clone(), |code| format!("{code}: {}", finding.detail)),
    ]
}

#[cfg(test)]
mod tests {
    use bloodraven_types::enums::Check;

    use super::*;

    fn dry_run_result(findings: Vec<Finding>) -> DryRun {
        DryRun {
            request: "pdx:id=1".to_owned(),
            target_site: "pdx".into(),
            source_site: Some("iad".into()),
            time: "2026-04-20T14:32:00Z".parse().unwrap(),
            target_lag_milliseconds: Some(12),
            missing_transactions: Some(0),
            security_warnings: Vec::new(),
            findings,
        }
    }

    /// Blockers are listed first, with their session and lock. A result without findings says so. spec: X-DRY-01
    #[test]
    fn a_dry_run_is_a_table() {
        let findings = vec![
            Finding::blocks(Check::BackupLockHeld, "FLUSH TABLES WITH READ LOCK")
                .at(&"iad".into())
                .of_session(12, "backup", 305),
            Finding::blocks(Check::ProgramSilent, "fencer does not answer on the bus"),
            Finding::warns(Check::LongTransaction, "idle in a transaction")
                .at(&"iad".into())
                .of_session(9, "app", 4),
        ];
        insta::assert_snapshot!("dry_run_blocked", dry_run(&dry_run_result(findings)));
        insta::assert_snapshot!("dry_run_clear", dry_run(&dry_run_result(Vec::new())));
    }
}
