//! `explain`: why a planned failover waits, is deferred, was refused or is held, and the next step.

use bloodraven_types::words::EventReason;

use crate::api::Server;
use crate::args::Explain;
use crate::clock;
use crate::exit;
use crate::render;

/// Prints the explanation of what is going on now.
pub(crate) async fn run(server: &Server, options: &Explain) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    // A refusal without a block is in an Event only.
    let rejected = [EventReason::PlannedFailoverRejected.as_str()];
    let event = server.newest_event(&group, &rejected).await?;
    let now = clock::now();
    let event = event.map(|event| match event.time {
        Some(time) => format!("{} ({})", event.message, render::words::ago(time, now)),
        None => event.message,
    });
    print!("{}", render::explain(&group, event.as_deref(), now));
    Ok(exit::SUCCESS)
}
