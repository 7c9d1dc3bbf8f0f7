//! Computes the role label of each site's pods from the object alone, so that publication is level-triggered.

use std::collections::BTreeMap;

use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::latest::Group;
use bloodraven_types::{Outcome, Phase, SiteName, SiteRole, SiteState, Timestamp};

use crate::fitness;
use crate::ownership::claim;
use crate::planned::follow_up;
use crate::planned::stage::{PromotionStage, promotion_stage};
use crate::status::history;

/// A site's role as published to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishedRole {
    /// Accepts writes.
    Primary,
    /// Serves reads.
    Replica,
    /// Serves no clients, because a failover is in progress.
    Fenced,
}

/// Returns the suffix for a run's message if the role labels could not be updated, or an empty string. The publisher
/// retries.
pub(crate) fn label_error_suffix(error: Option<&str>) -> String {
    error.map_or_else(String::new, |error| {
        format!("; the role labels have not been updated yet: {error}")
    })
}

/// Returns the site to route clients to, or `None` during a failover or if the primary is unknown.
pub fn published_primary(group: &Group) -> Option<&SiteName> {
    if let Some(emergency) = group.status.emergency.as_ref().filter(|run| run.is_live()) {
        if emergency.phase == EmergencyPhase::Publishing {
            return emergency.target_site.as_ref();
        }
        // Until a site is verified writable, the old primary's clients are not routed anywhere.
        if emergency.phase.needs_claim() {
            return None;
        }
    }
    if let Some(run) = group.run() {
        let moving = match run.phase {
            Phase::Fencing
            | Phase::Draining
            | Phase::WaitingForLag
            | Phase::WaitingForDragonflySync
            | Phase::PromotingDragonfly
            | Phase::RollingBack => true,
            Phase::Promoting => match promotion_stage(group, run) {
                PromotionStage::Intended => true,
                PromotionStage::Recorded { .. } | PromotionStage::Released { .. } => return Some(&run.target_site),
            },
            Phase::Publishing => return Some(&run.target_site),
            Phase::Admitting | Phase::Deferred | Phase::Succeeded | Phase::Failed => false,
        };
        // A run that was ended by a terminal marker is over, even though its record still shows an active phase.
        if moving && !claim::has_ended(group, run) {
            return None;
        }
    }
    verified_primary_since_probe(group).or(group.status.active_site.as_ref())
}

/// Returns the site that a run has verified writable, if the topology manager has not probed it since. A run's result
/// is written before `activeSite` catches up. Without this, clients and DNS would be routed back to the fenced site
/// after each failover, until the next poll (PF-PUB-01).
fn verified_primary_since_probe(group: &Group) -> Option<&SiteName> {
    let promoted = history::failover_record(group).ok().flatten();
    let promoted = promoted.map(|record| (record.time, record.target));
    let (time, site) = promoted
        .into_iter()
        .chain(restored_source(group))
        .max_by_key(|(time, _)| *time)?;
    let known = fitness::status_of(group, &site);
    if known.is_some_and(|known| history::was_probed_after(group, known, time)) {
        return None;
    }
    let spec = group
        .site(&site)
        .filter(|spec| spec.role == SiteRole::PrimaryCandidate)?;
    Some(&spec.name)
}

/// Returns the source that a rollback has verified writable, unless another site is also known to be writable. This
/// also covers a source awaiting a re-assert after a terminal marker: the status cannot show that it is writable, and
/// no other site should be.
fn restored_source(group: &Group) -> Option<(Timestamp, SiteName)> {
    let run = group.run()?;
    let source = run.source_site.clone()?;
    let result = follow_up::run_result(group, run)?;
    let named = !run.phase.is_terminal() && follow_up::fenced_source(group).is_some();
    let others = group.status.sites.iter().filter(|known| known.name != source.as_str());
    let alone = others.into_iter().all(|known| known.state != SiteState::Writable);
    ((result.outcome == Outcome::RolledBack || named) && alone).then_some((result.completion_time, source))
}

/// Returns the role of every site's pods.
///
/// While a run holds the claim, its source is `Fenced` from the fence intent on, so that the `-primary` Service drops
/// it before the drain (PF-FEN-02). The target keeps its role until the promotion is recorded.
pub fn published_roles(group: &Group) -> BTreeMap<SiteName, PublishedRole> {
    let primary = published_primary(group);
    let source = match claim::holder(group) {
        claim::Claim::Planned { .. } => group.run().and_then(|run| run.source_site.as_ref()),
        claim::Claim::Other {
            kind: ClaimKind::Emergency,
            ..
        } => group.status.emergency.as_ref().and_then(|run| run.source_site.as_ref()),
        claim::Claim::Free | claim::Claim::Held { .. } | claim::Claim::Other { .. } => None,
    };
    let settled = primary.is_some() || source.is_some();
    group
        .spec
        .sites
        .iter()
        .filter(|_| settled)
        .map(|site| {
            let role = if primary == Some(&site.name) {
                PublishedRole::Primary
            } else if source == Some(&site.name) {
                PublishedRole::Fenced
            } else {
                PublishedRole::Replica
            };
            (site.name.clone(), role)
        })
        .collect()
}

/// Returns, for each site with a node selector, whether to keep applications off its nodes. That applies to every site
/// but the primary. Returns `None` during a failover or if the primary is unknown, so that no application is evicted
/// then.
pub fn read_only_nodes(group: &Group) -> Option<BTreeMap<SiteName, bool>> {
    let primary = published_primary(group)?;
    let sites = group.spec.sites.iter().filter(|site| site.has_tainted_nodes());
    Some(sites.map(|site| (site.name.clone(), site.name != *primary)).collect())
}

/// Returns, for each site, whether to route reads to it. That excludes sites that the topology manager has not probed
/// yet (PF-TOP-05). Replicas also serve while the roles are unknown.
pub fn readable_sites(group: &Group) -> BTreeMap<SiteName, bool> {
    let roles = published_roles(group);
    let is_readable = |site: &SiteName| {
        roles.get(site).is_none_or(|role| *role == PublishedRole::Replica)
            && fitness::status_of(group, site)
                .is_some_and(|known| known.serves_reads && known.state == SiteState::ReadOnly)
            && !fitness::is_paused(group, site)
    };
    let sites = group.spec.sites.iter();
    sites.map(|site| (site.name.clone(), is_readable(&site.name))).collect()
}
