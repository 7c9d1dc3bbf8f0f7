//! `bloodraven-status-writer`: keeps the record of every run.

mod group;
mod inputs;
mod report;

use std::process::ExitCode;

use bloodraven_service::{BoxError, Context, Service};
use bloodraven_worker::{BusOnlyConfig, Clients, lead};

fn main() -> ExitCode {
    Service::new(
        "status-writer",
        env!("CARGO_PKG_VERSION"),
        "Keeps the record of every run: commits, then speaks.",
    )
    .describe(report::describe)
    .buckets(report::DURATION, report::DURATION_BUCKETS)
    .buckets(report::EMERGENCY_DURATION, report::DURATION_BUCKETS)
    .buckets(report::LAG_WAIT, report::LAG_WAIT_BUCKETS)
    .buckets(report::OUTAGE, report::OUTAGE_BUCKETS)
    .buckets(report::FENCE, report::OUTAGE_BUCKETS)
    .run(|context| lead(context, start))
}

/// This replica leads: begins to hear facts and to watch groups, and returns.
async fn start(context: Context<BusOnlyConfig>, clients: Clients) -> Result<(), BoxError> {
    inputs::spawn(&context, &clients).await
}
