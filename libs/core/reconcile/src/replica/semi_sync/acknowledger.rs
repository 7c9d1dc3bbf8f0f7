//! Makes a replica acknowledge commits or stop doing so, according to its duty.
//!
//! A replica is listed when it can acknowledge, and no earlier: an emergency failover waits for every listed site, and a server
//! that is empty or has just been cloned cannot show what it has acknowledged.

use bloodraven_group::durability::{self, AckDuty, spare_ackers};
use bloodraven_group::fitness::{self};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::view::points_to;
use bloodraven_group::{primary, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::inspection::CommitWait;
use bloodraven_types::observation::{Channel, SemiSyncReplica};
use bloodraven_types::{ProblemCode, Timestamp};

use super::rules::{can_do_without, list, may_help_under_claim, missing_plugin_message, receives_from};
use crate::repair::reclone;
use crate::replica::changes::Change;
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, FAILING_MAX_BACKOFF, Read, STOPPED_MAX_BACKOFF};
use crate::replica::record::{Generation, RecordChange};
use crate::replica::step::{Action, Actions, Decision, Locking, Notice, Plan};

const NOT_CONNECTED: &str = "the site is not connected to the primary, so it cannot acknowledge commits";
/// A primary without the plugin never does, however often the receiver restarts.
const NOT_ASKED: &str = "semi-sync is enabled on the site, but the primary has not requested acknowledgements";
/// A receiver negotiates semi-sync when it connects.
const RESTART_RECEIVER: [Change; 2] = [Change::StopReceiver, Change::StartReceiver];

/// Reconciles a replica's semi-sync settings and its entry in the status.
#[derive(Clone, Debug, Default)]
pub struct Acknowledger(Stage);

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Start,
    BeforeAttaching,
    ListDetached,
    Duty(Option<SemiSyncReplica>),
    /// The role lock is held, and the setting has just been turned off.
    Retired,
    Idle,
    ExcludeIdle,
    /// The role lock is held. The other members are checked again, because this one may have acknowledged more until now.
    Exclude,
    Listed(SemiSyncReplica),
    Enable {
        was_enabled: bool,
    },
    /// Under a tool's claim, with the channel as it was before the role lock.
    Reconnect(Box<Channel>),
}

impl Acknowledger {
    /// Only lists a server without a channel whose own configuration would make it acknowledge as soon as it gets one.
    pub const BEFORE_ATTACHING: Self = Self(Stage::BeforeAttaching);
}

impl Plan for Acknowledger {
    type Output = Option<String>;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, _: Timestamp) -> Decision<Self> {
        let (group, site) = (desired.group, desired.name());
        match &self.0 {
            Stage::Start if claim::holder(group) == Claim::Free => stop_waiting(desired, evidence),
            Stage::Start => enlist_under_claim(desired, evidence),
            Stage::BeforeAttaching if would_acknowledge_unlisted(desired, evidence)? => {
                Actions::of(Action::ReturnSession).then(Self(Stage::ListDetached))
            }
            Stage::BeforeAttaching => Actions::NONE.done(None),
            Stage::ListDetached => list(desired, evidence, true)?.done(None),
            Stage::Duty(replica) => match (desired.duty(), *replica) {
                (AckDuty::Acknowledge, None) => Actions::NONE.done(Some(missing_plugin_message("semisync_replica"))),
                (AckDuty::Acknowledge, Some(replica)) => enlist(desired, evidence, replica),
                (AckDuty::StandBy | AckDuty::Never, replica) => retire(desired, evidence, replica),
            },
            // An administrator may have stopped the receiver.
            Stage::Retired if evidence.server()?.is_receiving() => Actions::NONE.and_all(RESTART_RECEIVER).done(None),
            Stage::Retired => Actions::NONE.done(None),
            // A server without data may have replaced one that acknowledged, so other sites must have everything first.
            Stage::Idle if may_exclude(desired, evidence)? => {
                Actions::of(Locking::Plain).then(Self(Stage::ExcludeIdle))
            }
            Stage::ExcludeIdle
                if evidence.semi_sync()?.replica.is_some_and(|replica| !replica.enabled)
                    && may_exclude(desired, evidence)? =>
            {
                Actions::of(RecordChange::ExcludeVerified(site.clone(), Generation::of(group)))
                    .done(Some(NOT_CONNECTED.to_owned()))
            }
            Stage::Idle | Stage::ExcludeIdle => Actions::NONE.done(Some(NOT_CONNECTED.to_owned())),
            Stage::Exclude
                if evidence
                    .semi_sync()?
                    .replica
                    .is_none_or(|replica| !replica.enabled && !replica.active)
                    && may_exclude(desired, evidence)? =>
            {
                Actions::of(RecordChange::Exclude(site.clone(), Generation::of(group))).done(None)
            }
            Stage::Exclude => Actions::NONE.abandon(),
            Stage::Listed(replica) => check_listed(desired, evidence, *replica),
            // A site is excluded under its role lock too, so it cannot be both excluded and acknowledging.
            Stage::Enable { .. } | Stage::Reconnect(_)
                if !durability::is_listed_acker(evidence.group(desired), site) =>
            {
                Actions::NONE.abandon()
            }
            Stage::Enable { was_enabled } => enable(desired, evidence, *was_enabled),
            Stage::Reconnect(channel) => reconnect(desired, evidence, channel),
        }
    }
}

