//! The shutdown library, which keeps a shutdown of mysqld from confirming commits that no replica has received.
//!
//! `preload/mod.rs` is its source, and explains how it works. This crate contains the compiled file, so that the sidecar's binary
//! can install it in a pod.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

// Never compiled here. The declaration makes `cargo fmt` check those files.
#[cfg(any())]
mod preload;

const FILE_NAME: &str = "libbloodraven_shutdown.so";

/// The contents of the file.
pub const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/library.so"));

/// Writes the library into `directory`, and returns its path. A server that has loaded an earlier copy is not affected.
///
/// # Errors
/// If the directory does not exist, or is not writable.
pub fn install(directory: &Path) -> io::Result<PathBuf> {
    let path = directory.join(FILE_NAME);
    let partial = path.with_extension("partial");
    let mut file = File::create(&partial)?;
    file.write_all(LIBRARY)?;
    file.set_permissions(Permissions::from_mode(0o755))?;
    file.sync_all()?;
    fs::rename(partial, &path)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::LIBRARY;

    /// The library needs nothing but glibc 2.17, so it loads into MySQL images that are older than the build machine.
    #[test]
    fn an_old_glibc_is_enough() {
        let strings = || LIBRARY.split(|byte| *byte == 0).flat_map(str::from_utf8);
        let libraries: Vec<&str> = strings().filter(|name| name.contains(".so.")).collect();
        assert_eq!(libraries, ["libc.so.6"]);
        let versions: Vec<&str> = strings().filter_map(|name| name.strip_prefix("GLIBC_")).collect();
        let minor = |version: &str| version.split('.').nth(1)?.parse::<u32>().ok();
        let is_old = |version: &&str| minor(version).is_some_and(|minor| minor <= 17);
        assert!(!versions.is_empty() && versions.iter().all(is_old), "{versions:?}");
    }
}
