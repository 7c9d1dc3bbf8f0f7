//! Lowers the primary's wait count when members leave, fail or fall behind, so that writes continue.
//!
//! | A needed member | Commits wait for |
//! | --- | --- |
//! | is about to be stopped, paused or recloned | nothing: the count is lowered first |
//! | has closed its connection, and does not respond | one pass |
//! | is silent | `pollInterval` × `failureThreshold` |
//! | is connected, but slow | `maxCommitStallSeconds` |

use std::time::Duration;

use bloodraven_group::durability;
use bloodraven_group::fitness::{self};
use bloodraven_group::view::work::is_terminating;
use bloodraven_gtid::GtidSet;
use bloodraven_health::fitness::stall;
use bloodraven_types::group::AcknowledgementStall;
use bloodraven_types::inspection::CommitWait;
use bloodraven_types::observation::SemiSyncSource;
use bloodraven_types::{Group, ProblemCode, SiteName, Timestamp};

use super::commits::{Commits, Stage, describe_shortfall};
use super::rules::{acknowledges, members, waits_for};
use crate::replica::changes::Change;
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, Member, Read};
use crate::replica::record::RecordChange;
use crate::replica::step::{Action, Actions, Decision, Locking, Notice};

/// The time between two reads that show whether commits make progress. It exceeds a round trip between distant sites.
const SECOND_LOOK_DELAY: Duration = Duration::from_millis(200);
/// How long the count stays low after a first stall. Each further one doubles that, so a flapping replica rarely stops writes.
const FIRST_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// A stall this long after the previous one counts as a first one.
const BACKOFF_RESET: Duration = Duration::from_secs(180);

#[derive(Clone, Debug)]
pub(super) enum Lowering {
    /// Commits may be stalled. With `gtid_executed` at the first look.
    SecondLook(SemiSyncSource, String),
    /// The role lock is held.
    Locked {
        source: SemiSyncSource,
        count: u32,
        is_stall: bool,
    },
}

/// Whether the backoff after the last stall is over. A clock that was set back must not prolong it.
pub(super) fn may_raise(group: &Group, now: Timestamp) -> bool {
    last_stall(group).is_none_or(|stall| {
        let backoff = FIRST_BACKOFF.saturating_mul(2_u32.saturating_pow(stall.repeats));
        now < stall.time || now.since(stall.time) >= backoff.min(MAX_BACKOFF)
    })
}

fn last_stall(group: &Group) -> Option<AcknowledgementStall> {
    group.status.semi_sync.as_ref()?.last_stall
}

pub(super) fn begin(desired: &Desired<'_>, evidence: &Evidence, source: SemiSyncSource) -> Decision<Commits> {
    let (group, primary) = (desired.group, desired.name());
    let (count, floor) = (waits_for(source), durability::floor(group));
    // The successor of a terminating primary needs the record as it is.
    if count <= floor || is_terminating(group, primary) {
        return keep(source);
    }
    let available = u32::try_from(durability::available_members(group, primary).count()).unwrap_or(u32::MAX);
    let is_planned = durability::possible_ackers(group, primary).iter().any(|name| {
        group
            .site(name)
            .is_none_or(|site| durability::is_leaving(group, primary, site))
    });
    let goal = group.spec.wait_count().unwrap_or_default();
    let wanted = if is_planned { goal.min(available) } else { goal };
    if wanted < count {
        return lock(source, wanted, false);
    }
    let may_be_stalled = source.waiting > 0 && (available < count || stalled_since(group, primary).is_some());
    if source.clients >= count.into() && !may_be_stalled {
        return keep(source);
    }
    let stage = Lowering::SecondLook(source, evidence.commits()?.gtid_executed.clone());
    Actions::of(Action::Wait(SECOND_LOOK_DELAY)).then(Commits(Stage::Lowering(stage)))
}

pub(super) fn next(stage: &Lowering, desired: &Desired<'_>, evidence: &Evidence, now: Timestamp) -> Decision<Commits> {
    match stage {
        Lowering::SecondLook(before, executed) => {
            let source = evidence.commits()?.semi_sync.unwrap_or(*before);
            let count = sustainable_count(desired, evidence, source, executed, now)?;
            if count < waits_for(source) {
                lock(source, count, true)
            } else {
                keep(source)
            }
        }
        Lowering::Locked {
            source,
            count,
            is_stall,
        } => lower(desired, evidence, *source, *count, is_stall.then_some(now)),
    }
}

