//! The group on a cluster, and its return to the state in which a scenario starts.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_lab::Wait;
use bloodraven_stack::{FailoverRequest, GroupObject};
use bloodraven_types::Group;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::enums::Durability;
use bloodraven_types::group::{CACHE_READY_CONDITION, FAILOVER_READY_CONDITION};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::ApiResource;
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::environment::{ErrantCounts, errant_counts, has_durability, is_ready, reclone_request};
use crate::execution::FIRST;

/// The group whose pods the scenarios select.
pub(super) const GROUP: &str = "orders";
/// The timeout for a pod to start, and for Chaos Mesh to apply an object.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between polls.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for the group to become ready before a scenario.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// The pods that the scenarios select.
const TARGETED_PODS: [&str; 3] = [
    "app.kubernetes.io/part-of=bloodraven-controllers",
    "app.kubernetes.io/component=nats",
    "app.kubernetes.io/instance=orders,app.kubernetes.io/name in (mysql, dragonfly)",
];

pub(super) struct Cluster<'a> {
    pub(super) client: Client,
    pub(super) namespace: &'a str,
    pub(super) group: GroupObject,
    kubeconfig: Option<&'a Path>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(client: Client, kubeconfig: Option<&'a Path>, namespace: &'a str) -> Self {
        Self {
            group: GroupObject::of(client.clone(), namespace, GROUP),
            client,
            namespace,
            kubeconfig,
        }
    }

    pub(super) fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), self.namespace)
    }

    pub(super) fn kubectl(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(bloodraven_lab::kubectl().context("cargo xtask lab install kube")?);
        command.envs(self.kubeconfig.map(|file| ("KUBECONFIG", file)));
        command.args(["--namespace", self.namespace]);
        Ok(command)
    }

    pub(super) async fn patch_group(&self, params: &PatchParams, patch: Value) -> Result<(), kube::Error> {
        let resource = ApiResource::erase::<bloodraven_crd::MysqlFailoverGroup>(&());
        let groups: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), self.namespace, &resource);
        groups.patch(GROUP, params, &Patch::Merge(patch)).await.map(drop)
    }

    /// Sets an annotation of the group, or removes it.
    pub(super) async fn annotate(&self, key: &str, value: Option<&str>) -> anyhow::Result<()> {
        let patch = json!({ "metadata": { "annotations": { key: value } } });
        let patched = self.patch_group(&PatchParams::default(), patch).await;
        patched.with_context(|| format!("annotating the group {GROUP} in the namespace {}", self.namespace))
    }

    pub(super) async fn request_failover(&self, target: &str) -> anyhow::Result<FailoverRequest> {
        let before = self.group.read().await?.run().map(|run| run.run_id);
        println!("  requested: planned failover to {target}");
        self.annotate(PLANNED_FAILOVER, Some(target)).await?;
        Ok(FailoverRequest { before })
    }

    /// Waits until the group is ready with this durability, and moves the primary to the site that the faults target.
    pub(super) async fn reset_group(&self, durability: Option<Durability>) -> anyhow::Result<Group> {
        self.patch_group(&PatchParams::default(), json!({ "spec": { "durability": durability } }))
            .await?;
        self.wait_for_recovery(READY_TIMEOUT, &mut ErrantCounts::new()).await?;
        self.replace_restarted_pods(durability).await?;
        let group = self.wait_until_settled(durability).await?;
        if !is_at_first(&group) {
            let request = self.request_failover(FIRST).await?;
            let is_back = |group: &Group| request.has_ended(group) && is_at_first(group);
            self.group
                .wait_until(&format!("the primary's return to {FIRST}"), STEP_TIMEOUT, is_back)
                .await?;
        }
        self.wait_until_settled(durability).await
    }

    /// The kubelet waits longer after each crash of a container, which would count against a later scenario.
    async fn replace_restarted_pods(&self, durability: Option<Durability>) -> anyhow::Result<()> {
        for pod in self.targeted_pods().await? {
            let mut containers = pod
                .status
                .iter()
                .flat_map(|status| status.container_statuses.iter().flatten());
            if containers.any(|container| container.restart_count > 0) {
                // A controller's pods do not depend on each other.
                if pod.owner_references().iter().any(|owner| owner.kind == "StatefulSet") {
                    self.wait_until_settled(durability).await?;
                }
                self.pods().delete(&pod.name_any(), &DeleteParams::default()).await?;
            }
        }
        Ok(())
    }

    async fn targeted_pods(&self) -> anyhow::Result<Vec<Pod>> {
        let mut pods = Vec::new();
        for labels in TARGETED_PODS {
            pods.extend(self.pods().list(&ListParams::default().labels(labels)).await?);
        }
        Ok(pods)
    }

    /// Waits until every pod is ready, and the group could fail over with its caches.
    async fn wait_until_settled(&self, durability: Option<Durability>) -> anyhow::Result<Group> {
        let wait = Wait::new("the group to be ready for a failover", READY_TIMEOUT).every(POLL_INTERVAL * 4);
        loop {
            let (pods, group) = (self.targeted_pods().await?, self.group.read().await?);
            let holds = |kind| group.condition(kind).is_none_or(|condition| condition.status == "True");
            let caches = group.status.dragonfly.as_deref();
            if pods.iter().all(is_pod_ready)
                && pods
                    .iter()
                    .filter(|pod| {
                        pod.labels()
                            .get("app.kubernetes.io/name")
                            .is_some_and(|name| name == "mysql")
                    })
                    .count()
                    == group.spec.sites.len()
                && is_ready(&group)
                && has_durability(&group, durability)
                && [FAILOVER_READY_CONDITION, CACHE_READY_CONDITION].into_iter().all(holds)
                && caches.is_none_or(|caches| caches.active_site == group.status.active_site)
            {
                return Ok(group);
            }
            wait.retry()
                .await
                .with_context(|| format!("see kubectl bloodraven status {GROUP}"))?;
        }
    }

    /// Waits until the group is ready, and requests a reclone of any site that has errant transactions.
    pub(super) async fn wait_for_recovery(&self, limit: Duration, copied: &mut ErrantCounts) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let left = limit.saturating_sub(began.elapsed());
            let find_diverged = |group: &Group| {
                errant_counts(group)
                    .into_iter()
                    .find(|(site, _)| !copied.contains_key(site))
            };
            let found = |group: &Group| is_whole(group) || find_diverged(group).is_some();
            let group = self
                .group
                .wait_until("the group being ready again", left, found)
                .await?;
            let Some((site, count)) = find_diverged(&group) else {
                return Ok(());
            };
            if let Some((key, value)) = reclone_request(&group, &site)
                .as_deref()
                .and_then(|request| request.split_once('='))
            {
                self.annotate(key, Some(value)).await?;
            }
            copied.insert(site, count);
        }
    }
}

/// `Ready` can still describe the time before a failover.
fn is_whole(group: &Group) -> bool {
    is_ready(group) && group.status.emergency.as_ref().is_none_or(|run| !run.is_live())
}

fn is_at_first(group: &Group) -> bool {
    group
        .status
        .active_site
        .as_ref()
        .is_some_and(|site| site.as_str() == FIRST)
}

fn is_pod_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    pod.metadata.deletion_timestamp.is_none()
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
