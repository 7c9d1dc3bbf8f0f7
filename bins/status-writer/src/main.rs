//! `bloodraven-status-writer`: maintains the record of every run.

mod group;
mod inputs;
mod report;

use std::process::ExitCode;

use bloodraven_runtime::{BusOnlyConfig, Clients, run_as_leader};
use bloodraven_service::{BoxError, Context, Service};

fn main() -> ExitCode {
    Service::new(
        "status-writer",
        env!("CARGO_PKG_VERSION"),
        "Records every failover in the group's status, then issues the commands for its next step.",
    )
    .describe(report::describe_metrics)
    .buckets(report::RUN_DURATION, report::DURATION_BUCKETS)
    .buckets(report::EMERGENCY_DURATION, report::DURATION_BUCKETS)
    .buckets(report::LAG_WAIT, report::LAG_WAIT_BUCKETS)
    .buckets(report::WRITE_OUTAGE, report::OUTAGE_BUCKETS)
    .buckets(report::FENCE_WAIT, report::OUTAGE_BUCKETS)
    .run(|context| run_as_leader(context, start))
}

/// Starts receiving facts and watching groups when this replica becomes the leader.
async fn start(context: Context<BusOnlyConfig>, clients: Clients) -> Result<(), BoxError> {
    inputs::spawn(&context, &clients).await
}
