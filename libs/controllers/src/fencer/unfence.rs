//! Unfences the source. Every decision is based on live reads, and only the run's own fence is ever lifted.

use std::time::Duration;

use bloodraven_failover::checks::judge::{self, ProbeResults};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, ServerObservation};
use bloodraven_types::command::UnfenceSource;
use bloodraven_types::fact::{Fact, TargetRestored, UnfenceFailed, UnfenceObstacle, Unfenced};
use bloodraven_types::{Group, GroupSpec, HolderIdentity, SiteName};

use crate::common::lease;
use crate::common::probe;
use crate::common::role;
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Makes the source writable again (PF-RBK-02 to PF-RBK-09).
///
/// # Errors
/// [`Refused`] if the record no longer requests the unfence.
pub async fn unfence<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &ReceivedCommand<UnfenceSource>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut loss = LossWindow::default();
    let mut sent = false;
    loop {
        let began = ctx.clock.monotonic();
        let detail = match attempt(ctx, given, cancel, &mut sent).await {
            Ok(fact) => return Ok(fact),
            Err(StepError::Final(fact)) => return Ok(*fact),
            Err(StepError::Refused(refused)) => return Err(refused),
            Err(StepError::SiteRemoved) => {
                let detail = format!("site \"{}\" is not in spec.sites", given.command.source);
                return Ok(failed_without_probe(UnfenceObstacle::StatementsFailed, detail));
            }
            Err(StepError::Retry(detail)) => {
                loss.record_response();
                detail
            }
            Err(StepError::Server(error)) => {
                let over = loss.record_error(&error, began, ctx.clock.monotonic());
                if over || (error.is_unresponsive() && !given.command.retry) {
                    return Ok(failed_without_probe(UnfenceObstacle::SourceLost, error.to_string()));
                }
                error.to_string()
            }
        };
        tracing::warn!(run = %given.about.run_id, detail, "source not unfenced yet; retrying");
        if ctx.clock.now().after(RETRY_INTERVAL) >= given.command.deadline {
            return Ok(failed_without_probe(UnfenceObstacle::StatementsFailed, detail));
        }
        ctx.sleep_unless_cancelled(RETRY_INTERVAL, cancel).await?;
    }
}

async fn attempt<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &ReceivedCommand<UnfenceSource>,
    cancel: &CancelFlag,
    sent: &mut bool,
) -> Result<Fact, StepError> {
    let command = &given.command;
    let taken = ctx.acquire_role_lock(&command.source, &given.about, command.deadline, cancel);
    let LockedSession { mut session, group } = taken.await?;
    let outcome = unfence_source(ctx, given, cancel, &group, &mut session, sent).await;
    ctx.release_role_lock_after(session, outcome).await
}

/// Unfences the source under the role lock. `sent` is true once this process has sent the unfence, in which case a
/// writable source is its own result.
async fn unfence_source<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &ReceivedCommand<UnfenceSource>,
    cancel: &CancelFlag,
    group: &Group,
    session: &mut D::Session,
    sent: &mut bool,
) -> Result<Fact, StepError> {
    let command = &given.command;
    let except = [&command.source];
    let began = ctx.clock.monotonic();
    let (source, answers, lease) = futures::join!(
        session.observe(),
        probe::probe_sites(ctx, group, &except),
        lease::read_current(&ctx.store, group)
    );
    let source = source?;
    if let Some(fact) = check_source(group, given, &source, &answers)? {
        return Ok(with_source_state(fact, &source, *sent));
    }
    // An unresponsive site may have delayed the probes, so read the claim again right before the write (PF-CLM-04).
    let group = ctx.read_claimed_group(&given.about, command.deadline, cancel).await?;
    // The source released the lease when it was fenced, and the target may hold it by now.
    let holder = HolderIdentity::new(command.source.clone(), source.server_uuid);
    let lease_given = lease::grant_to_server(&ctx.store, &ctx.clock, &group, lease, &holder).await;
    let window = lease_given?;
    let answers = match probe::refresh_if_stale(ctx, &group, &except, began).await {
        Some(answers) => match check_source(&group, given, &source, &answers)? {
            Some(fact) => return Ok(with_source_state(fact, &source, *sent)),
            None => answers,
        },
        None => answers,
    };
    window.check(&ctx.clock)?;
    *sent = true;
    make_writable(given, session, &group.spec, &answers).await
}

/// Adds the source's `server_uuid` to the fact, and clears `already_writable` if this process sent the unfence.
fn with_source_state(mut fact: Fact, source: &ServerObservation, sent: bool) -> Fact {
    if let Fact::UnfenceFailed(failed) = &mut fact {
        failed.source_server_uuid = Some(source.server_uuid);
    }
    if let Fact::Unfenced(unfenced) = &mut fact {
        unfenced.already_writable &= !sent;
    }
    fact
}

async fn make_writable<S: DatabaseSession>(
    given: &ReceivedCommand<UnfenceSource>,
    session: &mut S,
    spec: &GroupSpec,
    answers: &ProbeResults,
) -> Result<Fact, StepError> {
    let command = &given.command;
    role::make_writable(session, spec).await?;
    let opened = session.observe().await?;
    if opened.server_uuid == command.source_server_uuid && opened.serves_writes() {
        return Ok(unfenced(command, &opened, false, answers));
    }
    let detail = "the source is not writable immediately after the unfence";
    Err(StepError::Retry(detail.to_owned()))
}

