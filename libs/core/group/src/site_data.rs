//! Whether a site has its data, or waits for a reclone to replace it.

use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState, ReclonePhase, RecoveryState};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{Group, RecloneRequest, SiteName, annotation};

use crate::restore;

/// Why a site cannot be configured as a replica, as its status reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConvergenceObstacle {
    /// Whether the site is waiting or blocked.
    pub state: ConvergenceState,
    /// The cause.
    pub reason: ConvergenceReason,
    /// The message for the administrator.
    pub detail: String,
}

/// Whether a site's data was discarded and not replaced yet, regardless of the GTID set that it reports.
pub fn has_no_data(group: &Group, site: &SiteName, executed: &GtidSet) -> bool {
    let reclone = group.status.reclone.as_deref().filter(|reclone| reclone.site == *site);
    has_discarded_data(executed)
        || restore::has_missed(group, executed)
        || reclone.is_some_and(|reclone| match reclone.phase {
            ReclonePhase::Cloning => true,
            ReclonePhase::Failed => executed.is_empty(),
            ReclonePhase::Preparing | ReclonePhase::Rejoining | ReclonePhase::Succeeded => false,
        })
}

/// Whether a server with this GTID set has started to discard its data.
pub fn has_discarded_data(executed: &GtidSet) -> bool {
    executed.contains_gtid(GIVEN_UP.as_uuid(), None, 1)
}

/// Explains that a site needs a reclone, or is being recloned, before it can be promoted. No request waits for that,
/// because a clone can take hours (PF-ADM-15).
pub fn describe_pending_reclone(group: &Group, site: &SiteName) -> Option<String> {
    if let Some(ConvergenceObstacle { detail, .. }) = reclone_convergence(group, site) {
        return Some(format!("site \"{site}\" must finish its reclone first: {detail}"));
    }
    let asked = group.annotation(annotation::RECLONE_SITE);
    if asked.is_some_and(|value| RecloneRequest::parse(value).is_ok_and(|request| request.site == *site)) {
        return Some(format!("a reclone of site \"{site}\" has been requested"));
    }
    let status = group.status.sites.iter().find(|status| status.name == site.as_str())?;
    let why = status
        .message
        .as_deref()
        .unwrap_or("it lacks transactions that the primary has purged");
    (status.recovery_state == Some(RecoveryState::NeedsReclone))
        .then(|| format!("site \"{site}\" needs a reclone: {why}"))
}

/// What the latest reclone of a site means for its replication, if it prevents that.
pub fn reclone_convergence(group: &Group, site: &SiteName) -> Option<ConvergenceObstacle> {
    let reclone = group
        .status
        .reclone
        .as_deref()
        .filter(|reclone| reclone.site == *site)?;
    match reclone.phase {
        ReclonePhase::Preparing | ReclonePhase::Cloning => Some(ConvergenceObstacle {
            state: ConvergenceState::Pending,
            reason: ConvergenceReason::Recloning,
            detail: reclone.message.clone(),
        }),
        // The server is still as new, so it can replay the binary logs instead.
        ReclonePhase::Failed if reclone.automatic_retries.is_some() && reclone.donor.is_none() => None,
        ReclonePhase::Failed => {
            let status = group.status.sites.iter().find(|status| status.name == site.as_str());
            let executed = status.and_then(|status| status.gtid_executed.as_deref());
            executed.is_some_and(str::is_empty).then(|| ConvergenceObstacle {
                state: ConvergenceState::Blocked,
                reason: ConvergenceReason::RecloneFailed,
                detail: format!("the site has no data because a reclone failed: {}", reclone.message),
            })
        }
        ReclonePhase::Rejoining | ReclonePhase::Succeeded => None,
    }
}
