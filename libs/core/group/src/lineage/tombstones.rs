//! Tells a discarded transaction from the empty one that a reclone has committed with the same GTID.
//!
//! The empty transaction follows a tombstone: another empty one, with the same number and a derived UUID. So a server that
//! has the GTID without its tombstone has the discarded transaction. This evidence survives the loss of the group's status.

use bloodraven_gtid::GtidSet;
use bloodraven_types::ServerUuid;
use bloodraven_types::reclone::GIVEN_UP;

/// The version of [`ServerUuid::for_tombstones`].
const NAME_BASED_UUID: usize = 5;

/// The tombstones for these transactions.
pub fn tombstones_for(transactions: &GtidSet) -> GtidSet {
    transactions.uuids().fold(GtidSet::new(), |all, uuid| {
        all.union(&transactions.renamed(uuid, ServerUuid::new(uuid).for_tombstones().as_uuid()))
    })
}

/// Those of `transactions` whose tombstone is in `set`.
pub fn with_tombstone_in(transactions: &GtidSet, set: &GtidSet) -> GtidSet {
    let covered = transactions.uuids().fold(GtidSet::new(), |all, uuid| {
        all.union(&set.renamed(ServerUuid::new(uuid).for_tombstones().as_uuid(), uuid))
    });
    covered.intersect(transactions)
}

/// The transactions of a site that the history has discarded. A site that has given up all of its data has none.
pub fn discarded(site: &GtidSet, history: &GtidSet) -> GtidSet {
    // Most histories have no derived UUID, which saves a hash for each of the others.
    let has_derived = history.uuids().any(|uuid| uuid.get_version_num() == NAME_BASED_UUID);
    if !has_derived || site.uuids().any(|uuid| uuid == GIVEN_UP.as_uuid()) {
        return GtidSet::new();
    }
    with_tombstone_in(site, &history.subtract(site))
}
