//! `cargo xtask cluster`: runs both Helm charts on a real Kubernetes cluster, by default a local one.

mod bucket;
mod client;
mod images;
mod local;
mod maintenance;
mod manual;
mod nodes;
pub(crate) mod rejoin;
mod secrets;
mod test;
mod writer;

use std::path::Path;

use anyhow::bail;
use bloodraven_tasks::bench::{Clusters, NodeLoss, Outages};
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_tasks::nodes::{NodeAction, ThreeNodes};
use bloodraven_tasks::{Workspace, cli};

use crate::comparison::compare;
use client::Client;
use images::Images;
use local::Cluster;
use nodes::Testbed;

/// Runs a `cluster` subcommand.
pub(crate) fn run(workspace: &Workspace, task: &cli::Cluster) -> anyhow::Result<()> {
    match task {
        cli::Cluster::Up { name, image, nodes } => {
            let cluster = up(name, *nodes, &Images::from_local_build(workspace, image)?)?;
            print_usage_hints(&cluster, name);
            Ok(())
        }
        cli::Cluster::Down { name } => {
            Cluster::attach(name)?.down()?;
            println!("cluster {name} is down");
            Ok(())
        }
        cli::Cluster::Test(options) => run_test(workspace, options),
        cli::Cluster::Faults(options) => {
            with_three_nodes(workspace, &options.cluster, &[], |bed| nodes::faults::run(bed, options))
        }
        cli::Cluster::Chaos(options) => with_three_nodes(workspace, &options.cluster, &nodes::chaos::VALUES, |bed| {
            nodes::chaos::run(workspace, bed, options)
        }),
        cli::Cluster::Node { action, node, name } => {
            let cluster = Cluster::attach(name)?;
            let node = cluster.node(node)?;
            match action {
                NodeAction::PowerOff => cluster.power_off(node),
                NodeAction::Boot => cluster.boot(node),
                NodeAction::Partition => cluster.partition(node),
                NodeAction::Reconnect => cluster.reconnect(node),
            }
        }
        cli::Cluster::Inside { name, machine } => local::run_as_init(name, *machine),
    }
}

/// Runs `cargo xtask bench node-loss`.
pub(crate) fn bench_node_loss(workspace: &Workspace, options: &NodeLoss) -> anyhow::Result<()> {
    compare_clusters(workspace, &options.clusters, |bed| nodes::bench::run(bed, options))
}

/// Runs `cargo xtask bench kubernetes`.
pub(crate) fn bench_outages(workspace: &Workspace, options: &Outages) -> anyhow::Result<()> {
    compare_clusters(workspace, &options.clusters, |bed| nodes::outages::run(bed, options))
}

fn compare_clusters<T: serde::Serialize>(
    workspace: &Workspace,
    options: &Clusters,
    measure: impl Fn(&Testbed<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<()> {
    let baseline = ThreeNodes {
        image: options.baseline_image.clone(),
        running: None,
    };
    compare(workspace, &options.comparison, |release| {
        let cluster = if release.is_baseline {
            &baseline
        } else {
            &options.cluster
        };
        with_charts_on_three_nodes(workspace, &release.checkout, cluster, &nodes::bench::VALUES, &measure)
    })
    .map(drop)
}

/// Installs both charts on three nodes and runs `work`. A cluster that was started for this is removed afterwards.
fn with_three_nodes(
    workspace: &Workspace,
    options: &ThreeNodes,
    group_values: &[&str],
    work: impl FnOnce(&Testbed<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    with_charts_on_three_nodes(workspace, workspace.root(), options, group_values, work)
}

/// Like [`with_three_nodes`], with the charts of any checkout.
fn with_charts_on_three_nodes<T>(
    workspace: &Workspace,
    checkout: &Path,
    options: &ThreeNodes,
    group_values: &[&str],
    work: impl FnOnce(&Testbed<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let images = Images::from_local_build(workspace, &options.image)?;
    let cluster = match &options.running {
        Some(name) => Cluster::attach(name)?,
        None => up("three-nodes", 3, &images)?,
    };
    let _heartbeat = Heartbeat::begin("working on three nodes");
    let outcome = Client::new(workspace, &cluster.kubeconfig())
        .map(|client| client.with_charts_of(checkout))
        .and_then(|client| work(&Testbed::install(&cluster, &client, &images, group_values)?));
    let down = if options.running.is_some() {
        Ok(())
    } else {
        cluster.down()
    };
    outcome.and_then(|result| down.map(|()| result))
}

fn up(name: &str, nodes: u8, images: &Images) -> anyhow::Result<Cluster> {
    let _heartbeat = Heartbeat::begin("starting the cluster");
    let cluster = Cluster::up(name, nodes)?;
    if let Err(error) = cluster.nodes.iter().try_for_each(|node| images.load(node)) {
        cluster.down()?;
        return Err(error);
    }
    Ok(cluster)
}

fn print_usage_hints(cluster: &Cluster, name: &str) {
    println!("export KUBECONFIG={}", cluster.kubeconfig().display());
    println!("stop it with: cargo xtask cluster down --name {name}");
}

fn run_test(workspace: &Workspace, options: &cli::ClusterTest) -> anyhow::Result<()> {
    if let Some(kubeconfig) = &options.kubeconfig {
        if !kubeconfig.is_file() {
            bail!("kubeconfig file {} not found", kubeconfig.display());
        }
        let images = Images {
            bloodraven: Some(options.image.clone()),
            older_bloodraven: options.old_image.clone(),
            older_mysql: Some(images::OLDER_MYSQL.to_owned()),
            ..Images::default()
        };
        return test::run(&Client::new(workspace, kubeconfig)?, &images, options);
    }
    let mut images = Images::from_local_build(workspace, &options.image)?;
    images.older_bloodraven.clone_from(&options.old_image);
    let takes_backups = !options.rejoin && !options.cache && !options.chores && !options.secrets;
    images.s3 = takes_backups.then(images::build_s3_server).transpose()?;
    let cluster = up(&options.name, 1, &images)?;
    let outcome = test::run(&Client::new(workspace, &cluster.kubeconfig())?, &images, options);
    if options.keep {
        print_usage_hints(&cluster, &options.name);
        return outcome;
    }
    let down = cluster.down();
    outcome.and(down)
}
