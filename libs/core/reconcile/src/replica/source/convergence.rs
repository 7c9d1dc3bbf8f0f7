//! Finds out whether a replica must be repointed, and whether that is safe and due (PF-TOP-04).

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::view::{ServerView, points_to};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::ConvergenceReason;
use bloodraven_types::observation::Channel;
use bloodraven_types::{Group, SiteSpec, Timestamp};

use super::repoint::{Repoint, count_running_threads, is_receiver_paused};
use super::spare::is_stranded_spare;
use crate::repair::receiver::ReceiverFault;
use crate::repair::reclone::automatic;
use crate::repair::rejoin;
use crate::replica::changes::Change;
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, FAILING_MAX_BACKOFF, REFUSED_MAX_BACKOFF, Read, STOPPED_MAX_BACKOFF};
use crate::replica::result::ConvergenceResult;
use crate::replica::step::{Action, Actions, Decision, Locking, Notice, Plan, Step, Then};
use crate::standby::received;

/// Makes a replica replicate directly from the primary, without losing a transaction.
#[derive(Clone, Debug, Default)]
pub struct Convergence(Stage);

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Compare,
    /// The replica's divergence is `harmless`, and it has executed the `errant` part.
    CompareAgain {
        harmless: GtidSet,
        errant: GtidSet,
    },
    /// The channel does not work. A receiver may have connected or failed during the comparison.
    Diagnose(Repoint),
    Repoint(Repoint),
    /// A relay log does not survive a restart, and no other site may have a diverged replica's (X-LAST-01).
    CheckRelayLog(Diverged),
    ApplyRelayLog(Diverged),
    Diverged(Diverged),
    /// During a failover the replica may already have received transactions that the former primary lacks.
    ConfirmDivergence(ConvergenceResult),
    Report(ConvergenceResult),
}

#[derive(Clone, Debug)]
struct Diverged {
    result: ConvergenceResult,
    is_stranded_spare: bool,
}

impl Plan for Convergence {
    type Output = ConvergenceResult;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, now: Timestamp) -> Decision<Self> {
        match &self.0 {
            Stage::Compare => compare(desired, evidence, now),
            Stage::CompareAgain { harmless, errant } => {
                // Reading the binary log may have taken long, so the claim is read again.
                let may_adopt = evidence
                    .comparison(harmless)?
                    .is_some_and(ConvergenceResult::is_converged)
                    && !errant.is_empty()
                    && evidence
                        .confirmed()?
                        .is_some_and(|group| claim::holder(group) == Claim::Free);
                let actions = Actions::NONE.and_if(may_adopt, Action::AdoptOnSource(errant.clone()));
                follow_comparison(actions, desired, evidence, harmless)
            }
            Stage::Diagnose(repoint) => diagnose(repoint.clone(), desired, evidence),
            Stage::Repoint(repoint) => {
                let Step { actions, then } = repoint.next(desired, evidence, now)?;
                let then = match then {
                    Then::Stage(next) => Then::Stage(Self(Stage::Repoint(next))),
                    Then::Done(result) => Then::Done(result),
                    Then::Abandon => Then::Abandon,
                };
                Ok(Step { actions, then })
            }
            Stage::CheckRelayLog(diverged) if has_idle_relay_log(desired.group, evidence.server()?) => {
                Actions::of(Locking::Plain).then(Self(Stage::ApplyRelayLog(diverged.clone())))
            }
            Stage::CheckRelayLog(diverged) => Actions::NONE.then(Self(Stage::Diverged(diverged.clone()))),
            Stage::ApplyRelayLog(diverged) => {
                let mut actions = Actions::NONE;
                if evidence.reason_to_skip(desired)?.is_none() && has_idle_relay_log(desired.group, evidence.server()?)
                {
                    actions = actions.and(Notice::ApplyingRelayLog).and(Change::StartApplier);
                }
                actions
                    .and(Action::Unlock)
                    .then(Self(Stage::Diverged(diverged.clone())))
            }
            Stage::Diverged(Diverged {
                result,
                is_stranded_spare,
            }) => {
                if *is_stranded_spare && evidence.may_restart(STOPPED_MAX_BACKOFF)? {
                    let forced = result.divergent.clone().unwrap_or_default();
                    return lock(Repoint::new(0, forced).despite(result.clone()));
                }
                Actions::of(Action::ReturnSession).then(Self(Stage::ConfirmDivergence(result.clone())))
            }
            Stage::ConfirmDivergence(_) if evidence.confirmed()?.is_none() => Actions::NONE.abandon(),
            Stage::Report(result) if result.is_converged() => {
                let detail = evidence.tls_note.clone().ok_or(Read::TlsNote)?;
                Actions::NONE.done(ConvergenceResult {
                    detail,
                    ..result.clone()
                })
            }
            Stage::ConfirmDivergence(result) | Stage::Report(result) => Actions::NONE.done(result.clone()),
        }
    }
}

