//! Split-brain resolution: chooses which of several writable sites to keep (PF-TOP-02).

use bloodraven_group::history;
use bloodraven_group::run::follow_up;
use bloodraven_types::{Group, SiteName, SiteRole};

/// The reason why a writable site is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepReason {
    /// The site was promoted last.
    LastPromoted,
    /// `spec.splitBrainPolicy.sitePriorities` prefers the site.
    Priorities,
}

/// The site to keep and the sites to fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolution {
    /// The site that stays writable.
    pub keep: SiteName,
    /// The reason for keeping that site.
    pub reason: KeepReason,
    /// The sites to fence, in the order of the spec.
    pub fence: Vec<SiteName>,
}

impl KeepReason {
    /// The reason as text, for logs and Events.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::LastPromoted => "the last failover made it primary",
            Self::Priorities => "spec.splitBrainPolicy.sitePriorities prefers it",
        }
    }
}

/// Picks the writable site to keep: the one that was promoted last, or else the first in `sitePriorities`. Returns
/// `None` if neither applies, or if the failover record is unreadable and the history is therefore unknown.
pub fn resolve(group: &Group, writable: &[SiteName]) -> Option<Resolution> {
    let writers: Vec<&SiteName> = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate && writable.contains(&site.name))
        .map(|site| &site.name)
        .collect();
    if writers.len() < 2 || history::failover_record(group).is_err() {
        return None;
    }
    let promoted = follow_up::last_failover_target(group).filter(|site| writers.contains(&site));
    let preferred = || {
        let priorities = &group.spec.split_brain_policy.site_priorities;
        priorities.iter().find(|site| writers.contains(site)).cloned()
    };
    let (keep, by) = match promoted {
        Some(site) => (site, KeepReason::LastPromoted),
        None => (preferred()?, KeepReason::Priorities),
    };
    let fence = writers.into_iter().filter(|site| **site != keep).cloned().collect();
    Some(Resolution {
        keep,
        reason: by,
        fence,
    })
}
