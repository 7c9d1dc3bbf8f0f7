//! The write outage of a run: recorded in its status, and computed from its record for dashboards (X-OBS-01).

use std::time::Duration;

use bloodraven_group::run::step::{Step, Verdict, Write};
use bloodraven_types::enums::EmergencyOutcome;
use bloodraven_types::record::{PlannedFailover, RecordedOutage};
use bloodraven_types::{EmergencyFailover, Group, Outcome, Phase, Timestamp};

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

/// Begins or ends a planned failover's outage in the status write that takes the claim or finds a primary again. `now`
/// must not be truncated to seconds.
pub fn record_planned(group: &Group, mut verdict: Verdict, now: Timestamp) -> Verdict {
    if let Verdict::Write(Step {
        write: Write::Status(status),
        ..
    }) = &mut verdict
        && let (Some(before), Some(run)) = (group.run(), &mut status.planned_failover)
    {
        let is_rolled_back = run
            .result
            .as_ref()
            .is_some_and(|result| result.outcome == Outcome::RolledBack);
        if (before.phase, run.phase) == (Phase::Admitting, Phase::Fencing) {
            run.write_outage = Some(RecordedOutage::begin(now));
        } else if let Some(outage) = &mut run.write_outage
            && matches!(
                (before.phase, run.phase, is_rolled_back),
                (Phase::Promoting, Phase::Publishing, _) | (Phase::RollingBack, _, true)
            )
        {
            outage.end(now);
        }
    }
    verdict
}

/// Begins or ends an emergency failover's outage in its first and its last status write. `now` must not be truncated
/// to seconds.
pub fn record_emergency(group: &Group, mut verdict: Verdict, now: Timestamp) -> Verdict {
    if let Verdict::Write(Step {
        write: Write::Status(status),
        ..
    }) = &mut verdict
        && let Some(run) = &mut status.emergency
    {
        let before = group.status.emergency.as_ref();
        if before.is_none_or(|before| before.run_id != run.run_id) {
            run.write_outage = Some(RecordedOutage::begin(now));
        } else if let (Some(outage), Some(result)) = (&mut run.write_outage, &run.result)
            && result.outcome == EmergencyOutcome::Promoted
        {
            outage.end(now);
        }
    }
    verdict
}