fn compare(desired: &Desired<'_>, evidence: &Evidence, now: Timestamp) -> Decision<Convergence> {
    if automatic::awaits_clone(desired.group, desired.name(), evidence.server()?, now) {
        let detail = "the server is empty, and waits for its clone";
        return Actions::NONE.done(ConvergenceResult::pending(ConvergenceReason::Recloning, detail));
    }
    let none = GtidSet::new();
    if let Some(harmless) = evidence.comparison(&none)?.and_then(|result| result.divergent.clone())
        && let Some(errant) = find_harmless_errant(desired, evidence, &harmless)?
    {
        return Actions::NONE.then(Convergence(Stage::CompareAgain { harmless, errant }));
    }
    follow_comparison(Actions::NONE, desired, evidence, &none)
}

/// The executed part of a divergence that is entirely harmless: errant transactions that change no data, and unacknowledged
/// ones in a delayed replica's relay log.
fn find_harmless_errant(
    desired: &Desired<'_>,
    evidence: &Evidence,
    divergent: &GtidSet,
) -> Result<Option<GtidSet>, Read> {
    let Some(group) = evidence.confirmed()? else {
        return Ok(None);
    };
    let (server, executed) = evidence.executed()?;
    let (errant, unapplied) = (divergent.intersect(executed), divergent.subtract(executed));
    let proof = || Read::HasNoDataChanges {
        server: *server,
        errant: errant.clone(),
    };
    let is_harmless = (unapplied.is_empty() || rejoin::may_discard_received(group, desired.name(), &unapplied))
        && (errant.is_empty() || evidence.has_no_data_changes.ok_or_else(proof)?);
    Ok(is_harmless.then_some(errant))
}

fn follow_comparison(
    actions: Actions,
    desired: &Desired<'_>,
    evidence: &Evidence,
    harmless: &GtidSet,
) -> Decision<Convergence> {
    let server = evidence.server()?;
    let stage = match evidence.comparison(harmless)? {
        Some(result) => match &result.divergent {
            Some(divergent) => Stage::CheckRelayLog(Diverged {
                result: result.clone(),
                is_stranded_spare: is_stranded_spare(desired, server, divergent),
            }),
            None => Stage::Report(result.clone()),
        },
        None if server.channels.is_empty() => return lock(Repoint::new(0, harmless.clone())),
        None => Stage::Diagnose(Repoint::new(
            count_running_threads(server, desired.source),
            harmless.clone(),
        )),
    };
    actions.then(Convergence(stage))
}

fn diagnose(repoint: Repoint, desired: &Desired<'_>, evidence: &Evidence) -> Decision<Convergence> {
    let channel = evidence.server()?.channels.first();
    let Some((channel, problem)) = channel.and_then(|channel| Some((channel, stop_reason(channel, desired.source)?)))
    else {
        return lock(repoint);
    };
    let max_backoff = if ReceiverFault::of(channel) == ReceiverFault::SourceFull {
        REFUSED_MAX_BACKOFF
    } else if problem.reason == ConvergenceReason::MutationFailed {
        FAILING_MAX_BACKOFF
    } else if is_receiver_paused(desired, evidence)? {
        return Actions::NONE.done(ConvergenceResult::paused());
    } else if evidence.is_connecting()? {
        return Actions::NONE.done(problem);
    } else {
        STOPPED_MAX_BACKOFF
    };
    if evidence.may_restart(max_backoff)? {
        lock(repoint.despite(problem))
    } else {
        Actions::NONE.done(problem)
    }
}

fn lock(repoint: Repoint) -> Decision<Convergence> {
    Actions::of(Locking::Observing).then(Convergence(Stage::Repoint(repoint)))
}

/// Why a channel that points to the primary is not replicating, other than threads that were never started. The problem is
/// reported for as long as it recurs, because a restart clears the error and resets a receiver that is connecting.
fn stop_reason(channel: &Channel, primary: &SiteSpec) -> Option<ConvergenceResult> {
    let problem = match channel.sql_error.as_ref().or(channel.io_error.as_ref()) {
        Some(error) => ConvergenceResult::pending(
            ConvergenceReason::MutationFailed,
            format!("replication stopped with an error and is being restarted with backoff: {error}"),
        ),
        None if channel.sql_running && !channel.io_running => ConvergenceResult::pending(
            ConvergenceReason::SourceMismatch,
            "repointed to the primary; the receiver thread has not connected yet",
        ),
        None => return None,
    };
    points_to(channel, primary).then_some(problem)
}

/// The relay log of a standby's former head does not count. Nothing in it was acknowledged, and it may hold a second history.
fn has_idle_relay_log(group: &Group, server: &ServerView) -> bool {
    let is_stopped = |channel: &Channel| !channel.sql_running && channel.sql_error.is_none();
    !server.unapplied().is_empty()
        && server.channels.iter().any(is_stopped)
        && received::outside_channel(group, server).is_none()
}
