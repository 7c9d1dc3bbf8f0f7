//! `promote --dry-run`: runs every admission check and prints the result without changing anything.
//!
//! The plugin needs no database password and no permission beyond annotating groups: the topology manager queries the
//! servers and writes the result to the status.

use std::time::Duration;

use anyhow::Context;
use bloodraven_types::Group;
use bloodraven_types::annotation::{DRY_RUN, DryRunRequest, PlannedFailoverRequest};
use bloodraven_types::preflight::DryRun;
use futures::StreamExt;

use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::{Output, Promote};
use crate::clock;
use crate::exit;
use crate::render;
use crate::terminal::print_document;

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const MAX_ATTEMPTS: u32 = 10;
/// How long to wait for the result, in addition to the time for which the lag is measured.
const RESULT_TIMEOUT: Duration = Duration::from_secs(20);

/// The outcome of a dry-run request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DryRunOutcome {
    /// The topology manager's result.
    Completed(Box<DryRun>),
    /// No topology manager responded within this time.
    TimedOut(Duration),
    /// The request was not written because the group kept changing.
    Busy,
}

/// Requests a dry run and prints the result. The exit code is 0 only if nothing would block the failover.
pub(crate) async fn run(server: &Server, options: &Promote, request: PlannedFailoverRequest) -> anyhow::Result<u8> {
    match request_dry_run(server, &options.group, request).await? {
        DryRunOutcome::Completed(answer) => print(&answer, options.output),
        DryRunOutcome::TimedOut(limit) => {
            eprintln!("{}", timeout_message(limit));
            Ok(exit::UNAVAILABLE)
        }
        DryRunOutcome::Busy => {
            eprintln!("dry run not requested: {CONFLICT_MESSAGE}");
            Ok(exit::UNAVAILABLE)
        }
    }
}

/// The message for [`DryRunOutcome::TimedOut`].
pub(crate) fn timeout_message(limit: Duration) -> String {
    format!("no topology manager responded within {limit:?}; a failover request would wait for one (ManagerAbsent)")
}

/// Requests a dry run from the group's topology manager and waits for the result.
pub(crate) async fn request_dry_run(
    server: &Server,
    name: &str,
    request: PlannedFailoverRequest,
) -> anyhow::Result<DryRunOutcome> {
    let asked = DryRunRequest {
        request,
        id: clock::now().inner().as_nanosecond().to_string(),
    };
    let value = asked.to_string();
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(name).await?;
        let limit = RESULT_TIMEOUT + group.spec.planned_failover.max_lag_at_fence.get();
        let mut versions = Box::pin(server.watch_group(name));
        if server.annotate(&group, DRY_RUN, Some(&value)).await? == WriteOutcome::Conflict {
            continue;
        }
        let answer = tokio::time::timeout(limit, async {
            while let Some(version) = versions.next().await {
                let seen = version?.context("the group was deleted")?;
                if let Some(answer) = matching_result(&seen, &value) {
                    return Ok(answer);
                }
            }
            anyhow::bail!("the watch ended")
        });
        let answer = answer.await;
        remove_request(server, name, &value).await;
        return match answer {
            Ok(answer) => Ok(DryRunOutcome::Completed(Box::new(answer?))),
            Err(_elapsed) => Ok(DryRunOutcome::TimedOut(limit)),
        };
    }
    Ok(DryRunOutcome::Busy)
}

fn matching_result(group: &Group, value: &str) -> Option<DryRun> {
    let answer = group.status.planned_failover_dry_run.as_deref()?;
    (answer.request == value).then(|| answer.clone())
}

/// Removes the request annotation, unless another caller has replaced it. Failures are ignored: a leftover request is
/// harmless because it changes nothing.
async fn remove_request(server: &Server, name: &str, value: &str) {
    for _ in 0..MAX_ATTEMPTS {
        let Ok(group) = server.group(name).await else { return };
        if group.annotation(DRY_RUN) != Some(value) {
            return;
        }
        match server.annotate(&group, DRY_RUN, None).await {
            Ok(WriteOutcome::Conflict) => {}
            Ok(WriteOutcome::Done) | Err(_) => return,
        }
    }
}

fn print(answer: &DryRun, output: Output) -> anyhow::Result<u8> {
    match output {
        Output::Table | Output::Wide => print!("{}", render::dry_run(answer)),
        Output::Json | Output::Yaml => print_document(&output.serialize(&with_verdict(answer)?)?),
    }
    Ok(if answer.would_start() {
        exit::SUCCESS
    } else {
        exit::NOT_STARTED
    })
}

/// Adds `wouldStart` to the result, so that scripts do not have to interpret severities.
pub(crate) fn with_verdict(answer: &DryRun) -> anyhow::Result<serde_json::Value> {
    let mut value = serde_json::to_value(answer)?;
    if let Some(fields) = value.as_object_mut() {
        fields.insert("wouldStart".to_owned(), answer.would_start().into());
    }
    Ok(value)
}
