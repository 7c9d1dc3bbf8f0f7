//! `cancel`: cancels a planned failover that has not started.

use anyhow::{Context as _, bail};
use bloodraven_types::annotation::{CANCEL, PLANNED_FAILOVER, SCHEDULED_FAILOVER};
use bloodraven_types::{Group, Phase, RunId, plugin};

use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::Cancel;
use crate::exit;

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const MAX_ATTEMPTS: u32 = 10;

/// How to cancel a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Withdrawal<'a> {
    /// Remove the request annotation, which has this value.
    Request(&'a str),
    /// Cancel by run ID, because the annotation was removed when the request was accepted.
    Run(RunId),
    /// Remove the schedule, because nothing has been requested yet.
    Schedule,
}

/// Runs `cancel` and returns the exit code.
pub(crate) async fn run(server: &Server, options: &Cancel) -> anyhow::Result<u8> {
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&options.group).await?;
        let withdrawal = match plan_withdrawal(&group) {
            Ok(withdrawal) => withdrawal,
            Err(problem) => return Ok(exit::report_error(exit::NOT_STARTED, &problem.to_string())),
        };
        if withdraw(server, &group, &withdrawal).await? == WriteOutcome::Done {
            let what = match withdrawal {
                Withdrawal::Request(value) => format!("{value:?}"),
                Withdrawal::Schedule => "the scheduled failover".to_owned(),
                Withdrawal::Run(run_id) => format!("run {run_id}"),
            };
            println!("canceled {what} for {}", group.key);
            return Ok(exit::SUCCESS);
        }
    }
    eprintln!("not canceled: {CONFLICT_MESSAGE}");
    Ok(exit::UNAVAILABLE)
}

/// Writes the annotation that cancels the request.
pub(crate) async fn withdraw(
    server: &Server,
    group: &Group,
    withdrawal: &Withdrawal<'_>,
) -> anyhow::Result<WriteOutcome> {
    let (key, value) = match withdrawal {
        Withdrawal::Request(_) => (PLANNED_FAILOVER, None),
        Withdrawal::Schedule => (SCHEDULED_FAILOVER, None),
        Withdrawal::Run(run_id) => (CANCEL, Some(run_id.to_string())),
    };
    server.annotate(group, key, value.as_deref()).await
}

/// Determines how to cancel the waiting request, or why there is none to cancel.
pub(crate) fn plan_withdrawal(group: &Group) -> anyhow::Result<Withdrawal<'_>> {
    match group.run().filter(|run| !run.phase.is_terminal()) {
        // A deferred run is canceled by removing its annotation.
        Some(run) if run.phase == Phase::Deferred => {}
        Some(run) if run.phase == Phase::Admitting => return Ok(Withdrawal::Run(run.run_id)),
        Some(run) => {
            bail!(
                "run {} to {} has started (phase {}) and cannot be canceled; follow it with: {}",
                run.run_id,
                run.target_site,
                run.phase,
                plugin!(group.key, "status")
            );
        }
        None => {}
    }
    let asked = group.annotation(PLANNED_FAILOVER).map(Withdrawal::Request);
    let asked = asked.or_else(|| group.annotation(SCHEDULED_FAILOVER).map(|_| Withdrawal::Schedule));
    asked.with_context(|| format!("no planned failover is pending for {}", group.key))
}
