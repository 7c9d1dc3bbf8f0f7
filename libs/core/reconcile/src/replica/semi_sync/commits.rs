//! Makes the primary's commits wait for the acknowledgements that the spec requires.

use std::time::Duration;

use bloodraven_group::durability::{self, AckDuty};
use bloodraven_group::fitness::{self};
use bloodraven_gtid::GtidSet;
use bloodraven_types::inspection::CommitWait;
use bloodraven_types::observation::{SemiSync, SemiSyncSource};
use bloodraven_types::text::counted;
use bloodraven_types::{Group, ProblemCode, SiteName, Timestamp, plugin};

use super::lower::{self, Lowering};
use super::rules::{can_do_without, is_unreachable, list, members, missing_plugin_message, receives_from, waits_for};
use super::verify::{self, Verification};
use crate::replica::changes::Change;
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, FAILING_MAX_BACKOFF, Read};
use crate::replica::record::{Generation, RecordChange};
use crate::replica::step::{Action, Actions, Decision, Locking, Notice, Plan};

/// How long a waiver lasts that was never needed. An administrator sets it shortly before maintenance.
const UNUSED_WAIVER_LIFETIME: Duration = Duration::from_secs(600);
/// The time between two empty transactions that release waiting commits, in a group without a floor.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
/// How often, and at which interval, an unexplained client is counted again. When a replica reconnects, MySQL counts its previous
/// session for up to another second, which must not make the primary alone.
const RECOUNTS: u32 = 6;
const RECOUNT_INTERVAL: Duration = Duration::from_millis(250);

/// Reconciles the primary's semi-sync settings, and the part of the status that no replica's pass can.
#[derive(Clone, Debug, Default)]
pub struct Commits(pub(super) Stage);

#[derive(Clone, Debug, Default)]
pub(super) enum Stage {
    #[default]
    Start,
    Lowering(Lowering),
    /// The count is not too high.
    List(SemiSyncSource),
    Count(SemiSyncSource, Surplus),
    /// With the number of further counts.
    Recount(u32),
    /// With the retired sites that are still to be checked.
    Exclude(Clients, Vec<SiteName>),
    Enforce(Clients),
    Verifying(Verification),
}

/// What to do if the primary has more semi-sync clients than the status explains.
#[derive(Clone, Copy, Debug)]
pub(super) enum Surplus {
    /// Count up to this many more times, and then suspect every site that is not excluded.
    Recount(u32),
    /// Those sites are suspected already.
    Report,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Clients {
    source: SemiSyncSource,
    /// How many sites may be among the semi-sync clients.
    known: u64,
}

impl Plan for Commits {
    type Output = Option<String>;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, now: Timestamp) -> Decision<Self> {
        match &self.0 {
            Stage::Start => start(desired, evidence),
            Stage::Lowering(stage) => lower::next(stage, desired, evidence, now),
            Stage::List(source) => list_primary(desired, evidence, *source),
            Stage::Count(source, surplus) => count_clients(desired, evidence, *source, *surplus),
            Stage::Recount(left) => match evidence.semi_sync()?.source {
                Some(source) => count_clients(desired, evidence, source, Surplus::Recount(*left)),
                None => Actions::NONE.abandon(),
            },
            Stage::Exclude(clients, sites) => match sites.split_first() {
                Some((site, _)) if can_do_without(desired, evidence, site, false)? => {
                    Actions::of(RecordChange::Exclude(site.clone(), Generation::of(desired.group))).abandon()
                }
                Some((_, rest)) => Actions::NONE.then(Self(Stage::Exclude(*clients, rest.to_vec()))),
                None => release(desired, evidence, *clients),
            },
            Stage::Enforce(clients) => enforce(desired, evidence, *clients, now),
            Stage::Verifying(stage) => verify::next(stage, desired, evidence),
        }
    }
}

fn start(desired: &Desired<'_>, evidence: &Evidence) -> Decision<Commits> {
    if !durability::may_change_count(desired.group) || !desired.is_allowed_by(desired.group) {
        return Actions::NONE.abandon();
    }
    let found = evidence.semi_sync()?;
    if desired.group.spec.wait_count().is_none() {
        return disable(desired, evidence, found)?.done(None);
    }
    match found.source {
        Some(source) => lower::begin(desired, evidence, source),
        None => withdraw(desired, evidence, 0, missing_plugin_message("semisync_source")),
    }
}

/// The primary will be the first replica of its successor, and may acknowledge from then on.
fn list_primary(desired: &Desired<'_>, evidence: &Evidence, source: SemiSyncSource) -> Decision<Commits> {
    let (group, site) = (desired.group, desired.name());
    let is_unsettled = !durability::is_listed_acker(group, site) || durability::is_unverified(group, site);
    let actions = if desired.site.role.may_acknowledge() && is_unsettled {
        list(
            desired,
            evidence,
            evidence.semi_sync()?.replica.is_some_and(|replica| replica.enabled),
        )?
    } else {
        Actions::NONE
    };
    // A primary that is alone already has nothing to lose.
    let recounts = durability::in_force(group).map_or(0, |_| RECOUNTS);
    actions.then(Commits(Stage::Count(source, Surplus::Recount(recounts))))
}

