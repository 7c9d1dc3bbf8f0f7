//! The commands of one group to one controller. The newest command runs; older ones stop at their next cancellation
//! check.
//!
//! This is the first guarantee that a refused command sends no statement: a command that the record has superseded is
//! never started.

use std::collections::{BTreeSet, VecDeque};

use bloodraven_types::{Command, Fact, RunId, RunRef};

use crate::common::step_context::{CancelFlag, ReceivedCommand};

/// How many superseded runs are remembered. Their messages are redelivered for a minute at most.
const MAX_PAST_RUNS: usize = 16;

/// What to do with a command that has just arrived.
#[derive(Debug)]
pub enum Decision {
    /// Execute the command.
    Start(Box<ReceivedCommand<Command>>, CancelFlag),
    /// The command is already running; this message is a duplicate.
    Duplicate,
    /// The command already ran; report this result again. Running it again could produce a different result while the
    /// first is still on its way to the record.
    Completed(Box<Fact>),
    /// The record has moved on.
    Stale,
}

/// The state of one group's command slot.
#[derive(Debug, Default)]
pub struct CommandSlot {
    /// The latest revision of the latest run seen in a command or a record.
    latest: Option<RunRef>,
    /// Whether that run has ended, according to its record.
    is_over: bool,
    /// Runs that a later run has superseded. Their messages are redeliveries and must not affect the latest run.
    past: VecDeque<RunId>,
    /// Runs whose record was seen before any of their commands, so that this process receives those commands
    /// first-hand.
    watched: BTreeSet<RunId>,
    /// The last command accepted. A duplicate of it is not first-hand, because this process may already have acted on
    /// it.
    taken: Option<(RunRef, &'static str)>,
    /// The result of the last command that changes a role.
    result: Option<(RunRef, &'static str, Fact)>,
    /// The running command.
    current: Option<(RunRef, &'static str, CancelFlag)>,
}

impl CommandSlot {
    /// Handles an announced record, and cancels the running command if the record supersedes it.
    pub fn handle_record(&mut self, about: &RunRef, is_live: bool) {
        // Ignore an ended run that is not the latest: it has no command here. Its final record may be redelivered after
        // the next run has started, even to a process that has never seen it.
        let of_another = self.latest.as_ref().is_some_and(|latest| !is_same_run(latest, about));
        if self.past.contains(&about.run_id) || (of_another && !is_live) {
            self.watched.remove(&about.run_id);
            return;
        }
        if is_live {
            self.watched.insert(about.run_id);
        } else {
            self.watched.remove(&about.run_id);
        }
        self.advance(about);
        self.is_over = !is_live;
        if !is_live {
            self.stop();
        }
    }

    /// Decides what to do with a command. `repeated` means that an earlier process may have received it, because it is
    /// a resend or a redelivery.
    pub fn handle_command(&mut self, about: &RunRef, command: Command, repeated: bool) -> Decision {
        let is_superseded = self
            .latest
            .as_ref()
            .is_some_and(|latest| is_same_run(latest, about) && about.revision < latest.revision);
        if is_superseded || self.past.contains(&about.run_id) || self.is_from_earlier_run(about) {
            return Decision::Stale;
        }
        let name = command.name();
        if self
            .current
            .as_ref()
            .is_some_and(|(current, held, _)| current == about && *held == name)
        {
            return Decision::Duplicate;
        }
        if let Some((_, _, fact)) = self
            .result
            .as_ref()
            .filter(|(of, result, _)| of == about && *result == name)
        {
            return Decision::Completed(Box::new(fact.clone()));
        }
        self.advance(about);
        self.stop();
        let cancel = CancelFlag::default();
        self.current = Some((about.clone(), name, cancel.clone()));
        let taken_before = self.taken.replace((about.clone(), name)) == Some((about.clone(), name));
        let first_hand = !repeated && !taken_before && self.watched.contains(&about.run_id);
        let given = ReceivedCommand {
            about: about.clone(),
            command,
            first_hand,
        };
        Decision::Start(Box::new(given), cancel)
    }

    /// Records a finished command and its result, which is `None` if it was refused. Only the results of role changes
    /// are kept; a duplicate of any other command runs again.
    pub fn record_result(&mut self, about: &RunRef, name: &'static str, fact: Option<Fact>) {
        if self
            .current
            .as_ref()
            .is_some_and(|(current, held, _)| current == about && *held == name)
        {
            self.current = None;
        }
        if let Some(fact) = fact.filter(is_role_change_result) {
            self.result = Some((about.clone(), name, fact));
        }
    }

    /// Cancels the running command for shutdown. It stops at its next cancellation check, and may report why.
    pub fn close(&mut self) {
        if let Some((_, _, cancel)) = self.current.take() {
            cancel.set_for_shutdown();
        }
    }

    /// Cancels the running command, which stops at its next cancellation check.
    fn stop(&mut self) {
        if let Some((_, _, cancel)) = self.current.take() {
            cancel.set();
        }
    }

    /// Whether a command belongs to a run before the live one. Runs are sequential, so such a command is late, even if
    /// this process has never seen its run. Each acquisition of the claim starts an epoch; within an epoch, run ids
    /// sort by creation time.
    fn is_from_earlier_run(&self, about: &RunRef) -> bool {
        let latest = self
            .latest
            .as_ref()
            .filter(|latest| !self.is_over && latest.uid == about.uid);
        latest.is_some_and(|latest| {
            (about.epoch, about.run_id) < (latest.epoch, latest.run_id) && !is_same_run(latest, about)
        })
    }

    /// Remembers a run that a later run has superseded.
    fn remember_past_run(&mut self, before: &RunRef, now: &RunRef) {
        if before.run_id >= now.run_id {
            return;
        }
        self.past.push_back(before.run_id);
        if self.past.len() > MAX_PAST_RUNS {
            self.past.pop_front();
        }
    }

    fn advance(&mut self, about: &RunRef) {
        let newer = self
            .latest
            .as_ref()
            .is_none_or(|latest| !is_same_run(latest, about) || about.revision > latest.revision);
        if newer && let Some(before) = self.latest.replace(about.clone()) {
            self.is_over &= is_same_run(&before, about);
            self.remember_past_run(&before, about);
        }
        let is_superseded = self
            .current
            .as_ref()
            .is_some_and(|(current, _, _)| !is_same_run(current, about) || current.revision < about.revision);
        if is_superseded {
            self.stop();
        }
    }
}

/// Whether a fact reports the result of statements that change a role.
const fn is_role_change_result(fact: &Fact) -> bool {
    match fact {
        Fact::Fenced(_)
        | Fact::FenceFailed(_)
        | Fact::Promoted(_)
        | Fact::PromotionFailed(_)
        | Fact::TargetRestored(_)
        | Fact::Unfenced(_)
        | Fact::UnfenceFailed(_)
        | Fact::CacheTakenOver(_)
        | Fact::CacheFailed(_)
        | Fact::CandidatePromoted(_) => true,
        Fact::Requested(_)
        | Fact::Cancelled(_)
        | Fact::Granted(_)
        | Fact::Waiting(_)
        | Fact::Refused(_)
        | Fact::Drained(_)
        | Fact::DrainFailed(_)
        | Fact::CaughtUp(_)
        | Fact::Lagging(_)
        | Fact::CatchUpFailed(_)
        | Fact::CacheOffset(_)
        | Fact::CacheSynced(_)
        | Fact::Published(_)
        | Fact::PrimaryLost(_)
        | Fact::PrimaryBack(_)
        | Fact::LeaseRevoked(_)
        | Fact::WriterStopped(_)
        | Fact::EmergencyWaiting(_)
        | Fact::Surveyed(_)
        | Fact::RelayDrained(_)
        | Fact::RelayNotDrained(_)
        | Fact::CandidateNotPromoted(_)
        | Fact::EmergencyPublished(_) => false,
    }
}

fn is_same_run(a: &RunRef, b: &RunRef) -> bool {
    a.run_id == b.run_id && a.uid == b.uid
}
