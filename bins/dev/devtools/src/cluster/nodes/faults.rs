//! `cargo xtask cluster faults`: checks the group through the faults of whole nodes.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bloodraven_tasks::nodes::{NodeFaults, NodeScenario};
use bloodraven_types::annotation::EMERGENCY_WITHOUT_LEASE;
use bloodraven_types::enums::Durability;
use serde_json::json;

use super::clients::{Clients, Experience};
use super::testbed::{CONTROLLERS, Testbed};
use crate::cluster::maintenance::{GROUP, pod};

const MAX_COMMIT_WAIT_MS: f64 = 1000.0;
const SCENARIOS: [NodeScenario; 7] = [
    NodeScenario::Shutdown,
    NodeScenario::PowerLoss,
    NodeScenario::PartitionThenPowerLoss,
    NodeScenario::Transient,
    NodeScenario::SplitBrain,
    NodeScenario::Reinstall,
    NodeScenario::Growth,
];
/// Too short for a failover, and long enough for an asynchronous primary to acknowledge writes that no replica has.
const PARTITION_TIME: Duration = Duration::from_secs(3);
const FREEZE_TIME: Duration = Duration::from_secs(2);
const STARVATION_TIME: Duration = Duration::from_secs(10);
/// The share of one core that a starved machine gets, in percent.
const STARVED_CPU: u32 = 15;
const POD_TIMEOUT: Duration = Duration::from_secs(120);
/// Changes with every failover, and with every attempt at one.
const RUNS: &str = "{.status.topologyGeneration} {.status.plannedFailover.runID} {.status.emergency.runID}";

/// Runs the scenarios, and prints what each one found.
pub(crate) fn run(bed: &Testbed<'_>, options: &NodeFaults) -> anyhow::Result<()> {
    for scenario in if options.only.is_empty() {
        SCENARIOS.as_slice()
    } else {
        &options.only
    } {
        // A cooldown would hide false alarms.
        bed.configure(None, "0s")?;
        let found = match scenario {
            NodeScenario::Shutdown => delete_lookalike(bed).and_then(|()| shut_down(bed)),
            NodeScenario::PowerLoss => lose_power(bed),
            NodeScenario::PartitionThenPowerLoss => lose_power_in_partition(bed),
            NodeScenario::Transient => disturb(bed, Duration::from_secs(u64::from(options.transient_minutes) * 60)),
            NodeScenario::SplitBrain => split_brain(bed),
            NodeScenario::Reinstall => reinstall(bed),
            NodeScenario::Growth => grow(bed),
        };
        println!(
            "{scenario:?}: {}",
            found.with_context(|| format!("in the scenario {scenario:?}"))?
        );
    }
    Ok(())
}

/// Deletes a pod that has the primary's labels but no server, and checks that nothing happens.
fn delete_lookalike(bed: &Testbed<'_>) -> anyhow::Result<()> {
    let (before, clients) = (bed.group.field(RUNS)?, Clients::start(bed)?);
    let labels = json!({
        "app.kubernetes.io/name": "mysql",
        "app.kubernetes.io/instance": GROUP,
        "shipstream.io/site": bed.group.primary()?,
        "shipstream.io/role": "primary",
    });
    let lookalike = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": "lookalike", "labels": labels, "finalizers": ["example.com/keep"] },
        "spec": { "schedulerName": "none", "containers": [{ "name": "backup", "image": "localhost/none" }] },
    });
    bed.client.send(&["create"], &lookalike)?;
    bed.client.kubectl(&["delete", "pod", "lookalike", "--wait=false"])?;
    clients.finish()?;
    bed.client.kubectl(&[
        "patch",
        "pod",
        "lookalike",
        r#"--patch={"metadata":{"finalizers":null}}"#,
    ])?;
    ensure!(
        bed.group.field(RUNS)? == before,
        "deleting a pod without a server started a failover"
    );
    Ok(())
}

