//! Runs scenarios on a cluster: the objects go to Chaos Mesh unchanged, and clients in a pod record their acknowledged
//! writes.
//!
//! ```text
//! primary at iad ─► clients' pod ─► objects, each when it is due ─► AllInjected ─► AllRecovered ─► Ready ─► the ledger's verdict
//! ```

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_lab::Wait;
use bloodraven_stack::{FailoverRequest, GroupObject};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::enums::Durability;
use bloodraven_types::latest::Group;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, DynamicObject, ListParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::clients::TRANSACTION_RATE;
use crate::environment::{
    ErrantCounts, checked_output, errant_counts, has_durability, is_ready, reclone_request, tools_image,
};
use crate::execution::FIRST;
use crate::lifecycle::was_promoted;
use crate::measurements::Measurements;
use crate::outcome::{Outcome, Verdict};
use crate::scenario::object::{Fault, Object};
use crate::scenario::{Activity, Load, Scenario, Shape};

/// The group whose pods the scenarios select.
const GROUP: &str = "orders";
/// The clients' pod.
const CLIENTS_POD: &str = "chaos-clients";
/// The container whose clients connect through the primary's Service.
const SERVICE_CONTAINER: &str = "service";
/// The container that compares the acknowledged writes with the sites' data.
const VERIFIER_CONTAINER: &str = "judge";
/// The timeout for a pod to start, and for Chaos Mesh to apply an object.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for the group to become ready before a scenario.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the clients keep writing once the last fault has ended and writes must have resumed.
const COOLDOWN_DURATION: Duration = Duration::from_secs(15);
/// The assumed length of a fault that has no duration.
const INSTANT_FAULT_DURATION: Duration = Duration::from_secs(2);
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the scenarios that need only Chaos Mesh.
pub(crate) fn run_all(scenarios: &[Scenario], namespace: &str) -> anyhow::Result<Vec<Outcome>> {
    let mut chosen = Vec::new();
    for scenario in scenarios {
        match container_only_reason(scenario) {
            None => chosen.push(scenario),
            Some(why) => println!("skipped: {:<52} {why}", scenario.name),
        }
    }
    if chosen.is_empty() {
        bail!("none of the selected scenarios can run on a cluster");
    }
    println!("{} of {} scenarios can run on a cluster", chosen.len(), scenarios.len());
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    runtime.block_on(async {
        let client = Client::try_default()
            .await
            .context("finding the cluster; check KUBECONFIG")?;
        let cluster = Cluster {
            group: GroupObject::of(client.clone(), namespace, GROUP),
            client,
            namespace,
        };
        let mut outcomes = Vec::new();
        for scenario in chosen {
            println!("\n{}: {}", scenario.name, scenario.breaks());
            let began = Instant::now();
            let outcome = cluster.run_scenario(scenario).await;
            let mut outcome = outcome.unwrap_or_else(|error| Outcome::inconclusive(scenario, format!("{error:#}")));
            outcome.took_s = began.elapsed().as_secs_f64();
            println!("{outcome}");
            outcomes.push(outcome);
        }
        Ok(outcomes)
    })
}

/// Returns why a scenario can run only on containers, or `None` if Chaos Mesh can run it on the charts' pods.
fn container_only_reason(scenario: &Scenario) -> Option<&'static str> {
    if (scenario.load, scenario.during, scenario.shape) != (Load::None, Activity::Rest, Shape::AsWritten) {
        return Some("loads, failover phases and other shapes cannot be expressed as Chaos Mesh objects");
    }
    scenario.objects.iter().find_map(|object| match &object.fault {
        _ if !object.is_for_chaos_mesh() => Some("Chaos Mesh cannot inject one of the faults"),
        Fault::IoChaos(_) | Fault::DnsChaos(_) => {
            Some("Chaos Mesh must write into the container for this fault, but the root file system is read-only")
        }
        Fault::NetworkChaos(_) | Fault::PodChaos(_) | Fault::StressChaos(_) | Fault::TimeChaos(_) => None,
    })
}

struct Cluster<'a> {
    client: Client,
    namespace: &'a str,
    group: GroupObject,
}

