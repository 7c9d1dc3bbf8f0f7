//! `bloodraven-lag-watcher`: waits until the target of a run has applied exactly the fenced set.

use std::process::ExitCode;

use bloodraven_controllers::lag_watcher::LagWatcher;
use bloodraven_runtime::{Clients, DatabaseConfig, run_as_leader, serve};
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context};

fn main() -> ExitCode {
    bloodraven_service::run(
        "lag-watcher",
        env!("CARGO_PKG_VERSION"),
        "Waits until the failover target has applied exactly the fenced GTID set.",
        |context| run_as_leader(context, start),
    )
}

/// Starts serving commands when this replica becomes the leader.
async fn start(context: Context<DatabaseConfig>, clients: Clients) -> Result<(), BoxError> {
    let ctx = clients.step_context(context.binary, &context.config.common().mysql);
    let bus = clients.bus.clone();
    serve(&context, &clients, LagWatcher { ctx, bus }).await
}
