//! Rolls the target back to its state before the promotion: read-only and replicating from the source.

use std::time::Duration;

use bloodraven_group::deadlines;
use bloodraven_group::probe_results::ProbeError;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, DatabaseSession, Locked, Ports, ServerObservation};
use bloodraven_reconcile::replica::changes;
use bloodraven_types::command::RestoreTarget;
use bloodraven_types::fact::{Fact, TargetRestored, UnfenceFailed, UnfenceObstacle};
use bloodraven_types::text::counted;
use bloodraven_types::{Group, ServerUuid, SiteName};

use crate::common::probe;
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::replica;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Restores the target as a replica (PF-RBK-02, PF-RBK-03, PF-RBK-07).
///
/// The promoter has already recorded that nothing was written to the target. An unreadable target therefore does not
/// keep the source fenced; it is reported as not restored.
///
/// # Errors
/// [`Refused`] if the record no longer requests the restore.
pub async fn restore_target<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<RestoreTarget>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut loss = LossWindow::default();
    // Whether the target had `super_read_only=ON` at the last probe.
    let mut read_only = false;
    loop {
        let began = ctx.clock.monotonic();
        let detail = match attempt(ctx, given, cancel, &mut read_only).await {
            Ok(fact) => return Ok(fact),
            Err(StepError::Final(fact)) => return Ok(*fact),
            Err(StepError::Refused(refused)) => return Err(refused),
            Err(StepError::SiteRemoved) => {
                return Ok(not_restored(
                    true,
                    format!("site \"{}\" is not in spec.sites", given.command.target),
                ));
            }
            Err(StepError::Retry(detail)) => {
                loss.record_response();
                detail
            }
            Err(StepError::Server(error)) => {
                if loss.record_error(&error, began, ctx.clock.monotonic()) {
                    return Ok(not_restored(read_only, error.to_string()));
                }
                error.to_string()
            }
        };
        tracing::warn!(run = %given.about.run_id, detail, "target not restored yet; retrying");
        // The target gets half of the rollback's time, because the unfence needs the rest.
        let is_out_of_time = given.command.deadline.since(ctx.clock.now()) < deadlines::ROLLBACK_TIMEOUT / 2;
        if is_out_of_time {
            return Ok(not_restored(read_only, detail));
        }
        ctx.sleep_unless_cancelled(RETRY_INTERVAL, cancel).await?;
    }
}

async fn attempt<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<RestoreTarget>,
    cancel: &CancelFlag,
    read_only: &mut bool,
) -> Result<Fact, StepError> {
    let command = &given.command;
    let taken = ctx.acquire_role_lock(&command.target, &given.about, command.deadline, cancel);
    let LockedSession { mut session, group } = taken.await?;
    let outcome = restore_under_lock(ctx, given, cancel, &group, &mut session, read_only).await;
    ctx.release_role_lock_after(session, outcome).await
}

fn log_refence_failure(given: &ReceivedCommand<RestoreTarget>, error: &str) {
    tracing::warn!(group = %given.about.group, run = %given.about.run_id, site = %given.command.target, error, "planned failover: could not restore the target's super_read_only");
}

async fn restore_under_lock<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<RestoreTarget>,
    cancel: &CancelFlag,
    group: &Group,
    session: &mut Locked<P::Session>,
    read_only: &mut bool,
) -> Result<Fact, StepError> {
    let command = &given.command;
    let target = session.observe().await?;
    *read_only = target.is_fenced();
    if let Some(fact) = check_target(given, &target) {
        return Ok(fact);
    }
    if !target.is_fenced()
        && let Err(error) = session.set_super_read_only().await
    {
        log_refence_failure(given, &error.to_string());
        return Err(error.into());
    }
    let target = session.observe().await?;
    *read_only = target.is_fenced();
    if !target.is_fenced() {
        let detail = "read_only and super_read_only are not both ON on the target".to_owned();
        log_refence_failure(given, &detail);
        return Err(StepError::Retry(detail));
    }
    if is_replicating(&target) {
        return Ok(restored());
    }
    if target.channels.is_empty() {
        if let Err(error) = verify_source(ctx, given, group).await {
            return Ok(not_restored(true, error.to_string()));
        }
        // The source may have responded slowly, so read the claim again before changing the target (PF-CLM-04).
        ctx.read_claimed_group(&given.about, command.deadline, cancel).await?;
    }
    let source = group.site(&command.source).filter(|_| target.channels.is_empty());
    replica::apply(session, &changes::resume(group, &command.target, source)).await?;
    Err(StepError::Retry(
        "the target's replication threads are starting".to_owned(),
    ))
}

