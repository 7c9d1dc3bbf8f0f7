//! Maintains `status.lineage`.

use bloodraven_gtid::GtidSet;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::{EmergencyFailover, Group, SiteState};

use crate::history::{self, MAX_WATERMARK_BYTES};
use crate::ownership::claim::{self, Claim};
use crate::{fitness, primary};

/// The newest entry is enough to find divergence. Older ones only locate holes on a site that is far behind, and each
/// adds to the status writes of a write outage.
const MAX_ENTRIES: usize = 5;

/// Adds a promotion. Earlier entries that it does not descend from are dropped, as after a reset or an accepted loss.
pub fn record_promotion(lineage: &mut Vec<LineageEntry>, entry: LineageEntry) {
    lineage.retain(|earlier| *earlier != entry && descends_from(&entry.gtid_executed, earlier));
    lineage.insert(0, entry);
    lineage.truncate(MAX_ENTRIES);
    // If even the newest set is too large, `status.lastFailover` stands in for it.
    let mut bytes = 0;
    lineage.retain(|entry| {
        bytes += entry.gtid_executed.len();
        bytes <= MAX_WATERMARK_BYTES
    });
}

/// The lineage, including a primary that no failover promoted: the first one, one that an administrator made writable,
/// or one whose GTIDs were reset.
pub fn with_observed_primary(group: &Group) -> Vec<LineageEntry> {
    let mut lineage = group.status.lineage.clone();
    if let Some(seen) = observed_primary(group) {
        let is_recorded = lineage
            .first()
            .is_some_and(|last| last.server_uuid == seen.server_uuid && descends_from(&seen.gtid_executed, last));
        if !is_recorded {
            record_promotion(&mut lineage, seen);
        }
    }
    lineage
}

/// The writable site, unless a failover may have replaced it since it was probed.
fn observed_primary(group: &Group) -> Option<LineageEntry> {
    let site = primary::observed(group)?;
    let status = fitness::status_of(group, site).filter(|status| status.state == SiteState::Writable)?;
    let emergency = group.status.emergency.as_deref();
    let is_settled = claim::holder(group) == Claim::Free
        && claim::live_run(group).is_none()
        && !emergency.is_some_and(EmergencyFailover::is_live);
    let last = history::failover_record(group).ok()?;
    let is_current = last.is_none_or(|last| history::was_probed_after(group, status, last.time));
    let entry = LineageEntry::new(site.clone(), status.server_uuid?, status.gtid_executed.clone()?);
    (is_settled && is_current).then_some(entry)
}

fn descends_from(executed: &str, earlier: &LineageEntry) -> bool {
    let sets = (executed.parse::<GtidSet>(), earlier.gtid_executed.parse());
    matches!(sets, (Ok(executed), Ok(earlier)) if executed.contains(&earlier))
}
