//! Decides when a primary that responds but cannot commit counts as lost.
//!
//! Fencing a live primary fails its waiting commits and usually costs it a reclone. That is worthwhile only if the
//! failover can finish and another site can then commit. Otherwise the stall is reported and the primary keeps its role.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::{durability, fitness, history};
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteName, SiteRole, SiteState, Timestamp};

use crate::detection::SiteDetector;
use crate::fitness::Stall;

/// A new primary keeps its role for this long, or for `spec.failoverCooldown` if that is shorter. Its replicas may
/// still be connecting, and a cause that affects all sites must not move the role back and forth.
const SETTLING_PERIOD: Duration = Duration::from_secs(60);

/// The loss to report for a primary with this stall, if an emergency failover is due.
pub fn detect_loss(
    group: &Group,
    detectors: &BTreeMap<SiteName, impl AsRef<SiteDetector>>,
    primary: &SiteName,
    stall: &Stall,
    now: Timestamp,
) -> Option<PrimaryLost> {
    let last_failover = history::failover_record(group).ok()?;
    let is_settling = last_failover
        .is_some_and(|last| now < last.time.after(SETTLING_PERIOD.min(group.spec.failover_cooldown.get())));
    if !group.spec.write_lease.enabled || !stall.exceeds_limit(group) || is_settling {
        return None;
    }
    let responds = |site: &&SiteSpec| {
        let detector = detectors
            .get(&site.name)
            .map(AsRef::as_ref)
            .filter(|_| site.name != *primary);
        detector.is_some_and(|detector| {
            detector.status().state == SiteState::ReadOnly && !detector.is_failing() && !detector.is_refused_by_source()
        })
    };
    let others = || group.spec.sites.iter().filter(responds);
    let relay_log = |site: &SiteSpec| {
        detectors
            .get(&site.name)
            .map(AsRef::as_ref)
            .map(SiteDetector::relay_log)
            .unwrap_or_default()
    };
    // Without enough acknowledgers that can account for their transactions, the failover would wait after the fence.
    if group.spec.wait_count().is_some() {
        let quorum = durability::observed_quorum(group, primary)?;
        let heard = others().filter(|site| quorum.ackers.contains(&site.name) && relay_log(site).has_contacted_source);
        if heard.count() < quorum.needed {
            return None;
        }
    }
    let can_commit = |target: &SiteSpec| {
        let replicas = others().filter(|site| site.name != target.name);
        let acknowledgers = replicas
            .filter(|site| durability::could_acknowledge(group, site, &fitness::recorded_problems(group, &site.name)));
        acknowledgers.count() >= durability::floor(group) as usize
    };
    let is_ready = |site: &SiteSpec| {
        let status = fitness::status_of(group, &site.name);
        site.role == SiteRole::PrimaryCandidate
            && !relay_log(site).is_applier_failing
            && fitness::obstacle_to_promotion(&fitness::recorded_problems(group, &site.name)).is_none()
            && status.is_some_and(|status| status.sidecar_problem.is_none() && durability::can_replicate(status))
    };
    let detector = detectors.get(primary).map(AsRef::as_ref)?;
    others()
        .any(|site| is_ready(site) && can_commit(site))
        .then(|| PrimaryLost {
            cause: EmergencyCause::NoWriter,
            source: Some(primary.clone()),
            source_server_uuid: detector.status().server_uuid,
            source_gtid_set: detector.own_gtid_set(),
            commits_blocked: true,
            lease: LeaseSight::Unknown,
            detail: stall.message(group),
            last_working_unix_milliseconds: None,
        })
}
