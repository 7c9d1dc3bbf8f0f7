//! Settles a write with an unknown outcome, by proving either that it committed or that it never will (PF-DUR-02).

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::run::step::Write;
use bloodraven_ports::{Clock, GroupStore, StoreError};
use bloodraven_types::group::HELD_CONDITION;
use bloodraven_types::{Group, GroupStatus, PlannedFailover, Revision, RunId, Timestamp, annotation};

/// How long settling is attempted. After that the outcome stays unknown, and the message is redelivered later.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The outcome of an ambiguous write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write committed; this object contains it.
    Committed(Box<Group>),
    /// The write did not commit and never will; this object does not contain it.
    NotCommitted(Box<Group>),
    /// The outcome is still unknown.
    Unknown,
}

/// Re-reads until the write is seen, or moves the object's version so that the write can never commit.
///
/// `before` is the version that the write was conditional on.
pub async fn resolve_ambiguous_write<S: GroupStore, C: Clock>(
    store: &S,
    clock: &C,
    before: &Group,
    write: &Write,
) -> WriteOutcome {
    let end = clock.monotonic() + SETTLE_TIMEOUT;
    while clock.monotonic() < end {
        match store.get(&before.key).await {
            Ok(found) if found.uid != before.uid => return WriteOutcome::NotCommitted(Box::new(found)),
            Ok(found) if has_write(&found, write) => return WriteOutcome::Committed(Box::new(found)),
            Ok(found) if found.resource_version != before.resource_version => {
                // Another writer has replaced the version that our write was conditional on, so ours can no longer
                // commit.
                return WriteOutcome::NotCommitted(Box::new(found));
            }
            Ok(found) => match store.write_annotations(&found, &fence_token(&found, clock.now())).await {
                Ok(fenced) if fenced.resource_version != found.resource_version => {
                    return WriteOutcome::NotCommitted(Box::new(fenced));
                }
                Ok(_) => {}
                Err(StoreError::Conflict { .. }) => continue,
                Err(error) => tracing::debug!(group = %before.key, %error, "cannot write the status fence annotation"),
            },
            Err(StoreError::NotFound { .. }) => return WriteOutcome::Unknown,
            Err(error) => tracing::debug!(group = %before.key, %error, "cannot read the group"),
        }
        clock.sleep(RETRY_INTERVAL).await;
    }
    WriteOutcome::Unknown
}

/// Whether the object contains the write. A status write is recognised by the run's id and revision, and by the hold
/// and the claim, which can change without a new revision. No other writer sets these.
fn has_write(found: &Group, write: &Write) -> bool {
    match write {
        Write::Status(status) => {
            let run = |run: &PlannedFailover| (run.run_id, run.revision);
            let condition = status.conditions.iter().find(|one| one.kind == HELD_CONDITION);
            status.planned_failover.as_ref().map(run) == found.run().map(run)
                && status.planned_failover_hold == found.status.planned_failover_hold
                && condition == found.condition(HELD_CONDITION)
                && status.claim == found.status.claim
                && emergency_revision(status) == emergency_revision(&found.status)
        }
        Write::Annotations(changes) => changes
            .iter()
            .all(|(key, value)| found.annotation(key) == value.as_deref()),
    }
}

/// Identifies a version of the emergency failover record. A write changes either this or the planned run's revision.
fn emergency_revision(status: &GroupStatus) -> Option<(RunId, Revision)> {
    let run = status.emergency.as_ref()?;
    Some((run.run_id, run.revision))
}

/// The token always moves past the stored one, by one nanosecond when the clock has not moved.
fn fence_token(group: &Group, now: Timestamp) -> BTreeMap<String, Option<String>> {
    let stored = group
        .annotation(annotation::STATUS_FENCE)
        .and_then(|value| value.parse::<i128>().ok())
        .unwrap_or(0);
    let token = now.inner().as_nanosecond().max(stored.saturating_add(1));
    [(annotation::STATUS_FENCE.to_owned(), Some(token.to_string()))]
        .into_iter()
        .collect()
}
