//! Stores groups in the Kubernetes API server.

use std::time::Duration;

use bloodraven_crd::{API_GROUP, API_VERSION, KIND, ReadError, StoredGroup, status_value};
use bloodraven_ports::{AnnotationChanges, Clock, GroupStore, LeaseError, LeaseStore, SitesUpdate, StoreError};
use bloodraven_types::cache::DragonflyStatus;
use bloodraven_types::data_problems::DataProblems;
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::preflight::DryRun;
use bloodraven_types::{EventReason, Group, GroupKey, GroupStatus, LeaseContent, ObjectUid, Outcome, WriteLease};
use kube::Client;
use serde_json::{Value, json};

use crate::events::EventSink;
use crate::lease::KubernetesLeases;
use crate::requests::GroupRequests;
use crate::{data_problems, holds};

/// The fields of `status` that an outdated CRD may drop without failing a failover. No safety rule depends on their
/// presence, and `lastFailover` stands in for `lineage`.
const DISPENSABLE_FIELDS: [&str; 8] = [
    "lineage",
    "history",
    "unverifiedAckers",
    "operations",
    "spareAckers",
    "encryption",
    "cacheSnapshot",
    "source",
];

/// Maximum number of attempts to write an observation to an object that is being modified concurrently.
const SITES_ATTEMPTS: usize = 3;

/// Timeout for a write lease request. A server that is made writable under the lease must be so within a second.
const LEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Options for [`KubernetesStore`].
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Timeout for a read.
    pub read_timeout: Duration,
    /// Timeout for a write, after which its outcome is unknown.
    pub write_timeout: Duration,
    /// The `reportingInstance` of Events: the pod or process name.
    pub instance: String,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            read_timeout: Duration::from_secs(5),
            write_timeout: Duration::from_secs(10),
            instance: crate::CONTROLLER.to_owned(),
        }
    }
}

/// Reads and writes groups. Clones share connections and the Event queue.
#[derive(Clone)]
pub struct KubernetesStore {
    requests: GroupRequests,
    events: EventSink,
    leases: KubernetesLeases,
}

impl KubernetesStore {
    /// Creates the store. Spawns a task that sends Events, so it requires a running Tokio runtime.
    pub fn new(client: Client, clock: impl Clock, options: StoreOptions) -> Self {
        Self {
            leases: KubernetesLeases::new(client.clone(), clock.clone(), LEASE_TIMEOUT.min(options.write_timeout)),
            events: EventSink::start(client.clone(), clock, options.instance),
            requests: GroupRequests {
                client,
                read_timeout: options.read_timeout,
                write_timeout: options.write_timeout,
            },
        }
    }

    /// Waits up to `within` until all Events emitted so far have been sent or dropped, for a graceful shutdown. Returns
    /// whether the queue was drained.
    pub async fn flush_events(&self, within: Duration) -> bool {
        tokio::time::timeout(within, self.events.flush()).await.is_ok()
    }

    /// Writes the result of a dry run. Like an observation, the write is conditional only on the UID, because it never
    /// touches the run (X-DRY-01).
    ///
    /// # Errors
    /// Fails if the write was rejected or its outcome is unknown.
    pub async fn write_dry_run(&self, key: &GroupKey, uid: &ObjectUid, answer: &DryRun) -> Result<(), StoreError> {
        let operations = json!([
            { "op": "test", "path": "/metadata/uid", "value": uid },
            { "op": "add", "path": "/status/plannedFailoverDryRun", "value": answer },
        ]);
        let answered = self.requests.patch_status(key, &operations).await;
        answered.map(drop).map_err(|failure| failure.into_store_error(key, ""))
    }

    /// Creates the status of a group that has none, which a JSON patch cannot add to. The resource version also serves
    /// as the UID precondition, because no other object ever has the same version.
    async fn create_status(&self, group: &Group, status: &Value) -> Result<(), StoreError> {
        let body = json!({
            "metadata": { "resourceVersion": group.resource_version },
            "status": status,
        });
        let answer = self.requests.merge_status(&group.key, &body).await;
        answer
            .map(drop)
            .map_err(|failure| failure.into_store_error(&group.key, group.resource_version.as_str()))
    }

