//! File helpers, including those re-exported from `bloodraven_server_binaries`.

use std::fs;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

pub(crate) use bloodraven_server_binaries::cache_dir;
pub use bloodraven_server_binaries::files::write_private;
pub(crate) use bloodraven_server_binaries::files::{create_dir, last_lines, read_text, remove_all};

use crate::error::LabError;

/// Creates a directory that only its owner can access. The parent must exist, and the directory must not.
pub(crate) fn create_private_dir(path: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(path)
}

/// The last `lines` lines of a log file, or an error message if the file cannot be read.
pub(crate) fn tail(path: &Path, lines: usize) -> String {
    const WINDOW_BYTES: u64 = 16 * 1024;
    let read = || -> std::io::Result<String> {
        let mut file = fs::File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(WINDOW_BYTES)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(last_lines(&String::from_utf8_lossy(&bytes), lines))
    };
    read().unwrap_or_else(|error| format!("(cannot read the log: {error})"))
}

/// Returns `bytes` random bytes from the kernel as lowercase hexadecimal.
///
/// # Errors
/// `Io` if `/dev/urandom` cannot be read.
pub fn random_hex(bytes: usize) -> Result<String, LabError> {
    let path = Path::new("/dev/urandom");
    let mut buffer = vec![0_u8; bytes];
    fs::File::open(path)
        .and_then(|mut file| file.read_exact(&mut buffer))
        .map_err(|source| LabError::io("read", path, source))?;
    Ok(buffer.iter().map(|byte| format!("{byte:02x}")).collect())
}
