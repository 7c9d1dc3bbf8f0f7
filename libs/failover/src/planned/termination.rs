//! Moves the primary away from a terminating pod, so that an eviction or a deletion is not an emergency failover.
//!
//! ```text
//! pod deleted ─► kubelet calls the preStop hook, and the sidecar delays its response   (stop_delay)
//!             ─► admission sets terminating-primary and requests a planned failover    (triggers)
//!             ─► the run completes ─► the hook returns ─► mysqld receives SIGTERM
//! ```
//!
//! No safety rule depends on this. If the hook gives up, mysqld stops and an emergency failover follows.

use std::time::Duration;

use bloodraven_types::annotation::TERMINATING_PRIMARY;
use bloodraven_types::{Group, SiteName, SiteRole};

use crate::ownership::claim::{self, Claim};
use crate::ownership::hold::{self, HoldSummary};
use crate::status::{availability, roles};

/// The longest delay of a shutdown. It leaves mysqld half of the chart's termination grace period.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay while no failover can begin. It covers a leader election of the admission controller, which may run on
/// the node that is being drained, and a replica that is reconnecting after an earlier failover.
pub const HANDOVER_START_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether the admission controller has seen that the primary's pod is terminating.
pub fn is_primary_terminating(group: &Group) -> bool {
    let primary = group.status.active_site.as_ref();
    primary.is_some_and(|primary| group.annotation(TERMINATING_PRIMARY) == Some(primary.as_str()))
}

/// The deployment holds that a planned failover waits for. No hold can keep a terminating primary running.
pub(super) fn blocking_holds(group: &Group) -> Option<HoldSummary> {
    hold::summarize_holds(group).filter(|_| !is_primary_terminating(group))
}

/// How long the site's server should keep running, counted from the start of its pod's termination.
pub fn stop_delay(group: &Group, site: &SiteName) -> Duration {
    match claim::holder(group) {
        // A run needs its source and the other replicas until it releases the claim.
        Claim::Planned { .. } => return HANDOVER_TIMEOUT,
        Claim::Held { .. } => return Duration::ZERO,
        Claim::Free | Claim::Other { .. } => {}
    }
    if is_primary_terminating(group) && !availability::ranked_candidates(group).is_empty() {
        // This includes a replica on the primary's node, because a planned failover needs every site to respond.
        return HANDOVER_TIMEOUT;
    }
    let mut others = group.spec.sites.iter().filter(|other| other.name != *site);
    if roles::published_primary(group) == Some(site) && others.any(|other| other.role == SiteRole::PrimaryCandidate) {
        HANDOVER_START_TIMEOUT
    } else {
        Duration::ZERO
    }
}
