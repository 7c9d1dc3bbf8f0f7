//! A placeholder. The `cargo install` command of earlier releases names this package, and fails unless the package
//! exists and has a binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    eprintln!("kubectl-bloodraven-mysql is now part of kubectl-bloodraven; update the plugin and delete this file");
    ExitCode::FAILURE
}