fn keep(source: SemiSyncSource) -> Decision<Commits> {
    Actions::NONE.then(Commits(Stage::List(source)))
}

fn lock(source: SemiSyncSource, count: u32, is_stall: bool) -> Decision<Commits> {
    Actions::of(Locking::Observing).then(Commits(Stage::Lowering(Lowering::Locked {
        source,
        count,
        is_stall,
    })))
}

fn stalled_since(group: &Group, primary: &SiteName) -> Option<Timestamp> {
    fitness::find_problem(
        &fitness::status_of(group, primary)?.problems,
        ProblemCode::CommitsBlocked,
    )?
    .since
}

/// The highest count with which commits can be expected to succeed soon.
fn sustainable_count(
    desired: &Desired<'_>,
    evidence: &Evidence,
    source: SemiSyncSource,
    executed_before: &str,
    now: Timestamp,
) -> Result<u32, Read> {
    let (group, primary) = (desired.group, desired.name());
    let (count, clients) = (waits_for(source), u32::try_from(source.clients).unwrap_or(u32::MAX));
    let stalled_for = stalled_since(group, primary).map_or(Duration::ZERO, |since| now.since(since));
    let patience = group.spec.poll_interval.get() * group.spec.failure_threshold;
    let is_available = |name: &SiteName| durability::available_members(group, primary).any(|site| site.name == *name);
    let responding = || members(desired, evidence, &GtidSet::new(), is_available);
    let number = |sites: usize| u32::try_from(sites).unwrap_or(u32::MAX);
    let commits = evidence.commits()?;
    let has_progressed = commits.gtid_executed != executed_before;
    let waits_for_disk = (commits.waiting.as_ref()).is_some_and(|commit| commit.cause == CommitWait::Storage);
    let is_silent = |member: &&Member| {
        let channels = member.server.channels.iter();
        let mut silences = channels.filter_map(|channel| channel.source_heard_milliseconds);
        silences.any(|silence| Duration::from_millis(silence) >= patience)
    };
    Ok(if waits_for_disk && source.waiting == 0 && !has_progressed {
        // A lower count would release no commit, and would rule out the failover that does.
        count
    } else if clients < count && stalled_for >= patience {
        clients
    } else if clients < count {
        // A member that responds is probably reconnecting, as after a promotion.
        clients.max(number(responding()?.len()))
    } else if source.waiting == 0 || has_progressed {
        count
    } else if stalled_for >= patience {
        let server = evidence.executed()?.0;
        let is_heard = |member: &&Member| acknowledges(member, server) && !is_silent(member);
        let is_too_slow = stall::limit(group).is_some_and(|limit| stalled_for >= limit);
        number(responding()?.iter().filter(is_heard).count()).min(count.saturating_sub(is_too_slow.into()))
    } else {
        // A replica measures its silence from the start, which is a second or two before a probe sees commits wait.
        let silent = responding()?.iter().filter(is_silent).count();
        number(
            durability::available_members(group, primary)
                .count()
                .saturating_sub(silent),
        )
    })
}

fn lower(
    desired: &Desired<'_>,
    evidence: &Evidence,
    source: SemiSyncSource,
    count: u32,
    stall_time: Option<Timestamp>,
) -> Decision<Commits> {
    let (group, server) = (evidence.group(desired), evidence.server()?);
    let holds_lease = || {
        evidence.holds_lease.ok_or(Read::HoldsLease {
            server: server.server_uuid,
        })
    };
    // A former primary can look like the only writer after its successor has died too. Its waiting commits must never succeed.
    if !server.serves_writes() || !holds_lease()? {
        return Actions::NONE.abandon();
    }
    let count = count.max(durability::floor(group));
    let stall = stall_time.map(|time| {
        let recent = last_stall(group).filter(|last| time.since(last.time) < BACKOFF_RESET);
        AcknowledgementStall {
            time: time.whole_seconds(),
            repeats: recent.map_or(0, |last| last.repeats.saturating_add(1)),
        }
    });
    let (change, notice) = match count {
        0 => (Change::StopWaiting, Notice::CommitsDoNotWait),
        _ => (Change::RequireAcknowledgements(count), Notice::CommitsWait(count)),
    };
    let recorded = durability::recorded_count(group, server.server_uuid).min(count);
    Actions::of(RecordChange::Lower {
        server: server.server_uuid,
        count,
        stall,
    })
    .and(change)
    .and(notice)
    .done(describe_shortfall(group, recorded, source))
}
