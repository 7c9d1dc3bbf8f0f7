//! `bloodraven-sidecar install-shutdown-library`: copies the library out of this binary, since the image has no `cp`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

/// Writes the library that keeps a shutdown of mysqld from confirming unacknowledged commits, and prints its path for LD_PRELOAD.
#[derive(Parser)]
struct Install {
    /// An existing directory that mysqld can read
    directory: PathBuf,
}

pub(crate) fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Install { directory } = Install::parse_from(arguments);
    match bloodraven_shutdown_library::install(&directory) {
        Ok(path) => {
            println!("{}", path.display());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("cannot write the shutdown library to {}: {error}", directory.display());
            ExitCode::FAILURE
        }
    }
}
