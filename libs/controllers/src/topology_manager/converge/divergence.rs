//! Divergence that does not keep a replica from the primary: errant transactions that change no data, unacknowledged ones
//! in a delayed replica's relay log, and those that a spare acknowledger received from a failover's target.

use std::time::Duration;

use bloodraven_failover::durability;
use bloodraven_failover::planned::spare_ackers;
use bloodraven_failover::repair::rejoin;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Ports, ServerAddress, ServerObservation};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::latest::Group;
use bloodraven_types::{ServerUuid, SiteName};

use super::judge::points_to;
use crate::common::admissions::Admissions;
use crate::common::step_context::StepContext;

/// How long an empty transaction gets to reach the binary log before the transaction that releases it is committed, and
/// how many times that is tried.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);
const RELEASE_ATTEMPTS: usize = 5;

/// The part of a replica's divergence that it has executed, if all of the divergence is harmless.
pub(super) async fn find_harmless_divergence<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    session: &mut P::Session,
    divergent: &GtidSet,
) -> Result<Option<GtidSet>, DatabaseError> {
    let site = session.address().site.clone();
    let (server, executed) = session.read_gtid_executed().await?;
    let errant = divergent.intersect(&executed);
    let unapplied = divergent.subtract(&errant);
    let is_harmless = (unapplied.is_empty() || rejoin::may_discard_received(group, &site, &unapplied))
        && (errant.is_empty()
            || ctx
                .errant_proofs
                .has_no_data_changes(group, session, server, &errant)
                .await?);
    Ok(is_harmless.then_some(errant))
}

/// Whether the replica is a spare acknowledger that has executed a write which was forced on the target of an abandoned
/// planned failover. It needs a reclone, but must first return to the primary, whose commits would otherwise depend on the
/// target alone. It already applies the primary's transactions through the target, so returning changes no data.
///
/// Only this process's own move counts. A replica that has the last copy of a former primary's writes looks the same.
pub(super) fn is_stranded_spare(
    admissions: &Admissions,
    group: &Group,
    site: &SiteName,
    replica: &ServerObservation,
    divergent: &GtidSet,
) -> bool {
    let (Some((run, target)), [channel]) = (
        group.run().zip(spare_ackers::abandoned_target(group)),
        replica.channels.as_slice(),
    ) else {
        return false;
    };
    let is_from_source = |source: ServerUuid| divergent.without(source.as_uuid()).is_empty();
    points_to(channel, target)
        && channel.sql_running
        && channel.source_uuid.is_some_and(is_from_source)
        && (replica.gtid_executed.parse::<GtidSet>()).is_ok_and(|executed| executed.contains(divergent))
        && admissions.with_state(run.run_id, |seen| seen.moved_spares.contains(site))
}

/// Commits empty transactions with these GTIDs on the primary, so that they are no longer errant.
pub(super) async fn inject_empty_transactions<P: Ports>(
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
