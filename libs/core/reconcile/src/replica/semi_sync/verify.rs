//! Raises the primary's wait count and renews the members' start times. Both are recorded only after enough members have
//! received every write that a client may have seen succeed.

use bloodraven_group::durability;
use bloodraven_group::view::work::is_terminating;
use bloodraven_gtid::GtidSet;
use bloodraven_types::group::{MemberServer, SemiSyncInForce};
use bloodraven_types::observation::SemiSyncSource;
use bloodraven_types::{Group, SiteName, Timestamp};

use super::commits::{Commits, Stage, describe_shortfall};
use super::lower::may_raise;
use super::rules::{has_barrier, members, waits_for};
use crate::replica::changes::Change;
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, Member, Read};
use crate::replica::record::{Generation, RecordChange};
use crate::replica::step::{Action, Actions, Decision, Locking, Notice};

#[derive(Clone, Debug)]
pub(super) enum Verification {
    /// Finds out how many members keep up. Waiting for one that is far behind would stall writes.
    Measure(SemiSyncSource),
    /// The role lock is held, and commits are to wait for this count.
    Locked(u32),
    /// The start times are read before the barrier. A member that restarts in between may lose a later write.
    StartTimes(Attempt),
    Barrier(Attempt, Vec<(SiteName, MemberServer)>),
}

#[derive(Clone, Debug)]
pub(super) struct Attempt {
    in_force: SemiSyncInForce,
    since: Generation,
}

pub(super) fn begin(desired: &Desired<'_>, source: SemiSyncSource, recorded: u32, now: Timestamp) -> Decision<Commits> {
    let (group, primary) = (desired.group, desired.name());
    let (count, floor) = (waits_for(source), durability::floor(group));
    let available = durability::available_members(group, primary).count() as u64;
    let possible = available
        .min(source.clients)
        .min(group.spec.wait_count().unwrap_or_default().into());
    if count < floor && source.clients >= floor.into() {
        lock(floor)
    } else if u64::from(count) < possible && may_raise(group, now) && !is_terminating(group, primary) {
        Actions::of(Action::ReturnSession).then(stage(Verification::Measure(source)))
    } else {
        verify_current(desired, source, recorded)
    }
}

/// Verifies the count that the server has, unless the record is up to date.
fn verify_current(desired: &Desired<'_>, source: SemiSyncSource, recorded: u32) -> Decision<Commits> {
    let (group, count) = (desired.group, waits_for(source));
    let is_due = recorded < count || has_unverified_server(group, desired.name());
    if count > 0 && source.clients >= count.into() && is_due {
        lock(count)
    } else {
        Actions::NONE.done(describe_shortfall(group, recorded, source))
    }
}

fn has_unverified_server(group: &Group, primary: &SiteName) -> bool {
    durability::available_members(group, primary).any(|site| {
        durability::is_acknowledging(group, &site.name)
            && durability::member_server(group, &site.name).is_none_or(|entry| entry.start_time.is_none())
    })
}

const fn stage(stage: Verification) -> Commits {
    Commits(Stage::Verifying(stage))
}

fn lock(count: u32) -> Decision<Commits> {
    Actions::of(Locking::Observing).then(stage(Verification::Locked(count)))
}

pub(super) fn next(current: &Verification, desired: &Desired<'_>, evidence: &Evidence) -> Decision<Commits> {
    match current {
        Verification::Measure(source) => {
            let (group, primary) = (desired.group, desired.name());
            let state = evidence.source_state()?;
            let is_available =
                |name: &SiteName| durability::available_members(group, primary).any(|site| site.name == *name);
            let members = members(desired, evidence, &state.barrier, is_available)?;
            let caught_up = members.iter().filter(|member| has_barrier(member, state)).count();
            let count = u32::try_from(caught_up)
                .ok()
                .min(group.spec.wait_count())
                .unwrap_or_default();
            if count > waits_for(*source) {
                lock(count)
            } else {
                verify_current(desired, *source, durability::recorded_count(group, state.server))
            }
        }
        Verification::Locked(count) => require(desired, evidence, *count),
        Verification::StartTimes(attempt) => {
            let own = evidence
                .semi_sync()?
                .server
                .map(|server| (desired.name().clone(), server));
            let members = members(desired, evidence, &GtidSet::new(), |_| true)?.iter();
            let servers = members.filter_map(|member| Some((member.site.clone(), member.semi_sync.server?)));
            Actions::of(Action::ReturnSession).then(stage(Verification::Barrier(
                attempt.clone(),
                servers.chain(own).collect(),
            )))
        }
        Verification::Barrier(attempt, servers) => record(desired, evidence, attempt, servers),
    }
}

/// The statement is sent even if the server has this count. It shows that the role lock was still held after the generation was
/// read, so every pass that may lower the count has yet to write the record.
fn require(desired: &Desired<'_>, evidence: &Evidence, count: u32) -> Decision<Commits> {
    let (group, server) = (evidence.group(desired), evidence.server()?);
    if !server.serves_writes() {
        return Actions::NONE.abandon();
    }
    // Another pass may have raised the count since this one was planned, and be about to record it.
    let current = evidence.semi_sync()?.source.map_or(0, waits_for);
    let wait_count = count
        .max(current)
        .max(durability::recorded_count(group, server.server_uuid));
    let attempt = Attempt {
        in_force: SemiSyncInForce {
            server_uuid: server.server_uuid,
            wait_count,
        },
        since: Generation::of(group),
    };
    Actions::of(Change::RequireAcknowledgements(wait_count))
        .and_if(wait_count != current, Notice::CommitsWait(wait_count))
        .and(Action::Unlock)
        .then(stage(Verification::StartTimes(attempt)))
}

fn record(
    desired: &Desired<'_>,
    evidence: &Evidence,
    attempt: &Attempt,
    before: &[(SiteName, MemberServer)],
) -> Decision<Commits> {
    let (state, in_force) = (evidence.source_state()?, attempt.in_force);
    let source = state
        .semi_sync
        .filter(|source| state.server == in_force.server_uuid && waits_for(*source) >= in_force.wait_count);
    let Some(source) = source else {
        return Actions::NONE.abandon();
    };
    let covering = members_with_barrier(desired, evidence, before)?;
    if covering.len() < in_force.wait_count as usize {
        let recorded = durability::recorded_count(desired.group, state.server);
        return Actions::NONE.done(describe_shortfall(desired.group, recorded, source));
    }
    // The primary acknowledges nothing in its own term, so its entry is right as of any moment in it.
    let is_verified =
        |(site, _): &&(SiteName, _)| site == desired.name() || covering.iter().any(|member| member.site == *site);
    let servers = before.iter().filter(is_verified).cloned().collect();
    Actions::of(RecordChange::Verified {
        in_force,
        servers,
        since: attempt.since.clone(),
    })
    .done(describe_shortfall(desired.group, in_force.wait_count, source))
}

/// The members that have received the barrier, and have not restarted since `before`.
fn members_with_barrier<'a>(
    desired: &Desired<'_>,
    evidence: &'a Evidence,
    before: &[(SiteName, MemberServer)],
) -> Result<Vec<&'a Member>, Read> {
    let state = evidence.source_state()?;
    let earlier = |name: &SiteName| before.iter().find(|(site, _)| site == name).map(|(_, server)| *server);
    let members = members(desired, evidence, &state.barrier, |name| earlier(name).is_some())?.iter();
    Ok(members
        .filter(|member| has_barrier(member, state) && member.semi_sync.server == earlier(&member.site))
        .collect())
}
