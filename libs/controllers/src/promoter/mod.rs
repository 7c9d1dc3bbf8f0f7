//! The promoter: makes a target writable in a planned or emergency failover, and turns it back into a replica on
//! rollback.

mod promote;
mod promote_candidate;
mod reader_locks;
mod receivers;
pub mod restore;

use bloodraven_ports::{Clock, Database, GroupStore};
use bloodraven_types::{Command, Fact, GroupKey, RunRef};

use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};
use crate::promoter::reader_locks::ReaderLocks;
use crate::topology_manager::converge;

/// Executes the promoter's commands.
pub struct Promoter<D: Database, S: GroupStore, C: Clock> {
    ctx: StepContext<D, S, C>,
    readers: ReaderLocks,
}

impl<D: Database, S: GroupStore, C: Clock> Promoter<D, S, C> {
    /// A promoter that has handled no command yet.
    pub fn new(ctx: StepContext<D, S, C>) -> Self {
        Self {
            ctx,
            readers: ReaderLocks::default(),
        }
    }
}

impl<D: Database, S: GroupStore, C: Clock> CommandHandler for Promoter<D, S, C> {
    const COMMANDS: &'static [&'static str] = &["promote", "restore-target", "promote-candidate"];

    async fn execute(&self, given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.split();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::Promote(command) = command {
            promote::promote(&self.ctx, &self.readers, &given.with_command(command), &cancel).await
        } else if let Command::RestoreTarget(command) = command {
            restore::restore_target(&self.ctx, &given.with_command(command), &cancel).await
        } else if let Command::PromoteCandidate(command) = command {
            promote_candidate::promote_candidate(&self.ctx, &self.readers, &given.with_command(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    /// Re-points the replicas, which still replicate from the old primary after a promotion.
    async fn follow_up(&self, about: &RunRef, fact: &Fact) {
        if fact.is_promotion() {
            converge::repoint_replicas(&self.ctx, about).await;
        }
    }

    async fn watch_after_completion(&self, about: RunRef, fact: Fact) {
        if fact.is_promotion() {
            self.readers.release(&self.ctx, &about).await;
        }
    }

    async fn warm_connections(&self, group: &GroupKey) {
        self.ctx.warm_sessions(group).await;
    }
}
