//! `explain`: shows why a planned failover is waiting, deferred, refused or held, and the next step.

use bloodraven_types::enums::EventReason;

use crate::api::Server;
use crate::args::Explain;
use crate::clock;
use crate::exit;
use crate::render;

/// Prints the explanation of the group's current state.
pub(crate) async fn run(server: &Server, options: &Explain) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    // A refusal that creates no run is recorded only in an Event.
    let rejected = [EventReason::PlannedFailoverRejected.as_str()];
    let event = server.newest_event(&group, &rejected).await?;
    let now = clock::now();
    let event = event.map(|event| match event.time {
        Some(time) => format!("{} ({})", event.message, render::formatting::ago(time, now)),
        None => event.message,
    });
    print!("{}", render::explain(&group, event.as_deref(), now));
    Ok(exit::SUCCESS)
}
