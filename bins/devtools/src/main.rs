//! bloodraven-devtools: what is done with real servers. `cargo xtask lab`, `cluster`, `compose`, `chaos`, `demo` and `test emergency --json` build and
//! start it.

mod cluster;
mod compose;
mod demo;
mod emergency;
mod lab;
mod situations;

use std::process::ExitCode;

use anyhow::bail;
use bloodraven_xtask::Workspace;
use bloodraven_xtask::cli::{Arguments, Experiment, Verb};
use bloodraven_xtask::pulse::Pulse;

fn main() -> ExitCode {
    bloodraven_xtask::main(run)
}

fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.verb {
        Verb::Lab(verb) => lab::run(workspace, verb),
        Verb::Cluster(verb) => cluster::run(workspace, verb),
        Verb::Demo(options) => demo::run(workspace, options),
        Verb::Compose(verb) => compose::run(workspace, verb),
        // The soak test prints its own progress.
        Verb::Chaos(options) if matches!(options.experiment, Some(Experiment::Soak(_))) => {
            bloodraven_chaos::run(workspace, options)
        }
        Verb::Chaos(options) => {
            let _pulse = Pulse::begin("playing scenarios");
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
        | Verb::Part
        | Verb::Test(_) => bail!("another program does this: use `cargo xtask`"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bloodraven_stack::Program;

    /// `cargo xtask` builds for a demonstration exactly what a stack starts, and the plugin.
    #[test]
    fn every_program_is_built() {
        let started = Program::ALL
            .map(Program::name)
            .into_iter()
            .chain([Program::Sidecar.name(), "kubectl-bloodraven"]);
        assert_eq!(started.collect::<BTreeSet<_>>(), bloodraven_xtask::DEMONSTRATED.into());
    }

    /// `cargo xtask` cannot look these names up where they belong, since it is there before those crates are built.
    #[test]
    fn variables_have_one_name() {
        assert_eq!(
            bloodraven_xtask::SITUATIONS_VARIABLE,
            bloodraven_stack::SITUATIONS_VARIABLE
        );
        assert_eq!(bloodraven_xtask::DRAGONFLY_VARIABLE, bloodraven_lab::DRAGONFLY_VARIABLE);
    }
}
