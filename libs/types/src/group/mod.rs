//! A group as the decisions see it: the spec, the status and the annotations of one read of one object.
//!
//! A field that is not known here is passed over: a newer version may have written it, and a group that cannot be read is one
//! that no program looks after (X-VER-01). Misspelt fields are the API server's to refuse, which knows the whole schema.

mod spec;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::hold::StandingHold;
use crate::ids::{Epoch, GroupKey, ObjectUid, ResourceVersion, SiteName};
use crate::record::PlannedFailover;

pub use spec::{
    DnsSpec, DnsUpdateSpec, DragonflyAuthSpec, DragonflyPlannedFailoverSpec, DragonflySpec, FENCE_GRACE, GroupSpec,
    MAX_LAG_AT_FENCE, PlannedFailoverSpec, ReplicationSpec, SemiSyncSpec, SidecarSpec, SiteCacheSpec, SiteSpec,
    SplitBrainPolicySpec, WriteLeaseSpec,
};
pub use status::{
    CACHE_READY_CONDITION, ClaimKind, ClaimStatus, Condition, DEGRADED_CONDITION, FailoverRecord, GroupStatus,
    HELD_CONDITION, PlannedFailoverHold, READY_CONDITION, SemiSyncInForce, SemiSyncStatus, SiteStatus,
    UnattributedFence, UnconfirmedPromotion,
};

/// One read of one `MysqlFailoverGroup`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Namespace and name.
    pub key: GroupKey,
    /// Which object of that name.
    pub uid: ObjectUid,
    /// The version that was read; a write is conditioned on it.
    pub resource_version: ResourceVersion,
    /// `metadata.generation`.
    pub generation: i64,
    /// The annotations.
    pub annotations: BTreeMap<String, String>,
    /// What is asked for.
    pub spec: GroupSpec,
    /// What is known and what is going on.
    pub status: GroupStatus,
    /// The deployment holds that stand. They are objects of their own: empty unless the program that read the group listed them
    /// too, which the status writer does before it admits anything (PF-ADM-07).
    pub holds: Vec<StandingHold>,
    /// What is wrong with the spec, found by the program that read the object: one that was stored before a rule existed, or by an API server
    /// that knows no rules, is never acted on as if it were sound (PF-SET-01).
    pub problems: Vec<SpecProblem>,
}

/// One thing that is wrong with a spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpecProblem {
    /// The field, as `spec.sites[0].port`.
    pub field: String,
    /// What is wrong with it and what to write instead.
    pub detail: String,
}

impl SpecProblem {
    /// Whether it keeps only the new primary's name or its nodes' taints from being published. The role moves all the same, and the run
    /// warns.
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
    /// The site of that name.
    pub fn site(&self, name: &SiteName) -> Option<&SiteSpec> {
        self.spec.sites.iter().find(|site| site.name == *name)
    }

    /// Where a site's cache is reached: host and client port; none when the group or the site has no cache.
    pub fn cache_endpoint(&self, name: &SiteName) -> Option<(&str, u16)> {
        let group = self.spec.dragonfly.as_ref().filter(|cache| cache.enabled)?;
        let site = self.site(name)?;
        let own = site.dragonfly.as_ref()?;
        let host = own.host.as_deref().unwrap_or(&site.host);
        Some((host, own.port.unwrap_or(group.port)))
    }

    /// Whether two sites have one name or one server's address: then none is fenced for what another one does.
    pub fn has_doubtful_sites(&self) -> bool {
        let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        self.spec.sites.iter().any(|site| {
            let ports: BTreeSet<u16> = [Some(site.port), site.admin_port].into_iter().flatten().collect();
            let host = site.host.to_ascii_lowercase();
            let shares_address = ports.iter().any(|port| !addresses.insert((host.clone(), *port)));
            !names.insert(&site.name) || shares_address
        })
    }

    /// The latest run, when there is one.
    pub fn run(&self) -> Option<&PlannedFailover> {
        self.status.planned_failover.as_ref()
    }

    /// The condition of that type.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.kind == kind)
    }

    /// The value of an annotation.
    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.get(name).map(String::as_str)
    }

    /// How often the claim has been taken.
    pub fn epoch(&self) -> Epoch {
        self.status
            .claim
            .as_ref()
            .map_or_else(Epoch::default, |claim| claim.epoch)
    }
}
