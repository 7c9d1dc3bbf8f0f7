//! Promotes a cache outside a planned failover: records the intent with a conditional write, promotes, and records the
//! result.

use std::time::Duration;

use bloodraven_cache_topology::{CacheAction, CachePromotionCause, record_candidate, record_master};
use bloodraven_group::deadlines;
use bloodraven_ports::{
    Cache, CacheAddress, CacheError, CachePublication, CacheTakeover, Clock, GroupStore, Ports, StoreError,
    TakeoverError,
};
use bloodraven_types::cache::{CachePhase, CachePromotion, CachePromotionResult, DragonflyStatus};
use bloodraven_types::{EventReason, Group, SiteName, StepState};

use super::topology::PassReport;
use super::{CacheContext, disconnect_stalled_clients};

/// How long a server may take to report the master role after `REPLICAOF NO ONE`.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A promotion that has succeeded.
struct Promoted {
    result: CachePromotionResult,
    message: String,
    /// The new master's replication ID.
    replication_id: Option<String>,
}

/// Why a promotion failed.
#[derive(Debug, thiserror::Error)]
enum PromotionError {
    #[error("the source or target site no longer has a cache")]
    PairWithoutCache,
    #[error("\"{target}\" no longer has a cache")]
    TargetWithoutCache { target: SiteName },
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    #[error("the cache at \"{target}\" did not become a master after REPLICAOF NO ONE: it is still a replica")]
    StillReplica { target: SiteName },
    #[error("the cache at \"{target}\" did not become a master after REPLICAOF NO ONE: {error}")]
    Unconfirmed { target: SiteName, error: CacheError },
}

/// Records the intent, promotes the cache and records the result. Returns the final status, or `None` if it was not
/// written.
pub(super) async fn promote<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    mut status: DragonflyStatus,
    action: CacheAction,
    outcome: &mut PassReport,
) -> Option<DragonflyStatus> {
    let (source, target, method) = match &action {
        CacheAction::TakeOver {
            source, target, method, ..
        } => (Some(source.clone()), target.clone(), Some(*method)),
        CacheAction::Promote { source, target, .. } => (source.clone(), target.clone(), None),
        CacheAction::Attach { .. } => return None,
    };
    // Part of the intent: if this process exits after the command, its successor must not mistake the new master for a
    // stale one.
    record_candidate(&mut status, &target);
    status.promotion = Some(CachePromotion {
        source,
        target: target.clone(),
        method,
        state: StepState::Intended,
        intent_time: ctx.ctx.clock.now().whole_seconds(),
        detail: status.message.clone(),
    });
    let store = &ctx.ctx.store;
    // Send no command if another writer won or the result of the write is unknown.
    if let Err(error) = write_cache_status(store, group, &status).await {
        outcome.errors.push(error.to_string());
        return None;
    }
    let done = match action {
        CacheAction::TakeOver {
            source,
            target,
            timeout_seconds,
            ..
        } => take_over(ctx, group, &source, &target, timeout_seconds).await,
        CacheAction::Promote { target, cause, .. } => promote_replica(ctx, group, &target, cause).await,
        CacheAction::Attach { .. } => return None,
    };
    let (result, event, message) = match done {
        Ok(promoted) => {
            record_master(&mut status, &target, promoted.replication_id);
            status.last_promotion_time = Some(ctx.ctx.clock.now().whole_seconds());
            status.last_promotion_target = Some(target.clone());
            (
                promoted.result,
                EventReason::DragonflyPromotionSucceeded,
                promoted.message,
            )
        }
        Err(why) => (
            CachePromotionResult::Failed,
            EventReason::DragonflyPromotionFailed,
            why.to_string(),
        ),
    };
    record_result(&mut status, result, &message);
    store.emit_event(group, event, &message).await;
    if result == CachePromotionResult::SessionsLost {
        store
            .emit_event(group, EventReason::DragonflySessionsLost, &message)
            .await;
        outcome.lost_sessions = true;
    }
    outcome.promoted = Some((target, result));
    match store.write_dragonfly(&group.key, &group.uid, &status).await {
        Ok(()) => Some(status),
        Err(error) => {
            outcome.errors.push(error.to_string());
            None
        }
    }
}

async fn write_cache_status<S: GroupStore>(
    store: &S,
    group: &Group,
    status: &DragonflyStatus,
) -> Result<(), StoreError> {
    let mut announced = group.status.clone();
    announced.dragonfly = Some(Box::new(status.clone()));
    store.write_status(group, &announced).await?;
    store
        .emit_event(group, EventReason::DragonflyPromotionStarted, &status.message)
        .await;
    Ok(())
}

/// Records the promotion's result in the status.
fn record_result(status: &mut DragonflyStatus, result: CachePromotionResult, message: &str) {
    status.phase = CachePhase::Reconciling;
    message.clone_into(&mut status.message);
    if let Some(promotion) = &mut status.promotion {
        promotion.state = match result {
            CachePromotionResult::Failed | CachePromotionResult::Skipped => StepState::Failed,
            CachePromotionResult::Success | CachePromotionResult::SessionsLost => StepState::Succeeded,
        };
        message.clone_into(&mut promotion.detail);
    }
}

async fn take_over<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    source: &SiteName,
    target: &SiteName,
    timeout_seconds: u64,
) -> Result<Promoted, PromotionError> {
    let (Some(from), Some(to)) = (CacheAddress::of(group, source), CacheAddress::of(group, target)) else {
        return Err(PromotionError::PairWithoutCache);
    };
    let request = CacheTakeover {
        source: from.clone(),
        target: to,
        timeout_seconds,
        reply_grace: deadlines::CACHE_REPLY_GRACE_PERIOD,
    };
    disconnect_stalled_clients(&ctx.cache, &from).await;
    let taken = ctx.cache.take_over(&request).await?;
    Ok(Promoted {
        result: CachePromotionResult::Success,
        message: format!("the cache at \"{target}\" took over from \"{source}\""),
        replication_id: taken.replication_id,
    })
}

/// Promotes the replica. A missing reply is not a failure: the role that the server then reports decides (report B65).
async fn promote_replica<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    target: &SiteName,
    cause: CachePromotionCause,
) -> Result<Promoted, PromotionError> {
    let address =
        CacheAddress::of(group, target).ok_or_else(|| PromotionError::TargetWithoutCache { target: target.clone() })?;
    let mut last = ctx.cache.promote(&address).await.err();
    let until = ctx.ctx.clock.monotonic() + PROMOTION_TIMEOUT;
    while ctx.ctx.clock.monotonic() < until {
        match ctx.cache.observe(&address).await {
            Ok(seen) if seen.is_master() => {
                return Ok(Promoted {
                    result: CachePromotionResult::SessionsLost,
                    message: format!(
                        "the cache at \"{target}\" was promoted with its current data because {}",
                        cause.describe()
                    ),
                    replication_id: seen.observation.replication_id,
                });
            }
            Ok(_) => {}
            Err(error) => last = Some(error),
        }
        ctx.ctx.clock.sleep(POLL_INTERVAL).await;
    }
    let target = target.clone();
    Err(match last {
        Some(error) => PromotionError::Unconfirmed { target, error },
        None => PromotionError::StillReplica { target },
    })
}