    /// Patches an observation into the status, or creates the status from `first` if there is none.
    async fn write_observation(
        &self,
        key: &GroupKey,
        uid: &ObjectUid,
        operations: &Value,
        first: &Value,
    ) -> Result<(), StoreError> {
        for _ in 0..SITES_ATTEMPTS {
            let refused = match self.requests.patch_status(key, operations).await {
                Ok(_) => return Ok(()),
                Err(failure) => failure.into_store_error(key, ""),
            };
            let StoreError::Refused { code: 422, .. } = refused else {
                return Err(refused);
            };
            // A failed UID test and a missing status both return 422. Read the object to find out which applies.
            let object = self
                .requests
                .get(key)
                .await
                .map_err(|failure| failure.into_store_error(key, ""))?;
            let has_status = object.status.is_some();
            let group = parse_group(key, object)?;
            if group.uid != *uid {
                return Err(conflict(&group));
            }
            if has_status {
                return Err(refused);
            }
            match self.create_status(&group, first).await {
                Err(StoreError::Conflict { .. }) => {}
                result => return result,
            }
        }
        Err(StoreError::Ambiguous {
            group: key.to_string(),
            detail: format!("{SITES_ATTEMPTS} attempts conflicted with another writer"),
        })
    }
}

impl LeaseStore for KubernetesStore {
    fn read_lease(&self, group: &GroupKey) -> impl Future<Output = Result<Option<WriteLease>, LeaseError>> + Send {
        self.leases.read_lease(group)
    }

