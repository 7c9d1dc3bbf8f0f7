//! A group as the decision logic sees it: the spec, status and annotations from one read of one object.
//!
//! Unknown fields are ignored. A newer version may have written them, and no controller manages a group that it cannot
//! read (X-VER-01). Rejecting misspelt fields is left to the API server, which knows the whole schema.

mod spec;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use spec::{
    CredentialsSpec, DnsSpec, DnsUpdateSpec, DragonflyAuthSpec, DragonflyPlannedFailoverSpec, DragonflySpec, GroupSpec,
    PlannedFailoverSpec, ReplicationSpec, SemiSyncSpec, SidecarSpec, SiteCacheSpec, SiteSpec, SplitBrainPolicySpec,
    WriteLeaseSpec,
};
pub use status::{
    ARCHIVING_CONDITION, AcknowledgementStall, CACHE_READY_CONDITION, ClaimKind, ClaimStatus, Condition,
    DEGRADED_CONDITION, FAILOVER_READY_CONDITION, FailoverRecord, GroupStatus, HELD_CONDITION, MemberServer,
    PlannedFailoverHold, READY_CONDITION, SPREAD_CONDITION, SemiSyncInForce, SemiSyncStatus, SiteStatus, SpareAckers,
    UnattributedFence, UnconfirmedPromotion,
};

use crate::backup::{Operation, OperationKind};
use crate::hold::StandingHold;
use crate::ids::{Epoch, GroupKey, ObjectUid, ResourceVersion, SiteName};
use crate::record::PlannedFailover;
pub use crate::record::{FENCE_GRACE, MAX_LAG_AT_FENCE};

/// One read of one `MysqlFailoverGroup`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Namespace and name.
    pub key: GroupKey,
    /// The UID, which distinguishes objects that have had the same name.
    pub uid: ObjectUid,
    /// The version that was read. Writes use it as a precondition.
    pub resource_version: ResourceVersion,
    /// `metadata.generation`.
    pub generation: i64,
    /// The annotations.
    pub annotations: BTreeMap<String, String>,
    /// The desired state.
    pub spec: GroupSpec,
    /// The observed state.
    pub status: GroupStatus,
    /// The active deployment holds. They are separate objects, so this is empty unless the reader also listed them. The
    /// status writer does that before it admits anything (PF-ADM-07).
    pub holds: Vec<StandingHold>,
    /// The validation errors found when the object was read. A spec that was stored before a rule existed, or by an API
    /// server without CEL support, must not be treated as valid (PF-SET-01).
    pub problems: Vec<SpecProblem>,
}

/// One validation error in a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecProblem {
    /// The field path, such as `spec.sites[0].port`.
    pub field: String,
    /// The problem and its fix.
    pub detail: String,
}

impl SpecProblem {
    /// Whether the problem affects only the DNS record or the node taints. The failover then proceeds with a warning.
    pub fn is_about_publication(&self) -> bool {
        self.field.starts_with("spec.dns") || self.field == "metadata.name"
    }
}

impl fmt::Display for SpecProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.field, self.detail)
    }
}

impl Group {
    /// The latest backup operation of this kind.
    pub fn latest_operation(&self, kind: OperationKind) -> Option<&Operation> {
        let backup = self.status.backup.as_deref()?;
        let mut operations = backup.operations.iter().chain(backup.table_restore.as_deref());
        operations.find(|operation| operation.kind == kind)
    }

    /// A copy that has `status`.
    #[must_use]
    pub fn with_status(&self, status: GroupStatus) -> Self {
        Self { status, ..self.clone() }
    }

    /// The site with the given name.
    pub fn site(&self, name: &SiteName) -> Option<&SiteSpec> {
        self.spec.sites.iter().find(|site| site.name == *name)
    }

    /// The host and client port of a site's cache. `None` when the group or the site has no cache.
    pub fn cache_endpoint(&self, name: &SiteName) -> Option<(&str, u16)> {
        let group = self.spec.dragonfly.as_ref().filter(|cache| cache.enabled)?;
        let site = self.site(name)?;
        let own = site.dragonfly.as_ref()?;
        let host = own.host.as_deref().unwrap_or(&site.host);
        Some((host, own.port.unwrap_or(group.port)))
    }

    /// Whether two sites share a name or a server address. If so, no site is fenced because of another site's state.
    pub fn has_doubtful_sites(&self) -> bool {
        let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        self.spec.sites.iter().any(|site| {
            let ports: BTreeSet<u16> = [Some(site.port), site.admin_port].into_iter().flatten().collect();
            let host = site.host.to_ascii_lowercase();
            let shares_address = ports.iter().any(|port| !addresses.insert((host.clone(), *port)));
            !names.insert(&site.name) || shares_address
        })
    }

    /// The latest planned failover, if any.
    pub fn run(&self) -> Option<&PlannedFailover> {
        self.status.planned_failover.as_ref()
    }

    /// The condition with the given type.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.kind == kind)
    }

    /// The value of an annotation.
    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.get(name).map(String::as_str)
    }

    /// The number of times that the claim has been taken.
    pub fn epoch(&self) -> Epoch {
        self.status
            .claim
            .as_ref()
            .map_or_else(Epoch::default, |claim| claim.epoch)
    }
}
