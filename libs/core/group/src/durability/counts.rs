//! The wait counts of a group: the floor, the count that the status records, and the members that can meet them.

use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;
use bloodraven_types::group::{ClaimKind, MemberServer, SemiSyncInForce};
use bloodraven_types::{Group, ServerUuid, SiteName, SiteSpec, SiteState, kubectl};

use super::opening::pending_promotion;
use super::{AckDuty, ack_duty, can_replicate, is_acknowledging, is_listed_acker};
use crate::ownership::claim::{self, Claim};
use crate::view::work::{active_reclone, is_replacing_data, is_terminating};
use crate::{fitness, primary, standby};

/// Whether an administrator has waived the floor.
pub fn is_waived(group: &Group) -> bool {
    group.annotation(WAIVE_MIN_WAIT_COUNT) == Some("true")
}

/// The fewest acknowledgements that a commit may wait for now.
pub fn floor(group: &Group) -> u32 {
    if is_waived(group) {
        0
    } else {
        group.spec.min_wait_count()
    }
}

/// The command that lets a primary commit below the floor, as the end of a message.
pub fn waiver_advice(group: &Group) -> String {
    format!(
        "accept writes without a second copy until a replica is back: {}",
        kubectl!(
            group.key.namespace,
            "annotate",
            "mysqlfailovergroup",
            group.key.name,
            format!("{WAIVE_MIN_WAIT_COUNT}=true")
        )
    )
}

/// The server that was verified to wait for acknowledgements, unless the spec no longer asks for them. While a spec change is
/// not applied yet, the lower wait count is used, because fewer acknowledgements require more proof.
pub fn in_force(group: &Group) -> Option<SemiSyncInForce> {
    let seen = group.status.semi_sync.as_ref()?.in_force?;
    Some(SemiSyncInForce {
        wait_count: seen.wait_count.min(group.spec.wait_count()?).max(1),
        ..seen
    })
}

/// The count on which a failover may rely for the commits of this server. 0 if it is alone.
pub fn recorded_count(group: &Group, server: ServerUuid) -> u32 {
    let in_force = in_force(group).filter(|in_force| in_force.server_uuid == server);
    in_force.map_or(0, |in_force| in_force.wait_count)
}

/// Whether the primary of a semi-synchronous group may have the only copy of a write, although the group has other sites.
pub fn is_alone(group: &Group) -> bool {
    let server = primary::published(group).and_then(|site| fitness::status_of(group, site)?.server_uuid);
    let is_protected = |server| {
        recorded_count(group, server) > 0
            || pending_promotion(group, server).is_some_and(|promotion| promotion.wait_count > Some(0))
    };
    group.spec.wait_count().is_some()
        && !standby::is_standby(group)
        && !group.spec.has_one_site()
        && server.is_some_and(|server| !is_protected(server))
}

/// The entry of a member's server. A member that release 0.4.0 has listed has none until it is verified.
pub fn member_server(group: &Group, site: &SiteName) -> Option<MemberServer> {
    group.status.semi_sync.as_ref()?.servers.get(site.as_str()).copied()
}

/// Whether the claim allows changes of the wait count. A failover relies on the record as it found it, and a restore on the
/// receivers that such a failover has stopped. Maintenance is when replicas restart, so its claims must allow them.
pub fn may_change_count(group: &Group) -> bool {
    match claim::holder(group) {
        Claim::Free => true,
        Claim::Other { kind, .. } => kind != ClaimKind::Emergency && !is_replacing_data(group),
        Claim::Planned { .. } | Claim::Held { .. } => false,
    }
}

/// Whether the site's sidecar may take the group for an asynchronous one. It could then reacquire the write lease for a server
/// that does not wait, so no count may be recorded for that server.
pub fn has_outdated_sidecar(group: &Group, site: &SiteName) -> bool {
    group.spec.durability.is_none()
        && group.spec.write_lease.enabled
        && fitness::status_of(group, site).is_some_and(|status| match status.sidecar_knows_floor {
            Some(knows_floor) => !knows_floor,
            None => status.sidecar_problem.is_some(),
        })
}

/// Whether the site is about to stop acknowledging on purpose, so that commits should not wait for it.
pub fn is_leaving(group: &Group, primary: &SiteName, site: &SiteSpec) -> bool {
    ack_duty(group, primary, site) == AckDuty::Never
        || is_terminating(group, &site.name)
        || active_reclone(group).is_some_and(|reclone| reclone.site == site.name)
}

/// The members that could acknowledge the commits of `primary`, as far as the status shows.
pub fn available_members<'a>(group: &'a Group, primary: &'a SiteName) -> impl Iterator<Item = &'a SiteSpec> {
    group.spec.sites.iter().filter(move |site| {
        site.name != *primary
            && is_listed_acker(group, &site.name)
            && !is_leaving(group, primary, site)
            && fitness::status_of(group, &site.name)
                .is_none_or(|status| status.state != SiteState::Unreachable && can_replicate(status))
    })
}

/// Whether the primary will stop waiting once this site leaves.
pub fn will_run_alone_without(group: &Group, site: &SiteName) -> bool {
    let mut others = group.spec.sites.iter().filter(|other| other.name != *site);
    floor(group) == 0
        && !others.any(|other| is_listed_acker(group, &other.name) && is_acknowledging(group, &other.name))
}
