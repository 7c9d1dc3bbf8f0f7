//! `cargo xtask sim`: builds an optimised simulator and runs it.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::heartbeat::Heartbeat;

use crate::helper::build_binary;
use crate::prepare::Build;

/// Runs the simulator. Fails if an invariant is violated or a mutant is not caught.
pub(crate) fn run<S: AsRef<OsStr>>(workspace: &Workspace, arguments: &[S]) -> anyhow::Result<()> {
    let program = build_binary(workspace, Build::Simulator)?;
    // A single run prints as it goes and may wait for keyboard input; a campaign prints only at the end.
    let is_one = arguments.iter().any(|argument| argument.as_ref() == "--seed");
    let _heartbeat = (!is_one).then(|| Heartbeat::begin("running simulations"));
    let mut command = Command::new(program);
    command.args(arguments).current_dir(workspace.root());
    let status = command.status().context("running the simulator")?;
    if !status.success() {
        bail!("the simulator failed with {status}");
    }
    Ok(())
}
