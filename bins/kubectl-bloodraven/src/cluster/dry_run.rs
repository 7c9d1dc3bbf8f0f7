//! Asks a group's topology manager for a dry run of a planned failover.

use std::time::Duration;

use anyhow::Context as _;
use bloodraven_types::Group;
use bloodraven_types::annotation::{DRY_RUN, DryRunRequest, PlannedFailoverRequest};
use bloodraven_types::preflight::DryRun;
use futures::StreamExt as _;

use super::api::{ApiServer, WriteOutcome};
use super::update::Attempt;
use crate::clock;

/// How long to wait for the result, in addition to the time for which the lag is measured.
const RESULT_TIMEOUT: Duration = Duration::from_secs(20);

/// The outcome of a dry-run request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DryRunOutcome {
    /// The topology manager's result.
    Completed(Box<DryRun>),
    /// No topology manager responded within this time.
    TimedOut(Duration),
}

/// The message for [`DryRunOutcome::TimedOut`].
pub(crate) fn timeout_message(limit: Duration) -> String {
    format!("no topology manager responded within {limit:?}; a failover request would wait for one (ManagerAbsent)")
}

/// Requests a dry run from the group's topology manager and waits for the result.
pub(crate) async fn request_dry_run(
    server: &ApiServer,
    name: &str,
    request: PlannedFailoverRequest,
) -> anyhow::Result<DryRunOutcome> {
    let asked = DryRunRequest {
        request,
        id: clock::now().inner().as_nanosecond().to_string(),
    };
    let value = asked.to_string();
    let mut versions = Box::pin(server.watch_group(name));
    let write = async |group: Group| {
        Ok(match server.annotate(&group, DRY_RUN, Some(&value)).await? {
            WriteOutcome::Done => Attempt::Done(RESULT_TIMEOUT + group.spec.planned_failover.max_lag_at_fence.get()),
            WriteOutcome::Conflict => Attempt::Conflict,
        })
    };
    let limit = server.update_group(name, write).await?;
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
    // A leftover request is harmless, because it changes nothing.
    let _ = remove_request(server, name, &value).await;
    Ok(match answer {
        Ok(answer) => DryRunOutcome::Completed(Box::new(answer?)),
        Err(_elapsed) => DryRunOutcome::TimedOut(limit),
    })
}

fn matching_result(group: &Group, value: &str) -> Option<DryRun> {
    let answer = group.status.planned_failover_dry_run.as_deref()?;
    (answer.request == value).then(|| answer.clone())
}

/// Removes the request annotation, unless another caller has replaced it.
async fn remove_request(server: &ApiServer, name: &str, value: &str) -> anyhow::Result<()> {
    let remove = async |group: Group| {
        if group.annotation(DRY_RUN) == Some(value)
            && server.annotate(&group, DRY_RUN, None).await? == WriteOutcome::Conflict
        {
            return Ok(Attempt::Conflict);
        }
        Ok(Attempt::Done(()))
    };
    server.update_group(name, remove).await
}

/// Adds `wouldStart` to the result, so that scripts do not have to interpret severities.
pub(crate) fn with_verdict(answer: &DryRun) -> anyhow::Result<serde_json::Value> {
    let mut value = serde_json::to_value(answer)?;
    if let Some(fields) = value.as_object_mut() {
        fields.insert("wouldStart".to_owned(), answer.would_start().into());
    }
    Ok(value)
}
