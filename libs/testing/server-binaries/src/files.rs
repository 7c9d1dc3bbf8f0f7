//! File helpers: the cache directory, atomic private writes, and the last lines of a text.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::error::InstallError;

/// Creates a directory and its parents.
///
/// # Errors
/// `Io`.
pub fn create_dir(path: &Path) -> Result<(), InstallError> {
    fs::create_dir_all(path).map_err(|source| InstallError::io("create", path, source))
}

/// Removes a file or a directory tree. A missing path is not an error.
///
/// # Errors
/// `Io`.
pub fn remove_all(path: &Path) -> Result<(), InstallError> {
    let result = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match result {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => Err(InstallError::io("remove", path, source)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Atomically writes a file that only its owner can read.
///
/// # Errors
/// `Io`.
pub fn write_private(path: &Path, content: &[u8]) -> Result<(), InstallError> {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(".new");
    let temporary = path.with_file_name(name);
    let write = || {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(content)?;
        fs::rename(&temporary, path)
    };
    write().map_err(|source| InstallError::io("write", path, source))
}

/// Reads a text file.
///
/// # Errors
/// `Io`.
pub fn read_text(path: &Path) -> Result<String, InstallError> {
    fs::read_to_string(path).map_err(|source| InstallError::io("read", path, source))
}

/// Moves a file into place within one file system. A running binary cannot be overwritten, but it can be replaced.
pub(crate) fn replace(from: &Path, to: &Path) -> Result<(), InstallError> {
    if let Some(folder) = to.parent() {
        create_dir(folder)?;
    }
    fs::rename(from, to).map_err(|source| InstallError::io("move", from, source))
}

/// Waits for an exclusive lock on `path`, which is released when the returned file is closed.
pub(crate) fn lock(path: &Path) -> Result<fs::File, InstallError> {
    let file = fs::File::create(path).map_err(|source| InstallError::io("create", path, source))?;
    file.lock().map_err(|source| InstallError::io("lock", path, source))?;
    Ok(file)
}

/// The last `count` lines of a text.
#[must_use]
pub fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.trim_end().lines().collect();
    let start = lines.len().saturating_sub(count);
    lines.get(start..).unwrap_or_default().join("\n")
}

#[cfg(test)]
mod tests {
    use super::last_lines;

    /// The end of a text is cut at whole lines and short texts are kept whole.
    #[test]
    fn last_lines_keeps_the_end() {
        assert_eq!(last_lines("a\nb\nc\n", 2), "b\nc");
        assert_eq!(last_lines("a", 5), "a");
        assert_eq!(last_lines("", 5), "");
    }
}
