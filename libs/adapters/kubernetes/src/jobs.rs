//! Creates Jobs from a template, and reports whether they have ended.

use std::time::Duration;

use bloodraven_ports::StoreError;
use bloodraven_types::GroupKey;
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, PostParams};
use kube::{Api, Client};
use serde_json::Value;

use crate::requests::await_with_timeout;

/// Timeout for one request. The caller retries.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The Jobs in one group's namespace.
#[derive(Clone)]
pub struct KubernetesJobs {
    api: Api<DynamicObject>,
    key: GroupKey,
}

/// The state of a Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobState {
    /// There is no such Job.
    Absent,
    /// The Job has no ready pod, but will try to start one.
    Waiting,
    /// The Job has a ready pod.
    Active,
    /// The Job starts no more pods, for this reason.
    Ended(String),
}

impl KubernetesJobs {
    /// Creates the adapter.
    pub fn new(client: Client, key: GroupKey) -> Self {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("batch", "v1", "Job"));
        Self {
            api: Api::namespaced_with(client, &key.namespace, &resource),
            key,
        }
    }

    /// Reads the state of a Job.
    ///
    /// # Errors
    /// If the API server refuses or does not respond.
    pub async fn state(&self, name: &str) -> Result<JobState, StoreError> {
        let Some(job) = self.request(self.api.get_opt(name)).await? else {
            return Ok(JobState::Absent);
        };
        let text = |condition: &Value, key| {
            condition
                .get(key)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let conditions = job.data.pointer("/status/conditions").and_then(Value::as_array);
        let end = conditions.into_iter().flatten().find(|condition| {
            ["Complete", "Failed"].contains(&text(condition, "type").as_str()) && text(condition, "status") == "True"
        });
        Ok(match end {
            Some(end) => JobState::Ended(text(end, "message")),
            None if job.data.pointer("/status/ready").and_then(Value::as_u64) > Some(0) => JobState::Active,
            None => JobState::Waiting,
        })
    }

    /// Creates the Job of this manifest.
    ///
    /// # Errors
    /// If the manifest is invalid, or the API server refuses or does not respond.
    pub async fn create(&self, manifest: Value) -> Result<(), StoreError> {
        let job = serde_json::from_value(manifest).map_err(|error| StoreError::Malformed {
            group: format!("the Job template of {}", self.key),
            detail: error.to_string(),
        })?;
        self.request(self.api.create(&PostParams::default(), &job))
            .await
            .map(drop)
    }

    /// Deletes a Job with its pods and their volumes.
    ///
    /// # Errors
    /// If the API server refuses or does not respond.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        match await_with_timeout(TIMEOUT, self.api.delete(name, &DeleteParams::background())).await {
            Err(failure) if !failure.is_absent(name) => Err(failure.into_store_error(&self.key, "")),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn request<T>(&self, response: impl Future<Output = Result<T, kube::Error>>) -> Result<T, StoreError> {
        let response = await_with_timeout(TIMEOUT, response).await;
        response.map_err(|failure| failure.into_store_error(&self.key, ""))
    }
}
