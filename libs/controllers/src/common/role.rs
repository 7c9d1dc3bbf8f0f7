//! Opening a server for writes and starting a replica, each in the order that `spec.durability` asks for.
//!
//! A server that is opened waits for acknowledgements before its first commit: it is never seen writable without. A server that is made a
//! replica stops waiting for them, since no site acknowledges what its applier commits. That takes a second, so its receiver is started
//! before.

use std::time::Duration;

use bloodraven_failover::durability;
use bloodraven_ports::{BlockerKind, Clock, DatabaseError, DatabaseSession, ReplicationSource};
use bloodraven_types::{Group, GroupSpec};

use crate::common::partial_transaction::drop_partial_transaction;

/// Opens the server.
pub(crate) async fn open_for_writes<S: DatabaseSession>(
    session: &mut S,
    spec: &GroupSpec,
) -> Result<(), DatabaseError> {
    if let Some(wait_count) = durability::wait_count(spec) {
        session.protect_commits(wait_count).await?;
    }
    session.open_for_writes().await
}

/// Stops the replica that is to take the writes of a lost primary. A backup's lock keeps its applier from being stopped for as long as the
/// copy takes, and no application can write meanwhile: so the backup is ended, and named.
pub(crate) async fn stop_for_emergency<S: DatabaseSession>(
    session: &mut S,
    clock: &impl Clock,
    others: impl Future<Output = Vec<ReplicationSource>>,
) -> Result<(), DatabaseError> {
    drop_partial_transaction(session, clock, others).await?;
    match session.stop_replica().await {
        Err(error) if error.is_locked_for_backup() => {}
        outcome => return outcome,
    }
    for blocker in session.fence_blockers(Duration::ZERO).await? {
        if blocker.kind != BlockerKind::BackupLock {
            continue;
        }
        match session.kill(blocker.id).await {
            Ok(()) => {
                tracing::warn!(site = %session.address().site, session = blocker.id, user = blocker.user, what = blocker.what, "ended a backup: its lock kept the site from being promoted, and no site takes writes");
            }
            // The next attempt to stop says what is in the way.
            Err(error) if error.is_denied_kill() => {}
            Err(error) => return Err(error),
        }
    }
    session.stop_replica().await
}

/// Lets a replica that is on record as an acknowledger acknowledge from its next connection on.
pub(crate) async fn enable_acknowledgements<S: DatabaseSession>(
    session: &mut S,
    group: &Group,
) -> Result<(), DatabaseError> {
    let site = &session.address().site;
    let is_acker = group
        .site(site)
        .is_some_and(|site| durability::is_acker(&group.spec, site));
    if is_acker && durability::is_listed(group, site) {
        session.set_semi_sync_replica(true).await?;
    }
    Ok(())
}

/// Starts both threads of a replica whose source has just been set. One that may acknowledge does so from the first moment on.
pub(crate) async fn start_replica<S: DatabaseSession>(session: &mut S, group: &Group) -> Result<(), DatabaseError> {
    if durability::wait_count(&group.spec).is_some() {
        enable_acknowledgements(session, group).await?;
        session.start_receiver().await?;
        session.set_semi_sync_source(false).await?;
    }
    session.start_replica().await
}
