//! Serves commands: each group's messages go to its own loop, which executes them.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_bus::{Delivery, Inbox, InboxOptions, Presence};
use bloodraven_controllers::common::commands::{self, CommandHandler, CommandInput, CommandResult, Route};
use bloodraven_controllers::common::mailboxes::{Mailboxes, PostResult};
use bloodraven_messages::v1::{Message, Payload, SubjectFilter};
use bloodraven_ports::Actor;
use bloodraven_service::config::Config;
use bloodraven_service::metrics::MessageResult;
use bloodraven_service::{BoxError, Context};
use futures::StreamExt as _;
use tokio_util::sync::CancellationToken;

use crate::acknowledgement::Acknowledgement;
use crate::clients::Clients;

/// The loop is alive while it waits for messages, or iterates at least this often.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);

enum LoopEvent {
    Command(Box<Delivery>),
    Record(Box<Message>),
    LivenessCheck,
}

/// Serves the commands named by [`CommandHandler::COMMANDS`] until the process stops.
///
/// # Errors
/// If subscribing to the bus fails.
pub async fn serve<C: Config, W: CommandHandler>(
    context: &Context<C>,
    clients: &Clients,
    work: W,
) -> Result<(), BoxError> {
    let filters = W::COMMANDS.iter().copied().map(SubjectFilter::command).collect();
    let options = InboxOptions {
        durable: context.binary.to_owned(),
        filters,
        record_feed: true,
        keeps_stream: false,
    };
    let inbox = Inbox::open(&clients.connection, options).await?;
    let mut presence = Presence::of(&clients.connection, Actor::Controller(context.binary)).await?;
    let heartbeat = context.health.register_heartbeat("orders", HEARTBEAT_TIMEOUT);
    let groups = GroupDispatcher {
        served: ServeState {
            work: Arc::new(work),
            bus: clients.bus.clone(),
            clock: clients.clock,
            tasks: context.tasks.clone(),
            messages: context.messages.clone(),
            cancel: context.cancel.clone(),
        },
        mailboxes: Mailboxes::default(),
    };
    let (cancel, clock) = (context.cancel.clone(), clients.clock);
    context.tasks.spawn_loop("orders", async move {
        let mut groups = groups;
        let mut inbox = inbox;
        let records = inbox.records();
        loop {
            let next = heartbeat.beat_while_waiting(async {
                tokio::select! {
                    () = cancel.cancelled() => None,
                    delivery = inbox.next() => delivery.map(|delivery| LoopEvent::Command(Box::new(delivery))),
                    record = records.next() => Some(LoopEvent::Record(Box::new(record))),
                    // The command loop itself answers liveness checks, so that a stuck loop does not respond.
                    open = presence.respond(true, &clock) => open.then_some(LoopEvent::LivenessCheck),
                }
            });
            match next.await {
                Some(LoopEvent::LivenessCheck) => {}
                Some(LoopEvent::Command(delivery)) => groups.dispatch_command(*delivery),
                Some(LoopEvent::Record(record)) => groups.dispatch_record(&record),
                None => break,
            }
        }
        drop(groups);
        inbox.close().await;
        Ok::<(), BoxError>(())
    });
    Ok(())
}

struct ServeState<W> {
    work: Arc<W>,
    bus: bloodraven_bus::NatsBus<bloodraven_service::SystemClock>,
    clock: bloodraven_service::SystemClock,
    tasks: bloodraven_service::Tasks,
    messages: bloodraven_service::metrics::MessageCounter,
    cancel: CancellationToken,
}

struct GroupDispatcher<W> {
    served: ServeState<W>,
    mailboxes: Mailboxes<Route, CommandInput<Acknowledgement>>,
}

impl<W: CommandHandler> GroupDispatcher<W> {
    fn dispatch_command(&mut self, delivery: Delivery) {
        let message = delivery.message();
        let Payload::Command(command) = &message.payload else {
            delivery.ack();
            return;
        };
        let (about, command) = (message.about.clone(), command.clone());
        let (attempt, first_copy) = (message.attempt, delivery.is_first_copy());
        let (route, input) = CommandInput::command(about, command, attempt, first_copy, Acknowledgement(delivery));
        self.post(&route, input);
    }

    fn dispatch_record(&mut self, message: &Message) {
        let about = message.about.clone();
        let (route, input) = match &message.payload {
            Payload::Record(payload) => CommandInput::planned(about, &payload.planned_failover),
            Payload::Emergency(payload) => CommandInput::emergency(about, &payload.emergency),
            Payload::Fact(_) | Payload::Command(_) => return,
        };
        self.post(&route, input);
    }

    fn post(&mut self, route: &Route, input: CommandInput<Acknowledgement>) {
        // A message that does not fit is left on the stream, which redelivers it.
        let PostResult::Opened(mailbox) = self.mailboxes.post(route, input) else {
            return;
        };
        let name = format!("commands {}", route.group);
        let input = commands::with_idle_timeout(mailbox, self.served.clock);
        let (work, bus) = (Arc::clone(&self.served.work), self.served.bus.clone());
        let (messages, cancel) = (self.served.messages.clone(), self.served.cancel.clone());
        self.served.tasks.spawn(name, async move {
            let count = |name, result| messages.count(name, to_message_result(result));
            commands::serve(&*work, &bus, input.take_until(cancel.cancelled()), &count).await;
        });
    }
}

const fn to_message_result(result: CommandResult) -> MessageResult {
    match result {
        CommandResult::Handled => MessageResult::Handled,
        CommandResult::Duplicate => MessageResult::Duplicate,
        CommandResult::Refused => MessageResult::Refused,
    }
}