fn would_acknowledge_unlisted(desired: &Desired<'_>, evidence: &Evidence) -> Result<bool, Read> {
    let (group, site) = (desired.group, desired.name());
    Ok(
        fitness::status_of(group, site).is_none_or(|status| status.source_host.is_none())
            && durability::is_acker(&group.spec, desired.site)
            && !durability::is_listed_acker(group, site)
            && !fitness::is_paused(group, site)
            && evidence.semi_sync()?.replica.is_some_and(|replica| replica.enabled),
    )
}

/// Disables the source side on a former primary. Before its fence, that would report its commits to clients as durable while
/// another site accepts writes.
fn stop_waiting(desired: &Desired<'_>, evidence: &Evidence) -> Decision<Acknowledger> {
    let (found, mut actions) = (evidence.semi_sync()?, Actions::NONE);
    if durability::manages_semi_sync(desired.group) && found.source.is_some_and(|source| source.enabled) {
        if !evidence.server()?.is_fenced() {
            let problem = "the site is still writable; its commits wait for acknowledgements until it is fenced";
            return actions.done(Some(problem.to_owned()));
        }
        actions = actions.and_locked(Change::StopWaiting);
    }
    let entry = durability::member_server(desired.group, desired.name()).filter(|entry| entry.start_time.is_some());
    if entry.is_some() && found.server.is_some() && entry != found.server {
        // A failover would find this out itself. The primary's pass and the forecast learn it from the status.
        return actions
            .and(RecordChange::ForgetStart(desired.name().clone()))
            .done(None);
    }
    actions.then(Acknowledger(Stage::Duty(found.replica)))
}

/// Stops a replica's acknowledgements, and on a later pass removes it from the status.
fn retire(desired: &Desired<'_>, evidence: &Evidence, replica: Option<SemiSyncReplica>) -> Decision<Acknowledger> {
    let (group, site) = (desired.group, desired.name());
    if !durability::is_listed_acker(group, site) && !durability::is_acker(&group.spec, desired.site) {
        Actions::NONE.done(None)
    } else if let Some(replica) = replica.filter(|replica| replica.enabled || replica.active) {
        let keeps_acknowledging = match desired.duty() {
            AckDuty::StandBy => !can_do_without(desired, evidence, site, replica.active)?,
            AckDuty::Acknowledge | AckDuty::Never => awaits_lower_count(desired),
        };
        if keeps_acknowledging {
            return list(desired, evidence, true)?.done(None);
        }
        Actions::of(Locking::Plain)
            .and(Change::Acknowledge(false))
            .then(Acknowledger(Stage::Retired))
    } else if group.spec.wait_count().is_none() {
        Actions::of(RecordChange::Unlist(site.clone())).done(None)
    } else if may_exclude(desired, evidence)? {
        Actions::of(Locking::Plain).then(Acknowledger(Stage::Exclude))
    } else {
        Actions::NONE.done(None)
    }
}

/// Whether commits would wait for a site that is leaving, until the primary's pass has lowered the count.
fn awaits_lower_count(desired: &Desired<'_>) -> bool {
    let (group, primary) = (desired.group, &desired.source.name);
    let remaining = durability::available_members(group, primary)
        .count()
        .max(durability::floor(group) as usize);
    durability::is_listed_acker(group, desired.name())
        && durability::observed_quorum(group, primary).is_some_and(|quorum| quorum.wait_count as usize > remaining)
}

