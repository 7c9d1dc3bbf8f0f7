//! What the program does with its commands: the shipped procedures, with the group's cache password read before a run needs it.

use bloodraven_cache::RedisCache;
use bloodraven_controllers::common::commands::Work;
use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::dragonfly_promoter::{CacheContext, DragonflyPromoter};
use bloodraven_controllers::{CancelFlag, GivenCommand};
use bloodraven_kubernetes::{KubernetesCaches, KubernetesStore};
use bloodraven_mysql::MysqlDatabase;
use bloodraven_service::SystemClock;
use bloodraven_types::{Command, Fact, GroupKey, RunRef};

use crate::passwords::Passwords;

/// The context of this program.
pub(crate) type PromoterContext =
    CacheContext<RedisCache, KubernetesCaches, MysqlDatabase, KubernetesStore, SystemClock>;

/// The procedures of this program.
type Procedures = DragonflyPromoter<RedisCache, KubernetesCaches, MysqlDatabase, KubernetesStore, SystemClock>;

/// The procedures, and the passwords of the caches.
pub(crate) struct Promoter {
    work: Procedures,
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

impl Work for Promoter {
    const COMMANDS: &'static [&'static str] = Procedures::COMMANDS;

    async fn carry_out(&self, given: GivenCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        self.work.carry_out(given, cancel).await
    }

    async fn afterwards(&self, about: &RunRef, fact: &Fact) {
        self.work.afterwards(about, fact).await;
    }

    async fn warm(&self, group: &GroupKey) {
        if let Some(group) = self.work.group_with_caches(group).await {
            self.passwords.refresh(&group).await;
            self.work.connect(&group).await;
        }
    }
}