/// The nodes have no systemd to announce a shutdown. A pod's deadline makes the kubelet stop it in the same way.
fn shut_down(bed: &Testbed<'_>) -> anyhow::Result<String> {
    let (clients, name) = (Clients::start(bed)?, pod(&bed.group.primary()?));
    bed.group.expect_one_planned_failover(|| {
        bed.client
            .kubectl(&["patch", "pod", &name, r#"--patch={"spec":{"activeDeadlineSeconds":1}}"#])?;
        let deadline = ["get", "pod", &name, "-o=jsonpath={.spec.activeDeadlineSeconds}"];
        bed.client
            .wait_until("the pod to be replaced", POD_TIMEOUT, &deadline, str::is_empty)
    })?;
    check_lossless(clients)
}

fn lose_power(bed: &Testbed<'_>) -> anyhow::Result<String> {
    let ((site, node), clients) = (bed.primary()?, Clients::start(bed)?);
    let (session_end, lost_at) = (clients.start_proxy_session()?, Instant::now());
    bed.cluster.power_off(node)?;
    clients.wait_for_writes()?;
    bed.wait_until_replaced(&site)?;
    let found = check_lossless(clients)?;
    let released = session_end
        .try_recv()
        .context("a client of the proxy still waits for the dead primary")?;
    bed.cluster.boot(node)?;
    bed.rejoin(&site)?;
    Ok(format!(
        "{found}; the proxy released its client after {:.1?}",
        released - lost_at
    ))
}

/// Runs on the defaults, with clients that still reach the partitioned primary. No command helps the group afterwards.
fn lose_power_in_partition(bed: &Testbed<'_>) -> anyhow::Result<String> {
    bed.group.patch(&json!({ "spec": { "failoverCooldown": null } }))?;
    let ((site, node), mut clients) = (bed.primary()?, Clients::start(bed)?);
    clients.add_writers_on(node)?;
    bed.cluster.partition(node)?;
    std::thread::sleep(PARTITION_TIME);
    bed.cluster.power_off(node)?;
    clients.wait_for_writes()?;
    bed.wait_until_replaced(&site)?;
    let found = check_lossless(clients)?;
    let booted = Instant::now();
    bed.cluster.boot(node)?;
    bed.wait_until_settled()?;
    let conditions =
        "{.status.conditions[?(@.type=='Degraded')].status} {.status.conditions[?(@.type=='FailoverReady')].status}";
    bed.group.wait_for(conditions, |found| found == "False True")?;
    Ok(format!(
        "{found}; the group was whole {:.0?} after the boot",
        booted.elapsed()
    ))
}

/// Freezes and starves each machine in turn, the primary's most often. Only a fault of that one may delay a commit for long.
fn disturb(bed: &Testbed<'_>, period: Duration) -> anyhow::Result<String> {
    let (before, clients, started) = (bed.group.field(RUNS)?, Clients::start(bed)?, Instant::now());
    let (_, primary) = bed.primary()?;
    let machines = bed.cluster.nodes.iter().chain([&bed.cluster.control_plane, primary]);
    let (mut count, mut elsewhere) = (0, Vec::new());
    for machine in machines.cycle().take_while(|_| started.elapsed() < period) {
        count += 1;
        let began = clients.now();
        if count % 3 == 0 {
            machine.starve_for(STARVED_CPU, STARVATION_TIME)?;
        } else {
            machine.freeze_for(FREEZE_TIME)?;
        }
        clients.wait_for_writes()?;
        elsewhere.extend((machine.name() != primary.name()).then(|| (count, machine.name(), began, clients.now())));
        ensure!(
            bed.group.field(RUNS)? == before,
            "fault {count}, on {}, started a failover: {}",
            machine.name(),
            bed.group.field("{.status.emergency}")?
        );
    }
    let (run, mut longest) = (clients.finish()?, 0.0_f64);
    for (number, machine, from, to) in elsewhere {
        let wait = run.writes.outage_between(from, to).map_or(0.0, |outage| outage.ms);
        ensure!(
            wait <= MAX_COMMIT_WAIT_MS,
            "fault {number}, on {machine}, delayed the commits for {wait:.0} ms"
        );
        longest = longest.max(wait);
    }
    Ok(format!(
        "{count} faults and no failover; those of other machines than the primary's delayed commits for up to {longest:.0} ms; {}",
        describe_lossless(&run)?
    ))
}

/// The run without the write lease shows that the experiment can detect a split brain.
fn split_brain(bed: &Testbed<'_>) -> anyhow::Result<String> {
    let set_lease = |is_enabled: bool| {
        let annotations = json!({ EMERGENCY_WITHOUT_LEASE: (!is_enabled).then_some("true") });
        bed.group.patch(
            &json!({ "metadata": { "annotations": annotations }, "spec": { "writeLease": { "enabled": is_enabled } } }),
        )
    };
    let mut lines = vec![String::new()];
    for (durability, has_lease) in [
        (None, true),
        (Some(Durability::Async), true),
        (Some(Durability::Async), false),
    ] {
        let name = durability.map_or_else(|| "the default".to_owned(), |durability| durability.to_string());
        set_lease(has_lease)?;
        bed.configure(durability, "0s")?;
        let ((site, node), mut clients) = (bed.primary()?, Clients::start(bed)?);
        clients.add_writers_on(node)?;
        bed.cluster.partition(node)?;
        clients.wait_for_writes()?;
        bed.wait_until_replaced(&site)?;
        let writes = clients.finish()?.writes;
        bed.cluster.reconnect(node)?;
        ensure!(
            writes.overlaps.is_empty() == has_lease && (durability.is_some() || writes.is_clean()),
            "unexpected result under {name}, with a write lease: {has_lease}\n{writes}"
        );
        lines.push(format!(
            "{name}, write lease: {has_lease}: two writers for {:.0} ms; of {} acknowledged writes, {} gone and {} stolen",
            writes.overlap_ms, writes.acknowledged, writes.gone, writes.stolen
        ));
        bed.rejoin(&site)?;
    }
    set_lease(true)?;
    Ok(lines.join("\n  "))
}

/// Creates a leader's Lease before the installation, as a pod does that is faster than Helm.
fn reinstall(bed: &Testbed<'_>) -> anyhow::Result<String> {
    let clients = Clients::start(bed)?;
    bed.client.uninstall(CONTROLLERS)?;
    let objects = ["get", "pods,leases,persistentvolumeclaims", "-o=name"];
    bed.client
        .wait_until("the controllers' objects to be deleted", POD_TIMEOUT, &objects, |all| {
            !all.contains(CONTROLLERS)
        })?;
    let name = format!("bloodraven-fencer.{}", bed.client.namespace);
    bed.client.send(
        &["create"],
        &json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": name } }),
    )?;
    bed.install_controllers()?;
    bed.wait_until_settled()?;
    bed.switch_primary()?;
    check_lossless(clients)
}

/// Replaces the group with a new one, which has the default cooldown.
fn grow(bed: &Testbed<'_>) -> anyhow::Result<String> {
    bed.client.uninstall(GROUP)?;
    let own = format!("--selector=app.kubernetes.io/instance={GROUP}");
    bed.client
        .kubectl(&["delete", "persistentvolumeclaims,secrets", &own])?;
    let [writer, problems] = ["writer", "problems"].map(|name| format!("mysql-{GROUP}-{name}"));
    bed.client
        .kubectl(&["delete", "leases", "--ignore-not-found", &writer, &problems])?;
    bed.install_group(1)?;
    bed.group.wait_until_ready()?;
    let ((site, node), clients) = (bed.primary()?, Clients::start(bed)?);
    let identity = [
        "get",
        "pod",
        &pod(&site),
        "-o=jsonpath={.metadata.uid} {.status.containerStatuses[*].restartCount}",
    ];
    let before = bed.client.kubectl(&identity)?;
    bed.install_group(3)?;
    bed.wait_until_settled()?;
    ensure!(
        bed.client.kubectl(&identity)? == before,
        "adding sites restarted the first one"
    );
    let is_refused = bed.client.roll_back(GROUP).is_err();
    let files = bed
        .client
        .kubectl(&["get", "configmap", &format!("servers-{GROUP}"), "-o=json"])?;
    ensure!(
        is_refused && files.contains("pdx.toml"),
        "a rollback has taken the new sites' files"
    );
    bed.client.kubectl(&["delete", "jobs", &own])?;
    bed.cluster.power_off(node)?;
    clients.wait_for_writes()?;
    bed.wait_until_replaced(&site)?;
    let found = check_lossless(clients)?;
    bed.cluster.boot(node)?;
    bed.wait_until_settled()?;
    Ok(found)
}

fn check_lossless(clients: Clients<'_>) -> anyhow::Result<String> {
    describe_lossless(&clients.finish()?)
}

fn describe_lossless(run: &Experience) -> anyhow::Result<String> {
    ensure!(run.writes.is_clean(), "{}", run.writes);
    Ok(format!(
        "all {} acknowledged writes are present; no writes for {:.0} ms, no reads for {} ms",
        run.writes.acknowledged,
        run.writes.write_outage_ms,
        run.read_outage.as_millis()
    ))
}
