//! bloodraven-devtools: development tasks that use real servers. It is built and started by `cargo xtask lab`,
//! `cluster`, `compose`, `chaos`, `demo` and `bench`.

mod applications;
mod bench;
mod cluster;
mod comparison;
mod compose;
mod demo;
mod emergency;
mod lab;
mod percentiles;
mod situations;

use std::process::ExitCode;

use anyhow::bail;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::BenchKind;
use bloodraven_tasks::cli::{Arguments, Experiment, Task};
use bloodraven_tasks::heartbeat::Heartbeat;
// Only for its feature; see Cargo.toml.
use parking_lot as _;

fn main() -> ExitCode {
    bloodraven_tasks::main(run)
}

fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.task {
        Task::Lab(task) => lab::run(workspace, task),
        Task::Cluster(task) => cluster::run(workspace, task),
        Task::Demo(options) => demo::run(workspace, options),
        Task::Bench(options) => match &options.kind {
            BenchKind::Switchover(options) => bench::run(workspace, options),
            BenchKind::Fleet(options) => bench::fleet::run(workspace, options),
            BenchKind::Clients(options) => bench::proxy::run(workspace, options),
            BenchKind::Proxy(options) => bench::proxy::overhead::run(workspace, options),
            BenchKind::Rejoin { megabytes } => bench::rejoin::run(workspace, megabytes),
            BenchKind::Backup { megabytes } => bench::backup::run(workspace, megabytes),
            BenchKind::Data(options) => bench::data::run(workspace, options),
            BenchKind::Durability(options) => bench::durability::run(workspace, options),
            BenchKind::LargeLog(options) => bench::large_log::run(workspace, options),
            BenchKind::Kubernetes(options) => cluster::bench_outages(workspace, options),
            BenchKind::NodeLoss(options) => cluster::bench_node_loss(workspace, options),
            BenchKind::Emergency { runs } => emergency::run(workspace, *runs),
        },
        Task::Compose(task) => compose::run(workspace, task),
        // The soak test prints its own progress.
        Task::Chaos(options) if matches!(options.experiment, Some(Experiment::Soak(_))) => {
            bloodraven_chaos::run(workspace, options)
        }
        Task::Chaos(options) => {
            let _heartbeat = Heartbeat::begin("running scenarios");
            bloodraven_chaos::run(workspace, options)
        }
        Task::Situations { dir } => situations::print(dir),
        Task::Layers
        | Task::Schema(_)
        | Task::Crd(_)
        | Task::Reference(_)
        | Task::Ledger { .. }
        | Task::Sim { .. }
        | Task::Images(_)
        | Task::Package(_)
        | Task::Release(_)
        | Task::Test(_) => bail!("run this subcommand through `cargo xtask`"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bloodraven_stack::Component;

    /// For the demo, `cargo xtask` builds exactly the binaries that a stack starts, and the plugin.
    #[test]
    fn every_program_is_built() {
        let started = Component::ALL.map(Component::name).into_iter().chain([
            Component::Sidecar.name(),
            Component::Proxy.name(),
            Component::Backup.name(),
            "kubectl-bloodraven",
        ]);
        assert_eq!(started.collect::<BTreeSet<_>>(), bloodraven_tasks::DEMO_BINARIES.into());
    }

    /// `cargo xtask` duplicates these variable names, because it runs before the crates that define them are built.
    #[test]
    fn variables_have_one_name() {
        assert_eq!(
            bloodraven_tasks::SITUATIONS_VARIABLE,
            bloodraven_stack::SITUATIONS_VARIABLE
        );
        assert_eq!(bloodraven_tasks::DRAGONFLY_VARIABLE, bloodraven_lab::DRAGONFLY_VARIABLE);
    }
}
