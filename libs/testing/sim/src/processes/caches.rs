//! The Dragonfly promoter process: one production loop executes commands, and another manages the caches outside of
//! runs.

use std::future::ready;

use bloodraven_controllers::common::commands::CommandHandler;
use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::common::watched_groups::GroupFeed;
use bloodraven_controllers::dragonfly_promoter::{
    CacheContext, DragonflyPromoter, ignore_cacheless_group, run_cache_reconciler,
};
use bloodraven_controllers::{CancelFlag, ReceivedCommand};
use bloodraven_types::{Command, Fact, GroupKey, RunRef};
use futures::{FutureExt, StreamExt};

use super::context::ProcessContext;
use super::{commands, groups};
use crate::bus::Inbox;
use crate::cache::SimCaches;
use crate::mutant::Mutant;
use crate::step_context::SimPorts;
use crate::world::World;

/// The production controller.
type ProductionPromoter = DragonflyPromoter<SimCaches, SimCaches, SimPorts>;

/// The controller, wrapped to inject its mutant.
pub(super) struct Promoter {
    world: World,
    work: ProductionPromoter,
}

impl CommandHandler for Promoter {
    const COMMANDS: &'static [&'static str] = ProductionPromoter::COMMANDS;

    async fn execute(&self, mut given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        given.first_hand |= self.world.state().has_mutant(Mutant::TakeoverByAnother);
        self.work.execute(given, cancel).await
    }

    async fn follow_up(&self, about: &RunRef, fact: &Fact) {
        self.work.follow_up(about, fact).await;
    }

    async fn warm_connections(&self, group: &GroupKey) {
        self.work.warm_connections(group).await;
    }
}

/// Runs the process until it exits.
pub(super) async fn serve(role: ProcessContext, inbox: Inbox, changes: Inbox) {
    let caches = SimCaches::of(&role.world);
    let ctx = CacheContext {
        cache: caches.clone(),
        labels: caches,
        ctx: role.world.step_context(),
        gate: Default::default(),
        takeovers: Default::default(),
    };
    ctx.cache.state().promoter = Some(ctx.gate.clone());
    let promoter = Promoter {
        world: role.world.clone(),
        work: DragonflyPromoter(ctx.clone()),
    };
    let group_events = groups::watch_events(&role.world, changes).map(ignore_cacheless_group);
    let begin = |feed: &mut GroupFeed| {
        vec![run_cache_reconciler(ctx.clone(), feed.subscribe(), |_| ready(()), |_, _| {}).boxed()]
    };
    let manager = groups::manage_group(group_events, |_, _| true, begin);
    futures::join!(commands::serve(role, inbox, promoter), manager);
}
