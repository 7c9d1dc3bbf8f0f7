//! The findings of a dry run (`status.plannedFailoverDryRun`) and of a real run's preflight checks
//! (X-DRY-01, X-PRE-01).

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::enums::{Check, Severity};
use crate::ids::SiteName;
use crate::released_text::CHECK_FAILED;
use crate::text::escape_controls;
use crate::time::Timestamp;

/// The result of a dry run. A dry run performs every check against the live servers, but takes no claim and changes
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DryRun {
    /// The annotation value that this result is for, exactly as it was read. A value that is too long is truncated.
    pub request: String,
    /// The site that would become the primary.
    pub target_site: SiteName,
    /// The current primary, if exactly one site is writable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// When the dry run completed.
    pub time: Timestamp,
    /// An upper bound on the target's replication lag, in milliseconds. Absent if the target did not apply the source's
    /// transactions within `maxLagAtFence`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_lag_milliseconds: Option<u64>,
    /// The number of source transactions that the target had not applied when both were probed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_transactions: Option<u64>,
    /// The findings, with blocking findings first.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// The settings that make the group or its controllers unsafe in a shared cluster, each with its fix. They do not
    /// affect a failover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub security_warnings: Vec<String>,
}

/// A finding of a preflight check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The check that produced the finding.
    #[serde(deserialize_with = "crate::enums::unknown::check")]
    pub check: Check,
    /// Whether the finding prevents a run from starting.
    pub severity: Severity,
    /// The affected site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// The connection ID of the affected session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// The user name of the affected session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// How long the condition has lasted, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The code of the site's problem, if the finding is one of `status.sites[].problems`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// A description of the finding. The text does not change while the finding persists.
    pub detail: String,
}

/// The RBAC permissions that each controller lacks. `None` for a controller that did not respond.
pub type Rights = BTreeMap<String, Option<Vec<MissingRight>>>;

/// An RBAC permission that a controller lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingRight {
    /// The verb and resource, such as `patch pods`.
    pub right: String,
    /// Whether a run can succeed without the permission, with a warning.
    pub optional: bool,
    /// The error of the request, if the permission could not be checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl MissingRight {
    /// A permission that may or may not be granted, because the request to check it failed.
    pub fn unchecked(right: &str, optional: bool, error: &str) -> Self {
        Self {
            right: format!("{right}{CHECK_FAILED}{error})"),
            optional,
            error: Some(error.to_owned()),
        }
    }

    /// The error of the request, if the permission could not be checked.
    pub fn check_error(&self) -> Option<&str> {
        (self.error.as_deref()).or_else(|| self.right.split_once(CHECK_FAILED)?.1.strip_suffix(')'))
    }
}

impl DryRun {
    /// Whether a run requested now would start.
    pub fn would_start(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity != Severity::Blocks)
    }
}

impl Finding {
    /// A finding that prevents a run from starting.
    pub fn blocks(check: Check, detail: impl Into<String>) -> Self {
        Self {
            check,
            severity: Severity::Blocks,
            site: None,
            session: None,
            user: None,
            seconds: None,
            code: None,
            detail: escape_controls(&detail.into()),
        }
    }

    /// A finding that is reported but does not prevent a run from starting.
    pub fn warns(check: Check, detail: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warns,
            ..Self::blocks(check, detail)
        }
    }

    /// Attaches the affected site.
    #[must_use]
    pub fn at(self, site: &SiteName) -> Self {
        Self {
            site: Some(site.clone()),
            ..self
        }
    }

    /// Attaches the affected session.
    #[must_use]
    pub fn of_session(self, session: u64, user: &str, seconds: u64) -> Self {
        Self {
            session: Some(session),
            user: Some(user.to_owned()),
            seconds: Some(seconds),
            ..self
        }
    }

    /// The name to show for the finding. `Check::Claim` also stands for site problems that have no check of their own.
    pub fn label(&self) -> &str {
        let code = self.code.as_deref().filter(|_| self.check == Check::Claim);
        code.unwrap_or(self.check.as_str())
    }
}

/// `BackupLockHeld on "iad": session 12 of backup: FLUSH TABLES WITH READ LOCK`. The duration is omitted so that the
/// text stays stable while the finding persists.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.label())?;
        if let Some(site) = &self.site {
            write!(f, " on \"{site}\"")?;
        }
        write!(f, ": ")?;
        if let Some(code) = self.code.as_ref().filter(|code| *code != self.label()) {
            write!(f, "{code}: ")?;
        }
        if let Some(session) = self.session {
            let user = self.user.as_deref().unwrap_or_default();
            write!(f, "session {session} of {user}: ")?;
        }
        write!(f, "{}", self.detail)
    }
}