/// Checks the source and the other sites for reasons not to unfence (PF-RBK-02). `None` means that the fence is the
/// run's own and should be lifted.
fn check_source(
    group: &Group,
    given: &ReceivedCommand<UnfenceSource>,
    source: &ServerObservation,
    answers: &ProbeResults,
) -> Result<Option<Fact>, StepError> {
    let command = &given.command;
    let finish = |fact| Ok(Some(fact));
    let target = answers.get(&command.target).and_then(|answer| answer.as_ref().ok());
    let replicating = is_target_replicating(command, answers);
    if source.serves_writes() {
        return finish(check_writable_source(group, given, source, answers));
    }
    let half_open = target.is_some_and(|target| target.read_only && !target.super_read_only);
    let restored_by_us = command.target_server_uuid.is_some();
    let except: &[&SiteName] = if half_open && restored_by_us {
        &[&command.source, &command.target]
    } else {
        &[&command.source]
    };
    let writable = judge::classify_peers(group, except, answers).writable;
    if let Some(site) = writable.first() {
        let detail = format!("site \"{site}\" is writable, so the source stays fenced");
        return finish(failed(UnfenceObstacle::ForeignWritable, detail, replicating, writable));
    }
    let foreign = if source.server_uuid != command.source_server_uuid {
        let server = source.server_uuid;
        Some(format!(
            "the source's server_uuid is {server}, but the fence was recorded for a different server"
        ))
    } else if !command.attributable {
        Some("control of the source changed hands before the run's fence was applied".to_owned())
    } else {
        None
    };
    if let Some(detail) = foreign {
        let cause = UnfenceObstacle::FenceNotAttributable;
        return finish(failed(cause, detail, replicating, Vec::new()));
    }
    // The promoter could not restore `super_read_only`. The source stays fenced while privileged accounts can write to
    // the target.
    if half_open && restored_by_us {
        return Err(StepError::Retry(
            "the target does not have super_read_only=ON".to_owned(),
        ));
    }
    // A source that lost its last commits in a crash must not become writable while another site has them.
    let has_more = answers.iter().find(|(_, answer)| {
        answer
            .as_ref()
            .is_ok_and(|answer| has_lost_transactions(source, answer))
    });
    if let Some((site, _)) = has_more {
        return Err(StepError::Retry(format!(
            "site \"{site}\" has transactions that the source committed but has since lost"
        )));
    }
    Ok(None)
}

/// A source that is already writable needs no unfence. It is a failure only if the run's promotion has left the target
/// writable too.
fn check_writable_source(
    group: &Group,
    given: &ReceivedCommand<UnfenceSource>,
    source: &ServerObservation,
    answers: &ProbeResults,
) -> Fact {
    let command = &given.command;
    let target = answers.get(&command.target).and_then(|answer| answer.as_ref().ok());
    if target.is_some_and(|target| !target.read_only) && command.target_server_uuid.is_some() {
        let detail = "the rollback found another writable site beside the writable source".to_owned();
        let sites = vec![command.source.clone(), command.target.clone()];
        let replicating = is_target_replicating(command, answers);
        return failed(UnfenceObstacle::BothWritable, detail, replicating, sites);
    }
    let others = judge::classify_peers(group, &[&command.source], answers).writable;
    if !others.is_empty() {
        tracing::warn!(group = %given.about.group, run = %given.about.run_id, sites = ?others, "planned failover: rollback found another writable site beside the source");
    }
    unfenced(command, source, true, answers)
}

/// Whether `other` has transactions that originated on the source but are missing there.
fn has_lost_transactions(source: &ServerObservation, other: &ServerObservation) -> bool {
    let set = |text: &str| text.parse::<GtidSet>().unwrap_or_default();
    let received = other.channels.iter().map(|channel| set(&channel.retrieved_gtid_set));
    let all = received.fold(set(&other.gtid_executed), |all, more| all.union(&more));
    let own = all.only_from(source.server_uuid.as_uuid());
    !own.subtract(&set(&source.gtid_executed)).is_empty()
}

/// An unresponsive target is not known to have lost its channel; the promoter has reported what it did there. Only the
/// applier is checked, because a receiver that has just lost its source reconnects automatically.
fn is_target_replicating(command: &UnfenceSource, answers: &ProbeResults) -> bool {
    match answers.get(&command.target) {
        Some(Ok(target)) => !target.channels.is_empty() && target.channels.iter().all(|channel| channel.sql_running),
        Some(Err(_)) | None => command.target_server_uuid.is_none(),
    }
}

/// Whether the target is known to reject writes from every account. A target without a promotion intent was never
/// changed.
fn is_target_fenced(command: &UnfenceSource, answers: &ProbeResults) -> bool {
    match answers.get(&command.target) {
        Some(Ok(target)) => target.is_fenced() || command.target_server_uuid.is_none(),
        Some(Err(_)) | None => command.target_server_uuid.is_none(),
    }
}

fn unfenced(
    command: &UnfenceSource,
    source: &ServerObservation,
    already_writable: bool,
    answers: &ProbeResults,
) -> Fact {
    Fact::Unfenced(Unfenced {
        source_server_uuid: source.server_uuid,
        already_writable,
        target: TargetRestored {
            super_read_only: is_target_fenced(command, answers),
            replicating: is_target_replicating(command, answers),
            detail: String::new(),
        },
    })
}

/// A failure reported without probing the target, so the record's view of its channel stays in effect.
fn failed_without_probe(cause: UnfenceObstacle, detail: String) -> Fact {
    failed(cause, detail, true, Vec::new())
}

fn failed(cause: UnfenceObstacle, detail: String, target_replicating: bool, ambiguous_sites: Vec<SiteName>) -> Fact {
    Fact::UnfenceFailed(UnfenceFailed {
        cause,
        detail,
        target_replicating,
        ambiguous_sites,
        source_server_uuid: None,
    })
}
