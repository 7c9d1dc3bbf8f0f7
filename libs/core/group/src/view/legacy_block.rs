//! What a `plannedFailover` block of an older operator says about its run.

use bloodraven_types::{Group, Outcome};

/// Whether a legacy block describes a run that may still be in progress. A completed block, from any version, does not
/// prevent a new run and is replaced by it.
pub fn is_live(group: &Group) -> bool {
    outcome(group).is_some()
}

/// Derives the outcome from the legacy block's phase. Returns `None` if the block has a terminal phase or a result.
///
/// An unknown phase is treated as the worst case: the target may be writable.
pub fn outcome(group: &Group) -> Option<Outcome> {
    let block = group.status.legacy_run.as_ref()?;
    if block.get("result").is_some_and(|result| !result.is_null()) {
        return None;
    }
    match block.get("phase").and_then(|phase| phase.as_str()).unwrap_or_default() {
        "Succeeded" | "Failed" => None,
        "Pending" | "Validating" | "Deferred" | "Admitting" => Some(Outcome::NotStarted),
        "Fencing" | "Draining" | "WaitingForLag" | "WaitingForDragonflySync" | "PromotingDragonfly" | "RollingBack" => {
            Some(Outcome::SourceLeftFenced)
        }
        _ => Some(Outcome::PromotedUnconfirmed),
    }
}
