//! Restarts a replica's threads or changes its source under the role lock, with the smallest change that works.
//!
//! Under `SemiSync`, a relay log may hold the only copy of acknowledged transactions outside the primary. MySQL keeps it
//! across `CHANGE REPLICATION SOURCE TO` only while a thread runs, so the applier is left running and only the receiver
//! is changed. That also works under a backup lock, and with a partly received transaction.
//!
//! The replica is compared with the primary again after each stop, which closes the race with its old source.

use std::time::Duration;

use bloodraven_group::durability;
use bloodraven_group::view::{ServerView, points_to};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::ConvergenceReason;
use bloodraven_types::observation::Channel;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, SiteSpec, Timestamp};

use crate::repair::evidence::{DiscardReason, RelayLog, is_relay_log_unreadable, may_discard_relay_log};
use crate::repair::receiver::ReceiverFault;
use crate::repair::rejoin;
use crate::replica::changes::{self, Change};
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, Read};
use crate::replica::record::RecordChange;
use crate::replica::result::ConvergenceResult;
use crate::replica::step::{Action, Actions, Decision, Notice, Plan};

/// How long a restarted applier gets to fail again.
const APPLIER_START_PERIOD: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub(super) struct Repoint {
    stage: Stage,
    /// The part of the replica's divergence that does not prevent repointing it.
    harmless: GtidSet,
    /// A problem that repointing may not solve, such as the error of a replica that already points to the primary.
    problem: Option<ConvergenceResult>,
}

/// The later stages have the channel as it was before any change.
#[derive(Clone, Debug)]
enum Stage {
    /// With the number of threads that ran when the replica was compared.
    Locked(usize),
    ReceiverStopped(Box<Channel>),
    /// With the transactions that were only in the relay log.
    ApplierStarted(Box<Channel>, GtidSet),
    ThreadsStopped(Box<Channel>),
}

/// The inputs of a stage.
struct Attempt<'a> {
    plan: &'a Repoint,
    desired: &'a Desired<'a>,
    evidence: &'a Evidence,
    group: &'a Group,
    now: Timestamp,
}

impl Repoint {
    pub(super) const fn new(running_threads: usize, harmless: GtidSet) -> Self {
        Self {
            stage: Stage::Locked(running_threads),
            harmless,
            problem: None,
        }
    }

    pub(super) fn despite(mut self, problem: ConvergenceResult) -> Self {
        self.problem = Some(problem);
        self
    }

    fn at(&self, stage: Stage) -> Self {
        Self { stage, ..self.clone() }
    }

    fn problem_or(&self, result: ConvergenceResult) -> ConvergenceResult {
        self.problem.clone().unwrap_or(result)
    }

    /// Errant transactions stay in the status, whatever becomes of the attempt.
    fn divergence_or(&self, result: ConvergenceResult) -> ConvergenceResult {
        self.problem
            .clone()
            .filter(|problem| problem.divergent.is_some())
            .unwrap_or(result)
    }
}

impl Plan for Repoint {
    type Output = ConvergenceResult;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, now: Timestamp) -> Decision<Self> {
        let attempt = Attempt {
            plan: self,
            desired,
            evidence,
            group: evidence.group(desired),
            now,
        };
        match &self.stage {
            Stage::Locked(running_threads) => attempt.begin(*running_threads),
            Stage::ReceiverStopped(channel) => attempt.choose_change(channel),
            Stage::ApplierStarted(channel, unapplied) if evidence.server()?.is_applying() => {
                attempt.reconfigure(channel, unapplied)
            }
            Stage::ApplierStarted(channel, unapplied) if points_to(channel, desired.source) => {
                attempt.try_discarding(channel, unapplied, &DiscardReason::Reconfiguration)
            }
            Stage::ApplierStarted(channel, unapplied) => {
                attempt.try_discarding(channel, unapplied, &DiscardReason::CannotChangeSource)
            }
            Stage::ThreadsStopped(channel) => attempt.recreate_channel(channel),
        }
    }
}

