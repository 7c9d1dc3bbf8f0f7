//! What missed renewals of the write lease say about a primary that does not respond. They are a second sign that its host
//! is gone, but never a proof: a failover still revokes the lease and waits until its holder has stopped.

use std::time::Duration;

use bloodraven_types::{GroupSpec, LeaseDuration};

use crate::detection::debounce_period;

/// The age of the primary's last renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRenewal {
    /// How long the lease had been unchanged when it was read.
    pub age: Duration,
    /// The duration that the lease records.
    pub duration: LeaseDuration,
}

impl LastRenewal {
    /// Whether a renewal has been overdue for as long as the failed probes that make a site unreachable would take. A new
    /// topology manager then needs only one failed probe of its own.
    pub fn replaces_debounce(self, spec: &GroupSpec) -> bool {
        self.age >= spec.sidecar.peer_check_interval.get() + debounce_period(spec)
    }

    /// Whether the cooldown no longer protects the primary. The last third of the lease lets the failover stop the
    /// replicas' receivers before they begin to reconnect, after which stopping them takes two more seconds.
    pub fn is_expiring(self) -> bool {
        self.age >= self.duration.get() * 2 / 3
    }
}
