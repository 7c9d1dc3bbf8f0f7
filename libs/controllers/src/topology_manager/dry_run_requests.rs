//! Answers dry runs: an annotation asks, `status.plannedFailoverDryRun` answers (X-DRY-01).
//!
//! The answer names the value that it answers, so a value is answered once, also when the topology manager restarts meanwhile.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{Bus, Clock, Database, GroupStore, Sidecars, StoreError};
use bloodraven_types::annotation::{DRY_RUN, DryRunRequest, told};
use bloodraven_types::preflight::{DryRun, Finding, Rights};
use bloodraven_types::words::Check;
use bloodraven_types::{Group, SiteName};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::dry_run;
use crate::common::step_context::StepContext;

/// Before an answer that was not written is given again.
const RETRY: Duration = Duration::from_secs(1);

/// What only dry runs need of the bus and the API server.
pub trait DryRunClient: Send + Sync {
    /// The bus on which the cache is asked about.
    fn bus(&self) -> &impl Bus;

    /// What the programs that a run of the group needs say of their rights.
    fn rights(&self, group: &Group) -> impl Future<Output = Rights> + Send;

    /// Writes the answer into the group's status.
    fn write(&self, group: &Group, answer: &DryRun) -> impl Future<Output = Result<(), StoreError>> + Send;
}

/// Answers the group's dry runs until cancelled, or until the group's sender is dropped.
pub async fn answer_all<D: Database, S: GroupStore, C: Clock, P: Sidecars>(
    (ctx, sidecars): (StepContext<D, S, C>, P),
    client: impl DryRunClient,
    mut group: watch::Receiver<Arc<Group>>,
    cancel: CancellationToken,
) {
    loop {
        let known = group.borrow_and_update().clone();
        let changed = match unanswered(&known) {
            Some(value) if !written((&ctx, &sidecars), &client, &known, &value).await => {
                cancel.run_until_cancelled(ctx.clock.sleep(RETRY)).await.map(Ok)
            }
            Some(_) | None => cancel.run_until_cancelled(group.changed()).await,
        };
        if !matches!(changed, Some(Ok(()))) {
            break;
        }
    }
}

fn unanswered(group: &Group) -> Option<String> {
    let value = told(group.annotation(DRY_RUN)?);
    let answered = group.status.planned_failover_dry_run.as_ref();
    answered
        .is_none_or(|answer| answer.request != value)
        .then(|| value.to_owned())
}

/// Gives the answer, and says whether it is on the object.
async fn written<D: Database, S: GroupStore, C: Clock, P: Sidecars>(
    (ctx, sidecars): (&StepContext<D, S, C>, &P),
    client: &impl DryRunClient,
    group: &Group,
    value: &str,
) -> bool {
    let answer = match DryRunRequest::parse(value) {
        Ok(request) => {
            let rights = client.rights(group).await;
            dry_run::dry_run(ctx, (client.bus(), sidecars), group, &request, &rights).await
        }
        Err(error) => DryRun {
            request: String::new(),
            target_site: SiteName::new(value.split(':').next().unwrap_or_default()),
            source_site: None,
            time: ctx.clock.now().whole_seconds(),
            target_lag_milliseconds: None,
            missing_transactions: None,
            findings: vec![Finding::blocks(Check::Request, error.to_string())],
        },
    };
    let answer = DryRun {
        request: value.to_owned(),
        ..answer
    };
    tracing::info!(group = %group.key, request = value, wouldStart = answer.would_start(), findings = answer.findings.len(), "a dry run is answered");
    match client.write(group, &answer).await {
        Ok(()) => true,
        Err(error) => {
            tracing::warn!(group = %group.key, %error, "the answer to a dry run was not written; it is given again");
            false
        }
    }
}