impl Cluster<'_> {
    /// Runs a scenario. An error means that the scenario could not start.
    async fn run_scenario(&self, scenario: &Scenario) -> anyhow::Result<Outcome> {
        let before = self.reset_group(scenario.durability).await?;
        let mut duration = scenario.bounds.without_writer + COOLDOWN_DURATION;
        let mut faults = Vec::new();
        for object in &scenario.objects {
            faults.push((object.start_delay()?, object));
        }
        faults.sort_by_key(|(after, _)| *after);
        let end = |(after, object): &(Duration, &Object)| *after + object.duration().unwrap_or(INSTANT_FAULT_DURATION);
        let broken = faults.iter().map(end).max().unwrap_or_default();
        duration += broken;
        self.start_clients(&before, broken, duration + STEP_TIMEOUT).await?;
        let run_result = self.inject_and_verify(scenario, &faults, &before, duration).await;
        // A group that cannot be evaluated after the faults counts as a failure.
        Ok(run_result
            .unwrap_or_else(|error| Outcome::failed(scenario, format!("the group cannot be evaluated: {error:#}"))))
    }

    /// Waits until the group is ready with this durability, and moves the primary to the site that the faults target.
    async fn reset_group(&self, durability: Durability) -> anyhow::Result<Group> {
        let group = self
            .group
            .wait_until("the group being ready", READY_TIMEOUT, is_ready)
            .await?;
        if group.spec.durability != durability {
            let spec = json!({ "spec": { "durability": durability } }).to_string();
            let mut command = self.kubectl()?;
            command.args(["patch", "mysqlfailovergroup", GROUP, "--type=merge", "--patch", &spec]);
            checked_output("kubectl patch", command.output().context("running kubectl")?)?;
        }
        let is_so = |group: &Group| is_ready(group) && has_durability(group, durability);
        let group = self
            .group
            .wait_until("the group's durability", READY_TIMEOUT, is_so)
            .await?;
        let is_home = |group: &Group| {
            group
                .status
                .active_site
                .as_ref()
                .is_some_and(|site| site.as_str() == FIRST)
        };
        if is_home(&group) {
            return Ok(group);
        }
        let asked = FailoverRequest {
            before: group.run().map(|run| run.run_id),
        };
        self.annotate(&format!("{PLANNED_FAILOVER}={FIRST}"))?;
        let has_ended = |group: &Group| asked.has_ended(group);
        self.group
            .wait_until("the end of the run", READY_TIMEOUT, has_ended)
            .await?;
        let is_back = |group: &Group| is_ready(group) && is_home(group);
        let what = format!("the primary role being back at {FIRST}");
        Ok(self.group.wait_until(&what, STEP_TIMEOUT, is_back).await?)
    }

    async fn inject_and_verify(
        &self,
        scenario: &Scenario,
        faults: &[(Duration, &Object)],
        before: &Group,
        duration: Duration,
    ) -> anyhow::Result<Outcome> {
        let run_result = self.inject_all(faults).await;
        // Remove every fault and the clients' pod, whatever the result.
        let mut deleted = Ok(());
        for (_, object) in faults {
            deleted = deleted.and(self.delete(object).await);
        }
        let healed = Instant::now();
        let mut errant_counts = ErrantCounts::new();
        let recovered = self
            .wait_for_recovery(scenario.bounds.whole_again, &mut errant_counts)
            .await;
        let whole_again = healed.elapsed();
        let measured = self.verify_writes(before, duration + STEP_TIMEOUT).await;
        let after = self.group.read().await?;
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), self.namespace);
        pods.delete(CLIENTS_POD, &DeleteParams::default().grace_period(0))
            .await
            .context("deleting the clients' pod")?;
        deleted?;
        let may_lose = before.spec.durability == Durability::Async && was_promoted(before, &after);
        let mut verdict = Verdict::new(&scenario.bounds, may_lose.then_some(&errant_counts), &measured?);
        verdict.check_promotion(&scenario.bounds, was_promoted(before, &after));
        match recovered {
            Ok(()) => verdict.whole_again_s = Some(whole_again.as_secs_f64()),
            Err(error) => verdict.violated_invariants.push(format!("{error:#}")),
        }
        Ok(Outcome::from_measurements(scenario, verdict, run_result.err()))
    }

    /// Waits until the group is ready, and requests a reclone of any site that has errant transactions.
    async fn wait_for_recovery(&self, limit: Duration, copied: &mut ErrantCounts) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let left = limit.saturating_sub(began.elapsed());
            let find_diverged = |group: &Group| {
                errant_counts(group)
                    .into_iter()
                    .find(|(site, _)| !copied.contains_key(site))
            };
            let found = |group: &Group| is_ready(group) || find_diverged(group).is_some();
            let group = self
                .group
                .wait_until("the group being ready again", left, found)
                .await?;
            let Some((site, count)) = find_diverged(&group) else {
                return Ok(());
            };
            if let Some(request) = reclone_request(&group, &site) {
                self.annotate(&request)?;
            }
            copied.insert(site, count);
        }
    }

    fn annotate(&self, request: &str) -> anyhow::Result<()> {
        let mut command = self.kubectl()?;
        command.args(["annotate", "--overwrite", "mysqlfailovergroup", GROUP, request]);
        checked_output("kubectl annotate", command.output().context("running kubectl")?)?;
        Ok(())
    }

    fn kubectl(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(bloodraven_lab::kubectl().context("cargo xtask lab install kube")?);
        command.args(["--namespace", self.namespace]);
        Ok(command)
    }

    /// Creates the objects when they are due, simultaneous ones together, and waits until all faults have ended.
    async fn inject_all(&self, faults: &[(Duration, &Object)]) -> anyhow::Result<()> {
        let began = Instant::now();
        for due in faults.chunk_by(|(one, _), (next, _)| one == next) {
            let after = due.first().map(|(after, _)| *after).unwrap_or_default();
            tokio::time::sleep(after.saturating_sub(began.elapsed())).await;
            for (_, object) in due {
                let name = &object.metadata.name;
                let manifest: DynamicObject =
                    serde_json::from_value(object.manifest.clone()).context("reading an object")?;
                let created = self.api(object)?.create(&PostParams::default(), &manifest).await;
                created.with_context(|| format!("creating {name}; check that Chaos Mesh is installed"))?;
                println!("  applied: {name}");
            }
            for (_, object) in due {
                self.wait_for(object, "AllInjected", STEP_TIMEOUT).await?;
            }
        }
        for (_, object) in faults.iter().filter(|(_, object)| object.duration().is_some()) {
            let limit = object.duration().unwrap_or_default() + STEP_TIMEOUT;
            self.wait_for(object, "AllRecovered", limit).await?;
        }
        Ok(())
    }

    async fn wait_for(&self, object: &Object, condition: &str, limit: Duration) -> anyhow::Result<()> {
        let (api, name) = (self.api(object)?, &object.metadata.name);
        let wait = Wait::new(format!("Chaos Mesh to report {condition} for {name}"), limit).every(POLL_INTERVAL);
        loop {
            let seen = api.get(name).await.with_context(|| format!("reading {name}"))?;
            let conditions = seen.data.pointer("/status/conditions").and_then(Value::as_array);
            let says = |seen: &Value, key: &str, value: &str| seen.get(key).is_some_and(|seen| seen == value);
            let holds = |seen: &Value| says(seen, "type", condition) && says(seen, "status", "True");
            if conditions.is_some_and(|conditions| conditions.iter().any(holds)) {
                return Ok(());
            }
            wait.retry().await?;
        }
    }

    async fn delete(&self, object: &Object) -> anyhow::Result<()> {
        match self
            .api(object)?
            .delete(&object.metadata.name, &DeleteParams::default())
            .await
        {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            deleted => deleted
                .map(drop)
                .with_context(|| format!("deleting {}", object.metadata.name)),
        }
    }

    fn api(&self, object: &Object) -> anyhow::Result<Api<DynamicObject>> {
        let kind = object.manifest.get("kind").and_then(Value::as_str);
        let kind = kind.context("an object has no kind")?;
        let kind = GroupVersionKind::gvk("chaos-mesh.org", "v1alpha1", kind);
        // The plural of every Chaos Mesh kind is the same as its singular.
        let resource = ApiResource::from_gvk_with_plural(&kind, &kind.kind.to_lowercase());
        Ok(Api::namespaced_with(self.client.clone(), self.namespace, &resource))
    }

    /// Starts clients that write for `duration`, and a container that evaluates their records afterwards. Some clients use
    /// the primary's Service, and one of those restarts during the fault. Each site also has a client that connects
    /// only to that site.
    async fn start_clients(&self, group: &Group, broken: Duration, duration: Duration) -> anyhow::Result<()> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), self.namespace);
        let password = json!({ "secretKeyRef": { "name": format!("mysql-{GROUP}-accounts"), "key": "app-password" } });
        let image = tools_image(&self.image(&pods).await?);
        let container = |name: &str, command: Value| {
            json!({
                "name": name,
                "image": image,
                "command": command,
                "env": [{ "name": "PASSWORD", "valueFrom": password }],
                "volumeMounts": [{ "name": "ledger", "mountPath": "/ledger" }],
            })
        };
        let write = |name: &str, endpoint: String, more: Vec<String>| {
            let mut command = vec!["bloodraven-ledger".to_owned(), "write".to_owned()];
            command.extend([format!("--endpoint={endpoint}"), format!("--store={}", store(name))]);
            command.extend(["--password-env=PASSWORD", "--tick=100ms", "--slot=100ms"].map(str::to_owned));
            command.push(format!("--for={}s", duration.as_secs()));
            command.extend(more);
            container(name, json!(command))
        };
        // By then any failover has completed.
        let restart = format!("--restart-after={}s", (broken * 2 / 3).as_secs().max(1));
        let by_service = vec![
            "--prepare".to_owned(),
            restart,
            format!("--transaction-rate={TRANSACTION_RATE}"),
        ];
        let mut containers = vec![write(
            SERVICE_CONTAINER,
            format!("mysql-{GROUP}-primary:3306"),
            by_service,
        )];
        containers.extend(group.spec.sites.iter().map(|site| {
            let endpoint = format!("{}:{}", site.host, site.port);
            write(site.name.as_str(), endpoint, vec!["--writers=1".to_owned()])
        }));
        containers.push(container(VERIFIER_CONTAINER, json!(["bloodraven-compose", "host"])));
        let pod = json!({
            "metadata": { "name": CLIENTS_POD },
            "spec": {
                "restartPolicy": "Never",
                "securityContext": { "fsGroup": 65532 },
                "containers": containers,
                "volumes": [{ "name": "ledger", "emptyDir": {} }],
            },
        });
        let pod: Pod = serde_json::from_value(pod).context("writing the clients' pod")?;
        // An interrupted earlier run may have left the pod behind.
        let _ = pods.delete(CLIENTS_POD, &DeleteParams::default().grace_period(0)).await;
        pods.create(&PostParams::default(), &pod)
            .await
            .context("starting the clients' pod")?;
        let wait = Wait::new(format!("the clients of {}", group.key), STEP_TIMEOUT).every(POLL_INTERVAL);
        while !are_clients_running(&pods.get(CLIENTS_POD).await.context("reading the clients' pod")?) {
            wait.retry().await.with_context(|| {
                format!("check that the nodes can pull {image}, and see kubectl describe pod {CLIENTS_POD}")
            })?;
        }
        Ok(())
    }

    /// Returns the image of the group's sidecars.
    async fn image(&self, pods: &Api<Pod>) -> anyhow::Result<String> {
        let own = ListParams::default().labels(&format!(
            "app.kubernetes.io/name=mysql,app.kubernetes.io/instance={GROUP}"
        ));
        let found = pods.list(&own).await.context("listing the group's pods")?;
        let mut containers = found
            .items
            .into_iter()
            .filter_map(|pod| pod.spec)
            .flat_map(|spec| spec.init_containers.into_iter().flatten().chain(spec.containers));
        let sidecar = containers.find(|container| container.name.contains("sidecar"));
        sidecar
            .and_then(|container| container.image)
            .with_context(|| format!("no pod of {GROUP} has a sidecar"))
    }

    /// Waits until the clients exit, and compares their ledger with the sites' data.
    async fn verify_writes(&self, before: &Group, duration: Duration) -> anyhow::Result<Measurements> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), self.namespace);
        let wait = Wait::new("the clients to exit", duration + STEP_TIMEOUT).every(POLL_INTERVAL);
        while are_clients_running(&pods.get(CLIENTS_POD).await.context("reading the clients' pod")?) {
            wait.retry().await?;
        }
        let now = self.group.read().await?;
        let primary = now.base.status.active_site.context("the group has no primary")?;
        let (first, others): (Vec<_>, Vec<_>) = before.spec.sites.iter().partition(|site| site.name == primary);
        let survivor =
            |site: &&bloodraven_types::SiteSpec| format!("--survivor={}={}:{}", site.name, site.host, site.port);
        let survivors: Vec<String> = first.iter().chain(&others).map(survivor).collect();
        let by_site = before.spec.sites.iter().map(|site| site.name.as_str());
        let all: Vec<&str> = [SERVICE_CONTAINER].into_iter().chain(by_site).collect();
        Measurements::read(
            &self.report(&all, &survivors)?,
            &self.report(&[SERVICE_CONTAINER], &survivors)?,
        )
    }

    /// Returns the output of `bloodraven-ledger report` for these clients.
    fn report(&self, clients: &[&str], survivors: &[String]) -> anyhow::Result<String> {
        let mut command = self.kubectl()?;
        command.args(["exec", CLIENTS_POD, "--container", VERIFIER_CONTAINER, "--"]);
        command.args([
            "bloodraven-ledger",
            "report",
            "--password-env=PASSWORD",
            "--json=/dev/stdout",
        ]);
        command.args(clients.iter().map(|name| format!("--store={}", store(name))));
        command.args(survivors);
        let output = command.output().context("running kubectl")?;
        // Exit status 1 means that the ledger is not clean, which the report also states.
        if output.stdout.is_empty() {
            return checked_output("kubectl exec", output);
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Returns the path of a container's ledger store.
fn store(container: &str) -> String {
    format!("/ledger/{container}.sqlite")
}

/// Whether the clients are still running.
fn are_clients_running(pod: &Pod) -> bool {
    let statuses = pod
        .status
        .iter()
        .flat_map(|status| status.container_statuses.iter().flatten());
    let mut clients = statuses.filter(|container| container.name != VERIFIER_CONTAINER);
    clients.any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()))
}
