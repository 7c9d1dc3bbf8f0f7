//! Removes the locks that a dump or a backup still holds on a site after its promotion.
//!
//! A lock that blocks the applier is noticed before the promotion. With nothing left to apply, it goes unnoticed until
//! applications write.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::history;
use bloodraven_health::kills::{KillReason, Obstacle, ReplicaReaders, promotion_to_watch};
use bloodraven_ports::{BlockerKind, Clock, DatabaseError, DatabaseSession, Ports, ServerAddress};
use bloodraven_types::Group;
use bloodraven_types::group::FailoverRecord;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::common::kills::{self, Kills};
use crate::common::step_context::StepContext;

/// How long after `fenceGrace` applications may take to find the new primary.
const CLIENT_RECONNECT_WINDOW: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Watches each newly promoted site until cancelled. The failover record identifies the site's readers, so a new
/// process continues the watch.
pub(crate) async fn watch_promotions<P: Ports>(
    ctx: StepContext<P>,
    mut latest: watch::Receiver<Arc<Group>>,
    cancel: CancellationToken,
) {
    let watch_all = async {
        let mut watched = None;
        while latest.has_changed().is_ok() {
            let group = latest.borrow_and_update().clone();
            let due = promotion_to_watch(&group, ctx.clock.now());
            let Some(record) = due.filter(|record| watched.as_ref() != Some(record)) else {
                latest.changed().await.ok();
                continue;
            };
            // The pause also keeps these queries away from the end of the write outage.
            ctx.clock.sleep(POLL_INTERVAL).await;
            match Box::pin(watch_site(&ctx, &latest, &group, &record)).await {
                Ok(()) => watched = Some(record),
                Err(error) => {
                    tracing::warn!(group = %group.key, site = %record.target, %error, "cannot check the new primary for table locks");
                    ctx.clock.sleep(group.spec.poll_interval.get()).await;
                }
            }
        }
    };
    cancel.run_until_cancelled(watch_all).await;
}

/// Watches the site for as long as one of its readers may hold a lock. Uses one session throughout, because a server
/// that has restarted reuses connection IDs.
async fn watch_site<P: Ports>(
    ctx: &StepContext<P>,
    latest: &watch::Receiver<Arc<Group>>,
    group: &Group,
    record: &FailoverRecord,
) -> Result<(), DatabaseError> {
    let Some(site) = group.site(&record.target) else {
        return Ok(());
    };
    let mut session = ctx
        .sessions
        .take_verified(&ServerAddress::administrative(group, site))
        .await?;
    let (now, uptime) = (
        ctx.clock.now(),
        Duration::from_secs(session.examine().await?.uptime_seconds),
    );
    let connected = session.application_sessions().await?;
    let mut readers = ReplicaReaders::new(record, connected.iter().map(|session| session.id), uptime, now);
    let is_latest = || {
        latest.has_changed().is_ok()
            && history::failover_record(&latest.borrow()).is_ok_and(|now| now.as_ref() == Some(record))
    };
    let grace = group.spec.planned_failover.fence_grace.get();
    let grace_end = ctx.clock.monotonic() + grace;
    let window_end = grace_end + CLIENT_RECONNECT_WINDOW;
    let (mut kills, mut obstacle) = (Kills::default(), None);
    while !readers.sessions.is_empty() && is_latest() {
        ctx.clock.sleep(POLL_INTERVAL).await;
        if ctx.clock.monotonic() >= window_end {
            keep_lock_holders(&mut session, &mut readers).await?;
        }
        let Some(wait) = session.blocked_writes().await? else {
            obstacle = None;
            continue;
        };
        let server = session.observe().await?;
        if !server.serves_writes() {
            break;
        }
        // Short waits for a table are an application's normal contention.
        if !wait.is_global && wait.duration < grace && obstacle.is_none() {
            continue;
        }
        let obstacle = obstacle.get_or_insert_with(|| Obstacle::new(KillReason::BlocksNewPrimary, grace_end));
        let suspects = readers.narrow(kills::lock_holders(&wait), wait.is_global, &server.gtid_executed);
        if let Some(detail) = kills.remove(ctx, group, &mut session, obstacle, suspects).await? {
            tracing::warn!(group = %group.key, site = %site.name, detail, "writes on the new primary wait for a lock");
            readers
                .sessions
                .retain(|id| kills.protected.iter().all(|protected| protected.id != *id));
        }
    }
    ctx.sessions.put(session);
    Ok(())
}

/// Forgets the readers that are not known to hold a lock. The others may still block a table that is rarely written.
async fn keep_lock_holders(
    session: &mut impl DatabaseSession,
    readers: &mut ReplicaReaders,
) -> Result<(), DatabaseError> {
    let mut locks = session.fence_blockers(Duration::ZERO).await?;
    locks.retain(|lock| matches!(lock.kind, BlockerKind::TableLock | BlockerKind::BackupLock));
    readers.sessions.retain(|id| locks.iter().any(|lock| lock.id == *id));
    Ok(())
}
