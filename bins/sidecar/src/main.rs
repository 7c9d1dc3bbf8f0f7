//! `bloodraven-sidecar`: runs next to each mysqld, holds the group's write lease for it, and fences the server if the
//! lease cannot be kept. The sidecar never makes a server writable.
//!
//! ```text
//! server ─probe─┐                          ┌─► Lease (conditional writes)
//! peers ─request┼─► actor: Holder, promises ┼─► peers (promises)
//! Lease ─replies┘                          └─► server: super_read_only, offline_mode, guard's lock, SIGKILL
//! ```

mod activity;
mod actor;
mod config;
mod keyring;
mod lifecycle;
mod promises;
mod purger;
mod report;
mod rewind;
mod roles;
mod saved_tails;
mod shutdown;
mod shutdown_library;
mod shutdown_watch;
mod slow_log;
mod volume;

use std::process::ExitCode;

use bloodraven_service::{BoxError, Context};

use crate::config::SidecarConfig;

fn main() -> ExitCode {
    match std::env::args_os().nth(1).as_ref().and_then(|word| word.to_str()) {
        Some("keyring") => return keyring::run(std::env::args_os().skip(1)),
        Some("install-shutdown-library") => return shutdown_library::run(std::env::args_os().skip(1)),
        Some("slow-log") => slow_log::run(std::env::args_os().skip(1)),
        Some(_) | None => {}
    }
    bloodraven_service::Service::new(
        "sidecar",
        env!("CARGO_PKG_VERSION"),
        "Holds the write lease for the local MySQL server and fences the server if the lease cannot be kept.",
    )
    .describe(|| {
        report::describe_metrics();
        activity::describe_metrics();
    })
    .run(start)
}

/// Starts the probes and the request listener, then returns. The process runs until a signal or a failure.
async fn start(context: Context<SidecarConfig>) -> Result<(), BoxError> {
    actor::start(&context).await
}
