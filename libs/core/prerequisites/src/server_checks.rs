//! Runs the server checks of every module.

use crate::plan::Need;
use crate::survey::{Survey, View};
use crate::{accounts, channel, encryption, gtid, guard, identity, mark, remedies, variables};

/// Finds every prerequisite that the servers do not meet.
pub fn find_needs(survey: &Survey<'_>) -> Vec<Need> {
    let foreign = mark::find_foreign_servers(survey);
    if !foreign.is_empty() {
        return foreign;
    }
    let (primary, unknown) = match survey.primary() {
        Ok(primary) => (Some(primary), None),
        Err(finding) => (None, Some(Need::manual(finding))),
    };
    let view = View { survey, primary };
    let mut found: Vec<Need> = unknown.into_iter().collect();
    found.extend(identity::find_needs(&view));
    found.extend(remedies::find_needs(&view));
    for (site, server) in survey.servers {
        found.extend(variables::find_needs(&view, site, server));
        found.extend(accounts::find_needs(&view, site, server));
        found.extend(encryption::find_needs(site, server));
    }
    found.extend(gtid::find_needs(&view));
    for (site, server) in survey.servers {
        found.extend(channel::find_needs(&view, site, server));
        found.extend(guard::find_needs(&view, site, server));
    }
    found
}

/// Finds only the needs of the servers' guards.
pub fn find_guard_needs(survey: &Survey<'_>) -> Vec<Need> {
    let foreign = mark::find_foreign_servers(survey);
    if !foreign.is_empty() {
        return foreign;
    }
    let primary = match survey.primary() {
        Ok(primary) => Some(primary),
        Err(finding) => return vec![Need::manual(finding)],
    };
    let view = View { survey, primary };
    let servers = survey.servers.iter().filter(|_| view.has_lease());
    servers
        .flat_map(|(site, server)| guard::find_guard_needs(&view, site, server))
        .collect()
}
