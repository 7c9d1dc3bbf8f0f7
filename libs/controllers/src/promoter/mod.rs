//! The promoter: makes a target writable in a planned or emergency failover, and turns it back into a replica on
//! rollback.

pub mod promote;
mod promote_candidate;
mod receivers;
pub mod restore;
mod table_locks;

use bloodraven_ports::{Clock, Database, GroupStore};
use bloodraven_types::{Command, Fact, GroupKey, RunRef};

use crate::common::commands::Work;
use crate::common::step_context::{CancelFlag, GivenCommand, Refused, StepContext};
use crate::promoter::table_locks::ReplicaReaders;
use crate::topology_manager::converge;

/// Executes the promoter's commands.
pub struct Promoter<D: Database, S: GroupStore, C: Clock> {
    ctx: StepContext<D, S, C>,
    readers: ReplicaReaders,
}

impl<D: Database, S: GroupStore, C: Clock> Promoter<D, S, C> {
    /// A promoter that has handled no command yet.
    pub fn new(ctx: StepContext<D, S, C>) -> Self {
        Self {
            ctx,
            readers: ReplicaReaders::default(),
        }
    }
}

impl<D: Database, S: GroupStore, C: Clock> Work for Promoter<D, S, C> {
    const COMMANDS: &'static [&'static str] = &["promote", "restore-target", "promote-candidate"];

    async fn carry_out(&self, given: GivenCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.open();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::Promote(command) = command {
            promote::promote(&self.ctx, &given.with(command), &cancel).await
        } else if let Command::RestoreTarget(command) = command {
            restore::restore_target(&self.ctx, &given.with(command), &cancel).await
        } else if let Command::PromoteCandidate(command) = command {
            promote_candidate::promote_candidate(&self.ctx, &self.readers, &given.with(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    /// Re-points the replicas, which still replicate from the old primary after a promotion.
    async fn afterwards(&self, about: &RunRef, fact: &Fact) {
        if fact.is_promotion() {
            converge::repoint_replicas(&self.ctx, about).await;
        }
    }

    async fn watch(&self, about: RunRef, fact: Fact) {
        if matches!(fact, Fact::CandidatePromoted(_)) {
            table_locks::release(&self.ctx, &about, self.readers.take(&about)).await;
        }
    }

    async fn warm(&self, group: &GroupKey) {
        self.ctx.warm(group).await;
    }
}
