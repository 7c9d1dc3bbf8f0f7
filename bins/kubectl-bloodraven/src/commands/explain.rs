//! `explain`: shows why a planned failover is waiting, deferred, refused or held, and the next step.

use bloodraven_types::Group;
use bloodraven_types::enums::EventReason;
use clap::Args;

use crate::clock;
use crate::cluster::api::ApiServer;
use crate::cluster::liveness::Leases;
use crate::output::{exit, render};
use crate::values::parse_group;

/// `explain`.
#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
}

/// Prints the explanation of the group's current state.
pub(crate) async fn run(server: &ApiServer, options: &Explain) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    let event = last_refusal(server, &group).await?;
    let liveness = Leases::read(server).await.liveness(&group);
    print!("{}", render::explain(&group, &liveness, event.as_deref(), clock::now()));
    Ok(exit::SUCCESS)
}

/// The newest refusal with its age. A refusal that creates no run is recorded only in an Event.
pub(crate) async fn last_refusal(server: &ApiServer, group: &Group) -> anyhow::Result<Option<String>> {
    let rejected = [EventReason::PlannedFailoverRejected.as_str()];
    let event = server.newest_event(group, &rejected).await?;
    Ok(event.map(|event| match event.time {
        Some(time) => format!("{} ({})", event.message, render::formatting::ago(time, clock::now())),
        None => event.message,
    }))
}
