//! The loop in which a controller executes one group's commands and reports their results. The newest command runs;
//! older ones stop at their next cancellation check.
//!
//! ```text
//! record ──► CommandSlot            command ──► CommandSlot ──► CommandHandler::execute ──► fact ──► bus ──► acknowledgement
//! ```

use std::future::Future;
use std::time::Duration;

use bloodraven_ports::{Bus, Clock};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::{Command, EmergencyFailover, Fact, GroupKey, PlannedFailover, RunRef};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, Stream, StreamExt, unfold};
use futures::{FutureExt, select_biased};
use tracing::Instrument as _;

use super::command_slot::{CommandSlot, Decision};
use super::mailboxes::Mailbox;
use super::step_context::{CancelFlag, ReceivedCommand, Refused};
use super::time::timeout;

/// A group's loop exits after this long without a message. The next message starts a new loop.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The command handlers of a controller.
pub trait CommandHandler: Send + Sync + 'static {
    /// The names of the commands that this controller executes.
    const COMMANDS: &'static [&'static str];

    /// Whether an emergency failover needs the connections that [`Self::warm_connections`] opens.
    const WARMS_FOR_EMERGENCIES: bool = false;

    /// Executes a command. Once cancelled, it stops at its next cancellation check.
    fn execute(
        &self,
        given: ReceivedCommand<Command>,
        cancel: CancelFlag,
    ) -> impl Future<Output = Result<Fact, Refused>> + Send;

    /// Follow-up work after the fact was reported. Does not delay other commands.
    fn follow_up(&self, _about: &RunRef, _fact: &Fact) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Opens the connections that a live run's commands will need, so that no handshake adds to the write outage.
    fn warm_connections(&self, group: &GroupKey) -> impl Future<Output = ()> + Send;
}

/// The acknowledgement of a message. A message that is not acknowledged is redelivered.
pub trait Receipt: Send + 'static {
    /// Acknowledges the message.
    fn ack(self);
}

/// A record that was announced.
#[derive(Clone, Debug)]
pub struct AnnouncedRecord {
    about: RunRef,
    is_live: bool,
    is_emergency: bool,
    /// No command needs a session yet, so there is time to open them.
    can_warm: bool,
}

/// An input to one group's command loop.
pub enum CommandInput<R> {
    /// A record was committed.
    Record(AnnouncedRecord),
    /// A command was issued.
    Command {
        /// The run and revision that the command belongs to.
        about: RunRef,
        /// The command.
        command: Box<Command>,
        /// Whether an earlier process may have received the command.
        repeated: bool,
        /// Acknowledges the command.
        receipt: R,
    },
    /// No message has arrived for a long time. The loop exits unless a command is running.
    Idle,
}

/// Identifies the loop that an input goes to. A group has separate loops for planned and emergency failovers, so that
/// each cancels only its own commands.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Route {
    /// The group.
    pub group: GroupKey,
    /// Whether this is the loop for emergency failovers.
    pub is_emergency: bool,
}

/// The outcome of a command message, for the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandResult {
    /// The command was executed.
    Handled,
    /// The command had been handled before.
    Duplicate,
    /// The record had moved on, and nothing was done.
    Refused,
}

