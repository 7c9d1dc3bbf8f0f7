//! Detects a stale status: if no controller updates it, the site states may be long out of date.

use std::time::Duration;

use bloodraven_failover::status::history;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, SiteState, Timestamp};

use super::formatting::ago;
use super::report::Report;

/// The age at which a status counts as stale. A reachable site's `lastSeen` is updated every ten seconds; the rest
/// allows for clock skew on this machine.
const MAX_STATUS_AGE: Duration = Duration::from_secs(120);

/// Whether the site's state predates the last failover. Sites are probed independently, so for a moment after a
/// failover the status can show two writable sites, or none.
pub(crate) fn is_awaiting_probe(group: &Group, site: &SiteStatus) -> bool {
    let last = group.status.last_failover.as_ref().filter(|_| site.last_seen.is_some());
    last.is_some_and(|last| !history::was_probed_after(group, site, last.time))
}

/// The sites that were seen to accept writes since the last failover.
pub(crate) fn writable_sites(group: &Group) -> Vec<&str> {
    let sites = group.status.sites.iter();
    let writable = sites.filter(|site| site.state == SiteState::Writable && !is_awaiting_probe(group, site));
    writable.map(|site| site.name.as_str()).collect()
}

/// Describes a status that no controller updates.
pub(crate) fn describe_stale_status(group: &Group, now: Timestamp) -> Option<String> {
    let sites = &group.status.sites;
    // Only reachable sites count, because `last_seen` does not advance for an unreachable site.
    let answered = sites.iter().filter(|site| match site.state {
        SiteState::Writable | SiteState::ReadOnly | SiteState::Saturated => true,
        SiteState::Unreachable | SiteState::Unknown => false,
    });
    let last = answered.filter_map(|site| site.last_seen).max();
    match last {
        Some(last) if now.since(last) > MAX_STATUS_AGE => Some(format!(
            "no controller has probed the sites since {last} ({})",
            ago(last, now)
        )),
        None if sites.is_empty() => Some("no controller has probed the sites yet".to_owned()),
        Some(_) | None => None,
    }
}

/// Renders a warning if no controller manages the group. Empty otherwise.
pub(crate) fn unmanaged_warning(group: &Group, now: Timestamp) -> Report {
    let Some(state) = describe_stale_status(group, now) else {
        return Report::default();
    };
    let next = format!(
        "check that bloodraven-topology-manager is running and watches namespace {}: kubectl bloodraven doctor {}",
        group.key.namespace, group.key.name
    );
    let why = "failover is unavailable, and the site states shown here may be out of date";
    Report::block(&state, why, None, &next).with_blank_line()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{Fixture, now};

    /// A stale or missing status is reported. Unreachable sites alone do not make the status stale.
    #[test]
    fn a_status_that_no_controller_updates_is_reported() {
        let render = |fixture: Fixture, seconds| {
            unmanaged_warning(&fixture.group(), now().after(Duration::from_secs(seconds))).to_string()
        };
        assert_eq!(render(Fixture::idle(), 100), "");
        assert!(render(Fixture::idle(), 600).contains("since 2026-04-20T14:39:59Z (10m ago)"));
        assert!(render(Fixture::idle().status("sites", json!([])), 0).contains("yet"));
        let silent = json!([{ "name": "iad", "state": "unreachable", "lastSeen": "2026-04-20T14:35:30Z" }]);
        assert_eq!(render(Fixture::idle().status("sites", silent), 600), "");
    }
}
