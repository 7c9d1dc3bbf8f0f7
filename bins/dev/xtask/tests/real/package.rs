//! Tests `cargo xtask package` with the dev binaries, because static release binaries would take ten minutes to build.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::Path;
use std::process::Command;

use serde_json::Value;

const PLUGIN: &str = "kubectl-bloodraven";
/// The files that the install guide extracts by name.
const MEMBERS: [&str; 2] = ["./kubectl-bloodraven", "./kubectl_complete-bloodraven"];
const URL: &str = "https://example.com/kubectl-bloodraven.tar.gz";

/// Runs a command to completion and returns its standard output.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

/// The archive matches the checksum in the Krew manifest, and contains a working plugin and shell completion.
#[test]
fn the_archive_is_the_one_that_krew_expects() {
    let xtask = Path::new(env!("CARGO_BIN_EXE_bloodraven-xtask"));
    let dir = tempfile::tempdir().unwrap();
    let [programs, out, unpacked] = ["programs", "out", "unpacked"].map(|name| dir.path().join(name));
    std::fs::create_dir(&programs).unwrap();
    std::fs::create_dir(&unpacked).unwrap();
    // Debug information is three quarters of a dev binary, and compressing it would dominate the test.
    let mut strip = Command::new("strip");
    strip.arg("-o").arg(programs.join(PLUGIN));
    output(strip.arg(xtask.with_file_name(PLUGIN)));
    let mut package = Command::new(xtask);
    package.args(["package", "--url", URL]).arg("--programs").arg(&programs);
    output(package.arg("--out").arg(&out));

    let manifest = std::fs::read_to_string(out.join("bloodraven.yaml")).unwrap();
    let manifest: Value = serde_json::from_str(&manifest).unwrap();
    let platform = &manifest["spec"]["platforms"][0];
    let mut files = std::fs::read_dir(&out).unwrap().map(|entry| entry.unwrap().path());
    let archive = files.find(|path| path.to_string_lossy().ends_with(".tar.gz")).unwrap();
    let sum = output(Command::new("sha256sum").arg(&archive));
    assert_eq!(platform["sha256"].as_str(), sum.split_whitespace().next());
    assert_eq!(platform["uri"], URL);

    let mut tar = Command::new("tar");
    tar.arg("--extract").arg("--file").arg(&archive);
    output(tar.arg("--directory").arg(&unpacked).args(MEMBERS));
    let plugin = unpacked.join(platform["bin"].as_str().unwrap());
    assert!(output(Command::new(plugin).arg("--version")).contains(env!("CARGO_PKG_VERSION")));
    let mut completion = Command::new(unpacked.join("kubectl_complete-bloodraven"));
    let completed = output(completion.arg("sta").env("PATH", &unpacked));
    assert!(completed.starts_with("status\t"), "{completed}");
}
