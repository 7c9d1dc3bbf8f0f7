//! For how long no site took writes because of a run, as its record tells: what dashboards show of it (X-OBS-01).

use std::time::Duration;

use bloodraven_types::record::PlannedFailover;
use bloodraven_types::words::EmergencyOutcome;
use bloodraven_types::{EmergencyFailover, Outcome};

/// The times of a planned failover that its users feel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutageTimes {
    /// From the fence's intent to its proof: whatever held it up is in here. Writes go on meanwhile.
    pub fence: Option<Duration>,
    /// From the fence until a site took writes again, where the run knows that one does.
    pub outage: Option<Duration>,
}

/// The times of a run that has ended.
pub fn of_planned(run: &PlannedFailover) -> OutageTimes {
    let (Some(fence), Some(result)) = (&run.fence, &run.result) else {
        return OutageTimes::default();
    };
    let Some(fenced) = fence.apply_time else {
        return OutageTimes::default();
    };
    let again = match result.outcome {
        Outcome::Succeeded => run.promotion.as_ref().and_then(|promotion| promotion.confirmation_time),
        // The source was read back writable right before the end.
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

/// From the report of the loss until the promoted site took writes: the part of the outage that the record can tell.
pub fn of_emergency(run: &EmergencyFailover) -> Option<Duration> {
    let promoted = run.result.as_ref()?.outcome == EmergencyOutcome::Promoted;
    let confirmed = run.promotion.as_ref()?.confirmation_time.filter(|_| promoted)?;
    Some(confirmed.since(run.start_time))
}
