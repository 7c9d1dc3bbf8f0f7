//! Drains the source: kills application sessions until those that were open at the fence are gone, or the drain times
//! out.
//!
//! A client that reconnects immediately would keep the drain running until its deadline. New sessions are therefore
//! not waited for: they cannot write, and they are killed at the latest when the source becomes a replica.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_ports::{
    Clock, DatabaseError, DatabaseSession, GroupStore, KillResult, Ports, ServerAddress, SessionSnapshot, StoreError,
};
use bloodraven_types::command::DrainSource;
use bloodraven_types::fact::{Drained, Fact, StepFailed};
use bloodraven_types::session::NamedSession;
use bloodraven_types::{Group, Reason};
use futures::future::join;

use crate::common::kills;
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::common::time::timeout;

/// Upper bound of the interval between passes (PF-DRN-01).
const MAX_PASS_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between the first passes. Most sessions close within milliseconds.
const MIN_PASS_INTERVAL: Duration = Duration::from_millis(2);
/// The interval is the elapsed time divided by this value. A drain is part of the write outage, so polling starts fast
/// and then backs off.
const PASS_INTERVAL_DIVISOR: u32 = 8;

/// How long the first snapshot may take on an idle session. A hung session would otherwise add the statement timeout
/// to the write outage.
const IDLE_SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// The source's state and application sessions, with the session that read them.
struct SourceSnapshot<S> {
    session: S,
    snapshot: SessionSnapshot,
}

/// One pass over the source's sessions.
enum PassResult {
    /// The sessions that the first pass found are gone, except for those that the controllers' account may not kill.
    Done {
        protected: Vec<NamedSession>,
    },
    /// Some of the original sessions were still open; `example` is one of them.
    Remaining {
        count: u32,
        example: NamedSession,
    },
    Unfenced(String),
}

/// The progress of a drain.
#[derive(Default)]
struct Progress {
    /// The sessions that a `KILL` was sent for.
    targeted: BTreeSet<u64>,
    /// The number of targeted sessions that are known to be gone.
    killed: u32,
    /// The sessions that the first pass found.
    original: Option<BTreeSet<u64>>,
    /// Whether the last pass completed, so that its session needs no ping.
    is_session_warm: bool,
}

/// Kills the source's application sessions.
///
/// A failed query does not make the source lost as long as it responds: the drain continues until its deadline
/// (PF-DRN-02).
///
/// # Errors
/// [`Refused`] if the record no longer requests the drain.
pub async fn drain<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<DrainSource>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut loss = LossWindow::default();
    let (group, early) = read_group_and_snapshot(ctx, given, &mut loss).await;
    let group = group.map_err(Refused::GroupDeleted)?;
    claim::check_claimed(&group, &given.about, None, ctx.clock.now())?;
    let Some(address) = source_address(&group, given) else {
        return Ok(failed(
            Reason::UnknownSite,
            format!("site \"{}\" is not in spec.sites", given.command.source),
        ));
    };
    let mut early = early.filter(|snapshot| *snapshot.session.address() == address);
    let mut progress = Progress::default();
    let start = ctx.clock.monotonic();
    loop {
        let began = ctx.clock.monotonic();
        let left = match run_pass(ctx, early.take(), &address, given, &mut progress).await {
            Ok(PassResult::Done { protected }) => return Ok(completed_fact(progress.killed, protected)),
            Ok(PassResult::Remaining { count, example }) => {
                loss.record_response();
                Ok((count, example))
            }
            Ok(PassResult::Unfenced(detail)) => return Ok(failed(Reason::SourceUnfenced, detail)),
            Err(error) => {
                if loss.record_error(&error, began, ctx.clock.monotonic()) {
                    return Ok(failed(Reason::SourceLost, error.to_string()));
                }
                tracing::warn!(group = %given.about.group, run = %given.about.run_id, site = %given.command.source, %error, "planned failover: draining the source failed");
                Err(error)
            }
        };
        // Wait for an unresponsive source past the deadline, until it responds or its loss window expires. The next
        // step would start a new window, and the run cannot continue without a response from the source anyway
        // (PF-LOS-01).
        if ctx.clock.now() >= given.command.deadline && loss.is_responding() {
            return Ok(timed_out(given, left, progress.killed));
        }
        if cancel.is_set() {
            return Err(Refused::Cancelled);
        }
        ctx.clock
            .sleep(pass_interval(ctx.clock.monotonic().saturating_sub(start)))
            .await;
    }
}

/// The fact for a drain that timed out: the number of remaining sessions, or the error of the last pass. Logs one of
/// the remaining sessions.
fn timed_out(
    given: &ReceivedCommand<DrainSource>,
    left: Result<(u32, NamedSession), DatabaseError>,
    killed: u32,
) -> Fact {
    match left {
        Ok((left, example)) => {
            let session = example.to_string();
            tracing::warn!(group = %given.about.group, run = %given.about.run_id, site = %given.command.source, left, killed, session, "planned failover: clients come back to the source as fast as their sessions are ended, or these do not end; they cannot write");
            drained(Some(left), killed, None)
        }
        Err(error) => drained(None, killed, Some(error.to_string())),
    }
}

/// The delay before the next pass of a drain that has run for `elapsed`.
fn pass_interval(elapsed: Duration) -> Duration {
    (elapsed / PASS_INTERVAL_DIVISOR).clamp(MIN_PASS_INTERVAL, MAX_PASS_INTERVAL)
}

