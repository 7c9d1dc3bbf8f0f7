//! The failover group: created from the lab's addresses and watched until a run completes.

use std::fmt;
use std::time::{Duration, Instant};

use bloodraven_crd::{MysqlFailoverGroup, StoredGroup};
use bloodraven_lab::{Lab, MysqlNode, SiteRole, TimedOut};
use bloodraven_types::annotation::{PLANNED_FAILOVER, TERMINAL};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, PlannedFailover, RunId, SiteName};
use futures::StreamExt;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::error::StackError;
use crate::options::StackOptions;

/// A failover request. The resulting run is the first one that differs from `before`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverRequest {
    /// The latest run before the request.
    pub before: Option<RunId>,
}

impl FailoverRequest {
    /// The run started by this request, once the group shows it.
    #[must_use]
    pub fn run<'a>(&self, group: &'a Group) -> Option<&'a PlannedFailover> {
        group.run().filter(|run| Some(run.run_id) != self.before)
    }

    /// Whether the requested run has completed, according to its record or a terminal marker.
    #[must_use]
    pub fn has_ended(&self, group: &Group) -> bool {
        let Some(run) = self.run(group) else { return false };
        let marker = || {
            group
                .annotation(TERMINAL)
                .is_some_and(|marker| marker.contains(&run.run_id.to_string()))
        };
        run.result.is_some() || marker()
    }
}

/// The last observation of the group. It is formatted only for an error, so that watching does not slow down the run.
enum LastObservation {
    Nothing,
    Group(Box<Group>),
    Deleted,
    Failure(watcher::Error),
}

/// The group's object on the API server.
#[derive(Clone, Debug)]
pub struct GroupObject {
    api: Api<StoredGroup>,
    name: String,
}

impl GroupObject {
    /// A handle for an existing group.
    #[must_use]
    pub fn of(client: Client, namespace: &str, name: &str) -> Self {
        Self {
            api: Api::namespaced(client, namespace),
            name: name.to_owned(),
        }
    }

    /// Creates the group described by the options and the lab.
    pub(crate) async fn create(client: Client, lab: &Lab, options: &StackOptions) -> Result<Self, StackError> {
        let resource = ApiResource::erase::<MysqlFailoverGroup>(&());
        let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &options.namespace, &resource);
        let object = json!({
            "apiVersion": format!("{}/{}", bloodraven_crd::API_GROUP, bloodraven_crd::API_VERSION),
            "kind": bloodraven_crd::KIND,
            "metadata": { "name": options.group, "namespace": options.namespace },
            "spec": spec(lab, options),
        });
        let doing = || format!("creating group {}/{}", options.namespace, options.group);
        let object = serde_json::from_value(object)
            .map_err(|error| StackError::kube(doing(), kube::Error::SerdeError(error)))?;
        api.create(&PostParams::default(), &object)
            .await
            .map_err(|error| StackError::kube(doing(), error))?;
        Ok(Self {
            api: Api::namespaced(client, &options.namespace),
            name: options.group.clone(),
        })
    }

    /// Reads the group's current state.
    ///
    /// # Errors
    /// If the API request fails.
    pub async fn read(&self) -> Result<Group, StackError> {
        let object = self.api.get(&self.name).await;
        let object = object.map_err(|error| StackError::kube(format!("reading group {}", self.name), error))?;
        Ok(object.read()?)
    }

    /// Sets an annotation.
    pub(crate) async fn annotate(&self, key: &str, value: &str) -> Result<(), StackError> {
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: value } } }));
        let patched = self.api.patch(&self.name, &PatchParams::default(), &patch).await;
        patched
            .map(drop)
            .map_err(|error| StackError::kube(format!("annotating group {}", self.name), error))
    }

    /// Watches until the condition holds, and returns the group that satisfied it.
    ///
    /// # Errors
    /// If `limit` elapses first. The error includes the last observed state.
    pub async fn wait_until(
        &self,
        what: &str,
        limit: Duration,
        mut holds: impl FnMut(&Group) -> bool,
    ) -> Result<Group, StackError> {
        let started = Instant::now();
        let config = watcher::Config::default().fields(&format!("metadata.name={}", self.name));
        let mut events = watcher(self.api.clone(), config).default_backoff().boxed();
        let mut last = LastObservation::Nothing;
        while let Ok(Some(event)) = tokio::time::timeout(limit.saturating_sub(started.elapsed()), events.next()).await {
            match event {
                Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => {
                    let group = object.read()?;
                    if holds(&group) {
                        return Ok(group);
                    }
                    last = LastObservation::Group(Box::new(group));
                }
                Ok(watcher::Event::Delete(_)) => last = LastObservation::Deleted,
                Ok(watcher::Event::Init | watcher::Event::InitDone) => {}
                // The watcher retries automatically until `limit` elapses.
                Err(error) => last = LastObservation::Failure(error),
            }
        }
        Err(StackError::from(TimedOut {
            what: what.to_owned(),
            waited: started.elapsed(),
            last: Some(last.to_string()),
        }))
    }
}

