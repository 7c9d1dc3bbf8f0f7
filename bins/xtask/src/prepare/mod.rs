//! Everything that a verb needs before it can begin, side by side: servers are fetched and built while cargo builds the programs.
//!
//! ```text
//! what is missing ─► said at once, with a time ─► one thread for each server, one for cargo ─► the screen, until all have ended
//! ```

mod build;
mod estimate;
mod screen;
mod selection;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;

use anyhow::Context;
use bloodraven_install::{Part, check_tools, install_part};
use bloodraven_xtask::Workspace;

use crate::signals;
use screen::{REFRESH, Screen};
use selection::TARGET;
pub(crate) use selection::{Build, DEVTOOLS, IMAGE_PROGRAMS, PLUGIN_PROGRAMS};

/// What has to be there.
pub(crate) struct Needed<'a> {
    /// For what, in a few words.
    pub(crate) what: &'a str,
    /// Servers.
    pub(crate) parts: &'a [Part],
    /// Programs.
    pub(crate) build: Build,
    /// Whether the programs are to be optimised.
    pub(crate) release: bool,
}

/// Brings all of it and says in which folder the programs are. The first failure ends everything else.
pub(crate) fn prepare(workspace: &Workspace, needed: &Needed<'_>) -> anyhow::Result<PathBuf> {
    if !needed.parts.is_empty() {
        check_tools().context("installing the lab")?;
    }
    let programs = match (needed.build, needed.release) {
        (Build::Simulator, _) => workspace.programs().with_file_name("simulation"),
        (build, _) if build.is_static() => workspace.programs().with_file_name(TARGET).join("release"),
        (_, true) => workspace.programs().with_file_name("release"),
        (_, false) => workspace.programs(),
    };
    if let Some(plan) = estimate::plan(needed, &programs) {
        eprintln!("{plan}");
    }
    let screen = Arc::new(Screen::new());
    let ended = begin(workspace, needed, &screen);
    loop {
        match ended.recv_timeout(REFRESH) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                screen.clear();
                signals::end_children();
                return Err(error);
            }
            Err(RecvTimeoutError::Timeout) => screen.show(),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    screen.clear();
    Ok(programs)
}

/// Starts a thread for each thing to do; each tells how it ended, and when all have the channel is closed.
fn begin(workspace: &Workspace, needed: &Needed<'_>, screen: &Arc<Screen>) -> mpsc::Receiver<anyhow::Result<()>> {
    let (tell, ended) = mpsc::channel();
    for &part in needed.parts {
        let own = Arc::clone(screen);
        spawn(&tell, move || {
            install_part(part, own.as_ref()).context("installing the lab")
        });
    }
    if needed.build != Build::Nothing {
        let mut command = workspace.cargo(["build"]);
        command
            .args(needed.build.selection())
            .args(needed.release.then_some("--release"));
        if needed.build == Build::Generator {
            // It runs for less than a second, and shares nothing with the other programs that would have to be built again.
            command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0");
        }
        if needed.build == Build::Demonstration {
            // A demonstration that panics has to stop its servers.
            command.env("CARGO_PROFILE_RELEASE_PANIC", "unwind");
        }
        if needed.build.is_static() {
            link_statically(&mut command);
        }
        let own = Arc::clone(screen);
        spawn(&tell, move || build::run(command, &own));
    }
    ended
}

/// Has programs built that need no library of this machine, and do not name the folder in which it keeps the sources of dependencies.
fn link_statically(cargo: &mut std::process::Command) {
    // Without symbols a backtrace says nothing, and that is all that the tables of a program which never unwinds are for.
    let mut flags = Vec::from(["-Ctarget-feature=+crt-static", "-Cforce-unwind-tables=no"].map(str::to_owned));
    let library = std::process::Command::new("getconf").arg("GNU_LIBC_VERSION").output();
    if library.is_ok_and(|library| reads_packed_relocations(&String::from_utf8_lossy(&library.stdout))) {
        // A megabyte of each program.
        flags.push("-Clink-arg=-Wl,-z,pack-relative-relocs".to_owned());
    }
    let home = std::env::var_os("CARGO_HOME");
    flags.extend(home.map(|home| format!("--remap-path-prefix={}=cargo", home.display())));
    // In this form a path may have spaces.
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
}

/// Whether a program starts that has them and this C library inside, as `getconf` names it. With an older one it crashes.
fn reads_packed_relocations(library: &str) -> bool {
    let version = library.trim().strip_prefix("glibc ").unwrap_or_default();
    let numbers: Vec<u32> = version.split('.').map_while(|number| number.parse().ok()).collect();
    numbers.as_slice() >= [2, 36].as_slice()
}

fn spawn(tell: &Sender<anyhow::Result<()>>, work: impl FnOnce() -> anyhow::Result<()> + Send + 'static) {
    let tell = tell.clone();
    thread::spawn(move || {
        // There is no receiver any more once something else has failed.
        let _ = tell.send(work());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Relocations are packed from glibc 2.36 on, and not where the library is unknown.
    #[test]
    fn packed_relocations_need_a_recent_library() {
        for library in ["glibc 2.36\n", "glibc 2.41.9000\n", "glibc 3.0"] {
            assert!(reads_packed_relocations(library), "{library}");
        }
        for library in ["glibc 2.35\n", "glibc 2.4", "musl 9.9", ""] {
            assert!(!reads_packed_relocations(library), "{library}");
        }
    }
}
