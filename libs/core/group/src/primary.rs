//! The meanings of "the primary". They agree while a group is settled, and differ during and just after a failover.
//!
//! | Function | The site that | Use it to |
//! | --- | --- | --- |
//! | [`observed`] | the latest probes found to be the only writer | report, and choose a site to query |
//! | [`current`] | is observed, and was probed after the last failover | attach a replica or write to the primary |
//! | [`published`] | a run has verified, or else the observed one | route clients |
//! | [`may_be`] | is observed or published | protect a site's data |
//! | [`last_promoted`] | began the latest term of the history | compare data while there is no writer |
//! | [`last_known`] | is published, or else was last promoted | find the most complete copy |
//!
//! None of them is a reason to make a site writable. That takes the proof of a failover or of a
//! re-assert (`bloodraven_reconcile::repair::reassert`).

use bloodraven_types::annotation::{self, TERMINATING_PRIMARY};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::{Group, Outcome, Phase, SiteName, SiteRole, SiteSpec, SiteState, Timestamp};

use crate::history;
use crate::ownership::claim;
use crate::run::follow_up;
use crate::run::stage::{PromotionStage, promotion_stage};
use crate::standby::{self, generation, status};
use crate::view::recorded::status_of;

/// `status.activeSite`, which follows a promotion one probe later. In a [standby] it is the head, which is
/// read-only.
pub fn observed(group: &Group) -> Option<&SiteName> {
    let active = group.status.active_site.as_ref();
    active.filter(|active| !standby::is_standby(group) || is_head(group, active))
}

/// The spec of the [`observed`] primary.
pub fn observed_site(group: &Group) -> Option<&SiteSpec> {
    group.site(observed(group)?)
}

/// The observed primary, unless the status is merely stale after a failover. A lost primary that has returned would send a
/// replica transactions that its successor lacks.
pub fn current(group: &Group) -> Option<&SiteName> {
    observed(group).filter(|site| {
        group.status.last_failover.as_ref().is_none_or(|failover| {
            failover.target == **site
                || status_of(group, site).is_some_and(|seen| history::was_probed_after(group, seen, failover.time))
        })
    })
}

/// Whether the status names the site as the primary in any way. A replica that someone made writable beside it is not.
pub fn may_be(group: &Group, site: &SiteName) -> bool {
    [observed(group), published(group)].contains(&Some(site))
}

/// The newest entry of `status.lineage`.
pub fn last_promoted(group: &Group) -> Option<&LineageEntry> {
    group.status.lineage.first()
}

/// The site that has the role or had it last.
pub fn last_known(group: &Group) -> Option<&SiteName> {
    published(group).or_else(|| Some(&last_promoted(group)?.site))
}

/// Returns the site to route clients to, or `None` during a failover or if the primary is unknown.
pub fn published(group: &Group) -> Option<&SiteName> {
    if standby::is_standby(group) {
        return head(group);
    }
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
    verified_primary_since_probe(group).or(observed(group))
}

/// Returns the site that a run has verified writable, if the topology manager has not probed it since. A run's result
/// is written before `activeSite` catches up. Without this, clients and DNS would be routed back to the fenced site
/// after each failover, until the next poll (PF-PUB-01).
pub(crate) fn verified_primary_since_probe(group: &Group) -> Option<&SiteName> {
    let promoted = history::failover_record(group).ok().flatten();
    let promoted = promoted.map(|record| (record.time, record.target));
    let (time, site) = promoted
        .into_iter()
        .chain(restored_source(group))
        .max_by_key(|(time, _)| *time)?;
    let known = status_of(group, &site);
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

/// Whether the group has a write lease, or has opted out of its proof.
pub fn is_replaced_automatically(group: &Group) -> bool {
    group.spec.write_lease.enabled || group.annotation(annotation::EMERGENCY_WITHOUT_LEASE) == Some("true")
}

/// The site of a standby that replicates from the source. Until one is chosen, that is the former primary.
pub fn head(group: &Group) -> Option<&SiteName> {
    generation(group)?;
    if status(group).is_none() {
        return verified_primary_since_probe(group).or(group.status.active_site.as_ref());
    }
    let record = history::failover_record(group).ok()??;
    Some(&group.site(&record.target)?.name)
}

/// Whether this site is the [`head()`].
pub fn is_head(group: &Group, site: &SiteName) -> bool {
    head(group) == Some(site)
}

/// Whether the admission controller has seen that the primary's pod is terminating.
pub fn is_primary_terminating(group: &Group) -> bool {
    let primary = observed(group);
    primary.is_some_and(|primary| group.annotation(TERMINATING_PRIMARY) == Some(primary.as_str()))
}
