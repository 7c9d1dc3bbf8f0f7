//! The resource limits of the process.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Raises the soft limit on open files to the hard limit. Container runtimes may start a process with a soft limit of
/// 1,024, which the connections of about a hundred groups exhaust.
///
/// # Errors
/// If the kernel refuses.
pub fn raise_open_file_limit() -> std::io::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?)
}
