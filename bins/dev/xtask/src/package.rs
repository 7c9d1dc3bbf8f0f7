//! `cargo xtask package`: packages the kubectl plugin for installation by hand or with Krew.
//!
//! ```text
//! cargo build ─► plugin, script ─► kubectl-bloodraven-<version>-<os>-<architecture>.tar.gz ─► checksum ─► bloodraven.yaml
//! ```

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_server_binaries::{files, run as run_command};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{ImageProfile, Package};
use serde_json::json;

use crate::artifact::{self, Binaries, VERSION};
use crate::platform::Platform;
use crate::prepare::{Build, PLUGIN_PROGRAMS, Prerequisites, prepare};

/// The executable that kubectl runs for shell completion. It is a script because Krew rejects symlinks.
const COMPLETION: &str = "kubectl_complete-bloodraven";
const COMPLETION_SCRIPT: &str = "#!/bin/sh\nexec kubectl-bloodraven __complete \"$@\"\n";
/// Krew limits lines to 80 characters.
const DESCRIPTION: &str = "\
Requests and monitors planned failovers of MySQL groups,
and shows what a group is waiting for.
";
/// Krew shows this after installation. Krew links only the plugin itself into `PATH`, not the completion script.
const CAVEATS: &str = "\
To enable tab completion of groups and sites:
  ln -s kubectl-bloodraven ~/.krew/bin/kubectl_complete-bloodraven
";

/// One platform's entry in the Krew manifest.
pub(crate) struct Download {
    pub(crate) platform: Platform,
    pub(crate) url: String,
    pub(crate) sha256: String,
}

/// Builds and packages the plugin, and writes its Krew manifest.
pub(crate) fn run(workspace: &Workspace, options: &Package) -> anyhow::Result<()> {
    let binaries = Binaries {
        directory: options.programs.clone().map_or_else(|| build(workspace), Ok)?,
        profile: ImageProfile::Release,
    };
    let default = || workspace.programs().with_file_name("package");
    let out = options.out.clone().unwrap_or_else(default);
    let archive = pack_plugin(workspace, &binaries, &out)?;
    let download = Download {
        platform: Platform::HOST,
        url: options.url.clone(),
        sha256: artifact::sha256(&archive)?,
    };
    let manifest = write_krew_manifest(&out, &[download], None)?;
    println!("{}\n{}", archive.display(), manifest.display());
    Ok(())
}

pub(crate) fn archive_name(platform: Platform) -> String {
    format!("kubectl-bloodraven-{VERSION}-{platform}.tar.gz")
}

/// Writes this platform's archive to the directory `out`, and returns its path.
pub(crate) fn pack_plugin(workspace: &Workspace, binaries: &Binaries, out: &Path) -> anyhow::Result<PathBuf> {
    let root = out.join("root");
    files::remove_all(&root)?;
    binaries.install(&PLUGIN_PROGRAMS, &root)?;
    let completion = root.join(COMPLETION);
    artifact::write(&completion, COMPLETION_SCRIPT)?;
    artifact::set_mode(&completion, 0o755)?;
    artifact::copy(&workspace.path("LICENSE"), &root.join("LICENSE"))?;
    let archive = out.join(archive_name(Platform::HOST));
    pack(&root, &archive)?;
    files::remove_all(&root)?;
    Ok(archive)
}

/// Builds the plugin and returns its directory.
fn build(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let needed = Prerequisites {
        what: "the kubectl plugin",
        parts: &[],
        build: Build::Plugin,
        release: true,
    };
    prepare(workspace, &needed)
}

/// Creates a reproducible archive: the same binaries give the same bytes on any machine.
fn pack(root: &Path, archive: &Path) -> anyhow::Result<()> {
    // These options need GNU tar, which Homebrew installs as `gtar`.
    let mut tar = Command::new(if Platform::HOST.is_linux() { "tar" } else { "gtar" });
    tar.args([
        "--create",
        "--sort=name",
        "--format=gnu",
        "--numeric-owner",
        "--owner=0",
        "--group=0",
    ])
    // Binaries stay executable and the licence does not become executable, regardless of the umask.
    .args([
        "--mtime=@0",
        "--mode=u=rwX,go=rX",
        "--use-compress-program=gzip --no-name",
    ])
    .arg("--file")
    .arg(archive)
    .arg("--directory")
    .arg(root)
    .arg(".");
    run_command("package", &mut tar)?;
    Ok(())
}

/// Writes the Krew manifest to the directory `out`, and returns its path.
pub(crate) fn write_krew_manifest(
    out: &Path,
    downloads: &[Download],
    homepage: Option<&str>,
) -> anyhow::Result<PathBuf> {
    let platforms = downloads.iter().map(|download| {
        json!({
            "selector": { "matchLabels": { "os": download.platform.os(), "arch": download.platform.architecture() } },
            "uri": download.url,
            "sha256": download.sha256,
            "bin": PLUGIN_PROGRAMS[0],
        })
    });
    let manifest = json!({
        "apiVersion": "krew.googlecontainertools.github.com/v1alpha2",
        "kind": "Plugin",
        "metadata": { "name": "bloodraven" },
        "spec": {
            "version": format!("v{VERSION}"),
            "homepage": homepage.unwrap_or_default(),
            "shortDescription": "Move the MySQL primary between sites",
            "description": DESCRIPTION,
            "caveats": CAVEATS,
            "platforms": platforms.collect::<Vec<_>>(),
        },
    });
    let path = out.join("bloodraven.yaml");
    // JSON is YAML.
    let text = serde_json::to_string_pretty(&manifest).context("writing the Krew manifest")?;
    artifact::write(&path, &(text + "\n"))?;
    Ok(path)
}
