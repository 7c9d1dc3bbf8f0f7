//! Removes the locks that a dump or a backup still holds on a site after its promotion.
//!
//! A lock that blocks the applier is noticed before the promotion. With nothing left to apply, it goes unnoticed until
//! applications write.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bloodraven_failover::kills::{KillReason, Obstacle, ReplicaReaders};
use bloodraven_ports::{BlockerKind, Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress};
use bloodraven_types::{Group, GroupKey, RunId, RunRef, SiteName};

use crate::common::kills::{self, Kills};
use crate::common::step_context::StepContext;

/// How long after `fenceGrace` applications may take to find the new primary.
const CLIENT_RECONNECT_WINDOW: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The sessions that each group's latest target had while it was a replica.
#[derive(Debug, Default)]
pub(super) struct ReaderLocks(Mutex<HashMap<GroupKey, (RunId, SiteName, ReplicaReaders)>>);

impl ReaderLocks {
    pub(super) fn record(&self, about: &RunRef, site: &SiteName, readers: Option<ReplicaReaders>) {
        if let Some(readers) = readers.filter(|readers| !readers.sessions.is_empty()) {
            let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            groups.insert(about.group.clone(), (about.run_id, site.clone(), readers));
        }
    }

    /// Watches the run's target for as long as one of those sessions may hold a lock.
    pub(super) async fn release<D: Database, S: GroupStore, C: Clock>(
        &self,
        ctx: &StepContext<D, S, C>,
        about: &RunRef,
    ) {
        let Some((site, readers)) = self.take(about) else {
            return;
        };
        let Ok(group) = ctx.store.get(&about.group).await else {
            return;
        };
        if let Some(spec) = group.site(&site)
            && let Err(error) = watch(ctx, &group, &ServerAddress::administrative(&group, spec), readers).await
        {
            tracing::warn!(group = %group.key, %site, %error, "cannot check the new primary for table locks");
        }
    }

    /// Returns the recorded sessions only once, so that a repeated fact does not start a second watch.
    fn take(&self, about: &RunRef) -> Option<(SiteName, ReplicaReaders)> {
        let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        groups.get(&about.group).filter(|(run, ..)| *run == about.run_id)?;
        groups.remove(&about.group).map(|(_, site, readers)| (site, readers))
    }
}

/// Uses one session throughout, because a server that has restarted reuses connection IDs.
async fn watch<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    address: &ServerAddress,
    mut readers: ReplicaReaders,
) -> Result<(), DatabaseError> {
    let mut session = ctx.sessions.take_verified(address).await?;
    let grace = group.spec.planned_failover.fence_grace.get();
    let grace_end = ctx.clock.monotonic() + grace;
    let window_end = grace_end + CLIENT_RECONNECT_WINDOW;
    let (mut kills, mut obstacle) = (Kills::default(), None);
    while !readers.sessions.is_empty() {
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
            tracing::warn!(group = %group.key, site = %address.site, detail, "writes on the new primary wait for a lock");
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
