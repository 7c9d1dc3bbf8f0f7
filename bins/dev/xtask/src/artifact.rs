//! File operations that images, plugin archives and releases share.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use bloodraven_server_binaries::{files, run};
use bloodraven_tasks::cli::ImageProfile;

/// The workspace's version.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The output of a build.
pub(crate) struct Binaries {
    pub(crate) directory: PathBuf,
    pub(crate) profile: ImageProfile,
}

impl Binaries {
    /// Copies the named binaries into `destination`.
    pub(crate) fn install(&self, names: &[&str], destination: &Path) -> anyhow::Result<()> {
        files::create_dir(destination)?;
        for name in names {
            let (from, to) = (self.directory.join(name), destination.join(name));
            match self.profile {
                ImageProfile::Release => copy(&from, &to)?,
                // Symbols and debug information are three quarters of a dev binary.
                ImageProfile::Dev => run("strip", Command::new("strip").arg("-o").arg(&to).arg(&from)).map(drop)?,
            }
            set_mode(&to, 0o755)?;
        }
        Ok(())
    }
}

/// Copies a file, and creates its directory if necessary.
pub(crate) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    if let Some(directory) = to.parent() {
        files::create_dir(directory)?;
    }
    fs::copy(from, to).with_context(|| format!("copying {} to {}", from.display(), to.display()))?;
    Ok(())
}

/// Writes a world-readable file, and creates its directory if necessary.
pub(crate) fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(directory) = path.parent() {
        files::create_dir(directory)?;
    }
    fs::write(path, text).with_context(|| format!("writing {}", path.display()))?;
    set_mode(path, 0o644)
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> anyhow::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
        .with_context(|| format!("setting the mode of {}", path.display()))
}

/// Returns a file's SHA-256 checksum in hexadecimal.
pub(crate) fn sha256(path: &Path) -> anyhow::Result<String> {
    let stdout = run("checksum", Command::new("sha256sum").arg(path))?;
    let sum = stdout.split_whitespace().next();
    Ok(sum.context("sha256sum printed no checksum")?.to_owned())
}
