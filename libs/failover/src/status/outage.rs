//! Computes the write outage of a run from its record, for dashboards (X-OBS-01).

use std::time::Duration;

use bloodraven_types::enums::EmergencyOutcome;
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::{EmergencyFailover, Outcome};

/// The durations of a planned failover that affect applications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutageTimes {
    /// From the fence intent until the fence was verified, including any wait for blockers. Writes continue meanwhile.
    pub fence: Option<Duration>,
    /// From the fence until a site accepted writes again, if the run knows that one does.
    pub outage: Option<Duration>,
}

/// Returns the durations of a completed run.
pub fn of_planned(run: &PlannedFailover) -> OutageTimes {
    let (Some(fence), Some(result)) = (&run.fence, &run.result) else {
        return OutageTimes::default();
    };
    let Some(fenced) = fence.apply_time else {
        return OutageTimes::default();
    };
    let again = match result.outcome {
        Outcome::Succeeded => run.promotion.as_ref().and_then(|promotion| promotion.confirmation_time),
        // The source was verified writable just before the run ended.
        Outcome::RolledBack => Some(result.completion_time),
        Outcome::NotStarted
        | Outcome::SourceLeftFenced
        | Outcome::PromotedUnconfirmed
        | Outcome::ManualRecoveryRequired => None,
    };
    OutageTimes {
        fence: Some(fenced.since(fence.intent_time)),
        outage: again.map(|again| again.since(fenced)),
    }
}

/// Returns the time from the loss report until the promoted site accepted writes. The record does not cover the earlier
/// part of the outage.
pub fn of_emergency(run: &EmergencyFailover) -> Option<Duration> {
    let promoted = run.result.as_ref()?.outcome == EmergencyOutcome::Promoted;
    let confirmed = run.promotion.as_ref()?.confirmation_time.filter(|_| promoted)?;
    Some(confirmed.since(run.start_time))
}
