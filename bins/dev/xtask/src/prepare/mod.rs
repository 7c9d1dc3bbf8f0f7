//! Prepares a subcommand's prerequisites: downloads servers while Cargo builds the binaries.
//!
//! ```text
//! find missing parts ─► announce them ─► one thread per server, one for cargo ─► show progress until all finish
//! ```

mod build;
mod display;
mod selection;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;

use anyhow::Context;
use bloodraven_server_binaries::{Part, check_tools, install_part};
use bloodraven_tasks::Workspace;

use crate::platform::Platform;
use crate::signals;
use display::{ProgressDisplay, REFRESH_INTERVAL};
pub(crate) use selection::{Build, DEVTOOLS, IMAGE_PROGRAMS, PLUGIN_PROGRAMS, TOOL_PROGRAMS};

/// The prerequisites of a subcommand.
pub(crate) struct Prerequisites<'a> {
    /// A short description of the purpose, for the progress message.
    pub(crate) what: &'a str,
    /// The servers to install.
    pub(crate) parts: &'a [Part],
    /// The binaries to build.
    pub(crate) build: Build,
    /// Whether to build in release mode.
    pub(crate) release: bool,
}

/// Installs and builds the prerequisites, and returns the directory of the binaries. The first failure stops all other
/// tasks.
pub(crate) fn prepare(workspace: &Workspace, needed: &Prerequisites<'_>) -> anyhow::Result<PathBuf> {
    if !needed.parts.is_empty() {
        check_tools().context("installing the lab")?;
    }
    let programs = match (needed.build, needed.release) {
        (Build::Simulator, _) => workspace.programs().with_file_name("simulation"),
        (build, _) if build.is_static() => workspace
            .programs()
            .with_file_name(Platform::HOST.target())
            .join("release"),
        (_, true) => workspace.programs().with_file_name("release"),
        (_, false) => workspace.programs(),
    };
    if let Some(plan) = describe_setup(needed, &programs) {
        eprintln!("{plan}");
    }
    let screen = Arc::new(ProgressDisplay::new());
    let results = start_tasks(workspace, needed, &screen);
    loop {
        match results.recv_timeout(REFRESH_INTERVAL) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                screen.clear();
                signals::terminate_children();
                return Err(error);
            }
            Err(RecvTimeoutError::Timeout) => screen.show(),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    screen.clear();
    Ok(programs)
}

/// Describes the downloads and the first build, or returns `None` if there are none.
fn describe_setup(needed: &Prerequisites<'_>, programs: &Path) -> Option<String> {
    let missing = needed.parts.iter().filter(|part| !part.is_installed());
    let missing: Vec<String> = missing.map(ToString::to_string).collect();
    let mut work = Vec::new();
    if !missing.is_empty() {
        work.push(format!("fetching {}", missing.join(", ")));
    }
    if needed.build != Build::Nothing && !programs.join(needed.build.program()).is_file() {
        work.push("building the binaries, which takes some minutes".to_owned());
    }
    (!work.is_empty()).then(|| format!("First-time setup for {}: {}.", needed.what, work.join(", and ")))
}

/// Starts one thread per task. Each sends its result, and the channel closes when all have finished.
fn start_tasks(
    workspace: &Workspace,
    needed: &Prerequisites<'_>,
    screen: &Arc<ProgressDisplay>,
) -> mpsc::Receiver<anyhow::Result<()>> {
    let (sender, results) = mpsc::channel();
    for &part in needed.parts {
        let own = Arc::clone(screen);
        spawn(&sender, move || {
            install_part(part, own.as_ref()).context("installing the lab")
        });
    }
    if needed.build != Build::Nothing {
        let mut command = workspace.cargo(["build"]);
        command
            .args(needed.build.selection())
            .args(needed.release.then_some("--release"));
        if needed.build.is_static() {
            // The encoded form allows spaces in paths.
            command.env("CARGO_ENCODED_RUSTFLAGS", static_flags().join("\x1f"));
        }
        let own = Arc::clone(screen);
        spawn(&sender, move || build::run(command, &own));
    }
    results
}

/// The compiler flags of a release: static binaries that do not embed the local path of dependency sources. They apply
/// in the root of the workspace.
pub(crate) fn static_flags() -> Vec<String> {
    let mut flags = Vec::new();
    // macOS has no static C library.
    if Platform::HOST.is_linux() {
        flags.push("-Ctarget-feature=+crt-static".to_owned());
        // The linker is the C compiler. Cargo does not track this file, so touch the binaries' sources after you change it.
        flags.push("-Clink-arg=bins/dev/xtask/src/prepare/nss.c".to_owned());
    }
    let library = std::process::Command::new("getconf").arg("GNU_LIBC_VERSION").output();
    if library.is_ok_and(|library| supports_packed_relocations(&String::from_utf8_lossy(&library.stdout))) {
        // Saves about 1 MB per binary.
        flags.push("-Clink-arg=-Wl,-z,pack-relative-relocs".to_owned());
    }
    let home = std::env::var_os("CARGO_HOME");
    flags.extend(home.map(|home| format!("--remap-path-prefix={}=cargo", home.display())));
    flags
}

/// Whether the C library, as `getconf` reports it, supports packed relocations. A static binary with an older library
/// would crash at startup.
fn supports_packed_relocations(library: &str) -> bool {
    let version = library.trim().strip_prefix("glibc ").unwrap_or_default();
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    numbers.as_slice() >= [2, 36].as_slice()
}

fn spawn(sender: &Sender<anyhow::Result<()>>, work: impl FnOnce() -> anyhow::Result<()> + Send + 'static) {
    let sender = sender.clone();
    thread::spawn(move || {
        // The receiver is gone if another task has already failed.
        let _ = sender.send(work());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Relocations are packed with glibc 2.36 or later, and never with an unknown C library.
    #[test]
    fn packed_relocations_need_a_recent_library() {
        for library in ["glibc 2.36\n", "glibc 2.41.9000\n", "glibc 3.0"] {
            assert!(supports_packed_relocations(library), "{library}");
        }
        for library in ["glibc 2.35\n", "glibc 2.4", "musl 9.9", ""] {
            assert!(!supports_packed_relocations(library), "{library}");
        }
    }
}
