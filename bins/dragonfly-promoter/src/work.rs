//! The command handler: wraps `DragonflyPromoter` and loads a group's cache password before a run needs it.

use bloodraven_cache::RedisCache;
use bloodraven_controllers::common::commands::CommandHandler;
use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::dragonfly_promoter::{CacheContext, DragonflyPromoter};
use bloodraven_controllers::{CancelFlag, ReceivedCommand};
use bloodraven_kubernetes::KubernetesCaches;
use bloodraven_runtime::ProductionPorts;
use bloodraven_types::{Command, Fact, GroupKey, RunRef};

use crate::passwords::Passwords;

/// The cache context with the production adapters.
pub(crate) type PromoterContext = CacheContext<RedisCache, KubernetesCaches, ProductionPorts>;

/// The promoter with the production adapters.
type ProductionPromoter = DragonflyPromoter<RedisCache, KubernetesCaches, ProductionPorts>;

/// The promoter and the cache passwords.
pub(crate) struct Promoter {
    work: ProductionPromoter,
    passwords: Passwords,
}

impl Promoter {
    pub(crate) const fn new(ctx: PromoterContext, passwords: Passwords) -> Self {
        Self {
            work: DragonflyPromoter(ctx),
            passwords,
        }
    }
}

impl CommandHandler for Promoter {
    const COMMANDS: &'static [&'static str] = ProductionPromoter::COMMANDS;

    async fn execute(&self, given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        self.work.execute(given, cancel).await
    }

    async fn follow_up(&self, about: &RunRef, fact: &Fact) {
        self.work.follow_up(about, fact).await;
    }

    async fn warm_connections(&self, group: &GroupKey) {
        if let Some(group) = self.work.group_with_caches(group).await {
            self.passwords.refresh(&group).await;
            self.work.connect(&group).await;
        }
    }
}
