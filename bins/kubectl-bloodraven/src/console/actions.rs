//! Carries out the console's actions. Each applies only to the state that the user saw when confirming it.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use bloodraven_group::primary;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::{Group, GroupKey, ObjectUid, SiteName};
use serde::Deserialize;
use serde_json::{Value, json};

use super::site_actions;
use super::state::Console;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::dry_run::{DryRunOutcome, request_dry_run, timeout_message, with_verdict};
use crate::cluster::failure::explain_api_error;
use crate::cluster::update::Attempt;
use crate::commands::cancel::{Withdrawal, plan_withdrawal, withdraw};
use crate::operations::promotion::request::{Decision, build_request, validate_request};

pub(super) const READ_ONLY: &str = "the console was started with --read-only";

/// A confirmation must not take effect minutes later, when an API server recovers.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// The limit for a dry run, in addition to the time for which it measures the lag.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Deserialize)]
pub(super) struct ActionRequest {
    uid: ObjectUid,
    #[serde(flatten)]
    action: Action,
}

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
enum Action {
    DryRun {
        target: String,
    },
    Promote {
        source: SiteName,
        target: String,
    },
    /// `subject` is the result of [`cancelable`] that the page showed.
    Cancel {
        subject: String,
    },
    /// One of the site's [offers](site_actions::offers).
    Site {
        site: SiteName,
        verb: String,
        subject: String,
    },
}

pub(super) async fn perform(console: &Console, key: &GroupKey, request: ActionRequest) -> anyhow::Result<Value> {
    ensure!(!console.is_read_only, READ_ONLY);
    let lag_limit = match console.groups().by_key.get(key) {
        Some(Ok(seen)) => seen.group.spec.planned_failover.max_lag_at_fence.get(),
        Some(Err(problem)) => bail!("{problem}"),
        None => bail!("group {key} was not found in {}", console.scope),
    };
    let is_dry_run = matches!(request.action, Action::DryRun { .. });
    ensure!(
        !is_dry_run || console.dry_runs().insert(key.clone()),
        "a dry run of {key} is already in progress; try again when it has completed"
    );
    let limit = if is_dry_run {
        DRY_RUN_TIMEOUT + lag_limit
    } else {
        WRITE_TIMEOUT
    };
    let server = console.server.in_namespace(&key.namespace);
    let result = tokio::time::timeout(limit, Box::pin(apply(&server, &key.name, &request))).await;
    if is_dry_run {
        console.dry_runs().remove(key);
    }
    console.related.expect_refusal();
    let unknown = "the API server did not respond, and may have stored the request; check the group before you retry";
    result
        .ok()
        .context(unknown)?
        .map_err(|error| explain_api_error(error, server.address()))
}

async fn apply(server: &ApiServer, name: &str, request: &ActionRequest) -> anyhow::Result<Value> {
    server
        .update_group(name, async |group| {
            ensure!(
                group.uid == request.uid,
                "the group was deleted and created again; review it and try again"
            );
            let (written, message) = match &request.action {
                Action::DryRun { target } => return dry_run(server, name, target).await.map(Attempt::Done),
                Action::Promote { source, target } => {
                    let value = promotion_request(&group, source, target)?;
                    let written = server.annotate(&group, PLANNED_FAILOVER, Some(&value)).await?;
                    (written, format!("Requested a planned failover to {target}."))
                }
                Action::Site { site, verb, subject } => {
                    let change = site_actions::confirmed_change(&group, site, verb, subject)?;
                    change.write(server, &group).await?
                }
                Action::Cancel { subject } => {
                    let withdrawal = plan_withdrawal(&group)?;
                    ensure!(
                        cancelable(&group).as_ref() == Some(subject),
                        "the pending failover has changed; review it and try again"
                    );
                    (
                        withdraw(server, &group, &withdrawal).await?,
                        "Requested the cancellation.".to_owned(),
                    )
                }
            };
            if written == WriteOutcome::Done {
                return Ok(Attempt::Done(json!({ "message": message })));
            }
            Ok(Attempt::Conflict)
        })
        .await
}

async fn dry_run(server: &ApiServer, name: &str, target: &str) -> anyhow::Result<Value> {
    let request = build_request(target, None, None).map_err(|problem| anyhow!(problem))?;
    match request_dry_run(server, name, request).await? {
        DryRunOutcome::Completed(result) => with_verdict(&result),
        DryRunOutcome::TimedOut(limit) => bail!(timeout_message(limit)),
    }
}

/// The value of the request annotation.
fn promotion_request(group: &Group, source: &SiteName, target: &str) -> anyhow::Result<String> {
    let request = build_request(target, None, Some(source.as_str())).map_err(|problem| anyhow!(problem))?;
    match validate_request(group, &request) {
        Decision::Submit { value, .. } if primary::published(group) == Some(source) => Ok(value),
        Decision::Submit { .. } => bail!("{source} is no longer the primary; review the group and try again"),
        Decision::AlreadyActive => bail!("{target} is already the primary"),
        Decision::Invalid(problem) | Decision::Busy(problem) => bail!(problem),
    }
}

/// Describes the failover that `cancel` would withdraw.
pub(super) fn cancelable(group: &Group) -> Option<String> {
    Some(match plan_withdrawal(group).ok()? {
        Withdrawal::Request(value) => format!("the request {value:?}"),
        Withdrawal::Run(run_id) => format!("the failover to {} (run {run_id})", group.run()?.target_site),
        Withdrawal::Schedule => {
            let schedule = crate::output::render::summaries::describe_schedule(group);
            format!("the scheduled failover ({})", schedule.as_deref().unwrap_or("invalid"))
        }
    })
}
