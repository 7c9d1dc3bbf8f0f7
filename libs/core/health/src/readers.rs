//! Decides which replicas serve reads.
//!
//! A replica begins to serve when it is verified against the primary. It stops at once for a fault of its own. It keeps
//! serving while it merely has no primary to be verified against, because its data cannot fall further behind then.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_types::Group;
use bloodraven_types::group::SiteStatus;

use super::detection::{PrimaryState, SiteDetector};
use super::topology::{can_serve_reads, is_unfit_for_reads};

/// How long a replica may take to connect to a new primary and be verified again, also from a distant site.
const RECONNECT_PERIOD: Duration = Duration::from_secs(10);

/// The replicas of one group that serve reads.
#[derive(Clone, Debug)]
pub struct Readers {
    /// Each serving site, and since when it has been unverified.
    serving: BTreeMap<String, Option<Duration>>,
    /// The topology generation at the last update. A whole planned failover can fit between two probes.
    generation: u64,
    /// Whether the group has no primary, or is changing it.
    is_unsettled: bool,
    /// When that was last the case.
    unsettled_at: Duration,
    /// Whether the primary runs, but cannot be probed.
    is_primary_hidden: bool,
    /// Whether probes of the primary have begun to fail.
    is_primary_in_doubt: bool,
    /// When an unreachable primary was last seen to renew its write lease.
    renewed_at: Duration,
}

impl Readers {
    /// Continues from the status. `now` is monotonic.
    pub fn new(group: &Group, now: Duration) -> Self {
        let serving = group.status.sites.iter().filter(|site| site.serves_reads);
        Self {
            serving: serving.map(|site| (site.name.clone(), None)).collect(),
            generation: group.status.topology_generation,
            is_unsettled: true,
            unsettled_at: now,
            is_primary_hidden: false,
            is_primary_in_doubt: false,
            renewed_at: Duration::ZERO,
        }
    }

    /// Records the state of the primary after a probe.
    pub fn record_primary(&mut self, group: &Group, primary: &PrimaryState, now: Duration) {
        let generation = std::mem::replace(&mut self.generation, group.status.topology_generation);
        let is_moving = generation != self.generation || matches!(claim::holder(group), Claim::Planned { .. });
        self.is_primary_in_doubt = *primary == PrimaryState::Undecided;
        // A link that loses a probe now and then must not keep renewing the time that replicas get to reconnect.
        let has_no_primary = !primary.may_accept_writes() && (self.is_unsettled || !self.is_primary_in_doubt);
        // In a large fleet, the previous call can be long before the end of the outage.
        let was_unsettled = std::mem::replace(&mut self.is_unsettled, is_moving || has_no_primary);
        if was_unsettled || self.is_unsettled {
            self.unsettled_at = now;
        }
        self.is_primary_hidden = matches!(primary, PrimaryState::Alive { .. });
    }

    /// Records that the unreachable primary has renewed its write lease, and so still accepts writes.
    pub const fn record_renewal(&mut self, at: Duration) {
        self.renewed_at = at;
    }

    /// Returns whether the site serves reads, given its latest status (PF-TOP-05).
    pub fn update(&mut self, group: &Group, site: &SiteStatus, detector: &SiteDetector, now: Duration) -> bool {
        let (spec, before) = (&group.spec, self.serving.remove(&site.name));
        if detector.is_offline() || !detector.relay_log().is_applier_running || is_unfit_for_reads(spec, site) {
            return false;
        }
        if can_serve_reads(spec, site) || before.is_some() && self.is_primary_hidden && site.replicating {
            self.serving.insert(site.name.clone(), None);
            return true;
        }
        let Some(since) = before.map(|since| since.unwrap_or(now)) else {
            return false;
        };
        // A replica can notice that the primary is gone before a probe of the primary has failed.
        let is_recent = now.saturating_sub(since) < spec.poll_interval.get() * 2;
        let limit = RECONNECT_PERIOD.min(Duration::from_secs(spec.replication.readers_limit()));
        let is_reconnecting = self.is_primary_in_doubt || now.saturating_sub(self.unsettled_at) <= limit;
        let is_attaching = now.saturating_sub(since) <= limit && claim::live_run(group).is_some();
        let misses_writes = !site.replicating && self.renewed_at.saturating_sub(since) > limit;
        let serves = is_recent || is_attaching || is_reconnecting && !misses_writes;
        if serves {
            self.serving.insert(site.name.clone(), Some(since));
        }
        serves
    }
}
