//! Checks that a binary with a release's linkage survives failed lookups in the MySQL image, where the backup Jobs run.
//!
//! The probe is a small program with the release's compiler flags, because a static build of the workspace takes ten minutes.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use bloodraven_server_binaries::run;
use bloodraven_tasks::Workspace;

use crate::artifact;
use crate::prepare::static_flags;

/// Looks up names on a second thread, as Tokio does, and prints the results.
const PROBE: &str = r#"
use std::net::ToSocketAddrs;

fn main() {
    let lookups = std::thread::spawn(|| {
        let resolves = |host| (host, 1).to_socket_addrs().is_ok();
        unsafe { std::env::remove_var("HOME") };
        [resolves("localhost"), resolves("missing.invalid"), std::env::home_dir().is_some()]
    });
    let found = lookups.join().unwrap();
    let has_libraries = std::fs::read_to_string("/proc/self/maps").unwrap().contains(".so");
    println!("localhost, unknown host, unknown user: {found:?}; loaded a library: {has_libraries}");
}
"#;
const EXPECTED: &str = "localhost, unknown host, unknown user: [true, false, false]; loaded a library: false";

/// Runs the probe in `image`. Also fails if the image would not detect the fault.
pub(super) fn check(workspace: &Workspace, image: &str, scratch: &Path) -> anyhow::Result<()> {
    artifact::write(&scratch.join("probe.rs"), PROBE)?;
    let released = run_probe(workspace, image, scratch, &static_flags())?;
    ensure!(
        released == EXPECTED,
        "a binary that is linked as in a release does not survive failed lookups in {image}: {released}"
    );
    let plain = run_probe(workspace, image, scratch, &["-Ctarget-feature=+crt-static".to_owned()])?;
    ensure!(
        plain != EXPECTED,
        "{image} does not make a static binary load a name service module, unlike the official image; remove it, and run this again"
    );
    println!("{image}  runs the release linkage");
    Ok(())
}

/// Returns the probe's output, or how it ended.
fn run_probe(workspace: &Workspace, image: &str, scratch: &Path, flags: &[String]) -> anyhow::Result<String> {
    let program = scratch.join("probe");
    let mut compiler = Command::new("rustc");
    compiler.current_dir(workspace.root()).arg("--edition=2024").args(flags);
    run("images", compiler.arg(scratch.join("probe.rs")).arg("-o").arg(&program))?;
    artifact::set_mode(&program, 0o755)?;
    let output = Command::new("docker")
        .args(["run", "--rm", "--pull=never", "--network=none", "--dns=127.0.0.1"])
        .args(["--user=54321", "--entrypoint=/probe"])
        .arg(format!("--volume={}:/probe:ro", program.display()))
        .arg(image)
        .output()
        .context("starting docker")?;
    Ok(if output.status.success() {
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    } else {
        format!("{} {}", output.status, String::from_utf8_lossy(&output.stderr).trim())
    })
}
