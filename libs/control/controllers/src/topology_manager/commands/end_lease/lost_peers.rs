//! The loss of every candidate that the lease names. They may only be cut off together, and then keep the primary's lease
//! alive with their promises. No other site can tell, so only an administrator's confirmation ends the wait.

use std::time::Duration;

use bloodraven_failover::emergency;
use bloodraven_lease::Waiter;
use bloodraven_ports::{Bus, Channel, Ports, Sidecars};
use bloodraven_types::lease::Consented;
use bloodraven_types::{Group, SiteName};

use super::{LeaseRevocation, PROBE_TIMEOUT, candidates};
use crate::common::probe;

/// A replica that has heard from the primary within this time disproves the confirmation. Heartbeats are at most a second
/// apart.
const MAX_CONTACT_AGE: Duration = Duration::from_millis(2_500);

impl<P: Ports, X: Sidecars, B: Bus> LeaseRevocation<'_, P, X, B> {
    /// Counts the confirmation as the consent of each peer, whose last promise may have been made a moment ago.
    pub(super) async fn accept_confirmation(&self, group: &Group, waiter: &mut Waiter) {
        let run = group.status.emergency.as_deref();
        let is_confirmed = run.is_some_and(|run| emergency::are_peers_confirmed_stopped(group, run));
        if !is_confirmed || successor_without_peers(group, waiter).is_none() {
            return;
        }
        let former = Some(waiter.former_holder().server_uuid);
        let is_in_contact = |channel: &Channel| {
            let age = channel.source_heard_milliseconds.map(Duration::from_millis);
            channel.source_uuid == former && age.is_some_and(|age| age <= MAX_CONTACT_AGE)
        };
        let answers = probe::probe_sites_within(self.ctx, group, &[], PROBE_TIMEOUT).await;
        let mut answers = answers.values().flatten();
        if answers.any(|answer| answer.serves_writes() || answer.channels.iter().any(is_in_contact)) {
            return;
        }
        let assumed = Consented {
            epoch: waiter.epoch(),
            promise_runs_for: waiter.lease().duration.for_waiter(),
        };
        for peer in waiter.peers().cloned().collect::<Vec<_>>() {
            waiter.record_consent(&peer, assumed, self.now());
        }
    }
}

/// Why no candidate has the consents that it needs.
pub(super) fn describe_missing_consent(group: &Group, waiter: &Waiter) -> String {
    let Some(site) = successor_without_peers(group, waiter) else {
        return "no candidate's sidecar has confirmed the end of the old primary's write lease".to_owned();
    };
    let peers: Vec<&str> = waiter.peers().map(SiteName::as_str).collect();
    let former = &waiter.former_holder().site;
    let reason = if peers == [former.as_str()] {
        "without its lease, because its sidecar knows of no other site".to_owned()
    } else {
        format!(
            "for as long as it can reach {}, which the controllers cannot",
            peers.join(" and ")
        )
    };
    format!(
        "the sidecar of \"{site}\" has confirmed the end of the write lease, but \"{former}\" may still accept writes {reason}"
    )
}

/// A candidate that has consented, if the lease names other sites as peers and none of those has.
fn successor_without_peers<'a>(group: &'a Group, waiter: &'a Waiter) -> Option<&'a SiteName> {
    waiter.peers().next()?;
    let mut sites = candidates(group, waiter).map(|site| &site.name);
    let successor = sites.find(|site| !waiter.lacks_consent_of(site));
    successor.filter(|_| waiter.peers().all(|peer| waiter.lacks_consent_of(peer)))
}
