//! bloodraven-generator: writes or checks the generated files. `cargo xtask schema`, `crd` and `reference` start it.

mod charts;
mod components;
mod drift;
mod files;
mod generated;
mod reference;
mod values_schema;

use std::process::ExitCode;

use anyhow::bail;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{Arguments, Task};

fn main() -> ExitCode {
    bloodraven_tasks::main(run)
}

fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.task {
        Task::Schema(options) => generated::schema(workspace, options),
        Task::Crd(options) => generated::crd(workspace, options),
        Task::Reference(options) => reference::run(workspace, options),
        Task::Layers
        | Task::Lab(_)
        | Task::Ledger { .. }
        | Task::Sim { .. }
        | Task::Test(_)
        | Task::Demo(_)
        | Task::Bench(_)
        | Task::Images(_)
        | Task::Package(_)
        | Task::Release(_)
        | Task::Cluster(_)
        | Task::Compose(_)
        | Task::Chaos(_)
        | Task::Situations { .. } => bail!("the generator does not handle this command; run it with `cargo xtask`"),
    }
}
