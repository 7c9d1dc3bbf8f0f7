//! Checks and repairs the cache before MySQL is fenced, so that an unhealthy cache does not prolong the write outage
//! (X-CCH-02).

use std::sync::Arc;
use std::time::Duration;

use bloodraven_cache_topology::{Pairing, evaluate_pairing};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::run::sites::SitePair;
use bloodraven_ports::{Cache, CacheAddress, CacheError, CachePublication, Clock, GroupStore, Ports};
use bloodraven_types::Group;
use bloodraven_types::cache::CacheObstacleKind::{Lasting, Temporary};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle};

use super::cache_probes::{add_pod_details, probe_caches};
use super::topology::attach;
use super::{CacheContext, disconnect_stalled_clients};
use crate::common::time::timeout;

/// How long the target is polled. This exceeds the one-second acknowledgement interval of a Valkey replica.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns why the target's cache cannot take over, or `None` if it can or the group cannot be read. `read_password` is
/// awaited first.
pub async fn check_cache<K: Cache, L: CachePublication, P: Ports, F: Future<Output = ()>>(
    ctx: &CacheContext<K, L, P>,
    inquiry: &CacheInquiry,
    read_password: impl FnOnce(Arc<Group>) -> F,
) -> Option<CacheObstacle> {
    let key = inquiry.key();
    let Some(passed) = timeout(&ctx.ctx.clock, CHECK_TIMEOUT, ctx.gate.acquire(&key)).await else {
        return Some(CacheObstacle::new(Temporary, "a cache role change is in progress"));
    };
    let group = Arc::new(ctx.ctx.store.get(&key).await.ok()?);
    read_password(Arc::clone(&group)).await;
    let check = Check {
        ctx,
        group: &group,
        inquiry,
        may_repair: inquiry.repair && claim::holder(&group) == Claim::Free,
    };
    // A read-only check releases the gate, so that it does not delay a run's takeover.
    let _passed = check.may_repair.then_some(passed);
    match check.wait_for_offset().await {
        Ok(obstacle) => obstacle,
        Err(error) => Some(CacheObstacle::new(Lasting, error.to_string())),
    }
}

struct Check<'a, K: Cache, L: CachePublication, P: Ports> {
    ctx: &'a CacheContext<K, L, P>,
    group: &'a Group,
    inquiry: &'a CacheInquiry,
    may_repair: bool,
}

impl<K: Cache, L: CachePublication, P: Ports> Check<'_, K, L, P> {
    /// Waits until the target reaches the offset that the source had at the first poll. Fails if a command fails.
    async fn wait_for_offset(&self) -> Result<Option<CacheObstacle>, CacheError> {
        let (ctx, group) = (self.ctx, self.group);
        let sites = SitePair::new(&self.inquiry.source, &self.inquiry.target);
        let addresses: Vec<_> = [sites.source, sites.target]
            .into_iter()
            .filter_map(|site| CacheAddress::of(group, site))
            .collect();
        let pair = addresses.first().zip(addresses.get(1));
        let repairable = pair.filter(|_| self.may_repair);
        let mut deadline = None;
        let (mut first, mut pods, mut was_attached) = (None, None, false);
        loop {
            let mut probes = probe_caches(ctx, &addresses).await;
            add_pod_details(ctx, group, &mut probes, &mut pods).await;
            // The time counts from the end of the first poll. With a slow API server that poll would otherwise be the only one, and one
            // poll cannot show progress.
            let now = ctx.ctx.clock.monotonic();
            let is_last = now >= *deadline.get_or_insert(now + CHECK_TIMEOUT);
            match (evaluate_pairing(group, sites, &probes, ctx.ctx.clock.now()), repairable) {
                (Pairing::Obstructed(obstacle), _) => return Ok(Some(obstacle)),
                (Pairing::Attachable, Some((source, target))) if !was_attached => {
                    was_attached = true;
                    let master_id = probes
                        .get(&source.site)
                        .and_then(|probe| probe.report()?.replication_id.as_ref());
                    attach(ctx, group, target, source, master_id).await?;
                }
                (Pairing::Attachable, Some(_)) if !is_last => {}
                (Pairing::Attachable, _) => {
                    return Ok(self.temporary_obstacle("is not yet replicating from the master"));
                }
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
                        if let Some((source, _)) = repairable {
                            disconnect_stalled_clients(&ctx.cache, source).await;
                        }
                        return Ok(None);
                    }
                    if is_last && (was_attached || (is_online && target_offset > began_at)) {
                        return Ok(self.temporary_obstacle("is catching up"));
                    }
                    if is_last {
                        // After a partition, a TCP connection can stall for half a minute. A new connection works
                        // immediately.
                        if let Some((source, target)) = repairable {
                            ctx.cache.reconnect(target, source).await?;
                        }
                        return Ok(self.temporary_obstacle("has a stalled link to the master"));
                    }
                }
            }
            ctx.ctx.clock.sleep(POLL_INTERVAL).await;
        }
    }

    fn temporary_obstacle(&self, problem: &str) -> Option<CacheObstacle> {
        let detail = format!("the cache at \"{}\" {problem}", self.inquiry.target);
        Some(CacheObstacle::new(Temporary, detail))
    }
}
