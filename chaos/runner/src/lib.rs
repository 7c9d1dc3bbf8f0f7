//! The chaos suite: injects the faults that Chaos Mesh objects describe into the Compose group, and checks the result
//! against the writes that were acknowledged to clients.
//!
//! ```text
//! chaos/scenarios/*.yaml ─► scenario ─► start load ─► inject, verify and remove faults ─► recovery ─► verify writes ─► report
//! ```
//!
//! See `chaos/README.md` for usage.

mod certificates;
mod clients;
mod clock;
mod cluster;
pub mod environment;
mod execution;
mod fault;
mod lifecycle;
mod load;
mod measurements;
mod mutants;
mod observer;
mod outcome;
mod report;
pub mod scenario;
mod self_check;
mod soak;
mod split_brain;
mod stepper;
mod suite;
mod upgrade;
mod writable;

use std::path::Path;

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
        None => suite::run(workspace, options, None),
    }
}

/// Runs the cluster driver against a stand-in for Chaos Mesh. The cluster's nodes must run on this machine, and have `pause_image`.
///
/// # Errors
/// As [`run`].
pub fn run_with_stand_in(
    workspace: &Workspace,
    options: &Chaos,
    kubeconfig: &Path,
    pause_image: &str,
) -> anyhow::Result<()> {
    let _stand_in = cluster::stand_in::start(kubeconfig, &options.namespace, pause_image)?;
    suite::run(workspace, options, Some(kubeconfig))
}