/// A callback that counts each command's result.
pub type CommandCounter<'a> = &'a (dyn Fn(&'static str, CommandResult) + Send + Sync);

/// A command being executed, or a result being reported again. A future that only opens sessions yields `None`.
type RunningCommand<'a> = BoxFuture<'a, Option<(RunRef, &'static str, Option<Fact>)>>;

/// The command loop's dependencies.
struct CommandLoop<'a, W, B> {
    work: &'a W,
    bus: &'a B,
    count: CommandCounter<'a>,
}

impl<R> CommandInput<R> {
    /// The record of a planned failover was committed.
    pub fn planned(about: RunRef, run: &PlannedFailover) -> (Route, Self) {
        let record = AnnouncedRecord {
            about,
            is_live: !run.phase.is_terminal(),
            is_emergency: false,
            can_warm: !run.phase.needs_claim() && run.result.is_none(),
        };
        (Route::of(&record.about, false), Self::Record(record))
    }

    /// The record of an emergency failover was committed.
    pub fn emergency(about: RunRef, run: &EmergencyFailover) -> (Route, Self) {
        let record = AnnouncedRecord {
            about,
            is_live: run.is_live(),
            is_emergency: true,
            can_warm: matches!(run.phase, EmergencyPhase::Revoking | EmergencyPhase::WaitingForLease),
        };
        (Route::of(&record.about, true), Self::Record(record))
    }

    /// A command arrived. `attempt` is its attempt number, and `first_copy` means that this is the original delivery,
    /// not a redelivery.
    pub fn command(about: RunRef, command: Command, attempt: u64, first_copy: bool, receipt: R) -> (Route, Self) {
        let route = Route::of(&about, command.is_of_emergency());
        let input = Self::Command {
            about,
            command: Box::new(command),
            repeated: !first_copy || attempt > 1,
            receipt,
        };
        (route, input)
    }
}

impl Route {
    fn of(about: &RunRef, of_emergency: bool) -> Self {
        Self {
            group: about.group.clone(),
            is_emergency: of_emergency,
        }
    }
}

/// The mailbox's messages, plus [`CommandInput::Idle`] after each long period without one.
pub fn with_idle_timeout<R: Receipt, C: Clock>(
    mailbox: Mailbox<CommandInput<R>>,
    clock: C,
) -> impl Stream<Item = CommandInput<R>> + Send {
    unfold((mailbox, clock), |(mut mailbox, clock)| async move {
        let next = timeout(&clock, IDLE_TIMEOUT, mailbox.next()).await;
        Some((next.unwrap_or(Some(CommandInput::Idle))?, (mailbox, clock)))
    })
}

/// Executes the commands of one group's planned or emergency failovers until `input` ends. Then cancels the running
/// command and waits for it to stop.
pub async fn serve<W: CommandHandler, B: Bus, R: Receipt>(
    work: &W,
    bus: &B,
    input: impl Stream<Item = CommandInput<R>> + Send,
    count: CommandCounter<'_>,
) {
    let commands = CommandLoop { work, bus, count };
    let (mut slot, mut warmed) = (CommandSlot::default(), None);
    let mut running = FuturesUnordered::<RunningCommand<'_>>::new();
    let mut input = std::pin::pin!(input.fuse());
    loop {
        let next = select_biased! {
            ended = running.select_next_some() => {
                if let Some((about, name, fact)) = ended {
                    slot.record_result(&about, name, fact);
                }
                continue;
            }
            next = input.next() => next,
        };
        match next {
            None => break,
            Some(CommandInput::Idle) if running.is_empty() => break,
            Some(CommandInput::Idle) => {}
            Some(CommandInput::Record(record)) => {
                slot.handle_record(&record.about, record.is_live);
                // Each attempt reads the group, which hundreds of simultaneous failovers cannot afford to repeat.
                let is_wanted = record.can_warm
                    && (!record.is_emergency
                        || W::WARMS_FOR_EMERGENCIES
                            && warmed.replace(record.about.run_id) != Some(record.about.run_id));
                if record.is_live && is_wanted {
                    // Runs concurrently, so that an unresponsive site does not delay the commands.
                    running.push(
                        async move {
                            work.warm_connections(&record.about.group).await;
                            None
                        }
                        .boxed(),
                    );
                }
            }
            Some(CommandInput::Command {
                about,
                command,
                repeated,
                receipt,
            }) => running.extend(commands.decide(&mut slot, about, *command, repeated, receipt)),
        }
    }
    slot.close();
    while running.next().await.is_some() {}
}

impl<'a, W: CommandHandler, B: Bus> CommandLoop<'a, W, B> {
    /// The future to run for a command, if any.
    fn decide<R: Receipt>(
        &self,
        slot: &mut CommandSlot,
        about: RunRef,
        command: Command,
        repeated: bool,
        receipt: R,
    ) -> Option<RunningCommand<'a>> {
        let name = command.name();
        match slot.handle_command(&about, command, repeated) {
            Decision::Duplicate => {
                (self.count)(name, CommandResult::Duplicate);
                receipt.ack();
                None
            }
            Decision::Completed(fact) => {
                (self.count)(name, CommandResult::Duplicate);
                let bus = self.bus;
                let again = async move {
                    report_fact(bus, &about, fact.as_ref().clone()).await;
                    receipt.ack();
                    Some((about, name, Some(*fact)))
                };
                Some(again.boxed())
            }
            Decision::Stale => {
                tracing::debug!(run = %about.run_id, revision = %about.revision, command = name, "refused a stale command");
                (self.count)(name, CommandResult::Refused);
                receipt.ack();
                None
            }
            Decision::Start(given, cancel) => {
                let (work, bus, count) = (self.work, self.bus, self.count);
                let task = tracing::info_span!("task", task = format!("{name} {}", about.group));
                let run = async move {
                    let fact = execute(work, bus, *given, cancel, count).await;
                    receipt.ack();
                    Some((about, name, fact))
                };
                Some(run.instrument(task).boxed())
            }
        }
    }
}

async fn execute<W: CommandHandler, B: Bus>(
    work: &W,
    bus: &B,
    given: ReceivedCommand<Command>,
    cancel: CancelFlag,
    count: CommandCounter<'_>,
) -> Option<Fact> {
    let (about, name) = (given.about.clone(), given.command.name());
    if !given.first_hand && given.command.changes_a_role() {
        // An earlier process may have started this command. The server's current state shows how far it got.
        tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, "planned failover: confirming recorded side effect");
    }
    tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, firstHand = given.first_hand, "executing command");
    match work.execute(given, cancel).await {
        Ok(fact) => {
            count(name, CommandResult::Handled);
            tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, fact = fact.name(), "command completed");
            report_fact(bus, &about, fact.clone()).await;
            work.follow_up(&about, &fact).await;
            Some(fact)
        }
        Err(refused) => {
            count(name, CommandResult::Refused);
            tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, %refused, "command refused");
            None
        }
    }
}

async fn report_fact<B: Bus>(bus: &B, about: &RunRef, fact: Fact) {
    if let Err(error) = bus.report_fact(about, fact).await {
        tracing::warn!(run = %about.run_id, %error, "cannot report the command's result; the command will be resent");
    }
}
