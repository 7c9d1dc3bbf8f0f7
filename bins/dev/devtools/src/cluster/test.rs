//! Tests the lifecycle of both charts as an administrator uses them, from installation to removal.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_tasks::pulse::Pulse;

use super::client::Client;
use super::images::{self, Images};
use super::writer::Writer;

const CONTROLLERS: &str = "bloodraven";
const DEFINITION: &str = "mysqlfailovergroups.shipstream.io";
const GROUP: &str = "orders";
/// How long to wait for every site to replicate from the primary, after installation or a restart.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a planned failover may take.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for deleted objects to disappear.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);
/// The kinds that the charts keep on purpose, as their notes say, so that the data can be reused.
const KEPT: &str = "persistentvolumeclaims,secrets";
/// Objects that every namespace has, and the Lease that records the last writer, which is kept with the data.
const EXPECTED_LEFTOVERS: [&str; 3] = [
    "configmap/kube-root-ca.crt",
    "serviceaccount/default",
    "lease.coordination.k8s.io/mysql-orders-writer",
];

/// Runs the test, and prints the elapsed time after each step.
pub(super) fn run(client: &Client, images: &Images) -> anyhow::Result<()> {
    let _pulse = Pulse::begin("testing the charts");
    let exists = |kind, name| {
        anyhow::Ok(
            !client
                .kubectl(&["get", kind, name, "--ignore-not-found", "-o=name"])?
                .is_empty(),
        )
    };
    let namespace = &client.namespace;
    if exists("namespace", namespace)? {
        bail!(
            "the namespace {namespace} exists, and the test would delete it with all its volumes; \
             if it is left over from an earlier test, run: kubectl delete namespace {namespace}"
        );
    }
    let steps = Steps {
        client,
        images,
        had_definition: exists("crd", DEFINITION)?,
    };
    let started = Instant::now();
    let step = |what: &str, outcome: anyhow::Result<String>| {
        let detail = outcome?;
        println!("{:>6.1} s  {what}{detail}", started.elapsed().as_secs_f64());
        anyhow::Ok(())
    };
    step("the controllers' chart is installed", steps.install_controllers(&[]))?;
    step("the group is Ready", steps.install_group(&[]))?;
    let writer = Writer::start(client, GROUP)?;
    step("an application writes through the primary's Service", Ok(String::new()))?;
    step("the planned failover to pdx succeeded", steps.move_to(&writer, "pdx"))?;
    step("the primary's pod was deleted", steps.delete_primary(&writer))?;
    step("both releases are upgraded", steps.upgrade(&writer))?;
    step(
        "every acknowledged write is present",
        writer.verify().map(|count| format!(": {count}")),
    )?;
    step("a user who deletes the group is warned", steps.check_delete_warning())?;
    step("everything is uninstalled", steps.uninstall())
}

struct Steps<'a> {
    client: &'a Client,
    images: &'a Images,
    /// Whether the CRD existed before the test.
    had_definition: bool,
}

