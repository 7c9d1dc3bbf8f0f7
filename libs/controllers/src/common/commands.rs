//! The loop in which a program carries out the commands of one group: the newest one runs, older ones stop at their next look, and
//! what comes of it is told.
//!
//! ```text
//! record ──► CommandSlot            command ──► CommandSlot ──► Work::carry_out ──► fact ──► bus ──► acknowledgement
//! ```

use std::future::Future;
use std::time::Duration;

use bloodraven_ports::{Bus, Clock};
use bloodraven_types::words::EmergencyPhase;
use bloodraven_types::{Command, EmergencyFailover, Fact, GroupKey, PlannedFailover, RunRef};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, Stream, StreamExt, unfold};
use futures::{FutureExt, select_biased};
use tracing::Instrument as _;

use super::command_slot::{CommandSlot, Decision};
use super::mailboxes::Mailbox;
use super::step_context::{CancelFlag, GivenCommand, Refused};
use super::time::timeout;

/// The loop of a group that has heard nothing for this long ends; the next message starts another one.
const IDLE: Duration = Duration::from_secs(600);

/// What a program does with its commands.
pub trait Work: Send + Sync + 'static {
    /// The commands that this program carries out.
    const COMMANDS: &'static [&'static str];

    /// Carries a command out. It stops at its next look once it is cancelled.
    fn carry_out(
        &self,
        given: GivenCommand<Command>,
        cancel: CancelFlag,
    ) -> impl Future<Output = Result<Fact, Refused>> + Send;

    /// The fact was told. What else is to be done for it delays no other command.
    fn afterwards(&self, _about: &RunRef, _fact: &Fact) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Watches for late consequences of a command that is complete. The process does not wait for this when it ends.
    fn watch(&self, _about: RunRef, _fact: Fact) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// A run is live: open what its commands will need, so that no handshake is on the write-outage path.
    fn warm(&self, group: &GroupKey) -> impl Future<Output = ()> + Send;
}

/// A message that waits for its acknowledgement: without one it comes again.
pub trait Receipt: Send + 'static {
    /// The message needs nothing more.
    fn done(self);
}

/// A record that was announced.
#[derive(Clone, Debug)]
pub struct RecordSeen {
    about: RunRef,
    is_live: bool,
    /// Writes still go on: there is time to open sessions.
    before_the_outage: bool,
}

/// What reaches the commands of one group.
pub enum CommandInput<R> {
    /// A record was committed.
    Record(RecordSeen),
    /// A command was given.
    Command {
        /// What it speaks of.
        about: RunRef,
        /// The command.
        command: Box<Command>,
        /// It may have reached an earlier process.
        repeated: bool,
        /// Acknowledges it.
        receipt: R,
    },
    /// Nothing has come for long: the loop ends unless a command is being carried out.
    Idle,
}

/// The loop that something goes to. A planned run and an emergency of a group have a loop each: they cancel their own commands only.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Route {
    /// The group.
    pub group: GroupKey,
    /// Whether it is the loop for emergencies.
    pub of_emergency: bool,
}

/// What became of a command's message, for the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandResult {
    /// It was carried out.
    Handled,
    /// It had been handled before.
    Duplicate,
    /// The record had moved on, and nothing was done.
    Refused,
}

