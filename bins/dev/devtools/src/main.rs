//! bloodraven-devtools: development tasks that use real servers. It is built and started by `cargo xtask lab`,
//! `cluster`, `compose`, `chaos`, `demo`, `bench` and `test emergency --json`.

mod bench;
mod cluster;
mod compose;
mod demo;
mod emergency;
mod lab;
mod situations;

use std::process::ExitCode;

use anyhow::bail;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::BenchKind;
use bloodraven_tasks::cli::{Arguments, Experiment, Verb};
use bloodraven_tasks::pulse::Pulse;

fn main() -> ExitCode {
    bloodraven_tasks::main(run)
}

fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.verb {
        Verb::Lab(verb) => lab::run(workspace, verb),
        Verb::Cluster(verb) => cluster::run(workspace, verb),
        Verb::Demo(options) => demo::run(workspace, options),
        Verb::Bench(options) => match &options.kind {
            BenchKind::Switchover(options) => bench::run(workspace, options),
            BenchKind::Emergency { runs } => emergency::run(workspace, *runs),
        },
        Verb::Compose(verb) => compose::run(workspace, verb),
        // The soak test prints its own progress.
        Verb::Chaos(options) if matches!(options.experiment, Some(Experiment::Soak(_))) => {
            bloodraven_chaos::run(workspace, options)
        }
        Verb::Chaos(options) => {
            let _pulse = Pulse::begin("running scenarios");
            bloodraven_chaos::run(workspace, options)
        }
        Verb::Test(options) if options.json => emergency::run(workspace, options.times),
        Verb::Situations { folder } => situations::print(folder),
        Verb::Layers
        | Verb::Schema(_)
        | Verb::Crd(_)
        | Verb::Reference(_)
        | Verb::Ledger { .. }
        | Verb::Sim { .. }
        | Verb::Images(_)
        | Verb::Package(_)
        | Verb::Release(_)
        | Verb::Part
        | Verb::Test(_) => bail!("run this subcommand through `cargo xtask`"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bloodraven_stack::Component;

    /// For the demo, `cargo xtask` builds exactly the binaries that a stack starts, and the plugin.
    #[test]
    fn every_program_is_built() {
        let started = Component::ALL
            .map(Component::name)
            .into_iter()
            .chain([Component::Sidecar.name(), "kubectl-bloodraven"]);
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
