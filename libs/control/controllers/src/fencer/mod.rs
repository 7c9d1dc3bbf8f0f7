//! The fencer: makes the source of a run read-only, drains its sessions, and makes it writable again on rollback.

pub mod drain;
pub mod fence;
pub mod unfence;

use bloodraven_ports::Ports;
use bloodraven_types::{Command, Fact, GroupKey};

use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};

/// Executes the fencer's commands.
pub struct Fencer<P: Ports>(pub StepContext<P>);

impl<P: Ports> CommandHandler for Fencer<P> {
    const COMMANDS: &'static [&'static str] = &["fence", "drain", "unfence"];

    async fn execute(&self, given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.split();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::Fence(command) = command {
            fence::fence(&self.0, &given.with_command(command), &cancel).await
        } else if let Command::Drain(command) = command {
            drain::drain(&self.0, &given.with_command(command), &cancel).await
        } else if let Command::Unfence(command) = command {
            unfence::unfence(&self.0, &given.with_command(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    async fn warm_connections(&self, group: &GroupKey) {
        self.0.warm_sessions(group).await;
    }
}
