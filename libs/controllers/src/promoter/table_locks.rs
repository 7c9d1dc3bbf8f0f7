//! Kills a dump that still holds table locks on a site after an emergency failover has promoted it.
//!
//! A dump that blocks the applier is killed before the promotion. With nothing left to apply it goes unnoticed until applications write.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bloodraven_ports::{
    ApplicationSession, Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress,
};
use bloodraven_types::{Group, GroupKey, RunId, RunRef};

use crate::common::step_context::StepContext;

/// How long after `fenceGrace` applications may take to find the new primary.
const CLIENT_RECONNECT_WINDOW: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The sessions that each group's latest target had while it was a replica. Only these are killed: later sessions
/// belong to writing applications, which may take any lock.
#[derive(Debug, Default)]
pub(super) struct ReplicaReaders(Mutex<HashMap<GroupKey, (RunId, Vec<ApplicationSession>)>>);

impl ReplicaReaders {
    pub(super) fn record(&self, about: &RunRef, readers: Vec<ApplicationSession>) {
        let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        groups.insert(about.group.clone(), (about.run_id, readers));
    }

    /// Returns the recorded sessions only once, so that a repeated fact does not start a second watch.
    pub(super) fn take(&self, about: &RunRef) -> Vec<ApplicationSession> {
        let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recorded = groups.get_mut(&about.group).filter(|(run, _)| *run == about.run_id);
        recorded.map(|(_, readers)| std::mem::take(readers)).unwrap_or_default()
    }
}

/// Watches the new primary for as long as one of `readers` may hold a table lock.
pub(super) async fn release_reader_locks<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    about: &RunRef,
    readers: Vec<ApplicationSession>,
) {
    if readers.is_empty() {
        return;
    }
    let Ok(group) = ctx.store.get(&about.group).await else {
        return;
    };
    let run = group
        .status
        .emergency
        .as_deref()
        .filter(|run| run.run_id == about.run_id);
    let Some(site) = run.and_then(|run| group.site(run.target_site.as_ref()?)) else {
        return;
    };
    let watched = async {
        let mut session = ctx
            .sessions
            .take_verified(&ServerAddress::administrative(&group, site))
            .await?;
        watch_table_locks(ctx, &group, &mut session, readers).await?;
        ctx.sessions.put(session);
        Ok::<(), DatabaseError>(())
    };
    if let Err(error) = watched.await {
        tracing::warn!(group = %group.key, site = %site.name, %error, "cannot check the new primary for table locks");
    }
}

async fn watch_table_locks<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    session: &mut D::Session,
    mut readers: Vec<ApplicationSession>,
) -> Result<(), DatabaseError> {
    let grace = group.spec.planned_failover.fence_grace.get();
    let deadline = ctx.clock.monotonic() + grace + CLIENT_RECONNECT_WINDOW;
    while !readers.is_empty() && ctx.clock.monotonic() < deadline {
        if let Some(locks) = session.table_locks().await?
            && locks.longest_wait.is_some_and(|wait| wait >= grace)
        {
            let holds_lock =
                |reader: &mut ApplicationSession| locks.holders.iter().any(|holder| holder.id == reader.id);
            let holders: Vec<_> = readers.extract_if(.., holds_lock).collect();
            kill_readers(group, session, &holders).await?;
        }
        ctx.clock.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn kill_readers(
    group: &Group,
    session: &mut impl DatabaseSession,
    readers: &[ApplicationSession],
) -> Result<(), DatabaseError> {
    let denied = session.kill_all(readers).await?;
    let site = &session.address().site;
    for reader in readers {
        let (id, user) = (reader.id, &reader.user);
        if denied.contains(&id) {
            tracing::warn!(group = %group.key, %site, session = id, user, "writes on the new primary wait for a table lock that this session may hold; the controllers' account may not kill it (SYSTEM_USER), so run KILL with its id on that site");
        } else {
            tracing::warn!(group = %group.key, %site, session = id, user, "killed a session whose table locks blocked writes on the new primary");
        }
    }
    Ok(())
}
