//! Fits the connection limit to the limit on open files. Otherwise new clients would hang, and during a hold they would
//! take the descriptors that the held sessions need in order to reconnect.

use nix::sys::resource::{Resource, getrlimit};

/// For the listeners, the API server, the monitor and name lookups.
const RESERVED_FILES: u64 = 100;

/// Returns `configured`, or as many connections as this process can serve.
pub(crate) fn limit_connections(configured: usize) -> std::io::Result<usize> {
    let (files, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let possible = capacity(files);
    if possible < configured {
        tracing::warn!(
            sessions = possible,
            "the limit on open files allows fewer sessions than proxy.max-connections; each needs two files"
        );
    }
    Ok(possible.min(configured))
}

fn capacity(files: u64) -> usize {
    usize::try_from(files.saturating_sub(RESERVED_FILES) / 2).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    /// Each session gets two files after the reserve, and a limit below the reserve does not wrap around.
    #[test]
    fn each_session_has_two_files() {
        assert_eq!([20, 1024].map(super::capacity), [0, 462]);
    }
}