    fn write_lease(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> impl Future<Output = Result<WriteLease, LeaseError>> + Send {
        self.leases.write_lease(group, over, content)
    }

    fn dry_run_lease_write(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> impl Future<Output = Result<(), LeaseError>> + Send {
        self.leases.dry_run_lease_write(group, over, content)
    }
}

impl GroupStore for KubernetesStore {
    async fn get(&self, key: &GroupKey) -> Result<Group, StoreError> {
        let object = self
            .requests
            .get(key)
            .await
            .map_err(|failure| failure.into_store_error(key, ""))?;
        parse_group(key, object)
    }

    async fn deployment_holds(&self, group: &Group) -> Result<Vec<DeploymentHold>, StoreError> {
        let holds = holds::list(&self.requests.client, &group.key, self.requests.read_timeout)
            .await
            .map_err(|failure| failure.into_store_error(&group.key, ""))?;
        Ok(holds
            .into_iter()
            .filter(|hold| hold.is_about(&group.key, &group.uid))
            .collect())
    }

    async fn write_status(&self, group: &Group, status: &GroupStatus) -> Result<Group, StoreError> {
        let key = &group.key;
        if status.planned_failover.is_some() && status.legacy_run.is_some() {
            return Err(malformed(
                key,
                "status.plannedFailover holds a record in an unrecognized format; that run must be finished before a new run replaces it",
            ));
        }
        let whole = status_value(status).map_err(|error| malformed(key, error))?;
        let body = json!({
            "apiVersion": format!("{API_GROUP}/{API_VERSION}"),
            "kind": KIND,
            "metadata": {
                "namespace": key.namespace,
                "name": key.name,
                "uid": group.uid,
                "resourceVersion": group.resource_version,
            },
            "status": whole,
        });
        let committed = self
            .requests
            .put_status(key, &body)
            .await
            .map_err(|failure| failure.into_store_error(key, group.resource_version.as_str()))?;
        let stored = committed.status.clone();
        let committed = parse_group(key, committed);
        if committed.as_ref().is_ok_and(|committed| committed.status == *status) {
            return committed;
        }
        let mut wanted = whole;
        if let Some(fields) = wanted.as_object_mut() {
            fields.retain(|name, _| !DISPENSABLE_FIELDS.contains(&name.as_str()));
        }
        match find_dropped_path(&wanted, &json!(stored)) {
            Some(path) => Err(malformed(
                key,
                format!("status{path} was dropped by the API server; apply this version's CRD from k8s/crds"),
            )),
            None => committed,
        }
    }

    async fn write_annotations(&self, group: &Group, changes: &AnnotationChanges) -> Result<Group, StoreError> {
        let body = json!({
            "metadata": {
                "uid": group.uid,
                "resourceVersion": group.resource_version,
                "annotations": changes,
            },
        });
        let committed = self
            .requests
            .merge(&group.key, &body)
            .await
            .map_err(|failure| failure.into_store_error(&group.key, group.resource_version.as_str()))?;
        parse_group(&group.key, committed)
    }

    async fn write_sites(&self, key: &GroupKey, uid: &ObjectUid, update: &SitesUpdate) -> Result<(), StoreError> {
        let operations = sites_patch(uid, update);
        let first = json!({ "activeSite": update.active_site, "sites": update.sites });
        self.write_observation(key, uid, &operations, &first).await
    }

    async fn write_dragonfly(
        &self,
        key: &GroupKey,
        uid: &ObjectUid,
        dragonfly: &DragonflyStatus,
    ) -> Result<(), StoreError> {
        let operations = json!([
            { "op": "test", "path": "/metadata/uid", "value": uid },
            { "op": "add", "path": "/status/dragonfly", "value": dragonfly },
        ]);
        let first = json!({ "dragonfly": dragonfly });
        self.write_observation(key, uid, &operations, &first).await
    }

    async fn read_data_problems(&self, key: &GroupKey) -> Result<DataProblems, StoreError> {
        data_problems::read(&self.requests, key).await
    }

    async fn write_data_problems(&self, key: &GroupKey, problems: &DataProblems) -> Result<(), StoreError> {
        data_problems::write(&self.requests, key, problems).await
    }

    async fn emit_with_outcome(&self, group: &Group, reason: EventReason, message: &str, outcome: Option<Outcome>) {
        self.events.emit(group, reason, message, outcome);
    }
}

/// Sets both fields regardless of their current state: `add` replaces an existing value, and `remove` requires one.
fn sites_patch(uid: &ObjectUid, update: &SitesUpdate) -> Value {
    let mut operations = vec![
        json!({ "op": "test", "path": "/metadata/uid", "value": uid }),
        json!({ "op": "add", "path": "/status/sites", "value": update.sites }),
        json!({ "op": "add", "path": "/status/activeSite", "value": update.active_site }),
    ];
    if update.active_site.is_none() {
        operations.push(json!({ "op": "remove", "path": "/status/activeSite" }));
    }
    Value::Array(operations)
}

fn parse_group(key: &GroupKey, object: StoredGroup) -> Result<Group, StoreError> {
    object.read().map_err(|error: ReadError| malformed(key, error))
}

fn malformed(key: &GroupKey, detail: impl ToString) -> StoreError {
    StoreError::Malformed {
        group: key.to_string(),
        detail: detail.to_string(),
    }
}

fn conflict(group: &Group) -> StoreError {
    StoreError::Conflict {
        group: group.key.to_string(),
        version: group.resource_version.to_string(),
    }
}

/// Returns the path of the first part of `wanted` that is missing or different in `stored`.
fn find_dropped_path(wanted: &Value, stored: &Value) -> Option<String> {
    match (wanted, stored) {
        (Value::Object(wanted), Value::Object(stored)) => wanted.iter().find_map(|(name, value)| {
            let below = match stored.get(name) {
                Some(found) => find_dropped_path(value, found)?,
                None => String::new(),
            };
            Some(format!(".{name}{below}"))
        }),
        (Value::Array(wanted), Value::Array(stored)) if wanted.len() == stored.len() => {
            let mut pairs = wanted.iter().zip(stored).enumerate();
            pairs.find_map(|(index, (value, found))| Some(format!("[{index}]{}", find_dropped_path(value, found)?)))
        }
        // The server may omit an empty status.
        (Value::Object(wanted), Value::Null) if wanted.is_empty() => None,
        (wanted, stored) => (wanted != stored).then(String::new),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A field that the API server dropped or changed is found at any depth. Fields that the server added are ignored.
    #[test]
    fn dropped_fields_are_found() {
        let wanted = json!({ "a": { "b": [1, { "c": "x" }] }, "d": {} });
        let cases = [
            (
                json!({ "a": { "b": [1, { "c": "x", "more": 1 }] }, "d": {}, "e": 2 }),
                None,
            ),
            (json!({ "a": { "b": [1, { "c": "y" }] }, "d": {} }), Some(".a.b[1].c")),
            (json!({ "a": { "b": [1, {}] }, "d": {} }), Some(".a.b[1].c")),
            (json!({ "a": { "b": [1] }, "d": {} }), Some(".a.b")),
            (json!({ "d": {} }), Some(".a")),
            (Value::Null, Some("")),
        ];
        for (stored, path) in cases {
            assert_eq!(find_dropped_path(&wanted, &stored).as_deref(), path, "{stored}");
        }
        assert_eq!(find_dropped_path(&json!({}), &Value::Null), None);
    }

    /// An observation without an active site removes the field, and every observation is conditional on the UID.
    #[test]
    fn observations_are_conditioned_on_the_uid() {
        let mut update = SitesUpdate {
            active_site: Some("iad".into()),
            sites: Vec::new(),
        };
        let uid = ObjectUid::new("u-1");
        let operations = |update: &SitesUpdate| -> Vec<String> {
            let patch = sites_patch(&uid, update);
            let list = patch.as_array().unwrap();
            list.iter()
                .map(|one| format!("{} {}", one["op"], one["path"]))
                .collect()
        };
        let set = operations(&update);
        assert_eq!(set[0], r#""test" "/metadata/uid""#);
        assert_eq!(set.len(), 3);
        update.active_site = None;
        assert_eq!(operations(&update)[3], r#""remove" "/status/activeSite""#);
    }
}
