//! Draining the source: application sessions are killed until those that were open at the fence are gone, or the time for that is over.
//!
//! A client that reconnects at once would keep the drain going until its deadline. Its new sessions are killed too, but not waited for: they
//! cannot write, and they are killed again when the source becomes a replica.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_failover::claim;
use bloodraven_ports::{
    ApplicationSession, Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress, ServerObservation,
    StoreError,
};
use bloodraven_types::command::DrainSource;
use bloodraven_types::fact::{Drained, Fact, NamedSession, StepFailed};
use bloodraven_types::{Group, Reason};
use futures::future::join;

use crate::common::step_context::{CancelFlag, GivenCommand, LossWindow, Refused, StepContext};

/// Between two passes at most (PF-DRN-01).
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Between the first passes: most sessions end in milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// Writes stand still during a drain, so the pauses grow with it: to this part of the time so far.
const SHARE: u32 = 8;

/// What a look at the source found, and the session that it was taken on.
struct Look<S> {
    session: S,
    observed: ServerObservation,
    /// Which server the source is and whether it is fenced count also where its sessions cannot be listed.
    applications: Result<Vec<ApplicationSession>, DatabaseError>,
}

/// One pass over the source's sessions.
enum Pass {
    /// The sessions that the first pass found are gone, except for those that the controllers' account may not kill.
    Done {
        protected: Vec<NamedSession>,
    },
    /// Some of them were still there; one is named.
    Left {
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
    /// How many of them are gone, as far as is known.
    killed: u32,
    /// The sessions that the first pass found.
    original: Option<BTreeSet<u64>>,
}

/// Ends the source's application sessions.
///
/// A query that fails on a source that still answers is no lost source: the drain goes on to its deadline (PF-DRN-02).
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub async fn drain<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &GivenCommand<DrainSource>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut loss = LossWindow::default();
    let (group, early) = read_and_look(ctx, given, &mut loss).await;
    let group = group.map_err(Refused::Gone)?;
    claim::check_claimed(&group, &given.about, None, ctx.clock.now())?;
    let Some(address) = address(&group, given) else {
        return Ok(failed(
            Reason::UnknownSite,
            format!("site \"{}\" is not in spec.sites", given.command.source),
        ));
    };
    let mut early = early.filter(|look| *look.session.address() == address);
    let mut progress = Progress::default();
    let start = ctx.clock.monotonic();
    loop {
        let began = ctx.clock.monotonic();
        let left = match one_pass(ctx, (early.take(), &address), given, &mut progress).await {
            Ok(Pass::Done { protected }) => return Ok(done(progress.killed, protected)),
            Ok(Pass::Left { count, example }) => {
                loss.answered();
                Ok((count, example))
            }
            Ok(Pass::Unfenced(detail)) => return Ok(failed(Reason::SourceUnfenced, detail)),
            Err(error) => {
                if loss.failed(&error, began, ctx.clock.monotonic()) {
                    return Ok(failed(Reason::SourceLost, error.to_string()));
                }
                tracing::warn!(group = %given.about.group, run = %given.about.run_id, site = %given.command.source, %error, "planned failover: draining the source failed");
                Err(error.to_string())
            }
        };
        // A silent source is waited for past the deadline, until it answers or its loss window is over: the next step would begin
        // a window of its own, and the run needs the source's answer before it goes on anyway (PF-LOS-01).
        if ctx.clock.now() >= given.command.deadline && loss.is_answering() {
            return Ok(out_of_time(given, left, progress.killed));
        }
        if cancel.is_set() {
            return Err(Refused::Cancelled);
        }
        ctx.clock
            .sleep(pause(ctx.clock.monotonic().saturating_sub(start)))
            .await;
    }
}

/// The end of a drain whose time is over: how many sessions are left, and one of them, or why the last pass failed.
fn out_of_time(given: &GivenCommand<DrainSource>, left: Result<(u32, NamedSession), String>, killed: u32) -> Fact {
    match left {
        Ok((left, example)) => {
            let session = example.to_string();
            tracing::warn!(group = %given.about.group, run = %given.about.run_id, site = %given.command.source, left, killed, session, "planned failover: clients come back to the source as fast as their sessions are ended, or these do not end; they cannot write");
            drained(Some(left), killed, None)
        }
        Err(error) => drained(None, killed, Some(error)),
    }
}

