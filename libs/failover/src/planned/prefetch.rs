//! Looks that are made before the record reaches their phase, so that the time in which no site takes writes is short.
//!
//! Once the fence is proven, a program that only looks need not wait for the phase that asks for it: the lag watcher looks at the target's
//! catching up, and the Dragonfly promoter at the caches' offsets, while the fencer still drains the source. The status writer keeps what
//! such a look finds, and takes it in as soon as the record gets there. It is never written before, and lost with the process: the phase
//! itself asks again.

use std::time::Duration;

use bloodraven_types::command::{AwaitCatchUp, Command, SyncCache};
use bloodraven_types::{Phase, PlannedFailover, Timestamp};

use crate::deadlines;
use crate::step::{CacheFact, CatchUpFact, Input};

/// How old a look may be when the record gets there. A site may fall behind or go away later, and the phase then waits for it.
pub const LOOK_HOLDS_FOR: Duration = Duration::from_secs(1);

/// What can be looked at already, beside the commands of the run's phase.
pub(super) fn commands(run: &PlannedFailover) -> Vec<Command> {
    // The target's catching up has a phase of its own right after the drain, which asks for it by itself. While the source is still being
    // fenced there is no drain yet, and nothing to look at.
    let catch_up = run.phase == Phase::Draining;
    let cache = run.settings.dragonfly.is_some() && run.admission.cache_skip_reason.is_none();
    let (Some(source), Some(fence), Some(drain)) = (&run.source_site, &run.fence, &run.drain) else {
        return Vec::new();
    };
    let deadline = deadline(run, drain.start_time);
    let target = &run.target_site;
    let catch_up = catch_up.then(|| {
        Command::AwaitCatchUp(AwaitCatchUp {
            source: source.clone(),
            source_server_uuid: fence.source_server_uuid,
            target: target.clone(),
            gtid_set: fence.gtid_set.clone().unwrap_or_default(),
            deadline,
        })
    });
    let cache = cache.then(|| {
        Command::SyncCache(SyncCache {
            source: source.clone(),
            target: target.clone(),
            source_offset: None,
            deadline,
        })
    });
    catch_up.into_iter().chain(cache).collect()
}

/// No earlier than the deadline of the phase itself: its wait begins when the drain is over at the latest, and a look that ran out of
/// time before it would end a wait that has hardly begun.
fn deadline(run: &PlannedFailover, drain_start: Timestamp) -> Timestamp {
    let drain = run.settings.drain_timeout.get() + deadlines::LOSS_WINDOW + deadlines::RECORD_WRITER_GRACE;
    drain_start.after(drain + run.settings.max_lag_wait.get())
}

/// Whether `input` is what a later phase of the run waits for. Only what lets the run go on is worth keeping: whatever stands in its
/// way is found again by the phase, which knows how long to wait for it.
pub fn is_prefetched(run: &PlannedFailover, input: &Input) -> bool {
    matches!(
        (input, run.phase),
        (Input::CatchUp(CatchUpFact::CaughtUp(_)), Phase::Draining)
            | (
                Input::Cache(CacheFact::Synced(_)),
                Phase::Draining | Phase::WaitingForLag
            )
    )
}

/// Whether the run has got to where `input`, found ahead of it, belongs.
pub const fn is_due(run: &PlannedFailover, input: &Input) -> bool {
    matches!(
        (input, run.phase),
        (Input::CatchUp(_), Phase::WaitingForLag) | (Input::Cache(_), Phase::WaitingForDragonflySync)
    )
}
