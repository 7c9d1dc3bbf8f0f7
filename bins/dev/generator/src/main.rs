//! bloodraven-generator: writes and compares what is generated from the code. `cargo xtask schema`, `crd` and `reference` start it.

mod charts;
mod components;
mod files;
mod generated;
mod reference;

use std::process::ExitCode;

use anyhow::bail;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{Arguments, Verb};

fn main() -> ExitCode {
    bloodraven_tasks::main(run)
}

fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.verb {
        Verb::Schema(options) => generated::schema(workspace, options),
        Verb::Crd(options) => generated::crd(workspace, options),
        Verb::Reference(options) => reference::run(workspace, options),
        Verb::Layers
        | Verb::Lab(_)
        | Verb::Ledger { .. }
        | Verb::Sim { .. }
        | Verb::Test(_)
        | Verb::Demo(_)
        | Verb::Bench(_)
        | Verb::Images(_)
        | Verb::Package(_)
        | Verb::Release(_)
        | Verb::Cluster(_)
        | Verb::Compose(_)
        | Verb::Chaos(_)
        | Verb::Part
        | Verb::Situations { .. } => bail!("the generator does not handle this command; run it with `cargo xtask`"),
    }
}
