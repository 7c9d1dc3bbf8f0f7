//! Creates the files that a node needs to start: configuration, certificates and the pause image.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_server_binaries::{KubernetesVersion, files, run};

use super::configuration::{self, ERROR_LABEL, PAUSE_IMAGE, VOLUME_COUNT};
use super::layout::Layout;

/// The mount points in the node's root.
const MOUNT_POINTS: [&str; 9] = ["proc", "sys", "dev", "run", "tmp", "root", "var", "opt/kube", "machine"];
/// Links that Debian's base system has.
const LINKS: [(&str, &str); 4] = [
    ("usr/bin", "bin"),
    ("usr/sbin", "sbin"),
    ("usr/lib", "lib"),
    ("usr/lib64", "lib64"),
];

/// Writes the files of every machine and returns the administrator's token.
pub(super) fn prepare<'a>(control_plane: &Layout, nodes: impl Iterator<Item = &'a Layout>) -> anyhow::Result<String> {
    let token = run(ERROR_LABEL, Command::new("openssl").args(["rand", "-hex", "16"]))?
        .trim()
        .to_owned();
    write_files(control_plane, &token)?;
    bloodraven_lab::make_kube_certificates(&control_plane.own_files().join("etc/kubernetes"))?;
    for node in nodes {
        write_files(node, &token)?;
        fs::copy(control_plane.ca_file(), node.ca_file()).context("copying the CA certificate")?;
    }
    Ok(token)
}

fn write_files(layout: &Layout, token: &str) -> anyhow::Result<()> {
    let own = layout.own_files();
    for dir in MOUNT_POINTS {
        files::create_dir(&own.join(dir))?;
    }
    for dir in ["root", "work", "var/log"] {
        files::create_dir(&layout.dir.join(dir))?;
    }
    for (target, link) in LINKS {
        symlink(target, own.join(link)).with_context(|| format!("linking {link}"))?;
    }
    symlink("/run", layout.var().join("run")).context("linking var/run")?;
    for number in 0..VOLUME_COUNT {
        let dir = configuration::VOLUMES.trim_start_matches("/var/");
        let dir = layout.var().join(dir).join(number.to_string());
        files::create_dir(&dir)?;
        // Containers run as several users.
        set_mode(&dir, 0o777)?;
    }
    for (path, content) in configuration::files(layout.id, token, KubernetesVersion::selected()?.minor()) {
        let path = own.join(path);
        files::create_dir(path.parent().unwrap_or(&own))?;
        files::write_private(&path, content.as_bytes())?;
    }
    Ok(())
}

/// Builds the archive of the pause image, whose only process reaps orphans.
pub(super) fn pause_image(layout: &Layout) -> anyhow::Result<PathBuf> {
    let dir = layout.dir.join("pause");
    files::create_dir(&dir)?;
    let pack = |archive: &str, from: &Path, content: &[&str]| {
        let mut tar = Command::new("tar");
        tar.args(["--create", "--owner=0", "--group=0", "--file"])
            .arg(dir.join(archive));
        run(ERROR_LABEL, tar.arg("--directory").arg(from).args(content))
    };
    pack("layer.tar", &layout.tree.join("usr/bin"), &["catatonit"])?;
    let sum = run(ERROR_LABEL, Command::new("sha256sum").arg(dir.join("layer.tar")))?;
    let sum = sum.split(' ').next().unwrap_or_default();
    let image = serde_json::json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": { "Entrypoint": ["/catatonit", "-P"], "User": "65535:65535" },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{sum}")] },
    });
    let manifest = serde_json::json!([{ "Config": "config.json", "RepoTags": [PAUSE_IMAGE], "Layers": ["layer.tar"] }]);
    files::write_private(&dir.join("config.json"), image.to_string().as_bytes())?;
    files::write_private(&dir.join("manifest.json"), manifest.to_string().as_bytes())?;
    pack("image.tar", &dir, &["manifest.json", "config.json", "layer.tar"])?;
    Ok(dir.join("image.tar"))
}

fn set_mode(path: &Path, mode: u32) -> anyhow::Result<()> {
    let context = || format!("setting the mode of {}", path.display());
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).with_context(context)
}
