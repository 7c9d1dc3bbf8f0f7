//! Makes a server writable or starts a replica, each in the order that `spec.durability` requires.
//!
//! A new primary enables semi-sync before its first commit, so it is never writable without it. A server that becomes a
//! replica disables the source side of semi-sync, because no site acknowledges its applier's commits. Disabling takes a
//! second, so the receiver is started first.

use std::time::Duration;

use bloodraven_failover::durability;
use bloodraven_ports::{BlockerKind, Clock, DatabaseError, DatabaseSession, ReplicationSource};
use bloodraven_types::{Group, GroupSpec};

use crate::common::partial_transaction::drop_partial_transaction;

/// Makes the server writable.
pub(crate) async fn make_writable<S: DatabaseSession>(session: &mut S, spec: &GroupSpec) -> Result<(), DatabaseError> {
    if let Some(wait_count) = durability::wait_count(spec) {
        session.require_semi_sync_acks(wait_count).await?;
    }
    session.make_writable().await
}

/// Stops replication on the target of an emergency failover. A backup lock would block that, and so extend the write
/// outage, for the length of the backup. The backup is therefore killed and logged.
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
                tracing::warn!(site = %session.address().site, session = blocker.id, user = blocker.user, what = blocker.what, "killed a backup whose lock blocked the promotion during a write outage");
            }
            // The next `STOP REPLICA` reports the obstacle.
            Err(error) if error.is_kill_denied() => {}
            Err(error) => return Err(error),
        }
    }
    session.stop_replica().await
}

/// Enables semi-sync acknowledgements, from the next connection on, if the replica is recorded as an acknowledger.
pub(crate) async fn enable_acknowledgements<S: DatabaseSession>(
    session: &mut S,
    group: &Group,
) -> Result<(), DatabaseError> {
    let site = &session.address().site;
    let is_acker = group
        .site(site)
        .is_some_and(|site| durability::is_acker(&group.spec, site));
    if is_acker && durability::is_listed_acker(group, site) {
        session.set_semi_sync_replica(true).await?;
    }
    Ok(())
}

/// Starts both threads of a replica whose source has just been set. An acknowledger sends acknowledgements from the
/// start.
pub(crate) async fn start_replica<S: DatabaseSession>(session: &mut S, group: &Group) -> Result<(), DatabaseError> {
    if durability::wait_count(&group.spec).is_some() {
        enable_acknowledgements(session, group).await?;
        session.start_receiver().await?;
        session.set_semi_sync_source(false).await?;
    }
    session.start_replica().await
}
