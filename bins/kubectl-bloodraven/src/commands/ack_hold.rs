//! `ack-planned-failover-hold`: confirms that the sites have been repaired manually.

use bloodraven_types::annotation::ACKNOWLEDGE_HOLD;
use clap::Args;

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::queries::held_run;
use crate::cluster::update::Attempt;
use crate::output::exit;
use crate::values::parse_group;

/// `ack-planned-failover-hold`.
#[derive(Debug, Args)]
pub(crate) struct AckHold {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
}

/// Acknowledges the current automation hold.
pub(crate) async fn run(server: &ApiServer, options: &AckHold) -> anyhow::Result<u8> {
    server
        .update_group(&options.group, async |group| {
            let Some(run_id) = held_run(&group) else {
                eprintln!("{} has no automation hold", group.key);
                return Ok(Attempt::Done(exit::NOT_STARTED));
            };
            if server
                .annotate(&group, ACKNOWLEDGE_HOLD, Some(&run_id.to_string()))
                .await?
                == WriteOutcome::Done
            {
                println!("acknowledged the automation hold of run {run_id} on {}", group.key);
                return Ok(Attempt::Done(exit::SUCCESS));
            }
            Ok(Attempt::Conflict)
        })
        .await
}
