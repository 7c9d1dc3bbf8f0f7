//! What a dry run and the pre-checks of a real run find: `status.plannedFailoverDryRun` (X-DRY-01, X-PRE-01).

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::SiteName;
use crate::time::Timestamp;
use crate::words::{Check, Severity};

/// The answer to one dry run: every gate was asked live, nothing was claimed and nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DryRun {
    /// The annotation's value that this answers, exactly as it was read; of one that is too long for a request, the beginning.
    pub request: String,
    /// The site that would become the primary.
    pub target_site: SiteName,
    /// The site that has the role, when exactly one reads writable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// When the answer was complete.
    pub time: Timestamp,
    /// How far behind the target is at most, in milliseconds; absent when it did not hold within `maxLagAtFence` what the
    /// source had executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_lag_milliseconds: Option<u64>,
    /// How many transactions of the source the target had not applied when both were looked at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_transactions: Option<u64>,
    /// What was found, what blocks first.
    #[serde(default)]
    pub findings: Vec<Finding>,
}

/// One thing that a pre-check found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// Which check found it.
    pub check: Check,
    /// Whether it keeps a run from starting.
    pub severity: Severity,
    /// The site concerned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// The connection id of the session concerned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// That session's account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// For how long it has been so, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The code of the site's problem, if the finding is one of `status.sites[].problems`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// What was found; the same text for as long as it is the same thing.
    pub detail: String,
}

/// What binaries said of their rights at the API server, each with what it lacks; nothing for one that did not answer.
pub type Rights = BTreeMap<String, Option<Vec<MissingRight>>>;

/// A right that a binary lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingRight {
    /// `patch pods`.
    pub right: String,
    /// Whether a run ends well without it, with a warning.
    pub optional: bool,
}

impl DryRun {
    /// Whether a run that is asked for now would start.
    pub fn would_start(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity != Severity::Blocks)
    }
}

impl Finding {
    /// A finding that keeps a run from starting.
    pub fn blocks(check: Check, detail: impl Into<String>) -> Self {
        Self {
            check,
            severity: Severity::Blocks,
            site: None,
            session: None,
            user: None,
            seconds: None,
            code: None,
            detail: detail.into(),
        }
    }

    /// A finding that is named and does not keep a run from starting.
    pub fn warns(check: Check, detail: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warns,
            ..Self::blocks(check, detail)
        }
    }

    /// The same finding at a site.
    #[must_use]
    pub fn at(self, site: &SiteName) -> Self {
        Self {
            site: Some(site.clone()),
            ..self
        }
    }

    /// The same finding about a session.
    #[must_use]
    pub fn of_session(self, session: u64, user: &str, seconds: u64) -> Self {
        Self {
            session: Some(session),
            user: Some(user.to_owned()),
            seconds: Some(seconds),
            ..self
        }
    }
}

/// `BackupLockHeld on "iad": session 12 of backup: FLUSH TABLES WITH READ LOCK`. The text stays the same while the finding
/// does, so it has no time in it.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.check)?;
        if let Some(site) = &self.site {
            write!(f, " on \"{site}\"")?;
        }
        write!(f, ": ")?;
        if let Some(code) = &self.code {
            write!(f, "{code}: ")?;
        }
        if let Some(session) = self.session {
            let user = self.user.as_deref().unwrap_or_default();
            write!(f, "session {session} of {user}: ")?;
        }
        write!(f, "{}", self.detail)
    }
}
