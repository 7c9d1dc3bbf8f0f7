//! Runs read-only checks ahead of their phase, to shorten the write outage.
//!
//! Once the fence is verified, read-only checks can overlap with the drain: the lag watcher checks whether the target
//! has caught up, and the Dragonfly promoter compares the cache offsets. The status writer keeps the results in memory
//! and applies each as soon as the run reaches its phase. Results are never written earlier. If a restart loses them,
//! the phase repeats the check.

use std::time::Duration;

use bloodraven_group::deadlines;
use bloodraven_group::run::step::{CacheFact, CatchUpFact, FenceFact, Input};
use bloodraven_types::command::{AwaitCatchUp, Command, SyncCache};
use bloodraven_types::{Phase, PlannedFailover, Timestamp};

/// The maximum age of a prefetched result when its phase begins. An older result is discarded, because the site may
/// have fallen behind or failed since, and the phase must then wait for it.
pub const PREFETCH_MAX_AGE: Duration = Duration::from_secs(1);

/// Returns the checks that can run early, in addition to the commands of the current phase.
pub(super) fn commands(run: &PlannedFailover) -> Vec<Command> {
    // `WaitingForLag` follows the drain and issues its own catch-up command. During `Fencing` there is no drain yet and
    // nothing to check.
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

/// Returns a deadline no earlier than that of the phase itself, which starts at the latest when the drain times out.
/// With an earlier deadline, a prefetch timeout could end a wait that has barely started.
fn deadline(run: &PlannedFailover, drain_start: Timestamp) -> Timestamp {
    let drain = run.settings.drain_timeout.get() + deadlines::LOSS_WINDOW + deadlines::STATUS_WRITER_GRACE_PERIOD;
    drain_start.after(drain + run.settings.max_lag_wait.get())
}

/// Whether `input` is a result that a later phase waits for. Only successes are kept. The phase detects any problem
/// again, and knows how long to wait for it.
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

/// The result of the catch-up, if `input` is a fence whose probe of the target has already produced it. That saves a
/// round trip to the target.
pub fn result_within(input: &Input) -> Option<Input> {
    let Input::Fence(FenceFact::Fenced(fenced)) = input else {
        return None;
    };
    let caught_up = fenced.target_caught_up.clone()?;
    Some(Input::CatchUp(CatchUpFact::CaughtUp(caught_up)))
}

/// Whether the run has reached the phase that consumes the prefetched `input`.
pub const fn is_due(run: &PlannedFailover, input: &Input) -> bool {
    matches!(
        (input, run.phase),
        (Input::CatchUp(_), Phase::WaitingForLag) | (Input::Cache(_), Phase::WaitingForDragonflySync)
    )
}
