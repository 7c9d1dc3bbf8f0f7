//! bloodraven-xtask: development tasks for a Bloodraven checkout. `cargo xtask --help` lists the subcommands.

mod artifact;
mod helper;
mod images;
mod layers;
mod metadata;
mod package;
mod platform;
mod prepare;
mod release;
mod sbom;
mod signals;
mod sim;
mod test;

use std::process::{Command, ExitCode};

use anyhow::Context;
use bloodraven_server_binaries::Part;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::{Bench, BenchKind};
use bloodraven_tasks::cli::{Arguments, Chaos, Cluster, Demo, Experiment, Lab, Soak, Task};

use prepare::{Build, DEVTOOLS, Prerequisites};

const CLUSTER_PARTS: &[Part] = &[Part::Kube, Part::Helm, Part::Node];
const BACKUP_PARTS: &[Part] = &[Part::Nats, Part::Mysql, Part::Kube, Part::S3];

fn main() -> ExitCode {
    bloodraven_tasks::main(run)
}

fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<()> {
    signals::forward_to_children().context("installing signal handlers")?;
    match &arguments.task {
        Task::Layers => layers::run(workspace),
        Task::Schema(_) | Task::Crd(_) | Task::Reference(_) => helper::build_and_exec(workspace, Build::Generator),
        Task::Lab(Lab::Install { parts }) => install(workspace, parts),
        Task::Lab(Lab::Up { .. } | Lab::Down { .. } | Lab::Prune | Lab::Status { .. }) | Task::Situations { .. } => {
            helper::build_and_exec(workspace, Build::Devtools)
        }
        Task::Cluster(task) => cluster(workspace, task),
        Task::Ledger { arguments } => helper::ledger(workspace, arguments),
        Task::Sim { arguments } => sim::run(workspace, arguments),
        Task::Images(options) => images::run(workspace, options),
        Task::Package(options) => package::run(workspace, options),
        Task::Release(options) => release::run(workspace, options),
        Task::Compose(_) => helper::build_and_exec(workspace, Build::Devtools),
        Task::Chaos(Chaos {
            experiment: Some(Experiment::Soak(options)),
            ..
        }) => soak(workspace, options),
        Task::Chaos(_) => chaos(workspace),
        Task::Demo(options) => demo(workspace, options),
        Task::Bench(options) => bench(workspace, options),
        Task::Test(options) => test::run(workspace, options),
    }
}

fn install(workspace: &Workspace, parts: &[Part]) -> anyhow::Result<()> {
    let needed = Prerequisites {
        what: "the lab",
        parts: if parts.is_empty() { &Part::ALL } else { parts },
        build: Build::Nothing,
        release: false,
    };
    prepare::prepare(workspace, &needed).map(drop)
}

/// Installs the local cluster's dependencies, and executes devtools to manage the cluster.
fn cluster(workspace: &Workspace, task: &Cluster) -> anyhow::Result<()> {
    let parts: &[Part] = match task {
        Cluster::Up { .. } | Cluster::Faults(_) | Cluster::Chaos(_) => CLUSTER_PARTS,
        Cluster::Test(_) => &[Part::Kube, Part::Helm, Part::Node, Part::S3],
        Cluster::Down { .. } | Cluster::Node { .. } | Cluster::Inside { .. } => &[],
    };
    let needed = Prerequisites {
        what: "the cluster",
        parts,
        build: if matches!(task, Cluster::Test(_) | Cluster::Faults(_) | Cluster::Chaos(_)) {
            Build::ClusterTest
        } else {
            Build::Devtools
        },
        release: false,
    };
    let programs = prepare::prepare(workspace, &needed)?;
    helper::exec_with_same_arguments(&mut Command::new(programs.join(DEVTOOLS)))
}

/// Installs the chaos suite's tools, and executes devtools to run the suite.
fn chaos(workspace: &Workspace) -> anyhow::Result<()> {
    let needed = Prerequisites {
        what: "the chaos suite",
        parts: &[Part::Kube, Part::Faketime],
        build: Build::Devtools,
        release: false,
    };
    let programs = prepare::prepare(workspace, &needed)?;
    helper::exec_with_same_arguments(&mut Command::new(programs.join(DEVTOOLS)))
}

/// Installs the servers, builds the binaries unless `--programs` is given, and runs the soak test.
fn soak(workspace: &Workspace, options: &Soak) -> anyhow::Result<()> {
    let needed = Prerequisites {
        what: "the soak test",
        parts: BACKUP_PARTS,
        build: if options.programs.is_some() {
            Build::Devtools
        } else {
            Build::DemonstrationWithBackup
        },
        release: false,
    };
    let programs = prepare::prepare(workspace, &needed)?;
    helper::exec_with_same_arguments(&mut Command::new(programs.join(DEVTOOLS)))
}

/// Installs the servers, builds the binaries, and executes devtools to run a benchmark.
fn bench(workspace: &Workspace, options: &Bench) -> anyhow::Result<()> {
    let what = "the benchmark";
    let needed = if matches!(options.kind, BenchKind::NodeLoss(_) | BenchKind::Kubernetes(_)) {
        // It measures the binaries in the image.
        Prerequisites {
            what,
            parts: CLUSTER_PARTS,
            build: Build::ClusterTest,
            release: false,
        }
    } else if matches!(options.kind, BenchKind::Backup { .. } | BenchKind::Data(_)) {
        Prerequisites {
            what,
            parts: BACKUP_PARTS,
            build: Build::DemonstrationWithBackup,
            release: !options.dev,
        }
    } else {
        Prerequisites {
            what,
            parts: &[Part::Nats, Part::Mysql, Part::Kube, Part::Valkey],
            build: Build::Demonstration,
            release: !options.dev,
        }
    };
    let programs = prepare::prepare(workspace, &needed)?;
    helper::exec_with_same_arguments(&mut Command::new(programs.join(DEVTOOLS)))
}

/// Installs the servers and builds the binaries in parallel, then executes devtools to run the demo.
fn demo(workspace: &Workspace, options: &Demo) -> anyhow::Result<()> {
    let mut parts = vec![Part::Nats, Part::Mysql, Part::Kube];
    if !options.without_cache && !options.migrate {
        parts.push(Part::Valkey);
    }
    let needed = Prerequisites {
        what: "the demo",
        parts: if options.restore { BACKUP_PARTS } else { &parts },
        build: if options.restore {
            Build::DemonstrationWithBackup
        } else {
            Build::Demonstration
        },
        release: options.release,
    };
    let programs = prepare::prepare(workspace, &needed)?;
    helper::exec_with_same_arguments(&mut Command::new(programs.join(DEVTOOLS)))
}
