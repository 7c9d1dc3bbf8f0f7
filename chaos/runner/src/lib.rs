//! The chaos suite: breaks the compose file's group as Chaos Mesh objects say, and judges it by what clients were told.
//!
//! ```text
//! chaos/scenarios/*.yaml ─► scenario ─► play: load, fault (proven), end of the fault, group whole again ─► the ledger's verdict ─► report
//! ```
//!
//! `chaos/README.md` says how to use it.

mod certificates;
mod clients;
mod cluster;
mod fault;
mod load;
mod measured;
mod mutants;
mod observer;
mod outcome;
mod play;
pub mod playground;
mod report;
pub mod scenario;
mod scene;
mod self_check;
mod soak;
mod split_brain;
mod stepper;
mod suite;
mod upgrade;
mod writable;

use bloodraven_xtask::Workspace;
use bloodraven_xtask::cli::{Chaos, Experiment};

/// Does what `cargo xtask chaos` asks for.
///
/// # Errors
/// When a scenario breaks a bound, or nothing can be played.
pub fn run(workspace: &Workspace, options: &Chaos) -> anyhow::Result<()> {
    match &options.experiment {
        Some(Experiment::SplitBrain { json }) => split_brain::run(workspace, json.as_deref()),
        Some(Experiment::Upgrade { from, to }) => upgrade::run(workspace, from, to),
        Some(Experiment::Mutants { only }) => mutants::run(workspace, only.as_deref()),
        Some(Experiment::Soak(options)) => soak::run(workspace, options),
        None => suite::run(workspace, options),
    }
}
