//! The steps of `cargo xtask compose test`. Each performs an administrator action or injects a fault, and waits for the
//! group to recover.

use std::time::Instant;

use anyhow::{Context, bail, ensure};
use bloodraven_chaos::environment::{ComposeGroup, Project, SITES, docker};
use bloodraven_types::{Group, RunId};
use jiff::Timestamp;

use super::outcome::{Outcome, Step};
use super::proxy::ProxiedSession;
use super::{backup, site};

/// A way to lose the primary.
enum Fault {
    Kill,
    Partition,
    Disconnect,
}

/// Runs all steps and verifies the writes with the ledger.
pub(super) async fn run_steps(project: &Project) -> anyhow::Result<Outcome> {
    let started = Instant::now();
    project.up(&[])?;
    let group = ComposeGroup::open(project).await?;
    group.wait_until_ready().await?;
    group.await_writes("iad").await?;
    let up_s = started.elapsed().as_secs_f64();
    println!("up after {up_s:.0} s");
    backup::start(&group).await?;
    // Start clients that connect to one site only, like clients with a stale address.
    project.compose([
        "--profile",
        "one-site",
        "up",
        "--detach",
        "--no-deps",
        "client-iad",
        "client-pdx",
    ])?;
    let mut proxied = ProxiedSession::open(&group, "iad").await?;
    // Any candidate may win an emergency failover. Each fault hits a site that has clients of its own.
    let mut acts = vec![run_planned_failover(&group, "iad", "pdx").await?];
    proxied.check_moved_to("pdx").await?;
    for (fault, site) in [
        (Fault::Kill, "pdx"),
        (Fault::Partition, "iad"),
        (Fault::Disconnect, "pdx"),
    ] {
        let primary = acts.last().map_or(site, |act| &act.to);
        if primary != site {
            acts.push(run_planned_failover(&group, primary, site).await?);
        }
        let act = match fault {
            Fault::Kill => run_kill(&group, site).await?,
            Fault::Partition => run_partition(&group, site).await?,
            Fault::Disconnect => run_disconnect(&group, site).await?,
        };
        proxied.check_moved_to(&act.to).await?;
        acts.push(act);
    }
    check_shutdown_library(&group)?;
    check_health(project)?;
    project.compose(["--profile", "one-site", "stop", "client", "client-iad", "client-pdx"])?;
    group.wait_for_all_replicas(&SITES).await?;
    // The replay crosses all failovers.
    backup::verify(&group).await?;
    Ok(Outcome::new(up_s, acts, group.verify_writes()?))
}

/// Checks that the health checks pass for the proxy, the archiver, and third-party servers, whose images have no health check tool.
fn check_health(project: &Project) -> anyhow::Result<()> {
    for service in [
        "proxy",
        "backup",
        "etcd",
        "kube-apiserver",
        "nats-1",
        "nats-2",
        "nats-3",
    ] {
        let container = project.container(service)?;
        let health = docker(["inspect", "--format", "{{.State.Health.Status}}", &container])?;
        if health.trim() != "healthy" {
            bail!("the health check of {service} reports {:?}", health.trim());
        }
    }
    Ok(())
}

/// Checks that every server has the file that the shutdown library creates at startup.
fn check_shutdown_library(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    for site in SITES {
        let marker = group.socket(site)?.with_extension("sock.protected");
        ensure!(marker.exists(), "{site} has not loaded the shutdown library");
    }
    Ok(())
}

/// Waits until an emergency failover later than `before` has promoted a site, and returns that site.
async fn wait_for_successor(group: &ComposeGroup<'_>, before: Option<RunId>) -> anyhow::Result<String> {
    let target = |group: &Group| {
        let run = group.status.emergency.as_deref()?;
        run.target_site
            .as_ref()
            .filter(|_| Some(run.run_id) != before && run.result.is_some())
            .map(ToString::to_string)
    };
    let ended = group
        .wait_until("an emergency failover", |group| target(group).is_some())
        .await?;
    let site = target(&ended).context("the emergency failover has no target")?;
    group.wait_for_promotion(before, &site).await?;
    Ok(site)
}

/// The current time on the wall clock that the containers share.
#[expect(clippy::disallowed_methods, reason = "this code never runs in the simulator")]
fn now() -> Timestamp {
    Timestamp::now()
}

/// Runs a planned failover.
async fn run_planned_failover(group: &ComposeGroup<'_>, from: &str, to: &str) -> anyhow::Result<Step> {
    let begun = now();
    let run = group.planned_failover(to).await?;
    let outcome = run.result.as_ref().map(|result| result.outcome.to_string());
    if outcome.as_deref() != Some("Succeeded") {
        bail!("the planned failover to {to} ended with {outcome:?}: {}", run.message);
    }
    group.await_writes(to).await?;
    Ok(finish_step("planned failover", from, to, begun))
}

/// Kills the primary's mysqld, and restarts it after the failover.
async fn run_kill(group: &ComposeGroup<'_>, from: &str) -> anyhow::Result<Step> {
    let before = group.latest_emergency_id().await?;
    let server = group.project.container(&format!("mysql-{from}"))?;
    let begun = now();
    docker(["kill", "--signal", "KILL", &server])?;
    let to = &wait_for_successor(group, before).await?;
    let act = finish_step("mysqld of the primary killed", from, to, begun);
    docker(["start", &server])?;
    group.wait_for_rejoin(from).await?;
    Ok(act)
}

/// Partitions the primary's site from all but its own clients. Packets are dropped, not rejected.
async fn run_partition(group: &ComposeGroup<'_>, from: &str) -> anyhow::Result<Step> {
    let before = group.latest_emergency_id().await?;
    let begun = now();
    let cut = site::partition(group.project, from)?;
    let to = &wait_for_successor(group, before).await?;
    let act = finish_step("the primary's site cut off", from, to, begun);
    cut.heal()?;
    group.wait_for_rejoin(from).await?;
    Ok(act)
}

/// Disconnects the primary's site from the inter-site network. Its name stops resolving immediately, and its own
/// clients keep writing.
async fn run_disconnect(group: &ComposeGroup<'_>, from: &str) -> anyhow::Result<Step> {
    let before = group.latest_emergency_id().await?;
    let begun = now();
    let left = site::disconnect(group.project, from)?;
    let to = &wait_for_successor(group, before).await?;
    let act = finish_step("the primary's site disconnected", from, to, begun);
    left.connect()?;
    group.wait_for_rejoin(from).await?;
    Ok(act)
}

fn finish_step(what: &'static str, from: &str, to: &str, begun: Timestamp) -> Step {
    let ended = now();
    println!(
        "{what}: {from} ─► {to} in {:.1} s",
        ended.duration_since(begun).as_secs_f64()
    );
    Step {
        what,
        from: from.to_owned(),
        to: to.to_owned(),
        begun,
        ended,
        write_outage_ms: 0.0,
    }
}
