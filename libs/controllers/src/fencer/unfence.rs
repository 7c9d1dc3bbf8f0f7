//! Unfencing the source: every step decided live, and only the run's own fence is ever lifted.

use std::time::Duration;

use bloodraven_failover::judge::{self, Answers};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, ServerObservation};
use bloodraven_types::command::UnfenceSource;
use bloodraven_types::fact::{Fact, TargetRestored, UnfenceFailed, UnfenceObstacle, Unfenced};
use bloodraven_types::{Group, GroupSpec, HolderIdentity, SiteName};

use crate::common::authority::{Authority, StepError};
use crate::common::lease;
use crate::common::probe;
use crate::common::role;
use crate::common::step_context::{CancelFlag, GivenCommand, LossWindow, Refused, StepContext};

const RETRY: Duration = Duration::from_millis(200);

/// Makes the source writable again (PF-RBK-02 to PF-RBK-09).
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub async fn unfence<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &GivenCommand<UnfenceSource>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut loss = LossWindow::default();
    let mut sent = false;
    loop {
        let began = ctx.clock.monotonic();
        let detail = match attempt(ctx, given, cancel, &mut sent).await {
            Ok(fact) => return Ok(fact),
            Err(StepError::Ended(fact)) => return Ok(*fact),
            Err(StepError::Refused(refused)) => return Err(refused),
            Err(StepError::SiteGone) => {
                let detail = format!("site \"{}\" is not in spec.sites", given.command.source);
                return Ok(unseen(UnfenceObstacle::StatementsFailed, detail));
            }
            Err(StepError::NotYet(detail)) => {
                loss.answered();
                detail
            }
            Err(StepError::Server(error)) => {
                let over = loss.failed(&error, began, ctx.clock.monotonic());
                if over || (error.is_no_answer() && !given.command.retry) {
                    return Ok(unseen(UnfenceObstacle::SourceLost, error.to_string()));
                }
                error.to_string()
            }
        };
        tracing::warn!(run = %given.about.run_id, detail, "the source is not unfenced yet; trying again");
        if ctx.clock.now().after(RETRY) >= given.command.deadline {
            return Ok(unseen(UnfenceObstacle::StatementsFailed, detail));
        }
        ctx.pause(RETRY, cancel).await?;
    }
}

async fn attempt<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &GivenCommand<UnfenceSource>,
    cancel: &CancelFlag,
    sent: &mut bool,
) -> Result<Fact, StepError> {
    let command = &given.command;
    let taken = ctx.authority(&command.source, &given.about, command.deadline, cancel);
    let Authority { mut session, group } = taken.await?;
    let outcome = on_source(ctx, (given, cancel), &group, &mut session, sent).await;
    ctx.give_back_after(session, outcome).await
}

/// `sent` says whether this process has opened the source already: then a writable source is its own doing.
async fn on_source<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    (given, cancel): (&GivenCommand<UnfenceSource>, &CancelFlag),
    group: &Group,
    session: &mut D::Session,
    sent: &mut bool,
) -> Result<Fact, StepError> {
    let command = &given.command;
    let except = [&command.source];
    let began = ctx.clock.monotonic();
    let (source, answers, lease) = futures::join!(
        session.observe(),
        probe::sites(ctx, group, &except),
        lease::known(&ctx.store, group)
    );
    let source = source?;
    if let Some(fact) = judge_source(group, given, &source, &answers)? {
        return Ok(seen(fact, &source, *sent));
    }
    // A silent site may have held the answers up: the claim is read again right before the write (PF-CLM-04).
    let group = ctx.claimed(&given.about, command.deadline, cancel).await?;
    // The target may hold the lease by now, and the source has given it back since it was fenced.
    let holder = HolderIdentity::new(command.source.clone(), source.server_uuid);
    let lease_given = lease::give((&ctx.store, &ctx.clock), &group, lease, &holder).await;
    let window = lease_given.map_err(StepError::NotYet)?;
    let answers = match probe::refreshed(ctx, &group, &except, began).await {
        Some(answers) => match judge_source(&group, given, &source, &answers)? {
            Some(fact) => return Ok(seen(fact, &source, *sent)),
            None => answers,
        },
        None => answers,
    };
    window.check(&ctx.clock).map_err(StepError::NotYet)?;
    *sent = true;
    open(given, (session, &group.spec), &answers).await
}

/// What a judgement tells, with what is known of the source itself.
fn seen(mut fact: Fact, source: &ServerObservation, sent: bool) -> Fact {
    if let Fact::UnfenceFailed(failed) = &mut fact {
        failed.source_server_uuid = Some(source.server_uuid);
    }
    if let Fact::Unfenced(unfenced) = &mut fact {
        unfenced.already_writable &= !sent;
    }
    fact
}

async fn open<S: DatabaseSession>(
    given: &GivenCommand<UnfenceSource>,
    (session, spec): (&mut S, &GroupSpec),
    answers: &Answers,
) -> Result<Fact, StepError> {
    let command = &given.command;
    role::open_for_writes(session, spec).await?;
    let opened = session.observe().await?;
    if opened.server_uuid == command.source_server_uuid && opened.serves_writes() {
        return Ok(unfenced(command, &opened, false, answers));
    }
    let detail = "the source does not read writable right after it was opened";
    Err(StepError::NotYet(detail.to_owned()))
}

