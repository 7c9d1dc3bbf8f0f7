//! The chaos suite: injects the faults that Chaos Mesh objects describe into the Compose group, and checks the result
//! against the writes that were acknowledged to clients.
//!
//! ```text
//! chaos/scenarios/*.yaml ─► scenario ─► play: load, fault (proven), end of the fault, group whole again ─► the ledger's verdict ─► report
//! ```
//!
//! See `chaos/README.md` for usage.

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

use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{Chaos, Experiment};

/// Runs `cargo xtask chaos`.
///
/// # Errors
/// Fails if a scenario violates a bound or no scenario can run.
pub fn run(workspace: &Workspace, options: &Chaos) -> anyhow::Result<()> {
    match &options.experiment {
        Some(Experiment::SplitBrain { json }) => split_brain::run(workspace, json.as_deref()),
        Some(Experiment::Upgrade { from, to }) => upgrade::run(workspace, from, to),
        Some(Experiment::Mutants { only }) => mutants::run(workspace, only.as_deref()),
        Some(Experiment::Soak(options)) => soak::run(workspace, options),
        None => suite::run(workspace, options),
    }
}
