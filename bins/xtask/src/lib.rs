//! What `cargo xtask` and the programs that it starts share: the command line and the checkout.
//!
//! ```text
//! cargo xtask ─► bloodraven-xtask: layers, test, sim, ledger, images, lab install; servers and builds side by side
//!                 ├─► bloodraven-generator: schema, crd, reference
//!                 └─► bloodraven-devtools: lab, cluster, compose, chaos, demo, test emergency --json
//! ```
//!
//! The two other programs read the same command line as this one, so that a mistake in it is told before they are built.

pub mod cli;
mod long;
pub mod metadata;
pub mod pulse;
mod workspace;

use std::process::ExitCode;

use clap::Parser as _;

pub use long::{LongTests, PART_VARIABLE, commit_number};
pub use workspace::{Workspace, forget_package};

/// Names the folder in which tests on real servers leave what their situations came to.
pub const SITUATIONS_VARIABLE: &str = "BLOODRAVEN_SITUATIONS";

/// Names the server for tests on a real Dragonfly.
pub const DRAGONFLY_VARIABLE: &str = "BLOODRAVEN_DRAGONFLY";

/// What a demonstration starts, by the names of the programs.
pub const DEMONSTRATED: [&str; 10] = [
    "bloodraven-admission",
    "bloodraven-status-writer",
    "bloodraven-fencer",
    "bloodraven-lag-watcher",
    "bloodraven-promoter",
    "bloodraven-dragonfly-promoter",
    "bloodraven-topology-manager",
    "bloodraven-publisher",
    "bloodraven-sidecar",
    "kubectl-bloodraven",
];

/// Reads the command line, does what it asks for, and tells what went wrong.
pub fn main(run: impl FnOnce(&Workspace, &cli::Arguments) -> anyhow::Result<()>) -> ExitCode {
    let arguments = cli::Arguments::parse();
    match Workspace::find().and_then(|workspace| run(&workspace, &arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
