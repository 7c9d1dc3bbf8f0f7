//! Waits for the target cache: captures the source's offset once, then polls the target until it reaches that offset.

use std::time::Duration;

use bloodraven_group::deadlines;
use bloodraven_ports::{Cache, CacheAddress, CachePublication, Clock, Ports};
use bloodraven_types::cache::CacheObservation;
use bloodraven_types::command::SyncCache;
use bloodraven_types::fact::{CacheOffset, CacheSynced, Fact};
use bloodraven_types::{Group, Reason, RunId};

use super::failure::cache_failure;
use super::{CacheContext, MysqlWatch, observe_with_short_timeout};
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused};
use crate::common::time::timeout;

/// The interval between polls of the target cache.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest timeout of a poll: one round trip between distant sites.
const MIN_POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// The interval between MySQL checks during the wait.
const MYSQL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Captures the source cache's offset. If the offset is already recorded, waits for the target cache to reach it, as
/// long as the target makes progress (PF-DFY-01).
///
/// # Errors
/// [`Refused`] if the run no longer needs the command.
pub async fn sync_cache<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    given: &ReceivedCommand<SyncCache>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let command = &given.command;
    // The run record that was just committed requests the capture, and reading an offset changes nothing.
    let group = ctx
        .ctx
        .read_claimed_group(&given.about, command.deadline, cancel)
        .await?;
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
        None => capture_offset(ctx, &group, given.about.run_id, &source, &target).await,
        Some(offset) => wait_for_offset(ctx, given, cancel, &group, &target, offset).await?,
    };
    if matches!(fact, Fact::CacheSynced(_)) {
        ctx.takeovers
            .record_synced(given.about.run_id, ctx.ctx.clock.monotonic());
    }
    Ok(fact)
}

/// Reads the source and then the target. A target that already has the source's offset needs neither a wait nor the
/// status write for one.
async fn capture_offset<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    run: RunId,
    source: &CacheAddress,
    target: &CacheAddress,
) -> Fact {
    let captured = match observe_with_short_timeout(ctx, source).await {
        Ok(seen) if seen.is_master() => seen,
        Ok(_) => {
            // Only a master's offset may be captured (PF-DFY-05).
            let detail = format!("the cache at \"{}\" is not a master", source.site);
            return not_synced(ctx, group, detail).await;
        }
        Err(error) => {
            tracing::warn!(cache = %source, %error, "cannot read the source cache's offset");
            return Fact::CacheOffset(CacheOffset { offset: None });
        }
    };
    let Some(offset) = captured.offset else {
        return Fact::CacheOffset(CacheOffset { offset: None });
    };
    ctx.takeovers.record_capture(run, captured.replication_id.clone());
    match observe_with_short_timeout(ctx, target).await {
        Ok(seen) => match offset_if_reached(&seen, &captured.replication_id, offset) {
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

async fn wait_for_offset<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    given: &ReceivedCommand<SyncCache>,
    cancel: &CancelFlag,
    group: &Group,
    target: &CacheAddress,
    offset: u64,
) -> Result<Fact, Refused> {
    let clock = &ctx.ctx.clock;
    let mut watch = MysqlWatch::default();
    let mut next_check = clock.monotonic() + MYSQL_CHECK_INTERVAL;
    let (mut progress, mut stalls_at) = (None, clock.monotonic() + deadlines::CACHE_STALL_TIMEOUT);
    loop {
        let left = stalls_at.saturating_sub(clock.monotonic()).max(MIN_POLL_TIMEOUT);
        let last = match timeout(clock, left, ctx.cache.observe(target)).await {
            Some(Ok(seen)) => {
                if let Some(target_offset) = offset_if_reached(&seen, &None, offset) {
                    return Ok(Fact::CacheSynced(CacheSynced {
                        target_offset,
                        source_offset: None,
                        method: Some(seen.engine.takeover_method()),
                    }));
                }
                // During a full synchronisation there is no offset yet, so the key count measures progress.
                let position = seen.offset.or(seen.keys);
                if progress.replace(position).is_some_and(|before| position > before) && !seen.is_master() {
                    stalls_at = clock.monotonic() + deadlines::CACHE_STALL_TIMEOUT;
                }
                match seen.offset {
                    Some(reached) => format!("it is at offset {reached} of {offset}"),
                    None => format!("it reports no offset and must reach {offset}"),
                }
            }
            Some(Err(error)) => error.to_string(),
            None => "it is not responding".to_owned(),
        };
        if clock.now() >= given.command.deadline || clock.monotonic() >= stalls_at {
            let detail = format!(
                "the cache at \"{}\" did not reach the source's offset: {last}",
                target.site
            );
            return Ok(not_synced(ctx, group, detail).await);
        }
        if cancel.is_set() {
            return Err(Refused::Cancelled);
        }
        if clock.monotonic() >= next_check {
            if let Some(fact) = watch.check(ctx, group).await {
                return Ok(fact);
            }
            next_check = clock.monotonic() + MYSQL_CHECK_INTERVAL;
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

async fn not_synced<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    detail: String,
) -> Fact {
    Fact::CacheFailed(cache_failure(ctx, group, Reason::DragonflySyncTimeout, detail).await)
}

/// The target's offset, if the target is a complete replica with replication ID `history` and has reached `offset`.
fn offset_if_reached(seen: &CacheObservation, history: &Option<String>, offset: u64) -> Option<u64> {
    let is_link_up = seen.link().is_some_and(|link| link.up);
    let same = history.is_none() || seen.replication_id == *history;
    seen.offset
        .filter(|found| seen.is_complete_replica() && is_link_up && same && *found >= offset)
}
