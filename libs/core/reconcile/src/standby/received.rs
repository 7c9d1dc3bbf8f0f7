//! Tells which transactions in a head's relay log continue the group's history, also while the source cannot be read.

use bloodraven_group::fitness;
use bloodraven_group::view::{ServerView, points_to};
use bloodraven_gtid::GtidSet;
use bloodraven_types::observation::Channel;
use bloodraven_types::source::ComparedSource;
use bloodraven_types::{Group, SiteName};

/// The recorded comparison. It outlasts a cutover, because a former head may return afterwards.
pub fn last_compared(group: &Group) -> Option<&ComparedSource> {
    group.status.source.as_ref()?.compared.as_ref()
}

/// The channel of a present or former head.
pub fn outside_channel<'a>(group: &Group, server: &'a ServerView) -> Option<&'a Channel> {
    group.status.source.as_ref()?;
    let is_outside = |channel: &&Channel| !group.spec.sites.iter().any(|site| points_to(channel, site));
    server.channels.first().filter(is_outside)
}

/// The server's unapplied transactions that may belong to another history than its executed ones.
pub fn uncompared(group: &Group, server: &ServerView, compared: Option<&ComparedSource>) -> GtidSet {
    let Some(channel) = outside_channel(group, server) else {
        return GtidSet::new();
    };
    let Some(compared) = compared else {
        return server.unapplied();
    };
    let unknown = |set: &GtidSet| {
        let beyond = beyond(compared, set);
        if !compared.is_replica || channel.source_uuid != Some(compared.server_uuid) {
            return beyond;
        }
        // It passes on more from the servers whose transactions it had.
        let known: GtidSet = compared.gtid_executed.parse().unwrap_or_default();
        known.uuids().fold(beyond, |rest, origin| rest.without(origin))
    };
    let status = group.status.source.as_deref();
    let harmless = status.and_then(|status| status.harmless_gtid.as_deref()?.parse().ok());
    let executed = without_own(group, server.executed.subtract(&harmless.unwrap_or_default()));
    // The comparison may have been that of another head.
    if unknown(&executed).is_empty() {
        unknown(&server.unapplied())
    } else {
        server.unapplied()
    }
}

/// The server's transactions, apart from those that it will not apply.
pub fn usable_transactions(group: &Group, server: &ServerView) -> GtidSet {
    (server.transactions()).subtract(&uncompared(group, server, last_compared(group)))
}

/// Whether a former head has received all of these transactions from a server that the group did not follow.
pub fn are_foreign(group: &Group, site: &SiteName, unapplied: &GtidSet) -> bool {
    let is_site = |address: &String| {
        let mut sites = group.spec.sites.iter();
        sites.any(|site| *address == format!("{}:{}", site.host, site.port))
    };
    let source = fitness::status_of(group, site).and_then(|status| status.source_host.as_ref());
    source.is_some_and(|source| !is_site(source))
        && last_compared(group).is_some_and(|compared| without_own(group, beyond(compared, unapplied)) == *unapplied)
}

/// The transactions that the compared server neither had nor has committed since.
fn beyond(compared: &ComparedSource, set: &GtidSet) -> GtidSet {
    set.subtract(&compared.gtid_executed.parse().unwrap_or_default())
        .without(compared.server_uuid.as_uuid())
}

fn without_own(group: &Group, set: GtidSet) -> GtidSet {
    let servers = group.status.sites.iter().filter_map(|site| site.server_uuid);
    servers.fold(set, |rest, server| rest.without(server.as_uuid()))
}
