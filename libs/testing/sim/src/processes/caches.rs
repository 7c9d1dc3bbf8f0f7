//! The Dragonfly promoter process: one production loop executes commands, and another manages the caches outside of
//! runs.

use std::future::ready;

use bloodraven_controllers::common::commands::Work;
use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::common::watched_groups::GroupFeed;
use bloodraven_controllers::dragonfly_promoter::{
    CacheContext, DragonflyPromoter, ignore_cacheless_group, run_cache_reconciler,
};
use bloodraven_controllers::{CancelFlag, GivenCommand};
use bloodraven_types::{Command, Fact, GroupKey, RunRef};
use futures::{FutureExt, StreamExt};

use super::role::ProcessContext;
use super::{commands, groups};
use crate::bus::Inbox;
use crate::cache::SimCaches;
use crate::clock::SimClock;
use crate::database::SimDatabase;
use crate::mutant::Mutant;
use crate::store::SimStore;
use crate::world::World;

/// The production controller.
type Shipped = DragonflyPromoter<SimCaches, SimCaches, SimDatabase, SimStore, SimClock>;

/// The controller, wrapped to inject its mutant.
pub(super) struct Promoter {
    world: World,
    work: Shipped,
}

impl Work for Promoter {
    const COMMANDS: &'static [&'static str] = Shipped::COMMANDS;

    async fn carry_out(&self, mut given: GivenCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        given.first_hand |= self.world.state().has_mutant(Mutant::TakeoverByAnother);
        self.work.carry_out(given, cancel).await
    }

    async fn afterwards(&self, about: &RunRef, fact: &Fact) {
        self.work.afterwards(about, fact).await;
    }

    async fn warm(&self, group: &GroupKey) {
        self.work.warm(group).await;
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
        memory: Default::default(),
    };
    ctx.cache.state().promoter = Some(ctx.gate.clone());
    let promoter = Promoter {
        world: role.world.clone(),
        work: DragonflyPromoter(ctx.clone()),
    };
    let news = groups::news(&role.world, changes).map(ignore_cacheless_group);
    let begin = |feed: &mut GroupFeed| {
        vec![run_cache_reconciler(ctx.clone(), feed.subscribe(), |_| ready(()), |_, _| {}).boxed()]
    };
    let beside = groups::look_after(news, |_, _| true, begin);
    futures::join!(commands::serve(role, inbox, promoter), beside);
}
