//! Dispatches the dragonfly promoter's commands.

use bloodraven_ports::{Cache, CacheAddress, CachePublication, GroupStore, Ports};
use bloodraven_types::{Command, Fact, Group, GroupKey, RunRef};

use super::{CacheContext, finish_takeover, sync_cache, take_over_cache};
use crate::common::commands::CommandHandler;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused};

/// The dragonfly promoter's command handler.
pub struct DragonflyPromoter<K: Cache, L: CachePublication, P: Ports>(pub CacheContext<K, L, P>);

impl<K: Cache, L: CachePublication, P: Ports> CommandHandler for DragonflyPromoter<K, L, P> {
    const COMMANDS: &'static [&'static str] = &["sync-cache", "take-over-cache"];

    async fn execute(&self, given: ReceivedCommand<Command>, cancel: CancelFlag) -> Result<Fact, Refused> {
        let (command, given) = given.split();
        // The inbox is filtered by these names, so no other command arrives.
        if let Command::SyncCache(command) = command {
            sync_cache(&self.0, &given.with_command(command), &cancel).await
        } else if let Command::TakeOverCache(command) = command {
            take_over_cache(&self.0, &given.with_command(command), &cancel).await
        } else {
            Err(Refused::Cancelled)
        }
    }

    async fn follow_up(&self, about: &RunRef, _: &Fact) {
        finish_takeover(&self.0, about.run_id).await;
    }

    async fn warm_connections(&self, group: &GroupKey) {
        if let Some(group) = self.group_with_caches(group).await {
            self.connect(&group).await;
        }
    }
}

impl<K: Cache, L: CachePublication, P: Ports> DragonflyPromoter<K, L, P> {
    /// The group, if it can be read and has caches.
    pub async fn group_with_caches(&self, key: &GroupKey) -> Option<Group> {
        let group = self.0.ctx.store.get(key).await.ok();
        group.filter(|group| !CacheAddress::all(group).is_empty())
    }

    /// Opens connections to each site's cache, and to its MySQL server for verifying the fence.
    pub async fn connect(&self, group: &Group) {
        let addresses = CacheAddress::all(group);
        let probes = addresses.iter().map(|address| self.0.cache.observe(address));
        let (_, probes) = futures::join!(self.0.ctx.sessions.warm(group), futures::future::join_all(probes));
        for (address, probe) in addresses.iter().zip(probes) {
            if let Err(error) = probe {
                tracing::debug!(cache = %address, %error, "cannot pre-connect to the cache");
            }
        }
    }
}
