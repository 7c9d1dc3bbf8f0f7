//! Compares one replica with the primary.

use std::time::Duration;

use bloodraven_failover::checks::gtids::retrieved_gtid_set;
use bloodraven_failover::health::topology::{Convergence, decide_convergence, missing_purged_transactions};
use bloodraven_failover::lineage::{History, SiteData};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Channel, DatabaseError, DatabaseSession, Ports, ServerAddress, ServerObservation};
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::latest::Group;
use bloodraven_types::text::counted;
use bloodraven_types::{HolderIdentity, ServerUuid, SiteName};

use crate::common::step_context::StepContext;

/// How long a commit in the primary's binary log may take to appear in `gtid_executed`. Allows for a stalled disk.
const COMMIT_VISIBILITY_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of one convergence pass over a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConvergenceResult {
    /// Whether the replica replicates from the primary.
    pub state: ConvergenceState,
    /// The reason for the state.
    pub reason: ConvergenceReason,
    /// Transactions that the primary does not have.
    pub divergent: Option<GtidSet>,
    /// Details of the problem, for the site's status message.
    pub detail: Option<String>,
}

/// Compares a replica with the primary. Returns `None` if the replica should be repointed.
///
/// The replica is read before the primary, so that a transaction in transit never looks like a divergence (report B10).
/// If the replica is not replicating from the primary, received transactions count as executed, because changing its
/// source would discard them. The transactions in `harmless` do not count as a divergence.
pub(crate) async fn compare_with_primary<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    session: &mut P::Session,
    replica: &ServerObservation,
    harmless: &GtidSet,
) -> Result<Option<ConvergenceResult>, DatabaseError> {
    if replica.is_writable() {
        let writable = ConvergenceResult {
            state: ConvergenceState::Blocked,
            reason: ConvergenceReason::SourceMismatch,
            divergent: None,
            detail: Some("the replica is writable; it must be fenced before it is repointed".to_owned()),
        };
        return Ok(Some(writable));
    }
    let site = &session.address().site;
    let executed = parse_gtid_set(site, &replica.gtid_executed)?;
    let all = if is_replicating_from(replica, primary) {
        executed.clone()
    } else {
        executed.union(&parse_gtid_set(site, &retrieved_gtid_set(replica))?)
    };
    let PrimaryGtids {
        session: mut source,
        uuid: primary_uuid,
        reference,
    } = read_primary_gtids(ctx, &session.address().of_peer(primary), &all).await?;
    // The primary would use a GTID of its own a second time, and the replica would skip that transaction.
    let all = all.subtract(&harmless.subtract(&reference).without(primary_uuid.as_uuid()));
    let channel = replica.channels.first();
    let follows = channel.is_some_and(|channel| {
        channel.source_uuid == Some(primary_uuid) || (channel.source_uuid.is_none() && points_to(channel, primary))
    });
    let running = replica.channels.len() == 1 && channel.is_some_and(Channel::is_running);
    let history = History::complete(
        group,
        HolderIdentity::new(primary.name.clone(), primary_uuid),
        &reference,
    );
    let standing = history.classify(SiteData {
        server_uuid: replica.server_uuid,
        transactions: &all,
        problems: &[],
    });
    let judged = match decide_convergence(&standing, follows, running) {
        Convergence::Repoint => {
            let purged = source.read_gtid_purged().await?;
            // While the applier runs, the relay log is kept and its transactions are not requested again.
            let kept = if is_applying(replica) { &all } else { &executed };
            missing_purged_transactions(kept, &purged).map(|lost| purged_gap_result(primary, &lost))
        }
        Convergence::Done(ConvergenceState::Converged, _) if !reference.subtract(&all).is_empty() => {
            Some(check_purged_gap(primary, &mut source, session).await?)
        }
        Convergence::Done(ConvergenceState::Converged, _)
            if ctx
                .table_presence
                .lacks_data(&mut source, primary_uuid, session, replica.server_uuid)
                .await? =>
        {
            Some(missing_data_result(primary))
        }
        Convergence::Done(state, reason) => Some(ConvergenceResult {
            state,
            reason,
            divergent: standing.into_errant(),
            detail: None,
        }),
    };
    ctx.sessions.put(source);
    Ok(judged)
}