fn may_exclude(desired: &Desired<'_>, evidence: &Evidence) -> Result<bool, Read> {
    Ok(
        durability::possible_ackers(desired.group, &desired.source.name).contains(desired.name())
            && can_do_without(desired, evidence, desired.name(), false)?,
    )
}

/// Makes a replica acknowledge or, while it cannot, takes it out of the status.
fn enlist(desired: &Desired<'_>, evidence: &Evidence, replica: SemiSyncReplica) -> Decision<Acknowledger> {
    let has_restarted =
        durability::member_server(desired.group, desired.name()).is_some_and(|entry| entry.start_time.is_none());
    if has_restarted && !replica.enabled && !replica.active && may_exclude(desired, evidence)? {
        // As a new member it counts at once. With its old entry, a failover would wait until it has caught up.
        Actions::of(Locking::Plain).then(Acknowledger(Stage::Exclude))
    } else if !is_idle(desired, evidence, replica)? {
        list(desired, evidence, replica.enabled)?.then(Acknowledger(Stage::Listed(replica)))
    } else if replica.enabled {
        Actions::NONE
            .and_locked(Change::Acknowledge(false))
            .then(Acknowledger(Stage::Idle))
    } else {
        Actions::NONE.then(Acknowledger(Stage::Idle))
    }
}

/// Whether the replica neither acknowledges nor has to be prepared for it.
fn is_idle(desired: &Desired<'_>, evidence: &Evidence, replica: SemiSyncReplica) -> Result<bool, Read> {
    let (group, site) = (desired.group, desired.name());
    if durability::is_being_cloned(group, site) {
        // A server whose own configuration enables acknowledgements resumes them when the clone restarts it.
        return Ok(!replica.enabled || !durability::is_unverified(group, site));
    }
    if replica.enabled || replica.active {
        return Ok(false);
    }
    let server = evidence.server()?;
    if server.channels.is_empty() || durability::is_listed_acker(group, site) {
        return Ok(server.channels.is_empty());
    }
    // This also shows that the primary is alive. Otherwise the restarted receiver would never reach it.
    let source = evidence.source_semi_sync.ok_or(Read::SourceSemiSync)?;
    let is_needed = source.is_none_or(|source| source.clients < group.spec.semi_sync.wait_count.into())
        || fitness::has_problem(
            &fitness::recorded_problems(group, &desired.source.name),
            ProblemCode::CommitsBlocked,
        );
    Ok(!is_needed && !server.is_receiving())
}

fn check_listed(desired: &Desired<'_>, evidence: &Evidence, replica: SemiSyncReplica) -> Decision<Acknowledger> {
    if replica.enabled && replica.active {
        return Actions::NONE.done(None);
    }
    let server = evidence.server()?;
    if !server.is_receiving() && (replica.enabled || !fitness::is_fit(desired.group, desired.name(), SiteJob::Replica))
    {
        return Actions::NONE.done(Some(NOT_CONNECTED.to_owned()));
    }
    // The first restart is not delayed, but it starts the backoff.
    if !evidence.may_restart(FAILING_MAX_BACKOFF)? && replica.enabled {
        return Actions::NONE.done(Some(NOT_ASKED.to_owned()));
    }
    Actions::of(Locking::Plain).then(Acknowledger(Stage::Enable {
        was_enabled: replica.enabled,
    }))
}

fn enable(desired: &Desired<'_>, evidence: &Evidence, was_enabled: bool) -> Decision<Acknowledger> {
    // The promoter may have attached the replica meanwhile, and commits would wait for a restart.
    if evidence
        .semi_sync()?
        .replica
        .is_some_and(|replica| replica.enabled && replica.active)
    {
        return Actions::NONE.done(None);
    }
    // A replaced primary stays writable until its lease expires, and only the missing acknowledgements keep it from confirming
    // commits. So a replica that still points to it must be repointed first.
    let channels = &evidence.server()?.channels;
    let primary = fitness::status_of(desired.group, &desired.source.name).and_then(|status| status.server_uuid);
    let leads_to_primary = |channel: &Channel| {
        points_to(channel, desired.source) || primary.is_some_and(|primary| receives_from(channel, primary))
    };
    if !channels.iter().all(leads_to_primary) {
        return Actions::NONE.done(Some(NOT_CONNECTED.to_owned()));
    }
    // A former primary has no channel. The server's error would advise attaching it, although it may have diverged.
    Actions::of(Change::Acknowledge(true))
        .and_all(RESTART_RECEIVER.into_iter().filter(|_| !channels.is_empty()))
        .and_if(!was_enabled, Notice::Acknowledging)
        .done(was_enabled.then(|| NOT_ASKED.to_owned()))
}

