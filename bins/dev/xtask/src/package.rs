//! `cargo xtask package`: packages the kubectl plugin for installation by hand or with Krew.
//!
//! ```text
//! cargo build ─► programs, completion ─► kubectl-bloodraven-<version>-linux-<architecture>.tar.gz ─► its sum ─► bloodraven.yaml
//! ```

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_server_binaries::{files, run as run_command};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::Package;
use serde_json::json;

use crate::prepare::{Build, Needed, PLUGIN_PROGRAMS, prepare};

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
/// The CPU architecture, as Krew names it.
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") {
    "arm64"
} else {
    "amd64"
};

/// Builds and packages the plugin, and writes its Krew manifest.
pub(crate) fn run(workspace: &Workspace, options: &Package) -> anyhow::Result<()> {
    let programs = match &options.programs {
        Some(folder) => folder.clone(),
        None => build(workspace)?,
    };
    let beside = || workspace.programs().with_file_name("package");
    let folder = options.out.clone().unwrap_or_else(beside);
    let root = folder.join("root");
    files::remove_all(&root)?;
    files::create_dir(&root)?;
    for name in PLUGIN_PROGRAMS {
        std::fs::copy(programs.join(name), root.join(name)).with_context(|| format!("copying {name}"))?;
    }
    let completion = root.join(COMPLETION);
    std::fs::write(&completion, COMPLETION_SCRIPT).with_context(|| format!("writing {COMPLETION}"))?;
    std::fs::set_permissions(&completion, Permissions::from_mode(0o755))
        .with_context(|| format!("making {COMPLETION} executable"))?;
    std::fs::copy(workspace.path("LICENSE"), root.join("LICENSE")).context("copying LICENSE")?;
    let version = env!("CARGO_PKG_VERSION");
    let name = format!("kubectl-bloodraven-{version}-linux-{ARCHITECTURE}.tar.gz");
    let archive = folder.join(&name);
    pack(&root, &archive)?;
    files::remove_all(&root)?;
    let sum = run_command("package", Command::new("sha256sum").arg(&archive))?;
    let sum = sum.split_whitespace().next().context("sha256sum printed no checksum")?;
    let manifest = folder.join("bloodraven.yaml");
    // JSON is YAML.
    let text = serde_json::to_string_pretty(&krew(version, &options.url, sum)).context("writing the Krew manifest")?;
    std::fs::write(&manifest, text + "\n").with_context(|| format!("writing {}", manifest.display()))?;
    println!("{}\n{}", archive.display(), manifest.display());
    Ok(())
}

/// Builds the plugin's binaries and returns their directory.
fn build(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let needed = Needed {
        what: "the kubectl plugin",
        parts: &[],
        build: Build::Plugin,
        release: true,
    };
    prepare(workspace, &needed)
}

/// Creates a reproducible archive: the same binaries give the same bytes on any machine.
fn pack(root: &Path, archive: &Path) -> anyhow::Result<()> {
    let mut tar = Command::new("tar");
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

fn krew(version: &str, url: &str, sum: &str) -> serde_json::Value {
    json!({
        "apiVersion": "krew.googlecontainertools.github.com/v1alpha2",
        "kind": "Plugin",
        "metadata": { "name": "bloodraven" },
        "spec": {
            "version": format!("v{version}"),
            "shortDescription": "Move the MySQL primary between sites",
            "description": DESCRIPTION,
            "caveats": CAVEATS,
            "platforms": [{
                "selector": { "matchLabels": { "os": "linux", "arch": ARCHITECTURE } },
                "uri": url,
                "sha256": sum,
                "bin": PLUGIN_PROGRAMS[0],
            }],
        },
    })
}
