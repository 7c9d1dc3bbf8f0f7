//! `ack-planned-failover-hold`: confirms that the sites have been repaired manually.

use bloodraven_failover::ownership::automation_hold;
use bloodraven_types::annotation::ACKNOWLEDGE_HOLD;
use bloodraven_types::{Group, RunId};

use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::AckHold;
use crate::exit;

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
const MAX_ATTEMPTS: u32 = 10;

/// Acknowledges the current automation hold.
pub(crate) async fn run(server: &Server, options: &AckHold) -> anyhow::Result<u8> {
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&options.group).await?;
        let Some(run_id) = held_run(&group) else {
            eprintln!("{} has no automation hold", group.key);
            return Ok(exit::NOT_STARTED);
        };
        if server
            .annotate(&group, ACKNOWLEDGE_HOLD, Some(&run_id.to_string()))
            .await?
            == WriteOutcome::Done
        {
            println!("acknowledged the automation hold of run {run_id} on {}", group.key);
            return Ok(exit::SUCCESS);
        }
    }
    eprintln!("not acknowledged: {CONFLICT_MESSAGE}");
    Ok(exit::UNAVAILABLE)
}

/// The run that caused the automation hold, from the status or the terminal marker. `None` if there is no hold, or only
/// the condition records it.
pub(crate) fn held_run(group: &Group) -> Option<RunId> {
    automation_hold::active_hold(group)?.run_id
}
