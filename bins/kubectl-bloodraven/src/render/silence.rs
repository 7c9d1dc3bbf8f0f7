//! A status that no controller keeps: what it says of the sites may be long over.

use std::time::Duration;

use bloodraven_types::{Group, SiteState, Timestamp};

use super::explain::block;
use super::words::ago;

/// A site that answers is seen again every ten seconds. The rest is for the clock of this machine.
const FRESH: Duration = Duration::from_secs(120);

/// Says that no controller looks after the group; nothing where one does.
pub(super) fn silence(group: &Group, now: Timestamp) -> String {
    let sites = &group.status.sites;
    // `last_seen` stands still at a site that does not answer.
    let answered = sites.iter().filter(|site| match site.state {
        SiteState::Writable | SiteState::ReadOnly | SiteState::Saturated => true,
        SiteState::Unreachable | SiteState::Unknown => false,
    });
    let last = answered.filter_map(|site| site.last_seen).max();
    let state = match last {
        Some(last) if now.since(last) > FRESH => format!(
            "no controller has looked at the sites since {last} ({})",
            ago(last, now)
        ),
        None if sites.is_empty() => "no controller has looked at the sites yet".to_owned(),
        Some(_) | None => return String::new(),
    };
    let next = format!(
        "see that bloodraven-topology-manager runs and looks after the namespace {}: kubectl bloodraven doctor {}",
        group.key.namespace, group.key.name
    );
    let why = "nothing fails over meanwhile, and the sites may be in another state than is told here";
    format!("{}\n", block(&state, why, None, &next))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{Fixture, now};

    /// An old status is told as that, and one that was never written; sites that do not answer are no sign of it.
    #[test]
    fn a_status_that_no_program_keeps_is_told() {
        let told = |fixture: Fixture, seconds| silence(&fixture.group(), now().after(Duration::from_secs(seconds)));
        assert_eq!(told(Fixture::idle(), 100), "");
        assert!(told(Fixture::idle(), 600).contains("since 2026-04-20T14:39:59Z (10m ago)"));
        assert!(told(Fixture::idle().status("sites", json!([])), 0).contains("yet"));
        let silent = json!([{ "name": "iad", "state": "unreachable", "lastSeen": "2026-04-20T14:35:30Z" }]);
        assert_eq!(told(Fixture::idle().status("sites", silent), 600), "");
    }
}
