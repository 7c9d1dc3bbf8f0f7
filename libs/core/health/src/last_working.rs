//! The last evidence that applications could write, from which a post-mortem counts an outage.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_types::{Group, ProblemCode, SiteName, SiteState, Timestamp};

use super::detection::{LastPrimary, SiteDetector};
use crate::fitness::Tracker;

/// Every probe gives a slightly different time for the same contact. The time must stay constant, so that the repeated
/// reports of a loss are recognised as duplicates.
const CONTACT_RESOLUTION: Duration = Duration::from_millis(250);

/// Tracks the evidence for one group.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastWorking {
    time: Option<Timestamp>,
    /// Whether the primary could commit when it last responded. A primary that cannot still sends heartbeats.
    was_working: bool,
}

impl LastWorking {
    /// Continues from the status that an earlier process recorded.
    pub fn from_status(group: &Group, last: &LastPrimary) -> Self {
        let status = last.site.as_ref().and_then(|site| fitness::status_of(group, site));
        let Some(status) = status.filter(|status| matches!(status.state, SiteState::Writable | SiteState::Unreachable))
        else {
            return Self::default();
        };
        let stall = fitness::find_problem(&status.problems, ProblemCode::CommitsBlocked);
        Self {
            time: stall.map_or(status.last_seen, |stall| stall.since),
            was_working: stall.is_none(),
        }
    }

    /// Records the latest probes. `now` and `monotonic` are the same moment.
    pub fn record(
        &mut self,
        detectors: &BTreeMap<SiteName, impl AsRef<SiteDetector>>,
        last: &LastPrimary,
        fitness: &Tracker,
        now: Timestamp,
        monotonic: Duration,
    ) {
        let Some(primary) = last
            .site
            .as_ref()
            .and_then(|site| detectors.get(site).map(AsRef::as_ref))
        else {
            return;
        };
        let state = primary.status().state;
        if primary.is_failing() || state == SiteState::Saturated {
            // The replicas remember their last heartbeat, even if no controller was running at the time.
            let source = last.server_uuid.filter(|_| self.was_working);
            let ages = detectors
                .values()
                .map(AsRef::as_ref)
                .filter_map(|replica| replica.contact_age(source?, monotonic));
            let contact = ages
                .min()
                .and_then(|age| now.inner().checked_sub(age).ok())
                .map(Timestamp::new);
            if contact > self.time.map(|time| time.after(CONTACT_RESOLUTION)) {
                self.time = contact;
            }
        } else if state == SiteState::Writable {
            let stall = fitness.stalled_primary().map(|(_, stall)| stall.first_seen());
            self.time = stall.or(primary.responded_at);
            self.was_working = stall.is_none();
        } else if state == SiteState::ReadOnly {
            self.was_working = false;
        }
    }

    /// The time of the evidence. A promotion counts too, since its target can be lost before the next probe.
    pub fn unix_milliseconds(&self, group: &Group) -> Option<i64> {
        let promoted = group.status.last_failover.as_ref().map(|record| record.time);
        let time = promoted.max(Some(self.time?))?;
        Some(time.inner().as_millisecond())
    }
}
