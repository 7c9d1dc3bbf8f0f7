//! The directory in which all parts are installed.

use std::path::PathBuf;

/// The directory that holds everything the lab downloads or builds: `$XDG_CACHE_HOME/bloodraven`, else
/// `$HOME/.cache/bloodraven`, else `/var/tmp/bloodraven`.
#[must_use]
pub fn cache_dir() -> PathBuf {
    let absolute = |name: &str| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let base = absolute("XDG_CACHE_HOME").or_else(|| absolute("HOME").map(|home| home.join(".cache")));
    base.unwrap_or_else(|| PathBuf::from("/var/tmp")).join("bloodraven")
}