fn enlist_under_claim(desired: &Desired<'_>, evidence: &Evidence) -> Decision<Acknowledger> {
    let (group, found) = (desired.group, evidence.semi_sync()?);
    if !may_help_under_claim(desired) {
        return Actions::NONE.abandon();
    }
    let Some(replica) = found.replica.filter(|_| desired.duty() == AckDuty::Acknowledge) else {
        return Actions::NONE.done(None);
    };
    let Some(channel) = evidence.server()?.only_channel() else {
        return Actions::NONE.done(None);
    };
    let server = fitness::status_of(group, &desired.source.name).and_then(|status| status.server_uuid);
    if server.is_some_and(|server| receives_from(channel, server)) {
        return list(desired, evidence, replica.enabled)?.then(Acknowledger(Stage::Listed(replica)));
    }
    let is_due = is_left_by_controller(desired, evidence, channel)?
        && lacks_acknowledgements(evidence)?
        // A restore may have taken the claim from an emergency failover, and relies on the receivers that it has stopped.
        && !restore::is_replacing_data(group)
        && primary::current(group) == Some(&desired.source.name)
        && reclone::replication_obstacle(group, desired.name()).is_none()
        && evidence.reason_to_skip(desired)?.is_none()
        && evidence.comparison(&GtidSet::new())?.is_none()
        && evidence.may_restart(STOPPED_MAX_BACKOFF)?;
    if !is_due {
        return Actions::NONE.done(None);
    }
    list(desired, evidence, replica.enabled)?
        .and(Locking::Plain)
        .then(Acknowledger(Stage::Reconnect(Box::new(channel.clone()))))
}

/// Whether the replica is a spare of an abandoned planned failover, or has its receiver stopped by an interrupted step.
/// Controllers leave the applier running, so the claim's owner can rely on `STOP REPLICA`.
fn is_left_by_controller(desired: &Desired<'_>, evidence: &Evidence, channel: &Channel) -> Result<bool, Read> {
    if !channel.sql_running {
        Ok(false)
    } else if points_to(channel, desired.source) {
        Ok(!evidence.is_connecting()? && !channel.io_running)
    } else {
        Ok(spare_ackers::abandoned_targets(desired.group).any(|target| points_to(channel, target)))
    }
}

/// The status also reports blocked commits for a full disk, and for a moment after they have resumed.
fn lacks_acknowledgements(evidence: &Evidence) -> Result<bool, Read> {
    let commits = evidence.source_commits.as_ref().ok_or(Read::SourceCommits)?;
    // The primary still counts a replica whose connection broke without notice.
    Ok(
        (commits.waiting.as_ref()).is_some_and(|commit| commit.cause == CommitWait::Acknowledgement)
            || (commits.semi_sync).is_some_and(|source| source.enabled && source.clients < source.wait_for),
    )
}

/// Changes only the receiver, which keeps the relay log and works under a backup lock.
fn reconnect(desired: &Desired<'_>, evidence: &Evidence, before: &Channel) -> Decision<Acknowledger> {
    let is_unchanged = |now: &Channel| {
        now.sql_running && now.source_host == before.source_host && now.source_port == before.source_port
    };
    if fitness::is_paused(evidence.group(desired), desired.name())
        || !evidence.server()?.channels.iter().any(is_unchanged)
    {
        return Actions::NONE.abandon();
    }
    let actions = Actions::of(Notice::Converging).and(Change::Acknowledge(true));
    if points_to(before, desired.source) {
        actions.and(Change::StartReceiver).done(None)
    } else {
        actions
            .and_all([Change::StopReceiver, Change::RepointReceiver(desired.source.into())])
            .done(None)
    }
}
