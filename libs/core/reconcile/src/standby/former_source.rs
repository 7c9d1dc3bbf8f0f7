//! Watches the source after the cutover. The proof holds for one instant: a restart or an administrator can make the source
//! writable again, and a client that still uses it then writes where nobody reads.

use bloodraven_group::view::recorded;
use bloodraven_gtid::GtidSet;
use bloodraven_types::Group;
use bloodraven_types::source::SourceStatus;

use super::SourceView;

/// A provider's heartbeats between the writes would make their GTID set grow without a limit. Beyond this length it includes both.
const MAX_GTID_SET_LENGTH: usize = 2000;

/// The source's transactions that are new since the last look, and are not the group's. The source may replicate from the group.
pub fn find_unexamined(group: &Group, source: &SourceView) -> GtidSet {
    let parse = |set: Option<&String>| set.and_then(|set| set.parse::<GtidSet>().ok()).unwrap_or_default();
    let examined = parse(
        group
            .status
            .source
            .as_ref()
            .and_then(|status| status.gtid_executed.as_ref()),
    );
    let (sites, lineage) = (&group.status.sites, &group.status.lineage);
    let held = (sites.iter().filter_map(recorded::executed))
        .chain(lineage.iter().map(|entry| parse(Some(&entry.gtid_executed))));
    let servers =
        (sites.iter().filter_map(|site| site.server_uuid)).chain(lineage.iter().map(|entry| entry.server_uuid));
    let new = held.fold(source.executed.subtract(&examined), |rest, set| rest.subtract(&set));
    servers.fold(new, |rest, server| rest.without(server.as_uuid()))
}

/// Records that, of the `examined` transactions, the `writes` change data.
pub fn record(status: &mut SourceStatus, examined: &GtidSet, writes: &GtidSet) {
    super::record::add_to(&mut status.gtid_executed, examined);
    let length = status.late_gtid.as_ref().map_or(0, String::len) + writes.to_string().len();
    super::record::add_to(
        &mut status.late_gtid,
        if length > MAX_GTID_SET_LENGTH { examined } else { writes },
    );
}