/// Checks whether a running replica can still catch up. If the primary has purged the missing transactions from its
/// binary logs, both threads keep running but the replica never gets them.
async fn check_purged_gap<S: DatabaseSession>(
    primary: &SiteSpec,
    source: &mut S,
    session: &mut S,
) -> Result<ConvergenceResult, DatabaseError> {
    let purged = source.read_gtid_purged().await?;
    let replica = session.observe().await?;
    let site = &session.address().site;
    let has =
        parse_gtid_set(site, &replica.gtid_executed)?.union(&parse_gtid_set(site, &retrieved_gtid_set(&replica))?);
    Ok(missing_purged_transactions(&has, &purged).map_or(
        ConvergenceResult {
            state: ConvergenceState::Converged,
            reason: ConvergenceReason::DirectSource,
            divergent: None,
            detail: None,
        },
        |lost| purged_gap_result(primary, &lost),
    ))
}

/// The result for a replica that has every transaction but none of the primary's data from before GTIDs were enabled.
fn missing_data_result(primary: &SiteSpec) -> ConvergenceResult {
    ConvergenceResult {
        state: ConvergenceState::Blocked,
        reason: ConvergenceReason::TransactionsPurged,
        divergent: None,
        detail: Some(format!(
            "the replica has none of the tables of \"{}\": they predate that server's GTIDs, so a reclone is required",
            primary.name
        )),
    }
}

/// Whether the replica's only channel is running and points to the primary. If so, it keeps the transactions it has
/// received.
fn is_replicating_from(replica: &ServerObservation, primary: &SiteSpec) -> bool {
    let [channel] = replica.channels.as_slice() else {
        return false;
    };
    channel.is_running() && points_to(channel, primary)
}

pub(crate) fn points_to(channel: &Channel, primary: &SiteSpec) -> bool {
    channel.source_host == primary.host && channel.source_port == primary.port
}

/// Whether the applier is running on every channel.
fn is_applying(replica: &ServerObservation) -> bool {
    replica.channels.iter().all(|channel| channel.sql_running)
}

/// The result for a replica that lacks transactions which the primary has purged.
fn purged_gap_result(primary: &SiteSpec, lost: &GtidSet) -> ConvergenceResult {
    ConvergenceResult {
        state: ConvergenceState::Blocked,
        reason: ConvergenceReason::TransactionsPurged,
        divergent: None,
        detail: Some(format!(
            "the replica lacks {} that \"{}\" has purged from its binary logs: {lost}",
            counted(lost.count(), "transaction"),
            primary.name
        )),
    }
}

/// The primary's identity and transactions, with the session that read them.
struct PrimaryGtids<S> {
    session: S,
    uuid: ServerUuid,
    /// The set that a replica is compared with.
    reference: GtidSet,
}

/// Reads the primary's executed GTID set for comparison with the replica's, and returns it with the session and the
/// primary's UUID.
///
/// A transaction is sent to replicas once it is in the primary's binary log, before the primary shows it as executed.
/// If only the replica shows a transaction with the primary's UUID, this waits for the primary before counting it as
/// divergent (report B10).
async fn read_primary_gtids<P: Ports>(
    ctx: &StepContext<P>,
    primary: &ServerAddress,
    replica: &GtidSet,
) -> Result<PrimaryGtids<P::Session>, DatabaseError> {
    let mut session = ctx.sessions.take_verified(primary).await?;
    let (uuid, mut reference) = session.read_gtid_executed().await?;
    let ahead = replica.subtract(&reference);
    if !ahead.is_empty() && ahead.without(uuid.as_uuid()).is_empty() {
        session
            .wait_for_executed(&ahead.to_string(), COMMIT_VISIBILITY_TIMEOUT)
            .await?;
        (_, reference) = session.read_gtid_executed().await?;
        // A commit that waits for acknowledgements is visible only on the replicas that have it, for as long as it
        // waits.
        if session
            .read_semi_sync()
            .await?
            .source
            .is_some_and(|source| source.waiting > 0)
        {
            reference = reference.union(&ahead);
        }
    }
    Ok(PrimaryGtids {
        session,
        uuid,
        reference,
    })
}

pub(super) fn parse_gtid_set(site: &SiteName, text: &str) -> Result<GtidSet, DatabaseError> {
    text.parse().map_err(|_| DatabaseError::Malformed {
        site: site.clone(),
        statement: "SELECT @@GLOBAL.gtid_executed".to_owned(),
        detail: format!("{text:?} is not a valid GTID set"),
    })
}
