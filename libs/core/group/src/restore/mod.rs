//! Distinguishes the sites that a restore has reached from those that it has not.
//!
//! The restored servers count the discarded GTIDs as purged, so that they never assign them again. No comparison of sets
//! therefore shows that a site still has the old data. The restored data has one more GTID for that, the marker, which is in
//! no binary log. Only a clone transfers it, and MySQL refuses a replica or any other reader that lacks it.

pub mod deferred;

use bloodraven_gtid::GtidSet;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::restore::{Restore, SavedChannel};
use bloodraven_types::{Group, ServerUuid, SiteName};

use crate::primary;
use crate::view::recorded;
pub use crate::view::work::is_replacing_data;

/// The restore that holds the claim and may have discarded data.
pub fn unfinished(group: &Group) -> Option<&Restore> {
    let restore = group.status.restore.as_deref()?;
    (is_replacing_data(group) && restore.epoch == group.epoch()).then_some(restore)
}

/// The channel that the site had before a restore which is still to give it back.
pub fn saved_channel<'a>(group: &'a Group, site: &SiteName) -> Option<&'a SavedChannel> {
    let restore = unfinished(group).or_else(|| deferred::server(group, site).and(in_effect(group)))?;
    restore.channels.iter().find(|channel| channel.site == *site)
}

/// The restore from which the group's data descends. It no longer applies once an administrator has reset the primary's
/// GTIDs, or has made a server with other data the primary.
pub fn in_effect(group: &Group) -> Option<&Restore> {
    let restore = group.status.restore.as_deref()?;
    let has_marker = |last: &LineageEntry| last.gtid_executed.contains(&restore.marker.to_string());
    let descends = restore.completion_time.is_some() && primary::last_promoted(group).is_none_or(has_marker);
    unfinished(group).or(descends.then_some(restore))
}

/// Whether the group was restored, and a server with this set was not.
pub fn has_missed(group: &Group, executed: &GtidSet) -> bool {
    in_effect(group).is_some_and(|restore| !executed.contains_gtid(restore.marker.as_uuid(), None, 1))
}

/// The GTIDs that the sites' servers are known to have assigned. `live` has the UUID and the `gtid_executed` of those that
/// respond. The others are recloned later, which reserves the rest of their GTIDs.
pub fn assigned_gtids<'a>(group: &Group, live: impl Iterator<Item = (ServerUuid, &'a GtidSet)>) -> GtidSet {
    let recorded = group.status.sites.iter().filter_map(|site| {
        let executed = recorded::executed(site);
        Some((site.server_uuid?, executed.unwrap_or_default()))
    });
    let servers: Vec<(ServerUuid, GtidSet)> = live
        .map(|(server, set)| (server, set.clone()))
        .chain(recorded)
        .collect();
    let all = servers.iter().fold(GtidSet::new(), |all, (_, set)| all.union(set));
    let own = servers.iter().map(|(server, _)| all.only_from(server.as_uuid()));
    own.fold(GtidSet::new(), |assigned, own| assigned.union(&own))
}

/// The primary that the restore chose, unless a failover has followed.
pub fn chosen_primary(group: &Group) -> Option<&LineageEntry> {
    let is_latest = in_effect(group)?.completion_time? == group.status.last_failover.as_ref()?.time;
    primary::last_promoted(group).filter(|_| is_latest)
}

/// Whether the restore has left its primary read-only, and nothing has tried to make it writable yet.
pub fn awaits_reassert(group: &Group) -> bool {
    chosen_primary(group).is_some() && group.status.reassert.is_none()
}
