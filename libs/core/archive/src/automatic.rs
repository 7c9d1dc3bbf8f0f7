//! Decides when the archiver takes a base backup that nobody has requested.

use std::time::Duration;

use bloodraven_types::backup::{Operation, OperationKind, OperationPhase};
use bloodraven_types::{Group, Timestamp};

use crate::format::Manifest;
use crate::outline::Outline;
use crate::requests::{CANCELLED, running_operation};

/// A clone loads its donor, so a failed backup is not repeated at once.
const RETRY_DELAY: Duration = Duration::from_secs(900);
/// With a delay that doubles, these span eight hours. A cause that lasts longer needs an administrator.
const MAX_REPEATS: u32 = 5;
const REPEAT_PREFIX: &str = "repeat-";

/// The backup to begin now, because the latest state is not restorable or because the last one has failed.
pub fn due_backup(group: &Group, outline: &Outline, backups: &[Manifest], now: Timestamp) -> Option<Operation> {
    let timeline = &outline.head().section.timeline;
    let is_busy = [OperationKind::Backup, OperationKind::Restore]
        .iter()
        .any(|kind| running_operation(group, *kind).is_some());
    if is_busy || timeline.owner != group.into() || group.status.active_site.is_none() {
        return None;
    }
    // A new backup makes the latest state independent of whatever the verification could not use.
    let is_unverifiable = last_failure(group, OperationKind::Verification)
        .is_some_and(|(_, time)| backups.iter().all(|backup| backup.time < time.inner()));
    let failure = last_failure(group, OperationKind::Backup).filter(|(_, time)| time.inner() >= timeline.start_time);
    let (prefix, delay) = if is_unverifiable || outline.needs_backup(backups) {
        ("automatic".to_owned(), RETRY_DELAY)
    } else {
        let (failed, _) = failure.filter(|(failed, _)| failed.message != CANCELLED)?;
        let repeats = Some(repeat_number(failed).unwrap_or(0)).filter(|repeats| *repeats < MAX_REPEATS)?;
        (format!("{REPEAT_PREFIX}{}", repeats + 1), RETRY_DELAY * (1 << repeats))
    };
    failure.is_none_or(|(_, time)| now.since(time) > delay).then(|| {
        Operation::new(
            OperationKind::Backup,
            format!("{prefix}-{}", now.to_compact_string()),
            now,
        )
    })
}

fn last_failure(group: &Group, kind: OperationKind) -> Option<(&Operation, Timestamp)> {
    let failed = group
        .latest_operation(kind)
        .filter(|last| last.phase == OperationPhase::Failed)?;
    Some((failed, failed.completion_time?))
}

/// The number is part of the ID, so that it survives a restart of the archiver.
fn repeat_number(backup: &Operation) -> Option<u32> {
    backup.id.strip_prefix(REPEAT_PREFIX)?.split_once('-')?.0.parse().ok()
}
