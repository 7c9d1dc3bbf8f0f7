//! `bloodraven-fencer`: fences, drains and unfences the source of a run.

use std::process::ExitCode;

use bloodraven_controllers::fencer::Fencer;
use bloodraven_runtime::{Clients, DatabaseConfig, run_as_leader, serve};
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context};

fn main() -> ExitCode {
    bloodraven_service::run(
        "fencer",
        env!("CARGO_PKG_VERSION"),
        "Fences, drains and unfences the source of a planned failover.",
        |context| run_as_leader(context, start),
    )
}

/// Starts serving commands when this replica becomes the leader.
async fn start(context: Context<DatabaseConfig>, clients: Clients) -> Result<(), BoxError> {
    let ctx = clients.step_context(context.binary, &context.config.common().mysql);
    serve(&context, &clients, Fencer(ctx)).await
}
