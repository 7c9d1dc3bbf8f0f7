//! Detects a stale status: if no controller updates it, the site states may be long out of date.

use std::time::Duration;

use bloodraven_group::{fitness, primary, standby};
use bloodraven_health::status::readiness::{TOPOLOGY_MANAGER, is_failing_over};
use bloodraven_types::{Group, SiteState, Timestamp, plugin};

use super::formatting::ago;
use super::report::Report;
use crate::cluster::liveness::Liveness;

/// The age at which a status counts as stale, even if no Lease shows that. A reachable site's `lastSeen` is updated every ten seconds; the rest
/// allows for clock skew on this machine.
const MAX_STATUS_AGE: Duration = Duration::from_secs(120);

/// Describes controllers that have no leader.
pub(crate) fn describe_absent(controllers: &[&str]) -> Option<String> {
    let names: Vec<String> = controllers.iter().map(|name| format!("bloodraven-{name}")).collect();
    match names.as_slice() {
        [] => None,
        [only] => Some(format!("{only} is not running")),
        [first, second] => Some(format!("{first} and {second} are not running")),
        many if controllers.contains(&TOPOLOGY_MANAGER) => Some(format!(
            "{} controllers are not running, including bloodraven-{TOPOLOGY_MANAGER}",
            many.len()
        )),
        many => Some(format!("these controllers are not running: {}", many.join(", "))),
    }
}

/// Describes the end of the primary's write lease, unless the status is newer or a failover accounts for it.
pub(crate) fn describe_ended_lease(group: &Group, liveness: &Liveness, now: Timestamp) -> Option<String> {
    let lease = liveness
        .ended_lease
        .as_ref()
        .filter(|_| !is_failing_over(group) && !standby::is_standby(group))?;
    // A primary that cannot reach the API server keeps accepting writes while its peers promise not to take over.
    let is_outdated = fitness::status_of(group, &lease.holder).is_some_and(|site| site.last_seen > Some(lease.time));
    (primary::published(group) == Some(&lease.holder) && !is_outdated).then(|| {
        format!(
            "the write lease of {} {} {}",
            lease.holder,
            lease.how,
            ago(lease.time, now)
        )
    })
}

/// Describes a status that no controller updates.
pub(crate) fn describe_stale_status(group: &Group, liveness: &Liveness, now: Timestamp) -> Option<String> {
    if liveness.absent().contains(&TOPOLOGY_MANAGER) {
        return describe_absent(liveness.absent());
    }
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
pub(super) fn unmanaged_warning(group: &Group, liveness: &Liveness, now: Timestamp) -> Report {
    let Some(state) = describe_stale_status(group, liveness, now) else {
        return Report::default();
    };
    let next = format!(
        "check that bloodraven-topology-manager is running and watches namespace {}: {}",
        group.key.namespace,
        plugin!(group.key, "doctor")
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
            unmanaged_warning(
                &fixture.group(),
                &Liveness::default(),
                now().after(Duration::from_secs(seconds)),
            )
            .to_string()
        };
        assert_eq!(render(Fixture::idle(), 100), "");
        assert!(render(Fixture::idle(), 600).contains("since 2026-04-20T14:39:59Z (10m ago)"));
        assert!(render(Fixture::idle().status("sites", json!([])), 0).contains("yet"));
        let silent = json!([{ "name": "iad", "state": "unreachable", "lastSeen": "2026-04-20T14:35:30Z" }]);
        assert_eq!(render(Fixture::idle().status("sites", silent), 600), "");
    }
}
