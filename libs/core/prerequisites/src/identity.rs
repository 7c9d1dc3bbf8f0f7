//! Checks that each server has a unique `server_uuid`, and chooses a unique `server_id`.

use std::collections::BTreeSet;

use bloodraven_types::SiteName;

use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::Need;
use crate::survey::View;
use crate::variables::RESTART_COMMANDS;

/// Finds duplicate identities. Two servers with the same identity cannot replicate from each other.
pub(crate) fn find_needs(view: &View<'_>) -> Vec<Need> {
    let mut found = Vec::new();
    let mut uuids = BTreeSet::new();
    // Check the primary first, so that it keeps the `server_uuid` by which its replicas know it.
    let mut servers: Vec<_> = view.survey.servers.iter().collect();
    servers.sort_by_key(|(site, _)| !view.is_primary(site));
    for (site, server) in &servers {
        let uuid = server.variable("server_uuid");
        if !uuids.insert(uuid) {
            let detail = format!(
                "another site's server has the same server_uuid, {uuid}; the data directory was copied from that \
                 server"
            );
            let directory = server.variable("datadir");
            let fix = format!(
                "delete auto.cnf and restart mysqld to generate a new one: rm {directory}auto.cnf; {RESTART_COMMANDS}"
            );
            found.push(Need::manual(Finding::error(detail).at_site(site).with_fix(fix)));
        }
    }
    found
}

/// The new `server_id` of a server whose own is 0 or not unique. Among servers with the same ID one keeps it: the
/// primary, which its replicas know by that ID, or else the first. A duplicate `server_uuid` must be replaced first.
pub(crate) fn new_server_id(view: &View<'_>, site: &SiteName, server: &Server) -> Option<u32> {
    let keeps = |name| {
        let servers = view.survey.servers.iter();
        let twins = servers.filter(|(_, other)| other.variable(name) == server.variable(name));
        twins.map(|(twin, _)| twin).min_by_key(|twin| !view.is_primary(twin)) == Some(site)
    };
    let needs_id = server.variable("server_id") == "0" || !keeps("server_id");
    (needs_id && keeps("server_uuid")).then(|| derive_server_id(server.variable("server_uuid")))
}

/// Derives a `server_id` that no other server is likely to have used. A replica skips events that carry its own ID,
/// including old ones.
fn derive_server_id(uuid: &str) -> u32 {
    // FNV-1a.
    let hash = uuid.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    hash | 0x0001_0000
}