/// Before the next pass of a drain that has taken so long.
fn pause(taken: Duration) -> Duration {
    (taken / SHARE).clamp(FIRST_PAUSE, LONGEST_PAUSE)
}

/// Reads the claim, and looks at the source in the meantime if a session to it is idle. A look that came to nothing is left to the first
/// pass. One that has begun is waited for: a statement that is given up has to be killed on a connection of its own, while writes stand
/// still. What the source was silent for meanwhile counts, and what the API server took beyond that does not.
async fn read_and_look<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &GivenCommand<DrainSource>,
    loss: &mut LossWindow,
) -> (Result<Group, StoreError>, Option<Look<D::Session>>) {
    let read = ctx.store.get(&given.about.group);
    let Some(session) = ctx.sessions.idle_to(&given.command.source) else {
        return (read.await, None);
    };
    let asked = session.address().clone();
    let look = async {
        let began = ctx.clock.monotonic();
        // A session that hangs shows it here in a moment, and in a look after its whole timeout.
        let looked = match ctx.sessions.sound(session).await {
            Ok(session) => look_on(session).await,
            Err(error) => Err(error),
        };
        (looked, ctx.clock.monotonic().saturating_sub(began))
    };
    let (group, (looked, took)) = join(read, look).await;
    if let (Ok(group), Err(error)) = (&group, &looked)
        && address(group, given) == Some(asked)
    {
        let now = ctx.clock.monotonic();
        loss.failed(error, now.saturating_sub(took), now);
    }
    (group, looked.ok())
}

async fn look_on<S: DatabaseSession>(mut session: S) -> Result<Look<S>, DatabaseError> {
    let observed = session.observe().await?;
    let applications = session.application_sessions().await;
    Ok(Look {
        session,
        observed,
        applications,
    })
}

/// Ends the sessions that a look has found: the `early` one, or one that is taken for it.
async fn one_pass<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    (early, address): (Option<Look<D::Session>>, &ServerAddress),
    given: &GivenCommand<DrainSource>,
    progress: &mut Progress,
) -> Result<Pass, DatabaseError> {
    let Look {
        mut session,
        observed,
        applications,
    } = match early {
        Some(look) => look,
        None => look_on(ctx.sessions.checked(address).await?).await?,
    };
    if observed.server_uuid != given.command.source_server_uuid {
        return Ok(Pass::Unfenced(format!(
            "the source is server {} now",
            observed.server_uuid
        )));
    }
    if !observed.is_fenced() {
        return Ok(Pass::Unfenced("the source is no longer read-only".to_owned()));
    }
    let applications = applications?;
    let denied = match session.kill_all(&applications).await {
        Err(error @ DatabaseError::Refused { .. }) => {
            tracing::warn!(%error, "a session cannot be ended");
            Vec::new()
        }
        denied => denied?,
    };
    ctx.sessions.put(session);
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let (protected, killed): (Vec<_>, Vec<_>) = applications.iter().partition(|session| denied.contains(&session.id));
    progress.targeted.extend(killed.iter().map(|session| session.id));
    let original = progress
        .original
        .get_or_insert_with(|| applications.iter().map(|session| session.id).collect());
    let survivors: Vec<_> = killed
        .into_iter()
        .filter(|session| original.contains(&session.id))
        .collect();
    progress.killed = count(progress.targeted.len() - survivors.len());
    Ok(match survivors.first() {
        Some(session) => Pass::Left {
            count: count(applications.len()),
            example: named(session),
        },
        None => Pass::Done {
            protected: protected.into_iter().map(named).collect(),
        },
    })
}

fn named(session: &ApplicationSession) -> NamedSession {
    NamedSession {
        id: session.id,
        user: session.user.clone(),
        what: format!("from {}", session.host),
    }
}

/// Nothing would change by waiting for the protected sessions: they cannot write, and the fencer may not kill them.
fn done(killed: u32, protected_sessions: Vec<NamedSession>) -> Fact {
    for session in &protected_sessions {
        tracing::warn!(%session, "a session cannot be ended: its account has more rights than the controllers'");
    }
    Fact::Drained(Drained {
        remaining_connections: u32::try_from(protected_sessions.len()).ok(),
        killed,
        error: None,
        protected_sessions,
    })
}

fn address(group: &Group, given: &GivenCommand<DrainSource>) -> Option<ServerAddress> {
    group.site(&given.command.source).map(ServerAddress::administrative)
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
