//! The fields of `status` that [`crate::GroupStatus`] does not have.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The condition that new transactions reach the archive. Only a group that has an archive has it.
pub const ARCHIVING_CONDITION: &str = "Archiving";

/// The newer fields of `status`. An older CRD drops them, and so does a status write by an older component, so no
/// safety rule may depend on their absence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatusAdditions {
    /// The sites that may acknowledge commits without being told to: those that have not been seen with
    /// `rpl_semi_sync_replica_enabled=OFF` since `semiSync` was first written, or have turned it on themselves. An emergency
    /// failover waits for these and for `semiSync.ackers`, or for every site if the field is absent, unless they are excluded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified_ackers: Option<Vec<crate::SiteName>>,
    /// Summaries of the last five rewinds, clones and restores, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<crate::history::OperationSummary>,
    /// The acknowledgers that a planned failover last chose to attach to its target before the fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare_ackers: Option<SpareAckers>,
    /// The encryption key that each site needs, if its keyring is built from a Secret. An unreachable site keeps its entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub encryption: BTreeMap<String, super::NeededKey>,
    /// The cache master's snapshot in the latest snapshot upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_snapshot: Option<super::CacheSnapshot>,
    /// The relation to `spec.source`. While the group follows it, `activeSite` is the head, which is read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Box<super::SourceStatus>>,
}

/// The sites that planned failovers may have attached to their targets. If the runs promote nothing, they return to the
/// primary even if a write that was forced on the target has reached them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SpareAckers {
    /// The latest of these runs.
    #[serde(rename = "runID")]
    pub run_id: crate::RunId,
    /// The sites.
    #[serde(default)]
    pub sites: Vec<crate::SiteName>,
    /// The targets of the runs right before it, which promoted nothing.
    #[serde(rename = "earlierTargets", default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_targets: Vec<crate::SiteName>,
}

impl SpareAckers {
    /// An entry without sites.
    pub const fn new(run_id: crate::RunId) -> Self {
        Self {
            run_id,
            sites: Vec::new(),
            earlier_targets: Vec::new(),
        }
    }
}
