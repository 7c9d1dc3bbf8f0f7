//! Takes and checks the group's claim. It never expires, because no controller could repair a half-restored group.

use std::time::Duration;

use anyhow::Result;
use bloodraven_failover::ownership::claimant::ClaimRefusal;
use bloodraven_failover::ownership::hold::{self, HoldWatch};
use bloodraven_ports::{Clock as _, GroupStore as _};
use bloodraven_types::hold::StandingHold;
use bloodraven_types::latest::Group;
use tokio::time::sleep;

use super::record;
use crate::task::Task;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Waits for the claim's holder and for deployments. The restore can be cancelled meanwhile.
pub(super) async fn take(task: &Task) -> Result<()> {
    task.progress.begin("Claiming", "taking the group's claim");
    loop {
        let holds = active_holds(task).await?;
        let taken = task.update(|group, status, _| {
            let mut group = group.clone();
            group.holds.clone_from(&holds);
            status.claim = record::take_claim(&group, task.clients.clock.now())?;
            Ok(())
        });
        match taken.await {
            // If a hold and the claim are taken at the same time, at least one sees the other.
            Ok(_) if active_holds(task).await?.is_empty() => return Ok(()),
            Ok(_) => release_if_unchanged(task).await?,
            Err(error) => task
                .progress
                .report(format!("waiting: {}", error.downcast::<ClaimRefusal>()?)),
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn active_holds(task: &Task) -> Result<Vec<StandingHold>> {
    let (group, now) = (task.clients.group().await?, task.clients.clock.now());
    let holds = task.clients.store.deployment_holds(&group).await?;
    let active = holds.iter().filter(|hold| !hold::is_revoked(hold, &group));
    Ok(active
        .map(|hold| HoldWatch::default().with_expiry(hold, Duration::ZERO, now))
        .collect())
}

/// Reads the group, and fails unless this attempt may change its servers.
pub(super) async fn read(task: &Task) -> Result<Group> {
    let group = task.clients.group().await?;
    task.current(&group)?;
    record::require_claim(&group)?;
    Ok(group)
}

/// Gives the group back if no data has been discarded. The topology manager then re-asserts a fenced primary.
pub(crate) async fn release_if_unchanged(task: &Task) -> Result<()> {
    task.update(|group, status, _| record::release_unused_claim(group, status))
        .await
        .map(drop)
}
