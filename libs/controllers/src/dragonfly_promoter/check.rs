//! Checks and repairs the cache before MySQL is fenced, so that a sick cache does not prolong the write outage (X-CCH-02).

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::cache_topology::{Pairing, pairing};
use bloodraven_failover::claim::{self, Claim};
use bloodraven_ports::{Cache, CacheAddress, CacheError, CachePublication, Clock, Database, GroupStore};
use bloodraven_types::Group;
use bloodraven_types::cache::CacheObstacleKind::{Lasting, Temporary};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle};

use super::CacheContext;
use super::looks::{add_pod, look_at};
use super::topology::attach;
use crate::common::time::timeout;

/// How long the target is watched. It is longer than the second in which a Valkey replica acknowledges.
const WATCH_FOR: Duration = Duration::from_millis(1500);
const INTERVAL: Duration = Duration::from_millis(20);

/// What keeps the target's cache from taking over; nothing if it can, or if the group cannot be read. `read_password` is awaited first.
pub async fn check_cache<
    K: Cache,
    L: CachePublication,
    D: Database,
    S: GroupStore,
    C: Clock,
    F: Future<Output = ()>,
>(
    ctx: &CacheContext<K, L, D, S, C>,
    inquiry: &CacheInquiry,
    read_password: impl FnOnce(Arc<Group>) -> F,
) -> Option<CacheObstacle> {
    let key = inquiry.key();
    let Some(passed) = timeout(&ctx.ctx.clock, WATCH_FOR, ctx.gate.pass(&key)).await else {
        return Some(CacheObstacle::new(Temporary, "the role of a cache is being changed"));
    };
    let group = Arc::new(ctx.ctx.store.get(&key).await.ok()?);
    read_password(Arc::clone(&group)).await;
    let check = Check {
        ctx,
        group: &group,
        inquiry,
        may_repair: inquiry.repair && claim::holder(&group) == Claim::Free,
    };
    // A check that only reads must not delay the takeover of a run.
    let _passed = check.may_repair.then_some(passed);
    match check.watch().await {
        Ok(obstacle) => obstacle,
        Err(error) => Some(CacheObstacle::new(Lasting, error.to_string())),
    }
}

struct Check<'a, K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock> {
    ctx: &'a CacheContext<K, L, D, S, C>,
    group: &'a Group,
    inquiry: &'a CacheInquiry,
    may_repair: bool,
}

impl<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock> Check<'_, K, L, D, S, C> {
    /// Waits until the target has what the source had at the first look. Fails when a command does.
    async fn watch(&self) -> Result<Option<CacheObstacle>, CacheError> {
        let (ctx, group) = (self.ctx, self.group);
        let sites = (&self.inquiry.source, &self.inquiry.target);
        let addresses: Vec<_> = [sites.0, sites.1]
            .into_iter()
            .filter_map(|site| CacheAddress::of(group, site))
            .collect();
        let pair = addresses.first().zip(addresses.get(1));
        let repairable = pair.filter(|_| self.may_repair);
        let deadline = ctx.ctx.clock.monotonic() + WATCH_FOR;
        let (mut first, mut pods, mut was_attached) = (None, None, false);
        loop {
            let mut looks = look_at(ctx, &addresses).await;
            add_pod(ctx, group, &mut looks, &mut pods).await;
            let is_last = ctx.ctx.clock.monotonic() >= deadline;
            match (pairing(group, sites, &looks, ctx.ctx.clock.now()), repairable) {
                (Pairing::Obstructed(obstacle), _) => return Ok(Some(obstacle)),
                (Pairing::Attachable, Some((source, target))) if !was_attached => {
                    was_attached = true;
                    attach(ctx, group, target, source).await?;
                }
                (Pairing::Attachable, Some(_)) if !is_last => {}
                (Pairing::Attachable, _) => return Ok(self.temporary("is not attached to the master yet")),
                (
                    Pairing::Linked {
                        source_offset,
                        target_offset,
                    },
                    _,
                ) => {
                    let is_online = match pair {
                        Some((source, target)) => ctx.cache.is_online(target, source).await?,
                        None => false,
                    };
                    let (wanted, began_at) = *first.get_or_insert((source_offset, target_offset));
                    if is_online && target_offset >= wanted {
                        self.cut_stalled_clients(repairable.map(|(source, _)| source)).await;
                        return Ok(None);
                    }
                    if is_last && (was_attached || (is_online && target_offset > began_at)) {
                        return Ok(self.temporary("is catching up"));
                    }
                    if is_last {
                        // After a partition, TCP can leave a connection silent for half a minute. A new one works at once.
                        if let Some((source, target)) = repairable {
                            ctx.cache.reconnect(target, source).await?;
                        }
                        return Ok(self.temporary("has a stalled link to the master"));
                    }
                }
            }
            ctx.ctx.clock.sleep(INTERVAL).await;
        }
    }

    /// The takeover would disconnect them anyway. Best effort: most takeovers have no such client.
    async fn cut_stalled_clients(&self, source: Option<&CacheAddress>) {
        let Some(source) = source else { return };
        match self.ctx.cache.cut_stalled_clients(source).await {
            Ok(0) => {}
            Ok(count) => {
                tracing::warn!(group = %source.group, cache = %source, count, "disconnected clients that do not read their replies")
            }
            Err(error) => tracing::warn!(group = %source.group, %error, "cannot check the cache for stalled clients"),
        }
    }

    fn temporary(&self, problem: &str) -> Option<CacheObstacle> {
        let detail = format!("the cache of \"{}\" {problem}", self.inquiry.target);
        Some(CacheObstacle::new(Temporary, detail))
    }
}