/// Returns the fact that ends the restore before any statement is sent, if there is one.
fn check_target(given: &ReceivedCommand<RestoreTarget>, target: &ServerObservation) -> Option<Fact> {
    let command = &given.command;
    if target.server_uuid != command.target_server_uuid {
        let detail = format!(
            "the target's server_uuid changed to {}; it needs a reclone",
            target.server_uuid
        );
        return Some(not_restored(target.is_fenced(), detail));
    }
    let sets = (
        target.gtid_executed.parse::<GtidSet>(),
        command.gtid_set.parse::<GtidSet>(),
    );
    let (Ok(executed), Ok(fenced)) = sets else {
        let detail = "cannot parse the target's GTID set".to_owned();
        return Some(not_restored(target.is_fenced(), detail));
    };
    let extra = executed.subtract(&fenced);
    if target.is_writable() && !extra.is_empty() {
        let detail = format!(
            "the target is writable and has {} outside the fenced GTID set: {extra}",
            counted(extra.count(), "transaction")
        );
        return Some(obstacle(UnfenceObstacle::TargetHasOtherTransactions, detail, given));
    }
    if !target.read_only {
        // An administrator or another process made the target writable, so this run must not fence it. The unfence
        // treats it like any other writable site.
        return Some(not_restored(false, "the target is writable".to_owned()));
    }
    None
}

/// Why the target must not be pointed at the source.
#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error("site \"{0}\" is not in spec.sites")]
    UnknownSite(SiteName),
    #[error("the source's server_uuid changed to {0}; the target needs a reclone")]
    Replaced(ServerUuid),
    #[error("cannot verify the source: {0}")]
    Unreadable(ProbeError),
}

/// Verifies the source's identity before the target's channel is pointed at it (PF-RBK-07).
async fn verify_source<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<RestoreTarget>,
    group: &Group,
) -> Result<(), SourceError> {
    let command = &given.command;
    let Some(source) = group.site(&command.source) else {
        return Err(SourceError::UnknownSite(command.source.clone()));
    };
    match probe::probe_site(ctx, group, source).await {
        Ok(answer) if answer.server_uuid == command.source_server_uuid => Ok(()),
        Ok(answer) => Err(SourceError::Replaced(answer.server_uuid)),
        Err(error) => Err(SourceError::Unreadable(error)),
    }
}

fn is_replicating(target: &ServerObservation) -> bool {
    !target.channels.is_empty() && target.channels.iter().all(bloodraven_ports::Channel::is_running)
}

fn restored() -> Fact {
    Fact::TargetRestored(TargetRestored {
        super_read_only: true,
        replicating: true,
        detail: String::new(),
    })
}

fn not_restored(super_read_only: bool, detail: String) -> Fact {
    Fact::TargetRestored(TargetRestored {
        super_read_only,
        replicating: false,
        detail,
    })
}

fn obstacle(cause: UnfenceObstacle, detail: String, given: &ReceivedCommand<RestoreTarget>) -> Fact {
    Fact::UnfenceFailed(UnfenceFailed {
        cause,
        detail,
        target_replicating: false,
        ambiguous_sites: vec![given.command.target.clone()],
        source_server_uuid: None,
    })
}
