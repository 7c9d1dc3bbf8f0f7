//! Delegates subcommands with heavy dependencies to other binaries, which are built on demand and parse the same
//! command line.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use bloodraven_tasks::{Workspace, remove_package_env};

use crate::prepare::{Build, DEVTOOLS, Prerequisites, prepare};

/// Builds a binary and executes it in place of this process, with the same arguments.
pub(crate) fn build_and_exec(workspace: &Workspace, build: Build) -> anyhow::Result<()> {
    let program = build_binary(workspace, build)?;
    exec_with_same_arguments(&mut Command::new(program))
}

/// Executes the ledger in place of this process.
pub(crate) fn ledger(workspace: &Workspace, arguments: &[OsString]) -> anyhow::Result<()> {
    let mut ledger = Command::new(build_binary(workspace, Build::Ledger)?);
    exec(ledger.args(arguments).current_dir(workspace.root()))
}

/// Builds one binary and returns its path.
pub(crate) fn build_binary(workspace: &Workspace, build: Build) -> anyhow::Result<PathBuf> {
    let needed = Prerequisites {
        what: build.program(),
        parts: &[],
        build,
        release: false,
    };
    Ok(prepare(workspace, &needed)?.join(build.program()))
}

/// Prints the table of results that the tests wrote to `dir`.
pub(crate) fn situations(workspace: &Workspace, dir: &Path) -> anyhow::Result<()> {
    run_devtools(workspace, &["situations".as_ref(), dir.as_ref()])
}

/// Stops the servers that the tests have shared.
pub(crate) fn prune_labs(workspace: &Workspace) -> anyhow::Result<()> {
    run_devtools(workspace, &["lab".as_ref(), "prune".as_ref()])
}

fn run_devtools(workspace: &Workspace, arguments: &[&OsStr]) -> anyhow::Result<()> {
    let status = Command::new(workspace.programs().join(DEVTOOLS))
        .args(arguments)
        .status();
    let status = status.with_context(|| format!("running {DEVTOOLS}"))?;
    if !status.success() {
        bail!("{DEVTOOLS} failed with {status}");
    }
    Ok(())
}

/// Executes `command` in place of this process, with the same arguments.
pub(crate) fn exec_with_same_arguments(command: &mut Command) -> anyhow::Result<()> {
    exec(command.args(std::env::args_os().skip(1)))
}

/// Replaces this process with `command`, which inherits the terminal and signals and determines the exit code.
fn exec(command: &mut Command) -> anyhow::Result<()> {
    remove_package_env(command);
    Err(command.exec()).with_context(|| format!("starting {}", command.get_program().display()))
}