/// Returns to asynchronous replication. Only settings that Bloodraven made are undone.
fn disable(desired: &Desired<'_>, evidence: &Evidence, found: SemiSync) -> Result<Actions, Read> {
    if desired.group.status.semi_sync.is_none() {
        return Ok(Actions::NONE);
    }
    let mut actions = Actions::of(RecordChange::Disable);
    if found.source.is_some_and(|source| source.enabled && source.lossless) {
        // The spec may have changed back before the lock is taken, and another pass may have recorded a count.
        let alone = RecordChange::Lower {
            server: evidence.executed()?.0,
            count: 0,
            stall: None,
        };
        actions = actions
            .and(Locking::Plain)
            .and(alone)
            .and(Change::StopWaiting)
            .and(Action::Unlock)
            .and(Notice::CommitsDoNotWait);
    }
    let is_listed = durability::is_listed_acker(desired.group, desired.name());
    if is_listed && found.replica.is_some_and(|replica| replica.enabled) {
        actions = actions.and_locked(Change::Acknowledge(false));
    }
    Ok(actions.and_if(is_listed, RecordChange::Unlist(desired.name().clone())))
}

fn count_clients(
    desired: &Desired<'_>,
    evidence: &Evidence,
    source: SemiSyncSource,
    surplus: Surplus,
) -> Decision<Commits> {
    let count = |group: &Group| durability::accounted_ackers(group, desired.name()).len() as u64;
    let mut known = count(desired.group);
    if source.clients > known {
        // Another site may have been listed a moment ago.
        let Some(group) = evidence.confirmed()? else {
            return Actions::NONE.abandon();
        };
        known = count(group);
    }
    if let (true, Surplus::Recount(left)) = (source.clients > known, surplus) {
        return match left.checked_sub(1) {
            Some(left) => Actions::of(Action::Wait(RECOUNT_INTERVAL)).then(Commits(Stage::Recount(left))),
            None => Actions::of(RecordChange::SuspectUnlisted).then(Commits(Stage::Count(source, Surplus::Report))),
        };
    }
    let retired = if source.clients < known {
        retired_sites(desired)
    } else {
        Vec::new()
    };
    Actions::NONE.then(Commits(Stage::Exclude(Clients { source, known }, retired)))
}

/// The unreachable sites that an administrator has taken out of service by removing them, pausing them or changing their role.
/// Any other site stays in the status, since it resumes acknowledging as soon as it returns, whether or not a topology manager
/// is running.
fn retired_sites(desired: &Desired<'_>) -> Vec<SiteName> {
    let (group, primary) = (desired.group, desired.name());
    let mut sites = durability::possible_ackers(group, primary);
    sites.retain(|name| {
        group.site(name).is_none_or(|site| {
            is_unreachable(desired, name) && durability::ack_duty(group, primary, site) == AckDuty::Never
        })
    });
    sites
}

/// A replica does not acknowledge a transaction that it received before it began to acknowledge, or whose acknowledgement was
/// lost with a connection. The commit then waits until a later one is acknowledged, so an empty one is committed.
fn release(desired: &Desired<'_>, evidence: &Evidence, clients: Clients) -> Decision<Commits> {
    let (source, next) = (clients.source, Commits(Stage::Enforce(clients)));
    // If acknowledgements do not arrive at all, each attempt leaves one more waiting session. Without a floor the count then
    // falls, which ends them.
    let has_floor = durability::floor(desired.group) > 0;
    let max_backoff = if has_floor {
        FAILING_MAX_BACKOFF
    } else {
        RELEASE_INTERVAL
    };
    if source.waiting > 0
        && source.clients >= source.wait_for
        && let Some(gtid) = find_releasing_gtid(desired, evidence, source)?
        && evidence.may_restart(max_backoff)?
    {
        return match evidence.confirmed()? {
            Some(_) => Actions::of(Action::ReleaseCommits(gtid)).then(next),
            None => Actions::NONE.abandon(),
        };
    }
    Actions::NONE.then(next)
}