impl Steps<'_> {
    fn install_controllers(&self, more: &[&str]) -> anyhow::Result<String> {
        let mut values = images::value("image", self.images.bloodraven.as_ref());
        values.extend(images::value("nats.image", self.images.nats.as_ref()));
        values.extend(more.iter().map(|value| (*value).to_owned()));
        self.client.install(CONTROLLERS, "bloodraven", &values)?;
        Ok(String::new())
    }

    /// Installs the group with `SemiSync`, because the test deletes the primary's pod and must lose no acknowledged
    /// write.
    fn install_group(&self, more: &[&str]) -> anyhow::Result<String> {
        let mut values = images::value("sidecar.image", self.images.bloodraven.as_ref());
        values.extend(images::value("mysql.image", self.images.mysql.as_ref()));
        // Request little memory, so that the pods fit on any node.
        let own = [
            "spec.durability=SemiSync",
            "spec.failoverCooldown=0s",
            "mysql.resources.requests.memory=256Mi",
        ];
        values.extend(own.iter().chain(more).map(|value| (*value).to_owned()));
        self.client.install(GROUP, "mysql-group", &values)?;
        self.ready()?;
        let own = format!("--selector=app.kubernetes.io/instance={CONTROLLERS}");
        let wait = ["rollout", "status", "deployment", &own, "--timeout=5m"];
        self.client.kubectl(&wait).with_context(|| self.client.diagnostics())?;
        Ok(format!(", {} is writable", self.active()?))
    }

    fn move_to(&self, writer: &Writer<'_>, site: &str) -> anyhow::Result<String> {
        let request = format!("bloodraven.shipstream.io/planned-failover={site}");
        self.client
            .kubectl(&["annotate", "mysqlfailovergroup", GROUP, &request])?;
        self.client.wait_until(
            "the planned failover to complete",
            FAILOVER_TIMEOUT,
            &[
                "get",
                "mysqlfailovergroup",
                GROUP,
                "-o=jsonpath={.status.plannedFailover.result.outcome}",
            ],
            |outcome| !outcome.is_empty(),
        )?;
        let outcome = self.client.kubectl(&[
            "get",
            "mysqlfailovergroup",
            GROUP,
            "-o=jsonpath={.status.plannedFailover.result.outcome}: {.status.plannedFailover.targetSite}",
        ])?;
        if outcome != format!("Succeeded: {site}") {
            bail!("the planned failover to {site} did not succeed: {outcome}");
        }
        writer.wait_for_writes()?;
        self.ready()?;
        Ok(String::new())
    }

    /// Deletes the primary's pod, and checks that writes resume on any site.
    fn delete_primary(&self, writer: &Writer<'_>) -> anyhow::Result<String> {
        let started = Instant::now();
        // Wait for the deletion, because the pod may accept writes until it has terminated.
        self.client.kubectl(&["delete", "pod", &pod(&self.active()?)])?;
        writer.wait_for_writes()?;
        let elapsed = started.elapsed().as_secs_f64();
        self.ready()?;
        Ok(format!(": writes resumed {elapsed:.1} s later, at {}", self.active()?))
    }

    /// Upgrades as the chart's notes describe: the controllers automatically, then the servers one by one, primary
    /// last.
    fn upgrade(&self, writer: &Writer<'_>) -> anyhow::Result<String> {
        self.install_controllers(&["settings.leader\\.lease-duration=6s"])?;
        self.install_group(&["mysql.settings.max_connections=180"])?;
        let sites = self
            .client
            .kubectl(&["get", "mysqlfailovergroup", GROUP, "-o=jsonpath={.spec.sites[*].name}"])?;
        let active = self.active()?;
        let (last, first): (Vec<&str>, Vec<&str>) = sites.split_whitespace().partition(|site| *site == active);
        for site in first.into_iter().chain(last) {
            self.client.kubectl(&["delete", "pod", &pod(site)])?;
            let arguments = [
                "get",
                "pod",
                &pod(site),
                "-o=jsonpath={.status.conditions[?(@.type=='Ready')].status}",
            ];
            self.client
                .wait_until("the restarted server", READY_TIMEOUT, &arguments, |ready| {
                    ready == "True"
                })?;
            self.ready()?;
        }
        writer.wait_for_writes()?;
        Ok(String::new())
    }

    /// Checks that deleting the group returns a warning. API servers before 1.30 lack the required admission policy
    /// API.
    fn check_delete_warning(&self) -> anyhow::Result<String> {
        let policies = ["api-resources", "--api-group=admissionregistration.k8s.io", "-o=name"];
        if !self.client.kubectl(&policies)?.contains("validatingadmissionpolicies") {
            return Ok(": not supported by this Kubernetes version".to_owned());
        }
        let delete = ["delete", "mysqlfailovergroup", GROUP, "--dry-run=server"];
        let warning_text = self.client.warnings(&delete)?;
        if !warning_text.contains("will no longer fail over") {
            bail!("expected a deletion warning, but the API server returned {warning_text:?}");
        }
        Ok(String::new())
    }

    /// Uninstalls both charts, checks that only the objects kept with the data remain, and deletes those.
    fn uninstall(&self) -> anyhow::Result<String> {
        self.client.uninstall(GROUP)?;
        self.client.uninstall(CONTROLLERS)?;
        let left = self.client.wait_until(
            "pod deletion",
            DELETION_TIMEOUT,
            &["get", "pods", "-o=name"],
            str::is_empty,
        );
        left?;
        let kinds = self
            .client
            .kubectl(&["api-resources", "--verbs=list,delete", "--namespaced", "-o=name"])?;
        let ours = |kind: &&str| {
            !["events", "events.events.k8s.io"].contains(kind) && !KEPT.split(',').any(|kept| kept == *kind)
        };
        let kinds: Vec<&str> = kinds.lines().filter(ours).collect();
        let left = self
            .client
            .kubectl(&["get", &kinds.join(","), "-o=name", "--ignore-not-found"])?;
        let left: Vec<&str> = left
            .lines()
            .filter(|object| !EXPECTED_LEFTOVERS.contains(object))
            .collect();
        if !left.is_empty() {
            bail!("objects remain after uninstalling: {}", left.join(", "));
        }
        self.client.kubectl(&["delete", KEPT, "--all"])?;
        self.client.kubectl(&["delete", "namespace", &self.client.namespace])?;
        // Deleting the CRD would delete the groups in all namespaces.
        let others = self
            .client
            .kubectl(&["get", DEFINITION, "--all-namespaces", "-o=name"])?;
        if self.had_definition || !others.is_empty() {
            return Ok(", except for the CRD, which existed before the test or is still in use".to_owned());
        }
        self.client.kubectl(&["delete", "crd", DEFINITION])?;
        Ok(String::new())
    }

    fn ready(&self) -> anyhow::Result<()> {
        let condition = "-o=jsonpath={.status.conditions[?(@.type=='Ready')].status}";
        let arguments = ["get", "mysqlfailovergroup", GROUP, condition];
        self.client
            .wait_until("the group to be Ready", READY_TIMEOUT, &arguments, |ready| {
                ready == "True"
            })?;
        Ok(())
    }

    fn active(&self) -> anyhow::Result<String> {
        let arguments = ["get", "mysqlfailovergroup", GROUP, "-o=jsonpath={.status.activeSite}"];
        self.client
            .wait_until("an active site", READY_TIMEOUT, &arguments, |site| !site.is_empty())
    }
}

fn pod(site: &str) -> String {
    format!("mysql-{GROUP}-{site}-0")
}
