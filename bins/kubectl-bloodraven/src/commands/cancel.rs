//! `cancel`: cancels a planned failover that has not started.

use anyhow::{Context as _, bail};
use bloodraven_types::annotation::{CANCEL, PLANNED_FAILOVER, SCHEDULED_FAILOVER};
use bloodraven_types::{Group, Phase, RunId, plugin};
use clap::Args;

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::update::Attempt;
use crate::output::exit;
use crate::values::parse_group;

/// `cancel`.
#[derive(Debug, Args)]
pub(crate) struct Cancel {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
}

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
pub(crate) async fn run(server: &ApiServer, options: &Cancel) -> anyhow::Result<u8> {
    server
        .update_group(&options.group, async |group| {
            let withdrawal = match plan_withdrawal(&group) {
                Ok(withdrawal) => withdrawal,
                Err(problem) => {
                    return Ok(Attempt::Done(exit::report_error(
                        exit::NOT_STARTED,
                        &problem.to_string(),
                    )));
                }
            };
            if withdraw(server, &group, &withdrawal).await? == WriteOutcome::Done {
                let what = match withdrawal {
                    Withdrawal::Request(value) => format!("{value:?}"),
                    Withdrawal::Schedule => "the scheduled failover".to_owned(),
                    Withdrawal::Run(run_id) => format!("run {run_id}"),
                };
                println!("canceled {what} for {}", group.key);
                return Ok(Attempt::Done(exit::SUCCESS));
            }
            Ok(Attempt::Conflict)
        })
        .await
}

/// Writes the annotation that cancels the request.
pub(crate) async fn withdraw(
    server: &ApiServer,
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
