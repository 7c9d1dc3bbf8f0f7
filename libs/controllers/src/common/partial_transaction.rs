//! Stopping a replica whose source may be gone.
//!
//! A source that is lost in the middle of a transfer leaves the beginning of a transaction, and the applier waits for the rest. `STOP REPLICA`
//! waits a minute for that applier, whatever becomes of its session, which keeps the authority lock meanwhile. Once the receiver hears of
//! any other server, the applier forgets what it has only in part.

use std::time::Duration;

use bloodraven_failover::gtids::executed_or_received;
use bloodraven_ports::{
    Channel, Clock, Database, DatabaseError, DatabaseSession, GroupStore, ReplicationSource, ServerAddress,
    ServerObservation,
};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, SiteState};

use crate::common::probe;
use crate::common::step_context::StepContext;

/// How long a receiver may take to connect to another server: about twenty round trips between distant sites.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a killed applier may take to exit.
const PATIENCE: Duration = Duration::from_secs(1);
/// How old the applier's position may be: parallel workers tell theirs three times a second.
const POSITION_AGE: Duration = Duration::from_millis(350);
/// How long the other sites may take to say what they have: no site takes writes meanwhile.
const ANSWER: Duration = Duration::from_millis(300);
/// Between two looks.
const LOOK_AGAIN: Duration = Duration::from_millis(30);

/// What became of the channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forgotten {
    /// It has the source that it had.
    Nothing,
    /// It has another one.
    AtAnother,
}

/// Before `STOP REPLICA` at a site whose source is lost: lets an applier that waits for the rest of a transaction hear of one of the `others`,
/// which are looked for only then.
///
/// The receiver stays connected to it. `STOP REPLICA` stops the applier first, so that one in the middle of a transaction gets the rest.
pub(crate) async fn drop_partial_transaction<S: DatabaseSession>(
    session: &mut S,
    clock: &impl Clock,
    others: impl Future<Output = Vec<ReplicationSource>>,
) -> Result<Forgotten, DatabaseError> {
    session.stop_receiver().await?;
    if !waits_for(session, clock, POSITION_AGE).await? {
        return Ok(Forgotten::Nothing);
    }
    let mut forgotten = Forgotten::Nothing;
    for other in others.await {
        // An applier that has stopped meanwhile would lose its relay log with the change.
        if !session.waits_for_rest().await? {
            return Ok(forgotten);
        }
        tracing::info!(site = %session.address().site, host = other.host, port = other.port, "the applier may have the beginning of a transaction whose source is gone; another server makes it forget that");
        session.receive_from(&other).await?;
        forgotten = Forgotten::AtAnother;
        if is_heard(session, clock).await? {
            return Ok(forgotten);
        }
        session.stop_receiver().await?;
    }
    // In a group of two sites there is no other.
    if let Err(refused @ DatabaseError::Refused { .. }) = session.end_waiting_appliers().await {
        tracing::warn!(site = %session.address().site, %refused, "the site cannot be stopped for up to a minute: MySQL waits for the rest of a transaction, and ends its applier only for an account with SYSTEM_USER");
        return Ok(forgotten);
    }
    waits_for(session, clock, PATIENCE).await?;
    Ok(forgotten)
}

/// Whether the applier still waits once that time is over.
async fn waits_for<S: DatabaseSession>(
    session: &mut S,
    clock: &impl Clock,
    patience: Duration,
) -> Result<bool, DatabaseError> {
    let end = clock.monotonic().saturating_add(patience);
    while session.waits_for_rest().await? {
        if clock.monotonic() >= end {
            return Ok(true);
        }
        clock.sleep(LOOK_AGAIN).await;
    }
    Ok(false)
}

/// Whether the receiver stays connected to the server that it was pointed to: one that refuses what is asked of it is gone at the second look.
async fn is_heard<S: DatabaseSession>(session: &mut S, clock: &impl Clock) -> Result<bool, DatabaseError> {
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
        clock.sleep(LOOK_AGAIN).await;
    }
    Ok(false)
}

/// Whether each channel has a source that goes on sending: what has begun to come in will be whole.
pub(crate) fn has_source(group: &Group, channels: &[Channel]) -> bool {
    let is_lost = |channel: &Channel| {
        let is_source = |site: &&SiteSpec| site.host == channel.source_host && site.port == channel.source_port;
        let source = group.spec.sites.iter().find(is_source);
        let known = source.and_then(|source| group.status.sites.iter().find(|site| site.name == source.name.as_str()));
        !channel.io_running || known.is_some_and(|site| site.state == SiteState::Unreachable)
    };
    !channels.iter().any(is_lost)
}

/// The servers that have nothing that this one has not: it can hear of them and stays what it is.
pub(crate) async fn without_news<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    own: &ServerObservation,
) -> Vec<ReplicationSource> {
    let Some(own_set) = executed_or_received(own) else {
        return Vec::new();
    };
    let answers = probe::sites_within(ctx, group, &[], ANSWER).await;
    let others = answers.iter().filter_map(|(name, answer)| {
        let answer = answer
            .as_ref()
            .ok()
            .filter(|answer| answer.server_uuid != own.server_uuid)?;
        let adds_nothing = executed_or_received(answer).is_some_and(|set| own_set.contains(&set));
        adds_nothing.then(|| group.site(name)).flatten()
    });
    let mut others: Vec<ReplicationSource> = others.map(source).collect();
    // The old source comes last: once it has started again it may lack what it had sent, and refuses.
    others.sort_by_key(|other| {
        let mut channels = own.channels.iter();
        channels.any(|channel| channel.source_host == other.host && channel.source_port == other.port)
    });
    others
}

/// A site's server as the others replicate from it.
pub(crate) fn source(site: &SiteSpec) -> ReplicationSource {
    let ServerAddress { host, port, .. } = ServerAddress::client(site);
    ReplicationSource { host, port }
}
