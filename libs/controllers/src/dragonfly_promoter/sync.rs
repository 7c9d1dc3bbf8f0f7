//! Waiting for the target cache: the source's offset is captured once, then the target is looked at until it has it.

use std::time::Duration;

use bloodraven_failover::deadlines;
use bloodraven_ports::{Cache, CacheAddress, CachePublication, Clock, Database, GroupStore};
use bloodraven_types::cache::CacheObservation;
use bloodraven_types::command::SyncCache;
use bloodraven_types::fact::{CacheOffset, CacheSynced, Fact};
use bloodraven_types::{Group, Reason, RunId};

use super::failure::cache_failure;
use super::{CacheContext, MysqlWatch, observe_promptly};
use crate::common::step_context::{CancelFlag, GivenCommand, Refused};
use crate::common::time::timeout;

/// Between two looks at the target cache.
const INTERVAL: Duration = Duration::from_millis(20);
/// The shortest timeout of a poll: one round trip between distant sites.
const MIN_POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// Between two looks at MySQL meanwhile.
const MYSQL_INTERVAL: Duration = Duration::from_secs(1);

/// Captures the source cache's offset, or, once that is on the record, waits until the target cache has it, for as long as that makes
/// progress (PF-DFY-01).
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub async fn sync_cache<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    given: &GivenCommand<SyncCache>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let command = &given.command;
    // The offset is captured because the record that was just committed says so; nothing is changed by a look.
    let group = ctx.ctx.claimed(&given.about, command.deadline, cancel).await?;
    let (Some(source), Some(target)) = (
        CacheAddress::of(&group, &command.source),
        CacheAddress::of(&group, &command.target),
    ) else {
        let detail = format!(
            "\"{}\" or \"{}\" has no cache in spec.sites",
            command.source, command.target
        );
        return Ok(not_synced(ctx, &group, detail).await);
    };
    let fact = match command.source_offset {
        None => capture(ctx, &group, given.about.run_id, &source, &target).await,
        Some(offset) => wait(ctx, given, cancel, &group, &target, offset).await?,
    };
    if matches!(fact, Fact::CacheSynced(_)) {
        ctx.memory.synced(given.about.run_id, ctx.ctx.clock.monotonic());
    }
    Ok(fact)
}

/// Both caches are looked at at once: a target that has the source's offset by then needs no wait, and no write for one.
async fn capture<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    group: &Group,
    run: RunId,
    source: &CacheAddress,
    target: &CacheAddress,
) -> Fact {
    let captured = match observe_promptly(ctx, source).await {
        Ok(seen) if seen.is_master() => seen,
        Ok(_) => {
            // The role is elsewhere: nothing is captured of a cache that does not lead (PF-DFY-05).
            let detail = format!("the cache of \"{}\" is no master", source.site);
            return not_synced(ctx, group, detail).await;
        }
        Err(error) => {
            tracing::warn!(cache = %source, %error, "the source cache's offset cannot be read");
            return Fact::CacheOffset(CacheOffset { offset: None });
        }
    };
    let Some(offset) = captured.offset else {
        return Fact::CacheOffset(CacheOffset { offset: None });
    };
    ctx.memory.captured(run, captured.replication_id.clone());
    match observe_promptly(ctx, target).await {
        Ok(seen) => match reached(&seen, &captured.replication_id, offset) {
            Some(target_offset) => Fact::CacheSynced(CacheSynced {
                target_offset,
                source_offset: Some(offset),
                method: Some(seen.engine.takeover_method()),
            }),
            None => Fact::CacheOffset(CacheOffset { offset: Some(offset) }),
        },
        Err(error) => not_synced(ctx, group, error.to_string()).await,
    }
}

async fn wait<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    given: &GivenCommand<SyncCache>,
    cancel: &CancelFlag,
    group: &Group,
    target: &CacheAddress,
    offset: u64,
) -> Result<Fact, Refused> {
    let clock = &ctx.ctx.clock;
    let mut watch = MysqlWatch::default();
    let mut next_look = clock.monotonic() + MYSQL_INTERVAL;
    let (mut progress, mut stalls_at) = (None, clock.monotonic() + deadlines::CACHE_STALL);
    loop {
        let left = stalls_at.saturating_sub(clock.monotonic()).max(MIN_POLL_TIMEOUT);
        let last = match timeout(clock, left, ctx.cache.observe(target)).await {
            Some(Ok(seen)) => {
                if let Some(target_offset) = reached(&seen, &None, offset) {
                    return Ok(Fact::CacheSynced(CacheSynced {
                        target_offset,
                        source_offset: None,
                        method: Some(seen.engine.takeover_method()),
                    }));
                }
                // In a full synchronisation there is no offset yet, and the number of keys grows.
                let position = seen.offset.or(seen.keys);
                if progress.replace(position).is_some_and(|before| position > before) && !seen.is_master() {
                    stalls_at = clock.monotonic() + deadlines::CACHE_STALL;
                }
                match seen.offset {
                    Some(reached) => format!("it is at {reached} of {offset}"),
                    None => format!("it reports no offset, and has to reach {offset}"),
                }
            }
            Some(Err(error)) => error.to_string(),
            None => "it does not answer".to_owned(),
        };
        if clock.now() >= given.command.deadline || clock.monotonic() >= stalls_at {
            let detail = format!(
                "the cache of \"{}\" did not reach the source's offset: {last}",
                target.site
            );
            return Ok(not_synced(ctx, group, detail).await);
        }
        if cancel.is_set() {
            return Err(Refused::Cancelled);
        }
        if clock.monotonic() >= next_look {
            if let Some(fact) = watch.look(ctx, group).await {
                return Ok(fact);
            }
            next_look = clock.monotonic() + MYSQL_INTERVAL;
        }
        clock.sleep(INTERVAL).await;
    }
}

async fn not_synced<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    group: &Group,
    detail: String,
) -> Fact {
    Fact::CacheFailed(cache_failure(ctx, group, Reason::DragonflySyncTimeout, detail).await)
}

/// The target's offset, when it is a complete replica of that history and has come that far.
fn reached(seen: &CacheObservation, history: &Option<String>, offset: u64) -> Option<u64> {
    let link_stands = seen.link().is_some_and(|link| link.up);
    let same = history.is_none() || seen.replication_id == *history;
    seen.offset
        .filter(|found| seen.is_complete_replica() && link_stands && same && *found >= offset)
}
