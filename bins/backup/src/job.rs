//! Runs operations in Kubernetes Jobs, which have the MySQL image and a volume for the data.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bloodraven_archive::can_cancel;
use bloodraven_kubernetes::{JobState, KubernetesJobs};
use bloodraven_ports::Clock as _;
use bloodraven_reconcile::restore::record::release_unused_claim;
use bloodraven_types::backup::OperationKind;
use bloodraven_types::{Group, GroupStatus};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::clients::Clients;
use crate::task::{find_running, fingerprint};
use crate::worker::must_resume;

/// Lets a disruption budget protect a restore's pod, and no other.
const OPERATION_LABEL: &str = "bloodraven.shipstream.io/operation";
/// A Job's name may have 63 characters.
const GROUP_NAME_CHARS: usize = 36;
/// A pod that cannot start would block all later operations of its kind, even after the template is corrected.
const START_TIMEOUT: Duration = Duration::from_hours(1);
/// After this time without a pod, a restore gives back a group whose data is intact. Its next pod takes the claim again.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct JobRunner {
    jobs: KubernetesJobs,
    template: PathBuf,
    /// The Job that may exist for each kind.
    started: BTreeMap<OperationKind, StartedJob>,
}

struct StartedJob {
    name: String,
    /// Since when it has had no ready pod.
    waiting_since: Option<Instant>,
}

impl JobRunner {
    /// `None` if operations run in this process.
    pub(crate) fn new(clients: &Clients) -> Option<Self> {
        Some(Self {
            template: clients.config.backup.job_template_file.clone()?,
            jobs: KubernetesJobs::new(clients.client.clone(), clients.key.clone()),
            started: BTreeMap::new(),
        })
    }

    pub(crate) async fn reconcile(&mut self, clients: &Clients, group: &Group, kind: OperationKind) -> Result<()> {
        let Some(operation) = group.latest_operation(kind) else {
            return Ok(());
        };
        let fingerprint = fingerprint(group, operation);
        let name = format!(
            "{kind}-{:.GROUP_NAME_CHARS$}-{fingerprint}",
            group.key.name.replace('.', "-")
        );
        if let Some(job) = self
            .started
            .get(&kind)
            .filter(|job| job.name != name || !operation.is_running())
        {
            // A pod that cannot start would never notice that its operation has ended. Other Jobs stay, for their logs.
            let is_stuck = job.waiting_since.is_some() && self.jobs.state(&job.name).await? == JobState::Waiting;
            if job.name != name || operation.attempts == 0 || is_stuck {
                self.jobs.delete(&job.name).await?;
                self.started.remove(&kind);
            }
        }
        if !operation.is_running() {
            self.started.entry(kind).and_modify(|job| job.waiting_since = None);
            return Ok(());
        }
        let state = self.jobs.state(&name).await?;
        let waited = self.track_wait(kind, &name, &state);
        let is_unattended = waited > CLAIM_TIMEOUT && can_cancel(group, kind);
        let (message, has_ended) = match state {
            JobState::Waiting if is_unattended && waited > START_TIMEOUT => (
                format!(
                    "the pod of the Job {name} has not started in an hour; check its Events, image, volume and resources"
                ),
                true,
            ),
            JobState::Waiting if waited > CLAIM_TIMEOUT => (format!("waiting for the pod of the Job {name}"), false),
            JobState::Waiting | JobState::Active => return Ok(()),
            JobState::Ended(_) if must_resume(group, kind) => return Ok(self.jobs.delete(&name).await?),
            JobState::Ended(reason) => (
                format!("the Job {name} has ended without a result ({reason}); see its log"),
                true,
            ),
            JobState::Absent => match self.create(group, &name, kind, &fingerprint).await {
                Ok(()) => (format!("waiting for the pod of the Job {name}"), false),
                Err(error) => (format!("cannot create the Job {name}: {error:#}"), false),
            },
        };
        let change = |group: &Group, status: &mut GroupStatus| {
            if let Some(mut operation) = find_running(group, kind, &fingerprint).cloned() {
                if is_unattended && kind == OperationKind::Restore {
                    release_unused_claim(group, status)?;
                }
                operation.message.clone_from(&message);
                if has_ended && !must_resume(group, kind) {
                    operation.end(Err(message.clone()), clients.clock.now());
                }
                status.backup.get_or_insert_default().record(operation);
            }
            Ok(())
        };
        clients.update_status(change).await.map(drop)
    }

    /// Returns for how long this process has seen the Job without a ready pod.
    fn track_wait(&mut self, kind: OperationKind, name: &str, state: &JobState) -> Duration {
        let earlier = self.started.get(&kind).and_then(|job| job.waiting_since);
        let waiting_since = (*state != JobState::Active).then(|| earlier.unwrap_or_else(Instant::now));
        let name = name.to_owned();
        self.started.insert(kind, StartedJob { name, waiting_since });
        waiting_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    async fn create(&self, group: &Group, name: &str, kind: OperationKind, fingerprint: &str) -> Result<()> {
        let invalid = || {
            format!(
                "backup.job-template-file ({}) must be a Job in JSON",
                self.template.display()
            )
        };
        let mut job: Value =
            serde_json::from_slice(&std::fs::read(&self.template).with_context(invalid)?).with_context(invalid)?;
        let owner = json!({ "apiVersion": "shipstream.io/v1alpha1", "kind": "MysqlFailoverGroup", "name": group.key.name, "uid": group.uid });
        for (parent, key, value) in [
            ("/metadata", "ownerReferences", json!([owner])),
            ("/metadata", "name", json!(name)),
            (
                "/spec/template/spec/containers/0",
                "args",
                json!(["work", kind.label(), fingerprint]),
            ),
        ] {
            let parent = job
                .pointer_mut(parent)
                .and_then(Value::as_object_mut)
                .with_context(invalid)?;
            parent.insert(key.to_owned(), value);
        }
        if let Some(labels) = job
            .pointer_mut("/spec/template/metadata/labels")
            .and_then(Value::as_object_mut)
        {
            labels.insert(OPERATION_LABEL.to_owned(), json!(kind.label()));
        }
        Ok(self.jobs.create(job).await?)
    }
}
