//! Limits how long a tool's claim keeps a group without a writer.
//!
//! Only a renewal shows that a claim's owner is still there. Once the group needs its claim to accept writes, the owner has
//! [`outage_limit`] to renew it. Otherwise the claim expires, and the usual failover or repair follows.

use std::time::Duration;

use bloodraven_types::annotation::CUTOVER;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{ConfigDuration, Group, ProblemCode, SiteState};

use crate::fitness::{self};
use crate::primary::{self, is_primary_terminating};
use crate::standby::{self, SEED_CLAIM_HOLDER};

/// The limit of a claim without a TTL. It leaves the handover of a terminating primary half of its time.
const DEFAULT_OUTAGE_LIMIT: Duration = Duration::from_secs(30);
/// The highest limit that a TTL can ask for. It is enough to restart the primary's pod.
const MAX_OUTAGE_LIMIT: Duration = Duration::from_secs(120);

/// How long the claim lasts without a renewal while it blocks writes. `None` for a failover's claim, and
/// for one that protects data: a restore or a seed leaves sites with partial data, which must never be made writable.
pub fn outage_limit(claim: &ClaimStatus) -> Option<ConfigDuration> {
    let yields = match claim.kind? {
        ClaimKind::PlannedFailover | ClaimKind::Emergency | ClaimKind::Restore => false,
        ClaimKind::Bootstrap => claim.holder.as_deref() != Some(SEED_CLAIM_HOLDER),
        ClaimKind::Update | ClaimKind::KeyringRotation | ClaimKind::Recovery | ClaimKind::DragonflyUpgrade => true,
    };
    let limit = claim
        .ttl
        .map_or(DEFAULT_OUTAGE_LIMIT, |ttl| ttl.get().min(MAX_OUTAGE_LIMIT));
    yields.then(|| ConfigDuration::new(limit))
}

/// Whether the status shows that writes have stopped, or are about to, until a failover or a repair gets the claim.
///
/// A primary that is merely unreachable for the controllers does not count. Nor does a group that has never had a primary,
/// whose first data a tool may still be loading.
pub(crate) fn is_claim_needed(group: &Group) -> bool {
    if standby::is_standby(group) {
        return group.annotation(CUTOVER).is_some();
    }
    let emergency = group.status.emergency.as_deref();
    let cannot_commit = primary::last_known(group)
        .and_then(|site| fitness::status_of(group, site))
        .is_some_and(|site| {
            site.state == SiteState::ReadOnly || fitness::has_problem(&site.problems, ProblemCode::CommitsBlocked)
        });
    let is_lost = emergency.is_some_and(|run| run.phase == EmergencyPhase::Detected);
    is_lost && primary::last_known(group).is_some() || cannot_commit || is_primary_terminating(group)
}
