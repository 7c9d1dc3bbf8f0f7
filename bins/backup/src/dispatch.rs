//! Accepts requests, and keeps a worker alive for each running operation.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use bloodraven_archive::{RequestStep, next_request_step, running_operation};
use bloodraven_ports::{Clock as _, GroupStore as _, StoreError};
use bloodraven_reconcile::restore::record::release_unused_claim;
use bloodraven_types::Group;
use bloodraven_types::backup::{Operation, OperationKind};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::clients::Clients;
use crate::job::JobRunner;
use crate::task::fingerprint;
use crate::worker;

const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn run(clients: Clients) {
    let mut dispatcher = Dispatcher {
        jobs: JobRunner::new(&clients),
        tasks: BTreeMap::new(),
        clients: &clients,
    };
    loop {
        if let Err(error) = dispatcher.reconcile().await {
            tracing::warn!(error = format!("{error:#}"), "cannot start the requested operations");
            sleep(INTERVAL).await;
        }
        let _ = timeout(
            INTERVAL,
            clients.wait_for(|group| next_request_step(group, clients.clock.now()).is_some()),
        )
        .await;
    }
}

struct Dispatcher<'a> {
    clients: &'a Clients,
    jobs: Option<JobRunner>,
    /// The workers in this process. Each stops when its operation is superseded.
    tasks: BTreeMap<OperationKind, AbortOnDropHandle<()>>,
}

impl Dispatcher<'_> {
    async fn reconcile(&mut self) -> Result<()> {
        let Some(mut group) = self.clients.watched.borrow().clone() else {
            return Ok(());
        };
        if next_request_step(&group, self.clients.clock.now()).is_some() {
            group = self.accept_requests().await?.into();
            // The watch shows the request for a moment longer.
            sleep(INTERVAL / 20).await;
        }
        self.tasks.retain(|_, task| !task.is_finished());
        let mut outcome = Ok(());
        for &kind in OperationKind::ALL {
            // A dry run needs no scratch server.
            if let Some(jobs) = self.jobs.as_mut().filter(|_| kind != OperationKind::DryRun) {
                // A Job of one kind must not hold up a restore.
                outcome = outcome.and(jobs.reconcile(self.clients, &group, kind).await);
            } else if let Some(operation) = running_operation(&group, kind) {
                self.tasks.entry(kind).or_insert_with(|| {
                    let work = Box::pin(worker::run(self.clients.clone(), kind, fingerprint(&group, operation)));
                    AbortOnDropHandle::new(tokio::spawn(async move {
                        if let Err(error) = work.await {
                            tracing::warn!(%kind, error = format!("{error:#}"), "the attempt has ended without a result; another follows if the operation is still running");
                        }
                    }))
                });
            }
        }
        outcome
    }

    async fn accept_requests(&self) -> Result<Group> {
        let (clients, mut pending) = (self.clients, None);
        loop {
            let record = |group: &Group, status: &mut bloodraven_types::GroupStatus| {
                if let Some(RequestStep::Record(operation)) = next_request_step(group, clients.clock.now()) {
                    // The worker of the restore that this one cancels or supersedes may never run again.
                    if operation.kind == OperationKind::Restore {
                        release_unused_claim(group, status)?;
                    }
                    status.backup.get_or_insert_default().record(*operation);
                }
                Ok(())
            };
            let group = clients.update_status(record).await?;
            let name = match next_request_step(&group, clients.clock.now()) {
                None => return Ok(group),
                Some(RequestStep::Record(operation)) if is_dropped(&group, &operation, &mut pending) => {
                    tracing::warn!(kind = %operation.kind, "the API server does not store the operation; apply this release's CustomResourceDefinition");
                    operation.kind.annotation()
                }
                Some(RequestStep::Record(_)) => continue,
                Some(RequestStep::Remove(name)) => name,
            };
            match clients
                .store
                .write_annotations(&group, &[(name.to_owned(), None)].into())
                .await
            {
                Ok(_) | Err(StoreError::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Whether the status still has no operation of the kind that was `pending` before the last write.
fn is_dropped(group: &Group, operation: &Operation, pending: &mut Option<OperationKind>) -> bool {
    pending.replace(operation.kind) == Some(operation.kind) && group.latest_operation(operation.kind).is_none()
}
