//! A finding: one unmet failover prerequisite, and its fix.

use std::fmt;

use bloodraven_types::SiteName;
use bloodraven_types::text::escape_controls;
use serde::Serialize;

/// The severity of a finding, in report order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A failover would fail or wait, or a server is not protected against a split brain.
    Error,
    /// Failover works for now, but a second failure would do harm.
    Warning,
    /// Informational; no action is needed.
    Note,
}

/// One result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity.
    pub severity: Severity,
    /// The affected site, or `None` for the whole group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// A description of the problem.
    pub detail: String,
    /// The command, statement or setting that fixes the problem. The released JSON key is `mend`.
    #[serde(rename = "mend", skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
    /// The code, if the finding is one of `status.sites[].problems`.
    #[serde(skip)]
    pub code: Option<String>,
    /// Whether it names a check that could not be made.
    #[serde(skip)]
    pub is_skipped: bool,
}

impl Severity {
    /// The lowercase name, for display.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Finding {
    /// A note about a check that could not be made.
    pub fn skipped(what: impl fmt::Display) -> Self {
        Self {
            is_skipped: true,
            ..Self::note(format!("not checked: {what}"))
        }
    }

    /// A finding about the group.
    pub fn new(severity: Severity, detail: impl Into<String>) -> Self {
        Self {
            severity,
            site: None,
            detail: escape_controls(&detail.into()),
            fix: None,
            code: None,
            is_skipped: false,
        }
    }

    /// An error.
    pub fn error(detail: impl Into<String>) -> Self {
        Self::new(Severity::Error, detail)
    }

    /// A warning.
    pub fn warning(detail: impl Into<String>) -> Self {
        Self::new(Severity::Warning, detail)
    }

    /// A note.
    pub fn note(detail: impl Into<String>) -> Self {
        Self::new(Severity::Note, detail)
    }

    /// Attributes the finding to a site.
    #[must_use]
    pub fn at_site(self, site: &SiteName) -> Self {
        Self {
            site: Some(site.clone()),
            ..self
        }
    }

    /// A finding for a site's problem, which begins with the code.
    pub(crate) fn of_problem(severity: Severity, code: &str, detail: &str) -> Self {
        Self {
            code: Some(code.to_owned()),
            ..Self::new(severity, format!("{code}: {detail}"))
        }
    }

    /// Adds the suggested fix.
    #[must_use]
    pub fn with_fix(self, fix: impl Into<String>) -> Self {
        Self {
            fix: Some(escape_controls(&fix.into())),
            ..self
        }
    }
}

/// Removes the problems that `known` already reports for the same site, at least as severely.
pub fn without_repeated_problems(mut findings: Vec<Finding>, known: &[Finding]) -> Vec<Finding> {
    findings.retain(|new| {
        let covers = |old: &Finding| old.code == new.code && old.site == new.site && old.severity <= new.severity;
        new.code.is_none() || !known.iter().any(covers)
    });
    findings
}

/// The severity of the worst finding.
pub fn worst_severity(findings: &[Finding]) -> Option<Severity> {
    findings.iter().map(|finding| finding.severity).min()
}
