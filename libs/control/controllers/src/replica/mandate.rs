//! Confirms a pass's mandate, and writes the status under it.

use bloodraven_ports::{Authority, DatabaseError, GroupStore, Ports, StoreError};
use bloodraven_reconcile::replica::{Desired, RecordChange};
use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;

use crate::common::step_context::StepContext;

/// How many times a status write is attempted when it conflicts with another writer.
const MAX_WRITE_ATTEMPTS: usize = 4;

/// Why a pass failed. The next pass starts over.
#[derive(Debug, thiserror::Error)]
pub enum PassError {
    /// Another controller or run holds the claim, or the primary has changed.
    #[error("another controller or run currently holds the claim")]
    Busy,
    /// A server operation failed.
    #[error(transparent)]
    Server(#[from] DatabaseError),
    /// The group could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

pub(super) fn authority<'a, P: Ports>(
    ctx: &'a StepContext<P>,
    desired: &'a Desired<'a>,
) -> impl Authority<Error = PassError> + 'a {
    ctx.authority(&desired.group.key, |group| {
        desired.is_allowed_by(group).then_some(()).ok_or(PassError::Busy)
    })
}

/// Changes the status with a write that is conditional on a version in which the mandate holds.
pub(crate) async fn record<P: Ports>(
    ctx: &StepContext<P>,
    desired: &Desired<'_>,
    change: &RecordChange,
) -> Result<(), PassError> {
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let group = authority(ctx, desired).confirm().await?;
        let next = change.apply(&group).ok_or(PassError::Busy)?;
        if next == group {
            return Ok(());
        }
        match ctx.store.write_status(&group, &next.status).await {
            Err(StoreError::Conflict { .. }) => {}
            written => return Ok(written.map(drop)?),
        }
    }
    Err(PassError::Busy)
}

/// Removes the waiver of the floor.
pub(super) async fn end_waiver<P: Ports>(ctx: &StepContext<P>, desired: &Desired<'_>) -> Result<(), PassError> {
    let group = authority(ctx, desired).confirm().await?;
    let changes = [(WAIVE_MIN_WAIT_COUNT.to_owned(), None)].into();
    ctx.store.write_annotations(&group, &changes).await?;
    tracing::info!(group = %group.key, "ended the waiver of the floor, because enough replicas acknowledge commits");
    Ok(())
}