impl Attempt<'_> {
    fn begin(&self, running_threads: usize) -> Decision<Repoint> {
        let Self {
            plan,
            desired,
            evidence,
            group,
            ..
        } = *self;
        let server = evidence.server()?;
        // Since the comparison, another controller has attached the replica or its receiver has connected. Repointing it now
        // would repeat a handshake that commits may be waiting for.
        if count_running_threads(server, desired.source) > running_threads {
            return Actions::NONE.done(ConvergenceResult::starting());
        }
        if let Some(detail) = evidence.reason_to_skip(desired)? {
            let skipped = ConvergenceResult::blocked(ConvergenceReason::SourceMismatch, detail);
            return Actions::NONE.done(plan.divergence_or(skipped));
        }
        if is_receiver_paused(desired, evidence)? {
            // Only the applier can free the space that the receiver needs.
            let actions = Actions::NONE.and_if(!server.is_applying(), Change::StartApplier);
            return actions.done(plan.problem_or(ConvergenceResult::paused()));
        }
        let Some(channel) = server.channels.first() else {
            return match self.find_obstacle()? {
                Some(blocked) => Actions::NONE.done(blocked),
                None => attach(desired, group).done(plan.divergence_or(ConvergenceResult::starting())),
            };
        };
        let actions = Actions::of(Notice::Converging).and(Action::CountRestart);
        let is_only_applier_stopped = points_to(channel, desired.source) && channel.io_running && !channel.sql_running;
        if is_only_applier_stopped && !is_relay_log_unreadable(channel) && plan.harmless.is_empty() {
            // The receiver may be acknowledging commits.
            return self.resume(actions);
        }
        actions
            .and(Change::StopReceiver)
            .then(plan.at(Stage::ReceiverStopped(Box::new(channel.clone()))))
    }

    fn find_obstacle(&self) -> Result<Option<ConvergenceResult>, Read> {
        let blocked = self
            .evidence
            .comparison(&self.plan.harmless)?
            .filter(|result| result.is_blocked());
        Ok(blocked.map(|blocked| self.plan.divergence_or(blocked.clone())))
    }

    fn choose_change(&self, channel: &Channel) -> Decision<Repoint> {
        if let Some(blocked) = self.find_obstacle()? {
            return Actions::NONE
                .and_if(channel.io_running, Change::StartReceiver)
                .done(blocked);
        }
        let unapplied = self.evidence.server()?.unapplied();
        let divergent = unapplied.intersect(&self.plan.harmless);
        if !divergent.is_empty() {
            self.try_discarding(channel, &unapplied, &DiscardReason::Divergent(divergent))
        } else if is_relay_log_unreadable(channel) {
            self.try_discarding(channel, &unapplied, &DiscardReason::Unreadable)
        } else if points_to(channel, self.desired.source) && ReceiverFault::of(channel) != ReceiverFault::Settings {
            self.restart_receiver(channel)
        } else if channel.sql_running {
            self.reconfigure(channel, &unapplied)
        } else {
            let next = self
                .plan
                .at(Stage::ApplierStarted(Box::new(channel.clone()), unapplied));
            Actions::of(Change::StartApplier)
                .and(Action::Wait(APPLIER_START_PERIOD))
                .then(next)
        }
    }

    /// Changes the receiver's settings while the applier runs. Auto-positioning cannot be turned on in that way.
    fn reconfigure(&self, channel: &Channel, unapplied: &GtidSet) -> Decision<Repoint> {
        if self.evidence.settings()?.iter().any(|channel| !channel.auto_position) {
            return self.try_discarding(channel, unapplied, &DiscardReason::Reconfiguration);
        }
        self.connect(channel, Change::RepointReceiver(self.desired.source.into()).into())
    }

    /// The only way to [`Stage::ThreadsStopped`], and so to the deletion of a relay log.
    fn try_discarding(&self, channel: &Channel, unapplied: &GtidSet, reason: &DiscardReason) -> Decision<Repoint> {
        let log = RelayLog {
            site: self.desired.name(),
            primary: &self.desired.source.name,
            unapplied,
        };
        let is_proven_by = |witnesses: &_| may_discard_relay_log(self.group, log, reason, witnesses);
        if is_proven_by(&[].into()) || is_proven_by(self.evidence.witnesses.as_ref().ok_or(Read::Witnesses)?) {
            // Dropping a partial transaction connects the receiver to the primary. It must not acknowledge commits into a
            // relay log that is about to be deleted.
            Actions::NONE
                .and_if(self.group.spec.wait_count().is_some(), Change::Acknowledge(false))
                .and_if(
                    !unapplied.is_empty() && durability::member_server(self.group, log.site).is_some(),
                    RecordChange::ForgetStart(log.site.clone()),
                )
                .and(Action::DropPartialTransaction)
                .and(Change::StopThreads)
                .then(self.plan.at(Stage::ThreadsStopped(Box::new(channel.clone()))))
        } else if points_to(channel, self.desired.source) {
            self.restart_receiver(channel)
        } else {
            Actions::NONE.done(self.plan.divergence_or(waiting_for_relay_log(channel, unapplied)))
        }
    }

    /// Deletes the relay log and fetches its transactions from the primary again.
    fn recreate_channel(&self, channel: &Channel) -> Decision<Repoint> {
        if let Some(blocked) = self.find_obstacle()? {
            // No other site may have the relay log's transactions.
            return Actions::of(Change::StartApplier).done(blocked);
        }
        let unapplied = self.evidence.server()?.unapplied();
        let actions = Actions::NONE
            .and_if(!unapplied.is_empty(), Notice::DiscardingRelayLog(unapplied.clone()))
            .and(Change::SetSource(self.desired.source.into(), unapplied));
        self.resume(actions.and_all(self.restore_delay(channel)))
    }

    /// Starts the receiver with its current settings. Commits that wait for its acknowledgement can fill the primary's
    /// `max_connections`, and then they keep it out forever unless the limit is raised.
    fn restart_receiver(&self, channel: &Channel) -> Decision<Repoint> {
        let is_kept_out = ReceiverFault::of(channel) == ReceiverFault::SourceFull
            && durability::is_listed_acker(self.group, self.desired.name())
            && self.evidence.is_source_starved.ok_or(Read::IsSourceStarved)?;
        let start = if is_kept_out {
            Action::StartReceiverOnFullSource
        } else {
            Change::StartReceiver.into()
        };
        self.connect(channel, start)
    }

    fn connect(&self, channel: &Channel, start: Action) -> Decision<Repoint> {
        let actions = Actions::NONE.and_all(changes::acknowledge_if_listed(self.group, self.desired.name()));
        self.resume(actions.and(start).and_all(self.restore_delay(channel)))
    }

    /// An emergency failover may have suspended the delay.
    fn restore_delay(&self, channel: &Channel) -> Option<Change> {
        let delay = rejoin::suspended_delay(self.group, self.desired.name(), self.now);
        delay.filter(|_| channel.delay_seconds == 0).map(Change::SetDelay)
    }

    fn resume(&self, actions: Actions) -> Decision<Repoint> {
        let actions = actions.and_all(changes::resume(self.group, self.desired.name(), None));
        actions.done(self.plan.problem_or(ConvergenceResult::starting()))
    }
}

