//! `bloodraven-promoter`: opens the target of a run behind the pre-write gate, or brings it back.

use std::process::ExitCode;

use bloodraven_controllers::promoter::Promoter;
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context};
use bloodraven_worker::{Clients, DatabaseConfig, lead, serve};

fn main() -> ExitCode {
    bloodraven_service::run(
        "promoter",
        env!("CARGO_PKG_VERSION"),
        "Opens the target of a run behind the pre-write gate, or brings it back.",
        |context| lead(context, start),
    )
}

/// This replica leads: begins to serve commands and returns.
async fn start(context: Context<DatabaseConfig>, clients: Clients) -> Result<(), BoxError> {
    let ctx = clients.step_context(context.binary, &context.config.common().mysql);
    serve(&context, &clients, Promoter::new(ctx)).await
}
