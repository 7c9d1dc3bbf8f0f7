//! Stops a replica whose source may be gone.
//!
//! A source that is lost mid-transfer leaves a partial transaction in the relay log, and the applier waits for the
//! rest. `STOP REPLICA` then waits a minute for that applier, even if its own session is killed, and the session holds
//! the role lock for that time. The applier discards the partial transaction once the receiver connects to any other
//! server.

use std::time::Duration;

use bloodraven_group::gtids::executed_or_received;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Locked, Ports, ReplicationSource, ServerObservation};
use bloodraven_types::Group;
use bloodraven_types::group::SiteSpec;

use crate::common::probe;
use crate::common::step_context::StepContext;

/// How long a receiver may take to connect to another server: about twenty round trips between distant sites.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a killed applier may take to exit.
const APPLIER_EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How stale the applier's position may be: parallel workers report theirs three times a second.
const MAX_POSITION_AGE: Duration = Duration::from_millis(350);
/// How long the other sites may take to report their GTID sets. The wait is part of the write outage.
const PEER_PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// Interval between polls of the replication threads.
const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// Prepares a site with a lost source for `STOP REPLICA`. If the applier is waiting for the rest of a transaction,
/// connects the receiver to one of `others`, which is awaited only in that case.
///
/// The receiver stays connected. `STOP REPLICA` stops the applier first, so an applier in the middle of a transaction
/// still gets the rest.
pub(crate) async fn drop_partial_transaction<S: DatabaseSession>(
    session: &mut Locked<S>,
    clock: &impl Clock,
    others: impl Future<Output = Vec<ReplicationSource>>,
) -> Result<(), DatabaseError> {
    session.stop_receiver().await?;
    if !is_still_waiting_after(session, clock, MAX_POSITION_AGE).await? {
        return Ok(());
    }
    for other in others.await {
        // If the applier has stopped in the meantime, changing the source would discard its relay log.
        if !session.has_unapplied_relay_log().await? {
            return Ok(());
        }
        tracing::info!(site = %session.address().site, host = other.host, port = other.port, "the applier may be waiting on a partial transaction from a lost source; connecting to another server to discard it");
        session.repoint_receiver(&other).await?;
        if is_receiver_connected(session, clock).await? {
            return Ok(());
        }
        session.stop_receiver().await?;
    }
    // A group of two sites has no other server to connect to.
    if let Err(refused @ DatabaseError::Refused { .. }) = session.kill_waiting_appliers().await {
        tracing::warn!(site = %session.address().site, %refused, "STOP REPLICA may block for up to a minute: the applier is waiting for the rest of a transaction, and killing it requires SYSTEM_USER");
        return Ok(());
    }
    is_still_waiting_after(session, clock, APPLIER_EXIT_TIMEOUT).await?;
    Ok(())
}

/// Whether the applier is still waiting for the rest of a transaction after `limit`.
async fn is_still_waiting_after<S: DatabaseSession>(
    session: &mut Locked<S>,
    clock: &impl Clock,
    limit: Duration,
) -> Result<bool, DatabaseError> {
    let end = clock.monotonic().saturating_add(limit);
    while session.has_unapplied_relay_log().await? {
        if clock.monotonic() >= end {
            return Ok(true);
        }
        clock.sleep(POLL_INTERVAL).await;
    }
    Ok(false)
}

/// Whether the receiver stays connected to its new source. This takes two polls, because a source that refuses the
/// request has disconnected by the second.
async fn is_receiver_connected<S: DatabaseSession>(
    session: &mut Locked<S>,
    clock: &impl Clock,
) -> Result<bool, DatabaseError> {
    let end = clock.monotonic().saturating_add(CONNECT_TIMEOUT);
    let mut was_connected = false;
    while clock.monotonic() < end {
        let channels = session.observe().await?.channels;
        let connected = channels.iter().any(|channel| channel.io_running);
        if !connected && channels.iter().any(|channel| channel.io_error.is_some()) {
            return Ok(false);
        }
        if connected && was_connected {
            return Ok(true);
        }
        was_connected = connected;
        clock.sleep(POLL_INTERVAL).await;
    }
    Ok(false)
}

/// The servers that have no transactions beyond this server's, so that connecting to them does not change its data. A writable
/// server also sends the commits that wait for an acknowledgement, which `gtid_executed` does not show.
pub(crate) async fn sources_without_new_transactions<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    own: &ServerObservation,
) -> Vec<ReplicationSource> {
    let Some(own_set) = executed_or_received(own) else {
        return Vec::new();
    };
    let answers = probe::probe_sites_within(ctx, group, &[], PEER_PROBE_TIMEOUT).await;
    let others = answers.iter().filter_map(|(name, answer)| {
        let answer = answer
            .as_ref()
            .ok()
            .filter(|answer| answer.server_uuid != own.server_uuid && !answer.is_writable())?;
        let adds_nothing = executed_or_received(answer).is_some_and(|set| own_set.contains(&set));
        adds_nothing.then(|| group.site(name)).flatten()
    });
    let mut others: Vec<ReplicationSource> = others.map(replication_source).collect();
    // Try the old source last: after a restart it may lack transactions that it had sent, and then refuses the
    // connection.
    others.sort_by_key(|other| {
        let mut channels = own.channels.iter();
        channels.any(|channel| channel.source_host == other.host && channel.source_port == other.port)
    });
    others
}

/// The address at which other sites replicate from this site.
pub(crate) fn replication_source(site: &SiteSpec) -> ReplicationSource {
    ReplicationSource {
        host: site.host.clone(),
        port: site.port,
    }
}
