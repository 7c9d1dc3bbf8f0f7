//! The promoter: makes a target writable in a planned or emergency failover, and turns it back into a replica on
//! rollback.

mod other_ackers;
mod promote;
mod promote_candidate;
mod receivers;
pub mod restore;

use bloodraven_ports::{GroupStore, Ports};
use bloodraven_types::{Command, Fact, GroupKey, RunRef};

use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};
use crate::promoter::other_ackers::OtherAckers;
use crate::replica;

/// Executes the promoter's commands.
pub struct Promoter<P: Ports> {
    other_ackers: OtherAckers<P>,
    ctx: StepContext<P>,
}

impl<P: Ports> Promoter<P> {
    /// A promoter that has handled no command yet.
    pub fn new(ctx: StepContext<P>) -> Self {
        Self {
            other_ackers: OtherAckers::new(&ctx),
            ctx,
        }
    }
}

impl<P: Ports> CommandHandler for Promoter<P> {
    const COMMANDS: &'static [&'static str] = &["promote", "restore-target", "promote-candidate"];
    const WARMS_FOR_EMERGENCIES: bool = true;

    async fn execute(&self, given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.split();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::Promote(command) = command {
            let given = given.with_command(command);
            let promotion = promote::promote(&self.ctx, &given, &cancel);
            self.other_ackers.stop_during(&given.about, promotion).await
        } else if let Command::RestoreTarget(command) = command {
            restore::restore_target(&self.ctx, &given.with_command(command), &cancel).await
        } else if let Command::PromoteCandidate(command) = command {
            promote_candidate::promote_candidate(&self.ctx, &given.with_command(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    /// Re-points the replicas, which still replicate from the old primary after a promotion.
    async fn follow_up(&self, about: &RunRef, fact: &Fact) {
        if fact.is_promotion() {
            futures::join!(
                self.other_ackers.finish_stopping(about),
                replica::repoint_replicas(&self.ctx, about)
            );
        } else {
            self.other_ackers.resume_for_rollback(about, fact).await;
        }
    }

    async fn warm_connections(&self, group: &GroupKey) {
        if let Ok(group) = self.ctx.store.get(group).await {
            futures::join!(self.ctx.sessions.warm(&group), self.other_ackers.warm(&group));
        }
    }
}
