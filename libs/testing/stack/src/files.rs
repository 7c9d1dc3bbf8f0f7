//! Locates the checkout and the binaries, and provides file helpers.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::error::StackError;
use crate::program::Component;

/// Environment variable with the directory of the binaries. Set by `cargo xtask test`.
const PROGRAMS_VARIABLE: &str = "BLOODRAVEN_PROGRAMS";
/// The number of log lines included in an error.
const TAIL_LINES: usize = 20;

/// Finds the checkout that contains the package under test, or else the current directory.
pub(crate) fn checkout() -> Result<PathBuf, StackError> {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let from = package.or_else(|| std::env::current_dir().ok()).unwrap_or_default();
    let root = from.ancestors().find(|folder| folder.join("Cargo.lock").is_file());
    root.map(Path::to_owned).ok_or(StackError::NoCheckout { from })
}

/// Finds the binaries: in `BLOODRAVEN_PROGRAMS`, next to the current executable, or in the checkout's target directory.
pub(crate) fn binary_dir(checkout: &Path) -> PathBuf {
    if let Some(named) = std::env::var_os(PROGRAMS_VARIABLE) {
        return named.into();
    }
    let own = std::env::current_exe()
        .ok()
        .and_then(|path| path.parent().map(Path::to_owned));
    let own = own.filter(|folder| folder.join(Component::StatusWriter.name()).is_file());
    own.unwrap_or_else(|| {
        let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| checkout.join("target"), PathBuf::from);
        target.join("debug")
    })
}

/// Writes a file that only its owner can read.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<(), StackError> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|source| StackError::io("write", path, source))
}

/// The last lines of a text file.
pub(crate) fn tail(path: &Path) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    lines
        .get(lines.len().saturating_sub(TAIL_LINES)..)
        .unwrap_or_default()
        .join("\n")
}
