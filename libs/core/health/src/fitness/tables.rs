//! Decides when a replica's tables are compared with the primary's: once for each server that is not a known full copy.

use bloodraven_group::fitness::skips_changes;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::primary;
use bloodraven_group::view::recorded::status_of;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, ServerUuid, SiteName, SiteState};

/// The result of a comparison.
#[derive(Clone, Debug)]
pub struct ComparedTables {
    /// The replica's server.
    pub server: ServerUuid,
    /// The primary's tables that it lacks. `None` if the controllers may not list tables.
    pub missing: Option<Vec<String>>,
}

/// How far a server's tables have been compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TableCheck {
    #[default]
    Pending,
    /// Tables are missing, or cannot be listed.
    Failed,
    Verified,
}

/// If the replica has to be compared now: its primary, and the servers of the replica and the primary. A filtered
/// replica may lack tables on purpose, and is unfit anyway.
pub fn due_comparison<'a>(group: &'a Group, replica: &SiteName) -> Option<(&'a SiteSpec, [ServerUuid; 2])> {
    let status = status_of(group, replica).filter(|status| {
        status.state == SiteState::ReadOnly
            && status.full_copy.is_none()
            && !status.tables_verified
            && !status.problems.iter().any(skips_changes)
            && claim::holder(group) == Claim::Free
    })?;
    let primary = primary::observed_site(group)?;
    Some((
        primary,
        [status.server_uuid?, status_of(group, &primary.name)?.server_uuid?],
    ))
}