/// Reads the claim and, if an idle session to the source exists, takes a snapshot concurrently. If the snapshot fails,
/// the first pass takes another. The snapshot is awaited even if the claim is read first: an abandoned statement would
/// have to be killed over a new connection, during the write outage. Only the snapshot's duration counts toward the loss window,
/// not any extra time that the API server took.
async fn read_group_and_snapshot<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<DrainSource>,
    loss: &mut LossWindow,
) -> (Result<Group, StoreError>, Option<SourceSnapshot<P::Session>>) {
    let read = ctx.store.get(&given.about.group);
    let Some(session) = ctx
        .sessions
        .take_idle_for_site(&given.about.group, &given.command.source)
    else {
        return (read.await, None);
    };
    let session_address = session.address().clone();
    let snapshot = async {
        let began = ctx.clock.monotonic();
        let outcome = timeout(&ctx.clock, IDLE_SESSION_TIMEOUT, take_snapshot(session)).await;
        let outcome = outcome.unwrap_or_else(|| {
            Err(DatabaseError::Unreachable {
                site: given.command.source.clone(),
                detail: format!("no response within {IDLE_SESSION_TIMEOUT:?}"),
            })
        });
        if outcome.as_ref().is_err_and(DatabaseError::is_unresponsive) {
            ctx.sessions.drop_idle(&session_address);
        }
        (outcome, ctx.clock.monotonic().saturating_sub(began))
    };
    let (group, (outcome, took)) = join(read, snapshot).await;
    if let (Ok(group), Err(error)) = (&group, &outcome)
        && source_address(group, given).as_ref() == Some(&session_address)
    {
        let now = ctx.clock.monotonic();
        loss.record_error(error, now.saturating_sub(took), now);
    }
    (group, outcome.ok())
}

async fn take_snapshot<S: DatabaseSession>(mut session: S) -> Result<SourceSnapshot<S>, DatabaseError> {
    let snapshot = session.observe_and_list_sessions().await?;
    Ok(SourceSnapshot { session, snapshot })
}

/// Kills the sessions listed in the `early` snapshot, or in a new snapshot if there is none.
async fn run_pass<P: Ports>(
    ctx: &StepContext<P>,
    early: Option<SourceSnapshot<P::Session>>,
    address: &ServerAddress,
    given: &ReceivedCommand<DrainSource>,
    progress: &mut Progress,
) -> Result<PassResult, DatabaseError> {
    let is_session_warm = std::mem::take(&mut progress.is_session_warm);
    let SourceSnapshot {
        mut session,
        snapshot: SessionSnapshot { observed, applications },
    } = match early {
        Some(snapshot) => snapshot,
        None if is_session_warm => take_snapshot(ctx.sessions.take(address).await?).await?,
        None => take_snapshot(ctx.sessions.take_verified(address).await?).await?,
    };
    if observed.server_uuid != given.command.source_server_uuid {
        return Ok(PassResult::Unfenced(format!(
            "the source's server_uuid changed to {}",
            observed.server_uuid
        )));
    }
    if !observed.is_fenced() {
        return Ok(PassResult::Unfenced("the source is no longer read-only".to_owned()));
    }
    let applications = applications?;
    let original = progress
        .original
        .get_or_insert_with(|| applications.iter().map(|session| session.id).collect());
    let mut result = KillResult::default();
    if applications.iter().any(|session| original.contains(&session.id)) {
        result = match kills::drain(&mut session, &applications).await {
            Err(error @ DatabaseError::Refused { .. }) => {
                tracing::warn!(%error, "cannot kill a session");
                KillResult {
                    denied: Vec::new(),
                    remaining: applications.clone(),
                }
            }
            result => result?,
        };
        let ids = applications.iter().map(|session| session.id);
        progress.targeted.extend(ids.filter(|id| !result.denied.contains(id)));
    }
    ctx.sessions.put(session);
    progress.is_session_warm = true;

    let KillResult { denied, remaining } = result;
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let (protected, mut survivors): (Vec<_>, Vec<_>) =
        remaining.iter().partition(|session| denied.contains(&session.id));
    survivors.retain(|session| original.contains(&session.id));
    progress.killed = count(progress.targeted.len().saturating_sub(survivors.len()));
    Ok(match survivors.first() {
        Some(session) => PassResult::Remaining {
            count: count(remaining.len()),
            example: NamedSession::from(*session),
        },
        None => PassResult::Done {
            protected: protected.into_iter().map(NamedSession::from).collect(),
        },
    })
}

/// The fact for a completed drain. Waiting for protected sessions is pointless: they cannot write, and the fencer may
/// not kill them.
fn completed_fact(killed: u32, protected_sessions: Vec<NamedSession>) -> Fact {
    for session in &protected_sessions {
        tracing::warn!(%session, "cannot kill a session: its account has more privileges than the controllers' account");
    }
    Fact::Drained(Drained {
        remaining_connections: u32::try_from(protected_sessions.len()).ok(),
        killed,
        error: None,
        protected_sessions,
    })
}

fn source_address(group: &Group, given: &ReceivedCommand<DrainSource>) -> Option<ServerAddress> {
    group
        .site(&given.command.source)
        .map(|site| ServerAddress::administrative(group, site))
}

fn drained(remaining_connections: Option<u32>, killed: u32, error: Option<String>) -> Fact {
    Fact::Drained(Drained {
        remaining_connections,
        killed,
        error,
        protected_sessions: Vec::new(),
    })
}

fn failed(reason: Reason, detail: String) -> Fact {
    Fact::DrainFailed(StepFailed {
        reason,
        detail,
        sent: true,
    })
}
