//! The pod whose clients write during a scenario, and which then compares their records with the sites' data.

use std::time::Duration;

use anyhow::Context;
use bloodraven_lab::Wait;
use bloodraven_types::{Group, SiteState};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams, PostParams};
use serde_json::{Value, json};

use super::group::{Cluster, GROUP, POLL_INTERVAL, STEP_TIMEOUT};
use super::objects::unless_not_found;
use crate::clients::TRANSACTION_RATE;
use crate::clock::now;
use crate::environment::{checked_output, tools_image};
use crate::measurements::Measurements;

const POD: &str = "chaos-clients";
/// The container whose clients connect through the primary's Service.
const SERVICE_CONTAINER: &str = "service";
/// The container that compares the acknowledged writes with the sites' data.
const VERIFIER_CONTAINER: &str = "judge";
/// The user of the tools image.
const USER: u32 = 65532;

/// Some clients use the primary's Service, and one of those restarts during the fault. Each site also has a client that
/// connects only to that site.
pub(super) struct Clients<'a> {
    cluster: &'a Cluster<'a>,
    /// The containers that write.
    writers: Vec<String>,
}

impl<'a> Clients<'a> {
    /// Returns once they write. They stop by themselves some minutes after `limit`, in case this process is killed.
    pub(super) async fn start(
        cluster: &'a Cluster<'a>,
        group: &Group,
        faults: Duration,
        limit: Duration,
    ) -> anyhow::Result<Self> {
        let password = json!({ "secretKeyRef": { "name": format!("mysql-{GROUP}-accounts"), "key": "app-password" } });
        let image = tools_image(&sidecar_image(cluster).await?);
        let container = |name: &str, command: Value| {
            json!({
                "name": name,
                "image": image,
                "command": command,
                "env": [{ "name": "PASSWORD", "valueFrom": password }],
                "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
                "volumeMounts": [{ "name": "ledger", "mountPath": "/ledger" }],
            })
        };
        // The rows of an earlier scenario would be unknown to these clients' records.
        let table = format!("--table=ledger_{}", now().as_second());
        let write = |name: &str, endpoint: String, more: &[&str]| {
            let mut command = vec!["bloodraven-ledger".to_owned(), "write".to_owned(), table.clone()];
            command.extend([format!("--endpoint={endpoint}"), store(name)]);
            command.push(format!("--for={}s", (limit + 5 * STEP_TIMEOUT).as_secs()));
            command.extend(
                ["--password-env=PASSWORD", "--tick=100ms", "--slot=100ms"]
                    .iter()
                    .chain(more)
                    .map(|word| (*word).to_owned()),
            );
            container(name, json!(command))
        };
        // By then any failover has completed.
        let restart = format!("--restart-after={}s", (faults * 2 / 3).as_secs().max(1));
        let by_service = ["--prepare", &restart, &format!("--transaction-rate={TRANSACTION_RATE}")];
        let mut containers = vec![write(
            SERVICE_CONTAINER,
            format!("mysql-{GROUP}-primary:3306"),
            &by_service,
        )];
        let sites = || group.spec.sites.iter();
        containers.extend(sites().map(|site| {
            write(
                site.name.as_str(),
                format!("{}:{}", site.host, site.port),
                &["--writers=1"],
            )
        }));
        containers.push(container(VERIFIER_CONTAINER, json!(["bloodraven-compose", "host"])));
        let pod = json!({
            "metadata": { "name": POD },
            "spec": {
                "restartPolicy": "Never",
                "securityContext": { "runAsNonRoot": true, "runAsUser": USER, "fsGroup": USER, "seccompProfile": { "type": "RuntimeDefault" } },
                "containers": containers,
                "volumes": [{ "name": "ledger", "emptyDir": {} }],
            },
        });
        let writers = [SERVICE_CONTAINER]
            .into_iter()
            .chain(sites().map(|site| site.name.as_str()));
        let clients = Self {
            cluster,
            writers: writers.map(str::to_owned).collect(),
        };
        // An interrupted run may have left the pod.
        clients.delete().await?;
        let pod: Pod = serde_json::from_value(pod).context("writing the clients' pod")?;
        cluster
            .pods()
            .create(&PostParams::default(), &pod)
            .await
            .context("starting the clients' pod")?;
        let started = clients.wait_until_running(clients.writers.len()).await;
        started
            .with_context(|| format!("check that the nodes can pull {image}, and see kubectl describe pod {POD}"))?;
        clients.wait_for_writes().await?;
        Ok(clients)
    }

