//! The lag watcher: waits until a target has applied all required transactions.

pub mod catch_up;
pub mod drain_relay;

use bloodraven_ports::{Bus, Ports};
use bloodraven_types::{Command, Fact, GroupKey};

use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};

/// Executes the lag watcher's commands.
pub struct LagWatcher<P: Ports, B: Bus> {
    /// Database sessions, the group store and the clock.
    pub ctx: StepContext<P>,
    /// Reports the target's lag during the wait.
    pub bus: B,
}

impl<P: Ports, B: Bus> CommandHandler for LagWatcher<P, B> {
    const COMMANDS: &'static [&'static str] = &["await-catch-up", "drain-relay"];
    const WARMS_FOR_EMERGENCIES: bool = true;

    async fn execute(&self, given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.split();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::AwaitCatchUp(command) = command {
            catch_up::await_catch_up(&self.ctx, &self.bus, &given.with_command(command), &cancel).await
        } else if let Command::DrainRelay(command) = command {
            drain_relay::drain_relay(&self.ctx, &given.with_command(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    async fn warm_connections(&self, group: &GroupKey) {
        self.ctx.warm_sessions(group).await;
    }
}