impl fmt::Display for LastObservation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => formatter.write_str("the group was not seen"),
            Self::Group(group) => write!(
                formatter,
                "{}\n{:#?}",
                summarize(group),
                (&group.status.source, &group.status)
            ),
            Self::Deleted => formatter.write_str("the group was deleted"),
            Self::Failure(error) => write!(formatter, "the watch failed: {error}"),
        }
    }
}

/// The group's state in one line, for test reports that truncate the full status.
fn summarize(group: &Group) -> String {
    let status = &group.status;
    let active = status.active_site.as_ref().map_or("none", SiteName::as_str);
    let request = group.annotation(PLANNED_FAILOVER).unwrap_or("none");
    let claim = status.claim.as_ref().and_then(|claim| claim.kind);
    let emergency = status.emergency.as_ref().map(|run| run.phase);
    // The message includes the wait reason.
    let run = group.run().map_or_else(
        || "none".to_owned(),
        |run| {
            format!(
                "to {} in {} (revision {}): {}",
                run.target_site, run.phase, run.revision, run.message
            )
        },
    );
    let reclone = status.reclone.as_ref().map(|reclone| (reclone.phase, &reclone.message));
    let sites: Vec<String> = status.sites.iter().map(summarize_site).collect();
    format!(
        "active site {active}, request {request}, claim {claim:?}, emergency {emergency:?}, run {run}, reclone {reclone:?}; {}",
        sites.join("; ")
    )
}

fn summarize_site(site: &SiteStatus) -> String {
    let roles = [(site.replicating, "replicates"), (site.serves_reads, "serves reads")];
    let roles = roles.into_iter().filter_map(|(has, role)| has.then_some(role));
    let problems = site.problems.iter().map(|problem| problem.code.as_str());
    let details: Vec<&str> = roles.chain(problems).chain(site.message.as_deref()).collect();
    format!("{} {} ({})", site.name, site.state, details.join(", "))
}

fn spec(lab: &Lab, options: &StackOptions) -> Value {
    let sites: Vec<Value> = lab
        .sites()
        .iter()
        .enumerate()
        .map(|(index, node)| site(index, node, lab, options))
        .collect();
    let mut spec = options.spec.clone();
    spec.entry("sites").or_insert(Value::Array(sites));
    Value::Object(spec)
}

fn site(index: usize, node: &MysqlNode, lab: &Lab, options: &StackOptions) -> Value {
    let role = match node.role {
        SiteRole::PrimaryCandidate => "PrimaryCandidate",
        SiteRole::DisasterRecovery => "DisasterRecovery",
    };
    let own = (node.address(), node.admin_address());
    let (client, administrative) = options.addresses.get(&node.site).copied().unwrap_or(own);
    let sidecar_port = options.sidecar_ports.get(&node.site).copied();
    let mut spec = json!({
        "name": node.site,
        "role": role,
        "host": client.ip().to_string(),
        "port": client.port(),
        "adminPort": administrative.port(),
        "sidecarPort": sidecar_port.unwrap_or(node.sidecar_port),
        "lbIP": format!("192.0.2.{}", (index + 1) * 10),
    });
    let cache = lab.valkey_nodes().iter().find(|cache| cache.site == node.site);
    if let (Some(cache), Some(fields)) = (cache, spec.as_object_mut()) {
        let endpoint = json!({ "host": cache.host.to_string(), "port": cache.port });
        fields.insert("dragonfly".to_owned(), endpoint);
    }
    spec
}
