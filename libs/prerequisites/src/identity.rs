//! Checks that each server has a unique `server_uuid` and `server_id`.

use std::collections::BTreeSet;

use crate::finding::Finding;
use crate::plan::{Action, Need, Stage, Step};
use crate::sql::Sql;
use crate::survey::View;
use crate::variables::RESTART_COMMANDS;

/// Finds duplicate identities. Two servers with the same identity cannot replicate from each other.
pub(crate) fn find_needs(view: &View<'_>) -> Vec<Need> {
    let mut found = Vec::new();
    let mut uuids = BTreeSet::new();
    // Check the primary first, so that it keeps the `server_id` by which its replicas know it.
    let mut servers: Vec<_> = view.survey.servers.iter().collect();
    servers.sort_by_key(|(site, _)| !view.is_primary(site));
    let mut ids: BTreeSet<&str> = BTreeSet::new();
    for (site, server) in &servers {
        let (uuid, id) = (server.variable("server_uuid"), server.variable("server_id"));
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
            continue;
        }
        if id != "0" && ids.insert(id) {
            continue;
        }
        let own = derive_server_id(uuid);
        let detail = if id == "0" {
            "server_id is 0, which disables replication".to_owned()
        } else {
            format!("another site's server has the same server_id, {id}")
        };
        let step = Step {
            stage: Stage::Settings,
            site: (*site).clone(),
            act: Action::Run(vec![Sql::new(format!("SET PERSIST server_id = {own}"))]),
        };
        found.push(view.automatic(Finding::error(detail).at_site(site), vec![step]));
    }
    found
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
