//! Covers errant transactions that change no data with empty ones on the primary.

use std::time::Duration;

use bloodraven_group::durability;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Ports, ServerAddress};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, ServerUuid, SiteName};

use crate::common::step_context::StepContext;

/// How long an empty transaction gets to reach the binary log before the transaction that releases it is committed, and
/// how many times that is tried.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);
const RELEASE_ATTEMPTS: usize = 5;

/// Commits empty transactions with these GTIDs on the primary, so that they are no longer errant.
pub(super) async fn inject<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    replica: &SiteName,
    errant: &GtidSet,
) -> Result<(), DatabaseError> {
    let address = ServerAddress::administrative(group, primary);
    let mut session = ctx.sessions.take_verified(&address).await?;
    let semi_sync = session.read_semi_sync().await?.source.filter(|source| source.enabled);
    let seen = session.observe().await?;
    // `super_read_only` does not stop an empty transaction.
    if !seen.serves_writes() || semi_sync.is_some_and(|source| source.clients < source.wait_for) {
        ctx.sessions.put(session);
        return Ok(());
    }
    let committed = if semi_sync.is_some_and(|source| source.clients == source.wait_for) {
        // The replica is not sent a GTID that it has, so it does not acknowledge it. Only a later commit ends that
        // wait.
        let Some(first) = errant.singletons().next() else {
            return Ok(());
        };
        let mut other = ctx.sessions.take_verified(&address).await?;
        let (committed, released) = futures::join!(
            session.commit_empty_transactions(&first),
            release_waiting_commit(&mut other, &ctx.clock, seen.server_uuid, &first)
        );
        committed.and(released)?;
        ctx.sessions.put(other);
        first
    } else {
        session.commit_empty_transactions(errant).await?;
        errant.clone()
    };
    tracing::info!(group = %group.key, site = %replica, gtids = %committed, "committed empty transactions for errant transactions that change no data");
    ctx.sessions.put(session);
    Ok(())
}

/// Commits an empty transaction with the primary's own UUID after `waiting`, unless an application's commit has already
/// released `waiting`.
async fn release_waiting_commit(
    session: &mut impl DatabaseSession,
    clock: &impl Clock,
    primary: ServerUuid,
    waiting: &GtidSet,
) -> Result<(), DatabaseError> {
    for _ in 0..RELEASE_ATTEMPTS {
        clock.sleep(RELEASE_INTERVAL).await;
        let activity = session.commit_activity().await?;
        if activity
            .gtid_executed
            .parse::<GtidSet>()
            .is_ok_and(|executed| executed.contains(waiting))
        {
            break;
        }
        if let Some(next) = durability::next_gtid(primary, &activity) {
            session.commit_empty_transactions(&next).await?;
        }
    }
    Ok(())
}
