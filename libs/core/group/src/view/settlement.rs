//! Determines whether the status is reliable. During a failover it shows the sites in transitional states.

use bloodraven_types::{Group, PlannedFailover, Timestamp};

use crate::{deadlines, history};

/// Whether the status can be used for validation (PF-ADM-10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The status is reliable.
    Settled,
    /// A failover is in progress.
    Unsettled {
        /// The evidence for the failover.
        detail: String,
    },
}

/// Determines whether the group has a settled primary. `run` is the waiting run, or `None` for a new request.
///
/// Until a run is validated, the rule for new requests (a recent failover) applies in addition to the rule for runs (a
/// failover newer than the run). Otherwise the failover that made the request wait would be ignored on the next pass.
pub fn evaluate_settlement(group: &Group, run: Option<&PlannedFailover>, now: Timestamp) -> Settlement {
    let Some(active) = &group.status.active_site else {
        return Settlement::Unsettled {
            detail: "no site is the unique writable primary".to_owned(),
        };
    };
    let Ok(Some(last)) = history::failover_record(group) else {
        return Settlement::Settled;
    };
    let is_newer = run.is_some_and(|run| last.time > run.start_time);
    let is_judged = run.is_some_and(|run| run.admission.validation_time.is_some());
    let is_recent = !is_judged && now.since(last.time) < deadlines::FAILOVER_SETTLING_PERIOD;
    if (is_newer || is_recent) && last.target != *active {
        let detail = format!(
            "a failover to \"{}\" is recorded while \"{active}\" is active",
            last.target
        );
        return Settlement::Unsettled { detail };
    }
    Settlement::Settled
}
