//! `bloodraven-promoter`: makes the target of a run writable after the pre-write gate, or restores it as a replica.

use std::process::ExitCode;

use bloodraven_controllers::promoter::Promoter;
use bloodraven_runtime::{Clients, DatabaseConfig, run_as_leader, serve};
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context};

fn main() -> ExitCode {
    bloodraven_service::run(
        "promoter",
        env!("CARGO_PKG_VERSION"),
        "Promotes the failover target after the pre-write checks, or restores it as a replica on rollback.",
        |context| run_as_leader(context, start),
    )
}

/// Starts serving commands when this replica becomes the leader.
async fn start(context: Context<DatabaseConfig>, clients: Clients) -> Result<(), BoxError> {
    let ctx = clients.step_context(context.binary, &context.config.common().mysql);
    serve(&context, &clients, Promoter::new(ctx)).await
}