/// What the source and the other sites say against an unfence (PF-RBK-02). Nothing means that the fence is the run's own and is to be lifted.
fn judge_source(
    group: &Group,
    given: &GivenCommand<UnfenceSource>,
    source: &ServerObservation,
    answers: &Answers,
) -> Result<Option<Fact>, StepError> {
    let command = &given.command;
    let told = |fact| Ok(Some(fact));
    let target = answers.get(&command.target).and_then(|answer| answer.as_ref().ok());
    let replicating = target_replicates(command, answers);
    if source.serves_writes() {
        return told(judge_open_source(group, given, source, answers));
    }
    let half_open = target.is_some_and(|target| target.read_only && !target.super_read_only);
    let restored_by_us = command.target_server_uuid.is_some();
    let except: &[&SiteName] = if half_open && restored_by_us {
        &[&command.source, &command.target]
    } else {
        &[&command.source]
    };
    let writable = judge::peers(group, except, answers).writable;
    if let Some(site) = writable.first() {
        let detail = format!("site \"{site}\" answers writable, so the source stays fenced");
        return told(failed(UnfenceObstacle::ForeignWritable, detail, replicating, writable));
    }
    let foreign = if source.server_uuid != command.source_server_uuid {
        let server = source.server_uuid;
        Some(format!(
            "the source is server {server}, the fence was recorded for another one"
        ))
    } else if !command.attributable {
        Some("authority over the source moved before the run's fence was applied".to_owned())
    } else {
        None
    };
    if let Some(detail) = foreign {
        let cause = UnfenceObstacle::FenceNotAttributable;
        return told(failed(cause, detail, replicating, Vec::new()));
    }
    // The promoter could not set it back: the source stays fenced while privileged accounts can write there.
    if half_open && restored_by_us {
        return Err(StepError::NotYet(
            "the target does not read super_read_only=ON".to_owned(),
        ));
    }
    // One that crashed and came back without its last commits is not opened: another site has them.
    let has_more = answers
        .iter()
        .find(|(_, answer)| answer.as_ref().is_ok_and(|answer| lacks(source, answer)));
    if let Some((site, _)) = has_more {
        return Err(StepError::NotYet(format!(
            "site \"{site}\" has writes of the source that it has lost"
        )));
    }
    Ok(None)
}

/// A source that takes writes already needs no unfence, unless the target that the run has opened takes them too.
fn judge_open_source(
    group: &Group,
    given: &GivenCommand<UnfenceSource>,
    source: &ServerObservation,
    answers: &Answers,
) -> Fact {
    let command = &given.command;
    let target = answers.get(&command.target).and_then(|answer| answer.as_ref().ok());
    if target.is_some_and(|target| !target.read_only) && command.target_server_uuid.is_some() {
        let detail = "the rollback found another writable site beside the writable source".to_owned();
        let sites = vec![command.source.clone(), command.target.clone()];
        let replicating = target_replicates(command, answers);
        return failed(UnfenceObstacle::BothWritable, detail, replicating, sites);
    }
    let others = judge::peers(group, &[&command.source], answers).writable;
    if !others.is_empty() {
        tracing::warn!(group = %given.about.group, run = %given.about.run_id, sites = ?others, "planned failover: rollback found another writable site beside the source");
    }
    unfenced(command, source, true, answers)
}

/// Whether another server has transactions of the source that the source itself has not.
fn lacks(source: &ServerObservation, other: &ServerObservation) -> bool {
    let set = |text: &str| text.parse::<GtidSet>().unwrap_or_default();
    let received = other.channels.iter().map(|channel| set(&channel.retrieved_gtid_set));
    let all = received.fold(set(&other.gtid_executed), |all, more| all.union(&more));
    let own = all.only_from(source.server_uuid.as_uuid());
    !own.subtract(&set(&source.gtid_executed)).is_empty()
}

/// A target that does not answer is not known to have lost its channel; the promoter has reported what it did there. A receiver that
/// has just lost its source connects again by itself: only an applier that stands still was stopped.
fn target_replicates(command: &UnfenceSource, answers: &Answers) -> bool {
    match answers.get(&command.target) {
        Some(Ok(target)) => !target.channels.is_empty() && target.channels.iter().all(|channel| channel.sql_running),
        Some(Err(_)) | None => command.target_server_uuid.is_none(),
    }
}

/// Whether the target is known to take writes from no account; one that no promotion was intended for was never touched.
fn target_is_fenced(command: &UnfenceSource, answers: &Answers) -> bool {
    match answers.get(&command.target) {
        Some(Ok(target)) => target.is_fenced() || command.target_server_uuid.is_none(),
        Some(Err(_)) | None => command.target_server_uuid.is_none(),
    }
}

fn unfenced(command: &UnfenceSource, source: &ServerObservation, already_writable: bool, answers: &Answers) -> Fact {
    Fact::Unfenced(Unfenced {
        source_server_uuid: source.server_uuid,
        already_writable,
        target: TargetRestored {
            super_read_only: target_is_fenced(command, answers),
            replicating: target_replicates(command, answers),
            detail: String::new(),
        },
    })
}

/// An end without a look at the target: what the record says of its channel stands.
fn unseen(cause: UnfenceObstacle, detail: String) -> Fact {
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
