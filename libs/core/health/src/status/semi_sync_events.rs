//! Decides when a site's semi-sync problem deserves an Event.
//!
//! After each change of primary, the replicas reconnect and briefly acknowledge nothing. The status shows that at once,
//! but only a problem that lasts is reported.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{EventReason, Group};

/// How long a problem must last. Repointing a replica and enabling its acknowledgements takes several probes.
const GRACE_PROBES: u32 = 5;
/// The lower limit of that time, because the statements are no faster with a short poll interval.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The semi-sync problems of one group's sites.
#[derive(Debug)]
pub struct SemiSyncEvents(BTreeMap<String, Problem>);

#[derive(Debug)]
enum Problem {
    /// First seen at this time on the monotonic clock.
    Pending(Duration),
    Reported(String),
}

impl SemiSyncEvents {
    /// Treats the problems in the status as reported, so that their resolution is reported too.
    pub fn new(group: &Group) -> Self {
        let reported =
            |site: &SiteStatus| Some((site.name.clone(), Problem::Reported(site.semi_sync_problem.clone()?)));
        Self(group.status.sites.iter().filter_map(reported).collect())
    }

    /// Records a site's latest state, and returns the Event to emit.
    pub fn record(&mut self, group: &Group, site: &SiteStatus, now: Duration) -> Option<(EventReason, String)> {
        let name = &site.name;
        let Some(problem) = &site.semi_sync_problem else {
            let was_reported = matches!(self.0.remove(name)?, Problem::Reported(_));
            let message = format!("semi-synchronous replication is active on site \"{name}\"");
            return was_reported.then_some((EventReason::SemiSyncInForce, message));
        };
        let known = self.0.entry(name.clone()).or_insert(Problem::Pending(now));
        let is_due = match known {
            Problem::Reported(reported) => reported != problem,
            Problem::Pending(since) => {
                // Semi-sync is not checked during a planned failover, so the problem may be gone.
                if matches!(claim::holder(group), Claim::Planned { .. }) {
                    *since = now;
                }
                now.saturating_sub(*since) >= MIN_GRACE_PERIOD.max(group.spec.poll_interval.get() * GRACE_PROBES)
            }
        };
        is_due.then(|| {
            *known = Problem::Reported(problem.clone());
            (EventReason::SemiSyncDegraded, format!("site \"{name}\": {problem}"))
        })
    }
}