fn find_releasing_gtid(
    desired: &Desired<'_>,
    evidence: &Evidence,
    source: SemiSyncSource,
) -> Result<Option<GtidSet>, Read> {
    let commits = evidence.commits()?;
    if (commits.waiting.as_ref()).is_none_or(|commit| commit.cause != CommitWait::Acknowledgement) {
        return Ok(None);
    }
    let (server, _) = evidence.executed()?;
    // After a reset of the primary, a replica has the same GTIDs for other transactions.
    let is_comparable = |site: &SiteName| {
        !fitness::has_problem(
            &fitness::recorded_problems(desired.group, site),
            ProblemCode::SourceHistoryShrank,
        )
    };
    let members = members(desired, evidence, &GtidSet::new(), is_comparable)?
        .iter()
        .map(|member| &member.server);
    let connected = members.filter(|member| member.channels.iter().any(|channel| receives_from(channel, *server)));
    let received: Vec<GtidSet> = connected.map(|member| member.transactions()).collect();
    Ok(durability::releasing_gtid(source.wait_for, *server, commits, &received))
}

fn enforce(
    desired: &Desired<'_>,
    evidence: &Evidence,
    Clients { source, known }: Clients,
    now: Timestamp,
) -> Decision<Commits> {
    let (group, clients) = (desired.group, source.clients);
    let obstacle = if clients > known {
        Some(format!(
            "{clients} replicas acknowledge commits, but only {known} are known to the group; turn off rpl_semi_sync_replica_enabled on the others"
        ))
    } else if durability::has_outdated_sidecar(group, desired.name()) {
        Some(format!(
            "its sidecar has never responded, or is too old for a group without spec.durability; to upgrade it, run: {}",
            plugin!(group.key, "rollout")
        ))
    } else if source.enabled && source.lossless && !source.active {
        Some("the server has fallen back to asynchronous replication: writes are not protected until a replica has caught up".to_owned())
    } else {
        None
    };
    if let Some(obstacle) = obstacle {
        return withdraw(desired, evidence, 0, obstacle);
    }
    let (server, _) = *evidence.executed()?;
    let recorded = durability::recorded_count(group, server);
    if recorded > waits_for(source) {
        return withdraw(
            desired,
            evidence,
            waits_for(source),
            "its semi-sync settings were changed, and are being restored".to_owned(),
        );
    }
    match waiver_step(group, recorded, source, now) {
        // The waiver must be known to have been used before the count is raised, or it would last for its whole lifetime.
        Some(action) => Actions::of(action).abandon(),
        None => verify::begin(desired, source, recorded, now),
    }
}

/// Makes the record promise no more than `count`, because the server's settings or clients already contradict it.
fn withdraw(desired: &Desired<'_>, evidence: &Evidence, count: u32, problem: String) -> Decision<Commits> {
    if durability::in_force(desired.group).is_none() {
        return Actions::NONE.done(Some(problem));
    }
    // A fence or a restart turns semi-sync off too. The record then still holds, and a failover is about to need it.
    let server = evidence.server()?;
    if !server.serves_writes() {
        return Actions::NONE.abandon();
    }
    let is_overstated = durability::recorded_count(desired.group, server.server_uuid) > count;
    let change = RecordChange::Lower {
        server: server.server_uuid,
        count,
        stall: None,
    };
    Actions::NONE.and_if(is_overstated, change).done(Some(problem))
}

/// The next step in the life of a waiver: it is noticed, it is used, and it ends when the floor is met again.
fn waiver_step(group: &Group, recorded: u32, source: SemiSyncSource, now: Timestamp) -> Option<Action> {
    let (end, floor) = (group.status.semi_sync.as_ref()?.waiver_end, group.spec.min_wait_count());
    let set_end = |time| Some(RecordChange::WaiverEnd(time).into());
    match end {
        None if !durability::is_waived(group) => None,
        Some(_) if !durability::is_waived(group) => set_end(None),
        _ if recorded < floor => set_end(Some(now.whole_seconds())).filter(|_| end.is_none_or(|end| end > now)),
        None => set_end(Some(now.after(UNUSED_WAIVER_LIFETIME).whole_seconds())),
        Some(end) => (now >= end && source.clients >= floor.into()).then_some(Action::EndWaiver),
    }
}

/// The primary's problem while the record has this count and this many replicas are connected.
pub(super) fn describe_shortfall(group: &Group, recorded: u32, source: SemiSyncSource) -> Option<String> {
    let (floor, goal, clients) = (durability::floor(group), group.spec.wait_count()?, source.clients);
    if clients < floor.into() {
        let meanwhile = if waits_for(source) > 0 {
            "writes wait until there are more"
        } else {
            "until there are more, writes do not wait and are not protected"
        };
        Some(format!(
            "the number of acknowledging sites is {clients} and the floor of spec.semiSync is {floor}: {meanwhile}"
        ))
    } else if group.spec.has_one_site() {
        None
    } else if recorded == 0 {
        Some("the primary is alone: until a replica has caught up, its writes have no second copy, and no site replaces it automatically".to_owned())
    } else {
        (recorded < goal).then(|| {
            format!(
                "commits wait for only {}, and spec.semiSync.waitCount is {goal}",
                counted(recorded, "acknowledgement")
            )
        })
    }
}
