//! Unfences the source. Every decision is based on live reads, and only the run's own fence is ever lifted.

use std::time::Duration;

use bloodraven_failover::checks::rollback_gate::{self, NoUnfence};
use bloodraven_group::ownership::claim::NotLive;
use bloodraven_ports::{Clock, Ports};
use bloodraven_types::command::UnfenceSource;
use bloodraven_types::fact::{Fact, UnfenceFailed, UnfenceObstacle};

use crate::common::role_lock::StepError;
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::common::writable::{MakeWritable, NotWritable, Progress};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Makes the source writable again (PF-RBK-02 to PF-RBK-09).
///
/// # Errors
/// [`Refused`] if the record no longer requests the unfence.
pub async fn unfence<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<UnfenceSource>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut loss = LossWindow::default();
    let mut sent = false;
    let mut last_failure = None;
    loop {
        let began = ctx.clock.monotonic();
        let detail = match attempt(ctx, given, cancel, &mut sent).await {
            Ok(fact) => return Ok(fact),
            Err(StepError::Final(fact)) => return Ok(*fact),
            // A retry can run into the deadline. Without a fact, the run would wait for the fencer and lose the cause.
            Err(StepError::Refused(refused @ Refused::NotLive(NotLive::DeadlinePassed { .. }))) => {
                last_failure.ok_or(refused)?
            }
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
        last_failure = Some(detail);
        ctx.sleep_unless_cancelled(RETRY_INTERVAL, cancel).await?;
    }
}

async fn attempt<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<UnfenceSource>,
    cancel: &CancelFlag,
    sent: &mut bool,
) -> Result<Fact, StepError> {
    let command = &given.command;
    let taken = ctx.acquire_role_lock(&command.source, &given.about, command.deadline, cancel);
    let mut locked = taken.await?;
    let read_claim = || ctx.read_claimed_group(&given.about, command.deadline, cancel);
    let gate = |group: &_, source: &_, answers: &_| rollback_gate::check(group, command, source, answers);
    let mut progress = Progress::default();
    let outcome = MakeWritable::default()
        .run(ctx, &mut locked, &mut progress, read_claim, gate)
        .await;
    *sent |= progress.is_sent;
    let outcome = match outcome {
        Ok(writable) => Ok(Fact::Unfenced(writable.passed)),
        Err(NotWritable::Gate(NoUnfence::Failed(failed))) => Ok(Fact::UnfenceFailed(failed)),
        Err(NotWritable::Gate(NoUnfence::AlreadyWritable(mut unfenced, other_writers))) => {
            if !other_writers.is_empty() {
                tracing::warn!(group = %given.about.group, run = %given.about.run_id, sites = ?other_writers, "planned failover: rollback found another writable site beside the source");
            }
            // After an earlier attempt of this process, the writable source is its own result.
            unfenced.already_writable &= !*sent;
            Ok(Fact::Unfenced(unfenced))
        }
        Err(NotWritable::Gate(NoUnfence::NotYet(detail)) | NotWritable::Changed(detail)) => {
            Err(StepError::Retry(detail))
        }
        Err(NotWritable::Claim(refused)) => Err(refused.into()),
        Err(NotWritable::Guard(detail)) => Ok(failed_without_probe(UnfenceObstacle::StatementsFailed, detail)),
        Err(NotWritable::Lease(error)) => Err(error.into()),
        Err(NotWritable::Server(error)) => Err(error.into()),
    };
    ctx.release_role_lock_after(locked.session, outcome).await
}

/// A failure reported without probing the target, so the record's view of its channel stays in effect.
fn failed_without_probe(cause: UnfenceObstacle, detail: String) -> Fact {
    Fact::UnfenceFailed(UnfenceFailed {
        cause,
        detail,
        target_replicating: true,
        ambiguous_sites: Vec::new(),
        source_server_uuid: None,
    })
}
