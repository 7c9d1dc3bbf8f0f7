//! Tests the steps of `cargo xtask release` that follow `build`, on placeholders for the results of that step.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const REPOSITORY: &str = "https://git.example.com/team/bloodraven";
const PLATFORMS: [&str; 4] = ["linux-amd64", "linux-arm64", "darwin-amd64", "darwin-arm64"];

/// An assembled release.
struct Release {
    out: TempDir,
    /// Reserves the registry's address. No test gets as far as an upload.
    listener: TcpListener,
}

impl Release {
    fn assemble(platforms: &[&str]) -> Self {
        let release = Self {
            out: tempfile::tempdir().unwrap(),
            listener: TcpListener::bind("127.0.0.1:0").unwrap(),
        };
        let images = release.out.path().join("images");
        std::fs::create_dir(release.assets()).unwrap();
        std::fs::create_dir(&images).unwrap();
        for platform in platforms {
            let archive = format!("kubectl-bloodraven-{VERSION}-{platform}.tar.gz");
            std::fs::write(release.assets().join(archive), platform).unwrap();
            std::fs::write(images.join(format!("bloodraven-{VERSION}-{platform}.tar")), platform).unwrap();
        }
        stdout(release.run("assemble"));
        release
    }

    fn run(&self, step: &str) -> Output {
        let mut xtask = Command::new(env!("CARGO_BIN_EXE_bloodraven-xtask"));
        xtask.args([
            "release",
            step,
            "--repository",
            REPOSITORY,
            "--registry",
            &self.registry(),
        ]);
        xtask.arg("--out").arg(self.out.path()).output().unwrap()
    }

    fn registry(&self) -> String {
        format!("{}/team", self.listener.local_addr().unwrap())
    }

    fn assets(&self) -> PathBuf {
        self.out.path().join("assets")
    }

    fn publish_error(&self) -> String {
        let output = self.run("publish");
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    }
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The Krew manifest has each platform's URL, with the checksum that `sha256sum --check` accepts for that archive.
#[test]
fn krew_manifest_matches_the_archives() {
    let release = Release::assemble(&PLATFORMS);
    let mut check = Command::new("sha256sum");
    check.args(["--check", "SHA256SUMS"]).current_dir(release.assets());
    stdout(check.output().unwrap());
    let read = |name: &str| std::fs::read_to_string(release.assets().join(name)).unwrap();
    let manifest: Value = serde_json::from_str(&read("bloodraven.yaml")).unwrap();
    let entries = manifest["spec"]["platforms"].as_array().unwrap();
    assert_eq!(entries.len(), PLATFORMS.len());
    for entry in entries {
        let label = |name: &str| entry["selector"]["matchLabels"][name].as_str().unwrap();
        let archive = format!("kubectl-bloodraven-{VERSION}-{}-{}.tar.gz", label("os"), label("arch"));
        assert_eq!(
            entry["uri"],
            format!("{REPOSITORY}/releases/download/v{VERSION}/{archive}")
        );
        let line = format!("{}  {archive}\n", entry["sha256"].as_str().unwrap());
        assert!(read("SHA256SUMS").contains(&line), "{line}");
    }
}

/// Both packaged charts render outside the checkout, and run the released image without any value being set.
#[test]
fn charts_default_to_the_released_image() {
    let release = Release::assemble(&PLATFORMS);
    let [helm, _] = bloodraven_server_binaries::helm_binaries().unwrap();
    for chart in ["bloodraven", "mysql-group"] {
        let mut template = Command::new(&helm);
        template.args(["template", "orders", &format!("{chart}-{VERSION}.tgz")]);
        let manifests = stdout(template.current_dir(release.assets()).output().unwrap());
        let image = format!("image: \"{}/bloodraven:{VERSION}\"", release.registry());
        assert!(manifests.contains(&image), "{chart} does not have {image}");
        assert!(!manifests.contains("image: \"bloodraven:"), "{chart}");
    }
}

/// A release that lacks a platform is not published, and the error names the platform.
#[test]
fn incomplete_release_is_not_published() {
    let error = Release::assemble(&["linux-amd64", "darwin-amd64", "darwin-arm64"]).publish_error();
    assert!(error.contains("linux-arm64"), "{error}");
}

/// A release whose checksums have no signature is not published.
#[test]
fn unsigned_release_is_not_published() {
    let error = Release::assemble(&PLATFORMS).publish_error();
    assert!(error.contains("SHA256SUMS.sigstore.json"), "{error}");
}
