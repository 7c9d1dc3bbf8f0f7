//! `status.sites[].problems`: the problems that disqualify a site from a job in its group.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problem_code::ProblemCode;
use crate::time::Timestamp;

/// A job that a failover or a repair can give to a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum SiteJob {
    /// The primary that a planned failover demotes.
    Source,
    /// The site that is promoted.
    Target,
    /// A replica of the next primary.
    Replica,
    /// A replica that acknowledges commits under `SemiSync`.
    Acknowledger,
    /// The site that another one is cloned from, or fetches missing transactions from.
    Donor,
}

/// The evidence that a server has the data that no GTID set shows, such as rows that predate GTIDs. Later values are
/// stronger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum FullCopy {
    /// The server was in the group while the primary had no tables, or is a clone of such a server.
    Replicated,
    /// The server is the first primary that the controllers saw, or a direct or indirect clone of it.
    Original,
}

/// One problem of a site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteProblem {
    /// The kind of problem, in CamelCase. Later releases may add codes.
    #[schemars(with = "String")]
    pub code: ProblemCode,
    /// The problem, the evidence and the fix.
    pub message: String,
    /// The jobs that the problem disqualifies the site from.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfit_for: Vec<SiteJob>,
    /// When the problem was first seen. Only set for a problem that one probe of the server cannot rule out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// For a setting that skips changes: how many transactions the site had executed before the setting took effect.
    /// For a replaced server: how many its predecessor had executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_count: Option<u64>,
    /// For `DiscardedTransactions`: their GTIDs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_set: Option<String>,
}

impl SiteProblem {
    /// A problem that rules out these jobs.
    pub fn new(code: ProblemCode, unfit_for: &[SiteJob], message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            unfit_for: unfit_for.to_vec(),
            since: None,
            transaction_count: None,
            gtid_set: None,
        }
    }

    /// The same problem, first seen at `time`.
    #[must_use]
    pub fn first_seen(self, time: Timestamp) -> Self {
        Self {
            since: Some(time.whole_seconds()),
            ..self
        }
    }

    /// Whether the site cannot do the job because of this problem.
    pub fn prevents(&self, job: SiteJob) -> bool {
        self.unfit_for.contains(&job)
    }
}
