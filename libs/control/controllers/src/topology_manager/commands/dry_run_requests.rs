//! Serves dry runs: the request is an annotation, and the result goes to `status.plannedFailoverDryRun` (X-DRY-01).
//!
//! The result includes the annotation's value, so each value is handled once, even across a restart of the topology
//! manager.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{Bus, Clock, Ports, Sidecars, StoreError};
use bloodraven_types::annotation::{DRY_RUN, DryRunRequest, told};
use bloodraven_types::enums::Check;
use bloodraven_types::preflight::{DryRun, Finding, Rights};
use bloodraven_types::{Group, SiteName};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::dry_run;
use crate::common::step_context::StepContext;

/// The delay before a dry run is repeated because its result could not be written.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The bus and API server operations that only dry runs need.
pub trait DryRunClient: Send + Sync {
    /// The bus used to query the cache.
    fn bus(&self) -> &impl Bus;

    /// The permissions reported by the controllers that a run of this group needs.
    fn check_permissions(&self, group: &Group) -> impl Future<Output = Rights> + Send;

    /// The settings that make the group or this controller unsafe in a shared cluster.
    fn security_warnings(&self, group: &Group) -> impl Future<Output = Vec<String>> + Send;

    /// Writes the result to the group's status.
    fn write_result(&self, group: &Group, answer: &DryRun) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// Answers the group's dry runs until cancelled, or until the group's sender is dropped.
pub async fn serve_dry_runs<P: Ports, K: Sidecars>(
    ctx: StepContext<P>,
    sidecars: K,
    client: impl DryRunClient,
    mut group: watch::Receiver<Arc<Group>>,
    cancel: CancellationToken,
) {
    loop {
        let known = group.borrow_and_update().clone();
        let changed = match pending_request(&known) {
            Some(value) if !Box::pin(run_and_record(&ctx, &sidecars, &client, &known, &value)).await => cancel
                .run_until_cancelled(ctx.clock.sleep(RETRY_INTERVAL))
                .await
                .map(Ok),
            Some(_) | None => cancel.run_until_cancelled(group.changed()).await,
        };
        if !matches!(changed, Some(Ok(()))) {
            break;
        }
    }
}

fn pending_request(group: &Group) -> Option<String> {
    let value = told(group.annotation(DRY_RUN)?);
    let answered = group.status.planned_failover_dry_run.as_ref();
    answered
        .is_none_or(|answer| answer.request != value)
        .then(|| value.to_owned())
}

/// Performs the dry run and returns whether its result was written to the status.
async fn run_and_record<P: Ports, K: Sidecars>(
    ctx: &StepContext<P>,
    sidecars: &K,
    client: &impl DryRunClient,
    group: &Group,
    value: &str,
) -> bool {
    let run = async {
        match DryRunRequest::parse(value) {
            Ok(request) => {
                let rights = client.check_permissions(group);
                dry_run::dry_run(ctx, client.bus(), sidecars, group, &request, rights).await
            }
            Err(error) => DryRun {
                request: String::new(),
                target_site: SiteName::new(value.split(':').next().unwrap_or_default()),
                source_site: None,
                time: ctx.clock.now().whole_seconds(),
                target_lag_milliseconds: None,
                missing_transactions: None,
                security_warnings: Vec::new(),
                findings: vec![Finding::blocks(Check::Request, error.to_string())],
            },
        }
    };
    let (answer, security_warnings) = futures::join!(run, client.security_warnings(group));
    let answer = DryRun {
        request: value.to_owned(),
        security_warnings,
        ..answer
    };
    tracing::info!(group = %group.key, request = value, wouldStart = answer.would_start(), findings = answer.findings.len(), "dry run completed");
    match client.write_result(group, &answer).await {
        Ok(()) => true,
        Err(error) => {
            tracing::warn!(group = %group.key, %error, "could not write the dry run result; retrying");
            false
        }
    }
}
