//! Decides which replicas serve reads.
//!
//! A replica begins to serve when it is verified against the primary. It stops at once for a fault of its own. It keeps
//! serving while it merely has no primary to be verified against, because its data cannot fall further behind then.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::Group;
use bloodraven_types::group::SiteStatus;

use super::detection::{PrimaryState, SiteDetector};
use super::topology::{can_serve_reads, is_unfit_for_reads};
use crate::ownership::claim::{self, Claim};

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
        }
    }

    /// Records the state of the primary after a probe.
    pub fn record_primary(&mut self, group: &Group, primary: &PrimaryState, now: Duration) {
        let generation = std::mem::replace(&mut self.generation, group.status.topology_generation);
        let is_moving = generation != self.generation || matches!(claim::holder(group), Claim::Planned { .. });
        // In a large fleet, the previous call can be long before the end of the outage.
        let was_unsettled = std::mem::replace(&mut self.is_unsettled, is_moving || !primary.may_accept_writes());
        if was_unsettled || self.is_unsettled {
            self.unsettled_at = now;
        }
        self.is_primary_hidden = matches!(primary, PrimaryState::Alive { .. });
    }

    /// Returns whether the site serves reads, given its latest status (PF-TOP-05).
    pub fn update(&mut self, group: &Group, site: &SiteStatus, detector: &SiteDetector, now: Duration) -> bool {
        let (spec, before) = (&group.spec, self.serving.remove(&site.name));
        if detector.is_offline() || !detector.relay_log().is_applier_running || is_unfit_for_reads(spec, site) {
            return false;
        }
        if can_serve_reads(spec, site) {
            self.serving.insert(site.name.clone(), None);
            return true;
        }
        let Some(since) = before.map(|since| since.unwrap_or(now)) else {
            return false;
        };
        // A replica can notice that the primary is gone before a probe of the primary has failed.
        let is_recent = now.saturating_sub(since) < spec.poll_interval.get() * 2;
        let max_staleness = Duration::from_secs(spec.replication.readers_limit());
        let is_reconnecting = now.saturating_sub(self.unsettled_at) <= RECONNECT_PERIOD.min(max_staleness);
        let is_attaching =
            now.saturating_sub(since) <= RECONNECT_PERIOD.min(max_staleness) && claim::live_run(group).is_some();
        let serves = is_recent || is_reconnecting || is_attaching || self.is_primary_hidden && site.replicating;
        if serves {
            self.serving.insert(site.name.clone(), Some(since));
        }
        serves
    }
}
