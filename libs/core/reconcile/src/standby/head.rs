//! Chooses the head of a standby, and proves that its former primary has stopped.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bloodraven_group::succession::{find_obstacle, has_history};
use bloodraven_group::view::{ServerView, points_to};
use bloodraven_group::{fitness, primary, site_data, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_health::detection::{PrimaryState, SiteDetector};
use bloodraven_health::fitness::Stall;
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::source::{SourceState, WritesStopped};
use bloodraven_types::{Group, LeaseState, ProblemCode, SiteName, SiteRole, SiteState, Timestamp, WriteLease};

use super::received::usable_transactions;
use super::source::is_merely_ahead;

/// The sites that have just responded.
pub type Servers = BTreeMap<SiteName, ServerView>;

/// Whether the head is lost or gets no transactions, so that another site may be a better one.
pub fn is_in_question(group: &Group) -> bool {
    standby::status(group).is_none_or(|status| status.state != SourceState::Following) || usable_head(group).is_none()
}

/// The problem of a site whose commits hang.
pub fn find_stall<'a>(group: &'a Group, site: &SiteName) -> Option<&'a SiteProblem> {
    let problems = &fitness::status_of(group, site)?.problems;
    fitness::find_problem(problems, ProblemCode::CommitsBlocked).filter(|problem| problem.since.is_some())
}

/// Why no site replaces an unreachable head.
pub fn explain_absence(group: &Group, head: &SiteName) -> String {
    let others = group
        .spec
        .sites
        .iter()
        .filter(|site| site.name != *head && site.role == SiteRole::PrimaryCandidate);
    let reasons = others.map(|site| {
        let obstacle =
            find_obstacle(group, &site.name).unwrap_or("is not known to have all of the group's transactions");
        format!("; \"{}\" {obstacle}", site.name)
    });
    format!(
        "the head \"{head}\" is unreachable, and no candidate can replace it{}",
        reasons.collect::<String>()
    )
}

fn usable_head(group: &Group) -> Option<&SiteName> {
    primary::head(group).filter(|head| {
        group
            .site(head)
            .is_some_and(|site| site.role == SiteRole::PrimaryCandidate)
            && fitness::status_of(group, head).is_some_and(|status| status.state != SiteState::Unreachable)
    })
}

/// The site that should be the head. A head that responds stays, unless its storage has stalled, or it cannot get transactions
/// that another site has. With `own`, only a site that has [that history](bloodraven_group::succession::own_history) replaces the former primary.
pub fn choose<'a>(
    group: &'a Group,
    servers: &'a Servers,
    own: Option<&'a WritesStopped>,
    now: Timestamp,
) -> Option<&'a SiteName> {
    let former = own
        .and_then(|own| own.former_primary.as_ref())
        .filter(|former| group.site(former).is_some());
    let eligible = servers.iter().filter(|(site, server)| {
        find_obstacle(group, site).is_none()
            && !site_data::has_discarded_data(&server.executed)
            && own.is_none_or(|own| has_history(own, site, &server.executed))
    });
    let priorities = &group.spec.split_brain_policy.site_priorities;
    let rank = |(site, server): &(&SiteName, &ServerView)| {
        let mut sites = group.spec.sites.iter();
        let has_source_in_group = |site| server.channels.iter().any(|channel| points_to(channel, site));
        (
            usable_transactions(group, server).count(),
            primary::last_known(group) == Some(*site),
            !sites.any(has_source_in_group),
            Reverse(priorities.iter().position(|name| name == *site).unwrap_or(usize::MAX)),
            Reverse(group.spec.sites.iter().position(|spec| spec.name == **site)),
        )
    };
    let has_data = |head: &&SiteName| {
        servers
            .get(*head)
            .is_none_or(|server| !site_data::has_discarded_data(&server.executed))
    };
    let is_chosen = |head: &&SiteName| standby::status(group).is_some() || former.is_none_or(|former| former == *head);
    let can_commit =
        |head: &&SiteName| !find_stall(group, head).is_some_and(|stall| Stall::has_exceeded_limit(group, stall, now));
    let Some(head) = usable_head(group).filter(has_data).filter(is_chosen).filter(can_commit) else {
        return eligible
            .max_by_key(rank)
            .map(|(site, _)| site)
            .or(former.filter(|_| standby::status(group).is_none()));
    };
    let Some(held) = servers.get(head).map(|server| usable_transactions(group, server)) else {
        return Some(head);
    };
    let is_further = |other: GtidSet| {
        other != held && other.contains(&held) && is_merely_ahead(group, &other.subtract(&held), &held, None)
    };
    let is_stuck = standby::status(group)
        .is_some_and(|status| ![SourceState::Following, SourceState::Connecting].contains(&status.state));
    let further = eligible.filter(|(_, server)| is_stuck && is_further(usable_transactions(group, server)));
    Some(further.max_by_key(rank).map_or(head, |(site, _)| site))
}

/// The state of the head in place of that of a primary. It never calls for an emergency failover.
pub fn derive_state(group: &Group, detectors: &BTreeMap<SiteName, impl AsRef<SiteDetector>>) -> PrimaryState {
    let in_state = |state| {
        let sites = detectors
            .iter()
            .filter(move |(_, site)| site.as_ref().status().state == state);
        sites.map(|(site, _)| site.clone()).collect::<Vec<SiteName>>()
    };
    let (writable, unreachable) = (in_state(SiteState::Writable), in_state(SiteState::Unreachable));
    match primary::head(group) {
        _ if !writable.is_empty() => PrimaryState::ForeignWritable(writable),
        _ if unreachable.len() == detectors.len() => PrimaryState::TotalLoss,
        Some(head) if !unreachable.contains(head) && in_state(SiteState::Unknown).is_empty() => {
            PrimaryState::Present(head.clone())
        }
        Some(_) | None => PrimaryState::Undecided,
    }
}

/// The proof that no site accepts writes. `is_lease_over` says that the lease has not changed for its whole duration, while
/// another candidate's sidecar has refused promises.
pub fn prove_writes_stopped(
    lease: Option<&WriteLease>,
    servers: &Servers,
    is_lease_over: bool,
) -> Option<WritesStopped> {
    if servers.values().any(|server| server.is_writable()) {
        return None;
    }
    let mut stopped = WritesStopped::default();
    let Some(lease) = lease else { return Some(stopped) };
    let holder = servers.get(&lease.holder.site);
    let holder = holder.filter(|server| server.server_uuid == lease.holder.server_uuid);
    stopped.former_primary = Some(lease.holder.site.clone());
    stopped.gtid_executed = holder.map(|server| server.executed.to_string());
    (holder.is_some() || lease.state == LeaseState::Released || is_lease_over).then_some(stopped)
}
