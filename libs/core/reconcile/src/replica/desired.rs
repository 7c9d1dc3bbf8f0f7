//! What a site should be, and the mandate under which it may be changed.

use bloodraven_group::durability::{self, AckDuty};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{fitness, primary};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimStatus;
use bloodraven_types::{Group, Phase, RunId, RunRef, SiteName, SiteSpec};

use super::record::RecordChange;

/// Why a pass may change a site. It is confirmed under the site's role lock, and with every write of the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mandate {
    /// The claim is free, and the source is the primary.
    Unclaimed,
    /// This run has promoted the source, and nothing else has taken the claim.
    AfterPromotion(RunRef),
    /// The source is the primary, and nobody has taken the claim since the pass began. Under a tool's claim, only the
    /// wait count is changed, and hanging commits are helped. The site is not the head of a standby, whose commits must not wait.
    SemiSync,
    /// The site is the head of a standby, the claim is free, and `spec.source` is unchanged.
    Head,
    /// This run is about to get the claim, and the source is its target.
    Spare(RunId),
}

impl Mandate {
    /// Whether the holder of the role lock gets time to finish before it is killed. The promoter attaches replicas after its
    /// run has released the claim, and under `SemiSync` an interruption would prolong the write outage.
    pub const fn waits_for_lock_holder(&self) -> bool {
        matches!(self, Self::Unclaimed | Self::SemiSync | Self::Head)
    }
}

/// The goal of one pass over one site.
#[derive(Clone, Debug)]
pub struct Desired<'a> {
    /// The group when the pass began. It may come from a cache.
    pub group: &'a Group,
    /// The site.
    pub site: &'a SiteSpec,
    /// The site to replicate from. For the primary, the site itself.
    pub source: &'a SiteSpec,
    /// The right to change the site.
    pub mandate: Mandate,
}

impl Desired<'_> {
    /// The site's name.
    pub const fn name(&self) -> &SiteName {
        &self.site.name
    }

    /// Whether the site should acknowledge its source's commits.
    pub fn duty(&self) -> AckDuty {
        durability::ack_duty(self.group, &self.source.name, self.site)
    }

    /// The write that must precede enabling the site's acknowledgements. It stops a pass that found them disabled, and is about to
    /// exclude the site. No such pass can run during a promotion. `locked` is the group as it was read under the role lock.
    pub fn admission(&self, locked: &Group) -> Option<RecordChange> {
        (!is_promoting(locked)).then(|| RecordChange::Admit(self.name().clone()))
    }

    /// Whether the mandate holds in this version of the group.
    pub fn is_allowed_by(&self, group: &Group) -> bool {
        let (holder, source) = (claim::holder(group), Some(&self.source.name));
        match &self.mandate {
            Mandate::Unclaimed => holder == Claim::Free && primary::current(group) == source,
            Mandate::AfterPromotion(about) => durability::promotion_target(group, about) == source,
            // A renewal can move the claim to this site.
            Mandate::SemiSync => {
                holder == claim::holder(self.group)
                    && group.epoch() == self.group.epoch()
                    && primary::current(group) == source
                    && !primary::is_head(group, self.name())
                    && (holder == Claim::Free || !is_claimed_site(group, self.name()))
            }
            Mandate::Head => {
                holder == Claim::Free
                    && primary::is_head(group, self.name())
                    && group.spec.source == self.group.spec.source
            }
            Mandate::Spare(id) => {
                claim::live_run(group).is_some_and(|run| run.run_id == *id && run.phase == Phase::Admitting)
                    && holder == Claim::Free
                    && group.spec == self.group.spec
                    && !fitness::is_paused(group, self.name())
            }
        }
    }
}

/// Whether a failover has chosen its target and has not ended. It enables acknowledgements without a write, which would prolong the
/// write outage.
pub(super) fn is_promoting(group: &Group) -> bool {
    let emergency = group.status.emergency.as_deref();
    emergency.is_some_and(|run| matches!(run.phase, EmergencyPhase::Promoting | EmergencyPhase::Publishing))
        || claim::live_run(group).is_some_and(|run| matches!(run.phase, Phase::Promoting | Phase::Publishing))
}

fn is_claimed_site(group: &Group, site: &SiteName) -> bool {
    let beside = ClaimStatus::beside(group);
    let mut claims = group.status.claim.iter().chain(&beside);
    claims.any(|claim| claim.site.as_ref() == Some(site))
}