/// Makes a locked server without a channel a replica. The primary has all of its transactions.
pub(super) fn attach(desired: &Desired<'_>, group: &Group) -> Actions {
    // A former primary may have kept the setting from its time as a replica.
    let is_excluded = (group.status.semi_sync.as_ref()).is_some_and(|status| status.excluded.contains(desired.name()));
    Actions::of(Notice::Converging)
        .and(Action::CountRestart)
        .and_if(is_excluded, Change::Acknowledge(false))
        .and_all(changes::resume(group, desired.name(), Some(desired.source)))
        .and_all([Action::Unlock, Action::DrainApplications])
}

/// How many of the receiver and the applier run on a channel that points to the primary.
pub(super) fn count_running_threads(replica: &ServerView, primary: &SiteSpec) -> usize {
    let channel = replica.channels.first().filter(|channel| points_to(channel, primary));
    channel.map_or(0, |channel| {
        usize::from(channel.io_running) + usize::from(channel.sql_running)
    })
}

/// Whether the sidecar has stopped a receiver that points to the primary, because relay logs fill the replica's volume.
pub(super) fn is_receiver_paused(desired: &Desired<'_>, evidence: &Evidence) -> Result<bool, Read> {
    let is_stopped = |channel: &Channel| !channel.io_running && points_to(channel, desired.source);
    Ok(evidence.server()?.channels.iter().any(is_stopped)
        && evidence.is_receiver_paused.ok_or(Read::IsReceiverPaused)?)
}

fn waiting_for_relay_log(channel: &Channel, unapplied: &GtidSet) -> ConvergenceResult {
    let fix = channel
        .sql_error
        .as_ref()
        .map(|error| format!("; fix the applier's error: {error}"));
    let detail = format!(
        "repointing the replica would delete {} from its relay log, so it waits until it or another replica has applied them{}",
        counted(unapplied.count(), "transaction"),
        fix.unwrap_or_default()
    );
    ConvergenceResult::pending(ConvergenceReason::SourceMismatch, detail)
}