/// Hears of each command's result.
pub type CommandCounter<'a> = &'a (dyn Fn(&'static str, CommandResult) + Send + Sync);

/// A command that is being carried out or told again, and what came of it; sessions that are being opened come to nothing.
type Running<'a> = BoxFuture<'a, Option<(RunRef, &'static str, Option<Fact>)>>;

/// What the loop works with.
struct Commands<'a, W, B> {
    work: &'a W,
    bus: &'a B,
    count: CommandCounter<'a>,
}

impl<R> CommandInput<R> {
    /// The record of a planned failover was committed.
    pub fn planned(about: RunRef, run: &PlannedFailover) -> (Route, Self) {
        let record = RecordSeen {
            about,
            is_live: !run.phase.is_terminal(),
            before_the_outage: !run.phase.needs_claim() && run.result.is_none(),
        };
        (Route::of(&record.about, false), Self::Record(record))
    }

    /// The record of an emergency was committed.
    pub fn emergency(about: RunRef, run: &EmergencyFailover) -> (Route, Self) {
        let record = RecordSeen {
            about,
            is_live: run.is_live(),
            before_the_outage: run.phase == EmergencyPhase::WaitingForLease,
        };
        (Route::of(&record.about, true), Self::Record(record))
    }

    /// A command has come. `attempt` counts how often it was given, and `first_copy` says that this one was heard when it was given.
    pub fn command(about: RunRef, command: Command, (attempt, first_copy): (u64, bool), receipt: R) -> (Route, Self) {
        let route = Route::of(&about, command.is_of_emergency());
        let heard = Self::Command {
            about,
            command: Box::new(command),
            repeated: !first_copy || attempt > 1,
            receipt,
        };
        (route, heard)
    }
}

impl Route {
    fn of(about: &RunRef, of_emergency: bool) -> Self {
        Self {
            group: about.group.clone(),
            of_emergency,
        }
    }
}

/// What comes into the mailbox, and [`CommandInput::Idle`] after each long silence.
pub fn with_idle<R: Receipt, C: Clock>(
    mailbox: Mailbox<CommandInput<R>>,
    clock: C,
) -> impl Stream<Item = CommandInput<R>> + Send {
    unfold((mailbox, clock), |(mut mailbox, clock)| async move {
        let next = timeout(&clock, IDLE, mailbox.next()).await;
        Some((next.unwrap_or(Some(CommandInput::Idle))?, (mailbox, clock)))
    })
}

/// Carries out what one group's runs of one kind ask for, until `heard` ends: then the command that is being carried out stops at its next
/// look, and is waited for.
pub async fn serve<W: Work, B: Bus, R: Receipt>(
    (work, bus): (&W, &B),
    heard: impl Stream<Item = CommandInput<R>> + Send,
    count: CommandCounter<'_>,
) {
    let commands = Commands { work, bus, count };
    let mut slot = CommandSlot::default();
    let mut running = FuturesUnordered::<Running<'_>>::new();
    let mut watching = FuturesUnordered::new();
    let mut heard = std::pin::pin!(heard.fuse());
    loop {
        let next = select_biased! {
            ended = running.select_next_some() => {
                if let Some((about, name, fact)) = ended {
                    watching.extend(fact.clone().map(|fact| work.watch(about.clone(), fact).boxed()));
                    slot.finished(&about, name, fact);
                }
                continue;
            }
            () = watching.select_next_some() => continue,
            next = heard.next() => next,
        };
        match next {
            None => break,
            Some(CommandInput::Idle) if running.is_empty() => break,
            Some(CommandInput::Idle) => {}
            Some(CommandInput::Record(record)) => {
                slot.record(&record.about, record.is_live);
                if record.is_live && record.before_the_outage {
                    // Beside the commands: a site that does not answer must not hold them up.
                    running.push(
                        async move {
                            work.warm(&record.about.group).await;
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
            }) => running.extend(commands.decide(&mut slot, about, *command, (repeated, receipt))),
        }
    }
    slot.close();
    while running.next().await.is_some() {}
}

impl<'a, W: Work, B: Bus> Commands<'a, W, B> {
    /// What is to be run for a command, if anything.
    fn decide<R: Receipt>(
        &self,
        slot: &mut CommandSlot,
        about: RunRef,
        command: Command,
        (repeated, receipt): (bool, R),
    ) -> Option<Running<'a>> {
        let name = command.name();
        match slot.command(&about, command, repeated) {
            Decision::Copy => {
                (self.count)(name, CommandResult::Duplicate);
                receipt.done();
                None
            }
            Decision::Told(fact) => {
                (self.count)(name, CommandResult::Duplicate);
                let bus = self.bus;
                let again = async move {
                    tell(bus, &about, fact.as_ref().clone()).await;
                    receipt.done();
                    Some((about, name, Some(*fact)))
                };
                Some(again.boxed())
            }
            Decision::Stale => {
                tracing::debug!(run = %about.run_id, revision = %about.revision, command = name, "a stale command is refused");
                (self.count)(name, CommandResult::Refused);
                receipt.done();
                None
            }
            Decision::Start(given, cancel) => {
                let (work, bus, count) = (self.work, self.bus, self.count);
                let task = tracing::info_span!("task", task = format!("{name} {}", about.group));
                let run = async move {
                    let fact = carry_out((work, bus), *given, cancel, count).await;
                    receipt.done();
                    Some((about, name, fact))
                };
                Some(run.instrument(task).boxed())
            }
        }
    }
}

async fn carry_out<W: Work, B: Bus>(
    (work, bus): (&W, &B),
    given: GivenCommand<Command>,
    cancel: CancelFlag,
    count: CommandCounter<'_>,
) -> Option<Fact> {
    let (about, name) = (given.about.clone(), given.command.name());
    if !given.first_hand && given.command.changes_a_role() {
        // An earlier process may have been here: what the server says now decides how far it got.
        tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, "planned failover: confirming recorded side effect");
    }
    tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, firstHand = given.first_hand, "carrying out a command");
    match work.carry_out(given, cancel).await {
        Ok(fact) => {
            count(name, CommandResult::Handled);
            tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, fact = fact.name(), "a command is carried out");
            tell(bus, &about, fact.clone()).await;
            work.afterwards(&about, &fact).await;
            Some(fact)
        }
        Err(refused) => {
            count(name, CommandResult::Refused);
            tracing::info!(group = %about.group, run = %about.run_id, revision = %about.revision, command = name, %refused, "a command is refused");
            None
        }
    }
}

async fn tell<B: Bus>(bus: &B, about: &RunRef, fact: Fact) {
    if let Err(error) = bus.tell(about, fact).await {
        tracing::warn!(run = %about.run_id, %error, "a fact was not told; the command comes again");
    }
}
