//! Compares one replica with the primary.

use std::time::Duration;

use bloodraven_failover::gtids::received;
use bloodraven_failover::topology::{Convergence, convergence, lost_to};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Channel, Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress, ServerObservation,
};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::words::{ConvergenceReason, ConvergenceState};
use bloodraven_types::{ServerUuid, SiteName};

use crate::common::step_context::StepContext;

/// How long a commit that is in a primary's binary log may take to show as executed: a stalled disk, rounded up.
const COMMIT_IN_PROGRESS: Duration = Duration::from_secs(2);

/// What a pass over one follower came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converged {
    /// Whether it follows the primary.
    pub state: ConvergenceState,
    /// Why.
    pub reason: ConvergenceReason,
    /// Transactions that the primary does not have.
    pub divergent: Option<GtidSet>,
    /// What went wrong.
    pub detail: Option<String>,
}

/// The follower is read first, then the primary: a transaction on its way never looks like a divergence (report B10).
///
/// Where it is not at the primary, what it has received counts like what it has executed: another source would cost it that. The
/// transactions in `harmless` do not count as a divergence.
pub(super) async fn judge<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    primary: &SiteSpec,
    session: &mut D::Session,
    harmless: &GtidSet,
) -> Result<Option<Converged>, DatabaseError> {
    let follower = session.observe().await?;
    if follower.is_writable() {
        let writable = Converged {
            state: ConvergenceState::Blocked,
            reason: ConvergenceReason::SourceMismatch,
            divergent: None,
            detail: Some("the follower is writable; it is fenced before it is re-pointed".to_owned()),
        };
        return Ok(Some(writable));
    }
    let site = &session.address().site;
    let executed = set(site, &follower.gtid_executed)?;
    let all = if is_at(&follower, primary) {
        executed.clone()
    } else {
        executed.union(&set(site, &received(&follower))?)
    };
    let (mut source, primary_uuid, reference) = primarys_set(ctx, primary, &all).await?;
    // The primary would use a GTID of its own a second time, and the replica would skip that transaction.
    let all = all.subtract(&harmless.subtract(&reference).without(primary_uuid.as_uuid()));
    let channel = follower.channels.first();
    let follows = channel.is_some_and(|channel| {
        channel.source_uuid == Some(primary_uuid)
            || (channel.source_uuid.is_none()
                && channel.source_host == primary.host
                && channel.source_port == primary.port)
    });
    let running = follower.channels.len() == 1 && channel.is_some_and(Channel::is_running);
    let judged = match convergence(&all, &reference, follows, running) {
        Convergence::Repoint => {
            let purged = set(&primary.name, &source.purged().await?)?;
            lost_to(&executed, &purged)
                .map(|lost| behind(primary, &lost, lost_to(&all, &purged).is_none() && applies(&follower)))
        }
        Convergence::Done(ConvergenceState::Converged, _) if !reference.subtract(&all).is_empty() => {
            Some(never_complete(primary, &mut source, session).await?)
        }
        Convergence::Done(ConvergenceState::Converged, _)
            if ctx
                .copies
                .lacks_data((&mut source, primary_uuid), (session, follower.server_uuid))
                .await? =>
        {
            Some(without_data(primary))
        }
        Convergence::Done(state, reason) => Some(Converged {
            state,
            reason,
            divergent: (state == ConvergenceState::Blocked).then(|| all.subtract(&reference)),
            detail: None,
        }),
    };
    ctx.sessions.put(source);
    Ok(judged)
}

/// A follower that replicates and lacks something may come to have it, unless the primary has purged that from its binary logs: then
/// both threads run on without it for good.
async fn never_complete<S: DatabaseSession>(
    primary: &SiteSpec,
    source: &mut S,
    session: &mut S,
) -> Result<Converged, DatabaseError> {
    let purged = set(&primary.name, &source.purged().await?)?;
    let follower = session.observe().await?;
    let site = &session.address().site;
    let has = set(site, &follower.gtid_executed)?.union(&set(site, &received(&follower))?);
    Ok(lost_to(&has, &purged).map_or(
        Converged {
            state: ConvergenceState::Converged,
            reason: ConvergenceReason::DirectSource,
            divergent: None,
            detail: None,
        },
        |lost| behind(primary, &lost, false),
    ))
}

/// A follower that has every transaction and none of the primary's data from before GTIDs.
fn without_data(primary: &SiteSpec) -> Converged {
    Converged {
        state: ConvergenceState::Blocked,
        reason: ConvergenceReason::TransactionsPurged,
        divergent: None,
        detail: Some(format!(
            "it has none of the tables of \"{}\": these are older than its GTIDs, and only a copy brings them",
            primary.name
        )),
    }
}

/// Whether the follower replicates from the primary, as far as its configuration says: then it goes on receiving what it has.
fn is_at(follower: &ServerObservation, primary: &SiteSpec) -> bool {
    let [channel] = follower.channels.as_slice() else {
        return false;
    };
    channel.is_running() && channel.source_host == primary.host && channel.source_port == primary.port
}

/// Whether the server is at applying what it has received.
fn applies(follower: &ServerObservation) -> bool {
    follower.channels.iter().all(|channel| channel.sql_running)
}

/// A follower that lacks what the primary has purged: for good, or until it has applied what it has received.
fn behind(primary: &SiteSpec, lost: &GtidSet, has_received_it: bool) -> Converged {
    let (state, reason, what) = if has_received_it {
        let what = "it is re-pointed once it has applied";
        (ConvergenceState::Pending, ConvergenceReason::SourceMismatch, what)
    } else {
        (
            ConvergenceState::Blocked,
            ConvergenceReason::TransactionsPurged,
            "it lacks",
        )
    };
    Converged {
        state,
        reason,
        divergent: None,
        detail: Some(format!(
            "{what} {} transactions that \"{}\" has purged from its binary logs: {lost}",
            lost.count(),
            primary.name
        )),
    }
}

/// What the primary has executed, as far as the follower's set can be judged by it, and the session that said so.
///
/// A replica is sent a transaction once the primary's binary log has it, which is before the primary itself shows it as
/// executed. A transaction of the primary's own that only the follower shows is therefore waited for before it counts as
/// one that the primary does not have (report B10).
async fn primarys_set<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    primary: &SiteSpec,
    follower: &GtidSet,
) -> Result<(D::Session, ServerUuid, GtidSet), DatabaseError> {
    let mut session = ctx.sessions.checked(&ServerAddress::administrative(primary)).await?;
    let (uuid, executed) = session.executed().await?;
    let mut reference = set(&primary.name, &executed)?;
    let ahead = follower.subtract(&reference);
    if !ahead.is_empty() && ahead.without(uuid.as_uuid()).is_empty() {
        session
            .wait_for_executed(&ahead.to_string(), COMMIT_IN_PROGRESS)
            .await?;
        let (_, executed) = session.executed().await?;
        reference = set(&primary.name, &executed)?;
        // A commit that waits for acknowledgements shows at the replicas that have it, for however long it waits.
        if session
            .semi_sync()
            .await?
            .source
            .is_some_and(|source| source.waiting > 0)
        {
            reference = reference.union(&ahead);
        }
    }
    Ok((session, uuid, reference))
}

pub(super) fn set(site: &SiteName, text: &str) -> Result<GtidSet, DatabaseError> {
    text.parse().map_err(|_| DatabaseError::Malformed {
        site: site.clone(),
        statement: "SELECT @@GLOBAL.gtid_executed".to_owned(),
        detail: format!("{text:?} is no GTID set"),
    })
}