    async fn wait_until_running(&self, count: usize) -> anyhow::Result<()> {
        let wait = Wait::new(format!("{count} clients to run"), STEP_TIMEOUT).every(POLL_INTERVAL);
        loop {
            let pod = self.cluster.pods().get(POD).await.context("reading the clients' pod")?;
            let containers = pod
                .status
                .into_iter()
                .flat_map(|status| status.container_statuses)
                .flatten();
            let running = containers.filter(|container| {
                self.writers.contains(&container.name)
                    && container.state.as_ref().is_some_and(|state| state.running.is_some())
            });
            if running.count() == count {
                return Ok(());
            }
            wait.retry().await?;
        }
    }

    /// Waits until the primary has committed between each of three probes.
    pub(super) async fn wait_for_writes(&self) -> anyhow::Result<()> {
        let mut seen = Vec::new();
        let has_grown = |group: &Group| {
            let primary = group.status.sites.iter().find(|site| site.state == SiteState::Writable);
            seen.extend(primary.and_then(|site| site.gtid_executed.clone()));
            seen.dedup();
            seen.len() >= 3
        };
        self.cluster
            .group
            .wait_until("the clients' writes", STEP_TIMEOUT, has_grown)
            .await?;
        Ok(())
    }

    /// Stops the clients, and compares their records with the sites' data.
    pub(super) async fn verify_writes(&self, group: &Group) -> anyhow::Result<Measurements> {
        for writer in &self.writers {
            // The command can die with its container, so its status means nothing.
            let mut stop = self.cluster.kubectl()?;
            stop.args(["exec", POD, "--container", writer, "--", "bloodraven-compose", "stop"])
                .output()
                .context("running kubectl")?;
        }
        self.wait_until_running(0).await?;
        let primary = group.status.active_site.as_ref().context("the group has no primary")?;
        let mut sites: Vec<_> = group.spec.sites.iter().collect();
        sites.sort_by_key(|site| site.name != *primary);
        let survivors = sites
            .iter()
            .map(|site| format!("--survivor={}={}:{}", site.name, site.host, site.port));
        let survivors: Vec<String> = survivors.collect();
        Measurements::read(
            &self.report(&self.writers, &survivors)?,
            &self.report(&[SERVICE_CONTAINER.to_owned()], &survivors)?,
        )
    }

    /// Returns the output of `bloodraven-ledger report` for these clients.
    fn report(&self, clients: &[String], survivors: &[String]) -> anyhow::Result<String> {
        let mut command = self.cluster.kubectl()?;
        command.args(["exec", POD, "--container", VERIFIER_CONTAINER, "--"]);
        command.args([
            "bloodraven-ledger",
            "report",
            "--password-env=PASSWORD",
            "--json=/dev/stdout",
        ]);
        command.args(clients.iter().map(|name| store(name))).args(survivors);
        let output = command.output().context("running kubectl")?;
        // Exit status 1 means that the ledger is not clean, which the report also states.
        if output.stdout.is_empty() {
            return checked_output("kubectl exec", output);
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub(super) async fn delete(&self) -> anyhow::Result<()> {
        let deleted = self
            .cluster
            .pods()
            .delete(POD, &DeleteParams::default().grace_period(0))
            .await;
        unless_not_found(deleted).map(drop).context("deleting the clients' pod")
    }
}

async fn sidecar_image(cluster: &Cluster<'_>) -> anyhow::Result<String> {
    let own = ListParams::default().labels(&format!(
        "app.kubernetes.io/name=mysql,app.kubernetes.io/instance={GROUP}"
    ));
    let pods = cluster.pods().list(&own).await.context("listing the group's pods")?;
    let specs = pods.into_iter().filter_map(|pod| pod.spec);
    let mut containers = specs.flat_map(|spec| spec.init_containers.into_iter().flatten().chain(spec.containers));
    let sidecar = containers.find(|container| container.name.contains("sidecar"));
    sidecar
        .and_then(|container| container.image)
        .with_context(|| format!("no pod of {GROUP} has a sidecar"))
}

/// The option that names a container's ledger store.
fn store(container: &str) -> String {
    format!("--store=/ledger/{container}.sqlite")
}
