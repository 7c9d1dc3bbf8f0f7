//! The controllers that execute commands: the production loops, fed by the simulated bus.

use bloodraven_controllers::common::commands::{self, CommandHandler, CommandInput};
use bloodraven_controllers::common::mailboxes::{Mailboxes, PostResult};
use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::fencer::Fencer;
use bloodraven_controllers::lag_watcher::LagWatcher;
use bloodraven_controllers::promoter::Promoter;
use bloodraven_controllers::publisher::Publisher;
use bloodraven_controllers::topology_manager::TopologyManager;
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_controllers::topology_manager::steps::Steps;
use bloodraven_controllers::{CancelFlag, ReceivedCommand};
use bloodraven_types::{Command, Fact, RunRef};
use futures::StreamExt;
use futures::future::ready;

use super::context::ProcessContext;
use super::writer::deliveries;
use crate::bus::{Body, Inbox, SimBus};
use crate::clock::SimClock;
use crate::publication::SimPublication;
use crate::sidecars::SimSidecars;
use crate::step_context::{SimContext, SimPorts};
use crate::store::SimStore;
use crate::world::World;

/// The topology manager's command executor, on simulated ports.
pub(super) type SimTopologyManager = TopologyManager<SimPorts, SimBus, SimSidecars>;

/// Serves commands until the process exits. Planned and emergency failovers each have their own loop.
pub(super) async fn serve<W: CommandHandler>(role: ProcessContext, inbox: Inbox, work: W) {
    let bus = role.world.bus();
    let mut mailboxes = Mailboxes::default();
    let post = |(body, redelivered, receipt): (Body, bool, _)| {
        let (route, input) = match body {
            Body::Record(group) => CommandInput::planned(RunRef::of(&group)?, group.run()?),
            Body::Emergency(group) => {
                CommandInput::emergency(RunRef::of_emergency(&group)?, group.status.emergency.as_deref()?)
            }
            Body::Command {
                about,
                attempt,
                command,
            } => CommandInput::command(about, command, attempt, !redelivered, receipt),
            Body::Fact(..) | Body::Changed(_) => return None,
        };
        match mailboxes.post(&route, input) {
            PostResult::Opened(mailbox) => Some(commands::with_idle_timeout(mailbox, role.world.clock())),
            PostResult::Queued | PostResult::Full => None,
        }
    };
    let opened = deliveries(&inbox).map(post).filter_map(ready);
    opened
        .for_each_concurrent(None, |delivery| commands::serve(&work, &bus, delivery, &|_, _| {}))
        .await;
}

impl World {
    pub(super) fn fencer(&self) -> Fencer<SimPorts> {
        Fencer(self.step_context())
    }

    pub(super) fn lag_watcher(&self) -> LagWatcher<SimPorts, SimBus> {
        LagWatcher {
            ctx: self.step_context(),
            bus: self.bus(),
        }
    }

    pub(super) fn promoter(&self) -> Promoter<SimPorts> {
        Promoter::new(self.step_context())
    }

    /// Builds the topology manager's command executor, which shares state with the other tasks of that process.
    pub(super) fn topology_manager(&self, steps: Steps, latest_probes: LatestProbes) -> SimTopologyManager {
        TopologyManager::new(self.step_context(), self.bus(), self.sidecars(), steps, latest_probes)
    }

    pub(super) fn publisher(&self) -> Publisher<SimStore, SimPublication, SimClock> {
        Publisher {
            store: self.store(),
            publication: self.publication(),
            clock: self.clock(),
        }
    }
}

/// Executes a command as its controller would, using the caller's context.
///
/// # Errors
/// [`Refused`] when the record no longer asks for it, or when it belongs to the Dragonfly promoter.
pub async fn execute(
    world: &World,
    ctx: &SimContext,
    given: ReceivedCommand<Command>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let (ctx, cancel) = (ctx.clone(), cancel.clone());
    let mut given = Some((given, cancel));
    let works = (
        Fencer(ctx.clone()),
        LagWatcher {
            ctx: ctx.clone(),
            bus: world.bus(),
        },
        Promoter::new(ctx.clone()),
        TopologyManager::new(
            ctx,
            world.bus(),
            world.sidecars(),
            Steps::default(),
            LatestProbes::default(),
        ),
        world.publisher(),
    );
    let performed = [
        execute_if_owned(&works.0, &mut given).await,
        execute_if_owned(&works.1, &mut given).await,
        execute_if_owned(&works.2, &mut given).await,
        execute_if_owned(&works.3, &mut given).await,
        execute_if_owned(&works.4, &mut given).await,
    ];
    performed
        .into_iter()
        .flatten()
        .next()
        .unwrap_or(Err(Refused::Cancelled))
}

/// Executes the command if it belongs to this controller.
async fn execute_if_owned<W: CommandHandler>(
    work: &W,
    given: &mut Option<(ReceivedCommand<Command>, CancelFlag)>,
) -> Option<Result<Fact, Refused>> {
    let (given, cancel) = given.take_if(|(given, _)| W::COMMANDS.contains(&given.command.name()))?;
    Some(Box::pin(work.execute(given, cancel)).await)
}
