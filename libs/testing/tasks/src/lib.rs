//! Code shared by `cargo xtask` and the binaries that it starts: the command line and the workspace.
//!
//! ```text
//! cargo xtask ─► bloodraven-xtask: layers, test, sim, ledger, images, release, lab install; servers and builds side by side
//!                 ├─► bloodraven-generator: schema, crd, reference
//!                 └─► bloodraven-devtools: lab, cluster, compose, chaos, demo, bench
//! ```
//!
//! All three binaries parse the same command line, so usage errors are reported before the other two are built.

pub mod bench;
mod binaries;
pub mod cli;
pub mod heartbeat;
mod long;
pub mod nodes;
#[cfg(test)]
mod rotation_tests;
mod workspace;

use std::process::ExitCode;

use clap::Parser as _;

pub use binaries::DEMO_BINARIES;
pub use long::{LongTests, part_of};
pub use workspace::{Workspace, remove_package_env};

/// The environment variable for the directory where tests on real servers write their results.
pub const SITUATIONS_VARIABLE: &str = "BLOODRAVEN_SITUATIONS";

/// The environment variable for the Dragonfly binary that tests use.
pub const DRAGONFLY_VARIABLE: &str = "BLOODRAVEN_DRAGONFLY";

/// Parses the command line, calls `run`, and prints any error.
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
