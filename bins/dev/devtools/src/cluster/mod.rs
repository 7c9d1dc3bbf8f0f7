//! `cargo xtask cluster`: runs both Helm charts on a real Kubernetes cluster, by default a local one.

mod client;
mod images;
mod maintenance;
mod node;
pub(crate) mod rejoin;
mod secrets;
mod test;
mod writer;

use anyhow::bail;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_tasks::{Workspace, cli};

use client::Client;
use images::Images;
use node::Node;

/// Runs a `cluster` subcommand.
pub(crate) fn run(workspace: &Workspace, task: &cli::Cluster) -> anyhow::Result<()> {
    match task {
        cli::Cluster::Up { name, image } => {
            let (node, _) = up(workspace, name, image, None)?;
            print_usage_hints(&node, name);
            Ok(())
        }
        cli::Cluster::Down { name } => {
            Node::attach(name)?.down()?;
            println!("cluster {name} is down");
            Ok(())
        }
        cli::Cluster::Test(options) => run_test(workspace, options),
        cli::Cluster::Node { name } => node::enter(name),
        cli::Cluster::Inside { name } => node::run_as_init(name),
    }
}

fn up(workspace: &Workspace, name: &str, image: &str, old_image: Option<String>) -> anyhow::Result<(Node, Images)> {
    let _heartbeat = Heartbeat::begin("starting the node");
    let images = Images {
        older_bloodraven: old_image,
        ..Images::from_local_build(workspace, image)?
    };
    let node = Node::up(name)?;
    if let Err(error) = images.load(&node) {
        node.down()?;
        return Err(error);
    }
    Ok((node, images))
}

fn print_usage_hints(node: &Node, name: &str) {
    println!("export KUBECONFIG={}", node.kubeconfig().display());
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
    let (node, images) = up(workspace, &options.name, &options.image, options.old_image.clone())?;
    let outcome = test::run(&Client::new(workspace, &node.kubeconfig())?, &images, options);
    if options.keep {
        print_usage_hints(&node, &options.name);
        return outcome;
    }
    let down = node.down();
    outcome.and(down)
}
