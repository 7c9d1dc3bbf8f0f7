//! Takes and checks the group's claim. It never expires, because no controller could repair a half-restored group.

use std::time::Duration;

use bloodraven_group::ownership::hold::{self, HoldWatch};
use bloodraven_ports::{Authority, Clock as _, GroupStore as _};
use bloodraven_reconcile::restore::record::{self, Refusal};
use bloodraven_types::Group;
use bloodraven_types::hold::StandingHold;

use super::attempt::Attempt;
use super::error::{RestoreError, Result};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The authority of the attempt that holds the claim.
pub(super) struct RestoreClaim<'a, A>(pub(super) &'a A);

impl<A: Attempt> Authority for RestoreClaim<'_, A> {
    type Error = RestoreError;

    async fn confirm(&self) -> Result<Group> {
        read(self.0).await
    }
}

/// Waits for the claim's holder and for deployments. The restore can be cancelled meanwhile.
pub(super) async fn take(attempt: &impl Attempt) -> Result<()> {
    attempt.begin_step("Claiming", "taking the group's claim");
    loop {
        let holds = active_holds(attempt).await?;
        let taken = attempt.update_status(|group, status| {
            let mut group = group.clone();
            group.holds.clone_from(&holds);
            status.claim = record::take_claim(&group, attempt.clock().now())?;
            Ok(())
        });
        match taken.await {
            // If a hold and the claim are taken at the same time, at least one sees the other.
            Ok(_) if active_holds(attempt).await?.is_empty() => return Ok(()),
            Ok(_) => release_if_unchanged(attempt).await?,
            Err(RestoreError::Refused(Refusal::Claim(refusal))) => attempt.report(format!("waiting: {refusal}")),
            Err(error) => return Err(error),
        }
        attempt.clock().sleep(RETRY_DELAY).await;
    }
}

async fn active_holds(attempt: &impl Attempt) -> Result<Vec<StandingHold>> {
    let (group, now) = (attempt.read_group().await?, attempt.clock().now());
    let holds = attempt.store().deployment_holds(&group).await?;
    let active = holds.iter().filter(|hold| !hold::is_revoked(hold, &group));
    Ok(active
        .map(|hold| HoldWatch::default().with_expiry(hold, Duration::ZERO, now))
        .collect())
}

/// Reads the group, and fails unless this attempt may change its servers.
pub async fn read(attempt: &impl Attempt) -> Result<Group> {
    let group = attempt.read_group().await?;
    attempt.check_current(&group)?;
    record::require_claim(&group)?;
    Ok(group)
}

/// Gives the group back if no data has been discarded. The topology manager then re-asserts a fenced primary.
pub async fn release_if_unchanged(attempt: &impl Attempt) -> Result<()> {
    attempt.update_status(record::release_unused_claim).await.map(drop)
}
