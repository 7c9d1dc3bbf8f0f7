//! The cache phases, `WaitingForDragonflySync` and `PromotingDragonfly`. Both have deadlines, because they extend
//! MySQL's write outage.

use std::time::Duration;

use bloodraven_cache_topology as cache_topology;
use bloodraven_group::deadlines;
use bloodraven_group::run::step::{CacheFact, Effect, Input, Step, Verdict, Write};
use bloodraven_types::cache::{CachePromotionResult, CacheSiteRole, DragonflyStatus};
use bloodraven_types::command::{Command, SyncCache, TakeOverCache};
use bloodraven_types::enums::OnSyncTimeout;
use bloodraven_types::fact::{CacheFailed, CacheOffset, CacheSynced, CacheTakenOver};
use bloodraven_types::record::{
    DragonflyRun, DragonflySettings, OffsetState, PlannedFailover, Sessions, Takeover, TakeoverMethod,
};
use bloodraven_types::{EventReason, Group, Phase, Reason, StepState, Timestamp};

use super::ending::{end_inconsistent, roll_back};
use super::executing::record_promotion_intent;

pub(super) fn commands(run: &PlannedFailover) -> Vec<Command> {
    let (Some(source), Some(settings), Some(dragonfly)) = (&run.source_site, &run.settings.dragonfly, &run.dragonfly)
    else {
        return Vec::new();
    };
    let target = run.target_site.clone();
    match (&dragonfly.takeover, dragonfly.sync_wait_start_time) {
        // A successful takeover needs no further command: the next write records the promotion intent.
        (Some(takeover), _) if takeover.state == StepState::Succeeded => Vec::new(),
        (Some(takeover), _) => vec![Command::TakeOverCache(TakeOverCache {
            source: source.clone(),
            target,
            timeout_seconds: takeover_timeout_seconds(settings, dragonfly),
            source_offset: dragonfly.source_offset,
            deadline: takeover.intent_time.after(takeover_start_window(settings)),
        })],
        (None, Some(start)) => vec![Command::SyncCache(SyncCache {
            source: source.clone(),
            target,
            source_offset: dragonfly.source_offset,
            deadline: start.after(settings.max_sync_wait.get()),
        })],
        (None, None) => Vec::new(),
    }
}

/// A caught-up target takes over in milliseconds, so a longer timeout would only prolong a stuck takeover. A target
/// that needed time to catch up gets that time again, to apply the writes made since (PF-DFY-03).
fn takeover_timeout_seconds(settings: &DragonflySettings, dragonfly: &DragonflyRun) -> u64 {
    let waited = Duration::from_secs(dragonfly.sync_wait_seconds.unwrap_or(0));
    cache_topology::timeout_seconds(deadlines::CACHE_TAKEOVER_TIMEOUT + waited, settings.max_sync_wait)
}

/// Records admission's decision not to move the cache, and returns the Event and metric to emit. Does nothing for other
/// runs.
pub(super) fn record_skip(group: &Group, run: &mut PlannedFailover) -> Vec<Effect> {
    let Some(why) = &run.admission.cache_skip_reason else {
        return Vec::new();
    };
    let status = group.status.dragonfly.as_deref();
    let master = status.and_then(|status| status.sites.iter().find(|site| site.role == CacheSiteRole::Master));
    let mut effects = vec![promotion_effect(run, CachePromotionResult::Skipped)];
    if master.is_some_and(|master| master.name == run.target_site.as_str()) {
        return effects;
    }
    effects.push(Effect::Event {
        reason: EventReason::DragonflySyncTimedOut,
        message: format!("the cache at \"{}\" did not take over: {why}", run.target_site),
    });
    run.dragonfly = Some(DragonflyRun {
        reason: Some(Reason::DragonflySyncTimeout),
        ..DragonflyRun::default()
    });
    effects
}

/// Changes `status.dragonfly` in the same write as the run. The next run may begin before the caches are polled again.
fn update_cache_status(mut step: Step, change: impl FnOnce(&mut DragonflyStatus)) -> Step {
    if let Write::Status(status) = &mut step.write
        && let Some(caches) = &mut status.dragonfly
    {
        change(caches);
    }
    step
}

/// No takeover starts later than this after the intent (PF-DFY-07).
fn takeover_start_window(settings: &DragonflySettings) -> Duration {
    deadlines::CACHE_GATE_TIMEOUT + settings.max_sync_wait.get() + deadlines::CACHE_REPLY_GRACE_PERIOD
}

pub(super) fn handle_waiting_for_sync(
    group: &Group,
    run: &PlannedFailover,
    fact: Option<CacheFact>,
    now: Timestamp,
) -> Verdict {
    let (Some(settings), Some(dragonfly)) = (&run.settings.dragonfly, &run.dragonfly) else {
        return end_inconsistent(group, run, "no cache settings in WaitingForDragonflySync", now);
    };
    match fact {
        Some(CacheFact::Offset(offset)) => record_offset(group, run, dragonfly, &offset, now),
        Some(CacheFact::Synced(synced)) => record_synced(group, run, dragonfly, &synced, now),
        Some(CacheFact::Failed(failed)) => handle_failure(group, run, &failed, now),
        // No takeover has been requested yet.
        Some(CacheFact::TakenOver(_)) => Verdict::nothing(),
        None => {
            let limit = settings.max_sync_wait.get() + deadlines::STATUS_WRITER_GRACE_PERIOD;
            if dragonfly
                .sync_wait_start_time
                .is_some_and(|start| now < start.after(limit))
            {
                return Verdict::nothing();
            }
            let detail = format!(
                "the target cache did not reach the source cache's offset within {}",
                settings.max_sync_wait
            );
            handle_failure(group, run, &failure(Reason::DragonflySyncTimeout, detail), now)
        }
    }
}

fn record_offset(
    group: &Group,
    run: &PlannedFailover,
    dragonfly: &DragonflyRun,
    offset: &CacheOffset,
    now: Timestamp,
) -> Verdict {
    if dragonfly.source_offset_state.is_some() {
        return Verdict::nothing();
    }
    let mut next = run.clone();
    let state = if offset.offset.is_some() {
        OffsetState::Captured
    } else {
        OffsetState::Unavailable
    };
    next.dragonfly = Some(DragonflyRun {
        source_offset_state: Some(state),
        source_offset: offset.offset,
        ..dragonfly.clone()
    });
    if state == OffsetState::Unavailable {
        let detail = "cannot read the source cache's offset".to_owned();
        // The source may only be busy. If it is gone, the reconciler reports the loss when it promotes a replica.
        let failed = CacheFailed {
            no_loss_found: true,
            ..failure(Reason::DragonflySyncTimeout, detail)
        };
        return handle_failure(group, &next, &failed, now);
    }
    Verdict::Write(Step::status(group, next))
}

fn record_synced(
    group: &Group,
    run: &PlannedFailover,
    dragonfly: &DragonflyRun,
    synced: &CacheSynced,
    now: Timestamp,
) -> Verdict {
    // The target must have reached the recorded offset or, if none is recorded yet, the offset captured in the same
    // poll. A fact with a lower target offset refers to a different capture.
    let captured = match dragonfly.source_offset_state {
        Some(_) => dragonfly.source_offset,
        None => synced.source_offset,
    };
    let Some(source_offset) = captured.filter(|offset| synced.target_offset >= *offset) else {
        return Verdict::nothing();
    };
    let mut next = run.clone();
    next.phase = Phase::PromotingDragonfly;
    next.message = "promoting the target cache".to_owned();
    next.dragonfly = Some(DragonflyRun {
        source_offset_state: Some(OffsetState::Captured),
        source_offset: Some(source_offset),
        sync_wait_seconds: dragonfly.sync_wait_start_time.map(|start| now.since(start).as_secs()),
        takeover: Some(Takeover {
            state: StepState::Intended,
            intent_time: now,
            completion_time: None,
            method: Some(synced.method.unwrap_or(TakeoverMethod::ReplTakeover)),
            target_offset: None,
        }),
        ..dragonfly.clone()
    });
    let message = format!("promoting the cache at \"{}\"", run.target_site);
    let step = Step::status(group, next).event(EventReason::DragonflyPromotionStarted, message);
    Verdict::Write(update_cache_status(step, |caches| {
        cache_topology::record_candidate(caches, &run.target_site)
    }))
}

pub(super) fn handle_promoting(
    group: &Group,
    run: &PlannedFailover,
    fact: Option<CacheFact>,
    now: Timestamp,
) -> Verdict {
    let (Some(settings), Some(dragonfly)) = (&run.settings.dragonfly, &run.dragonfly) else {
        return end_inconsistent(group, run, "no cache settings in PromotingDragonfly", now);
    };
    let Some(takeover) = &dragonfly.takeover else {
        return end_inconsistent(group, run, "no takeover intent in PromotingDragonfly", now);
    };
    match fact {
        // The takeover is recorded as successful, so any further fact about it is late and the run continues
        // (PF-DFY-04).
        Some(CacheFact::TakenOver(_) | CacheFact::Failed(_)) | None if takeover.state == StepState::Succeeded => {
            let mut next = run.clone();
            let Some(promotion) = &run.promotion else {
                return end_inconsistent(group, run, "no pinned target in PromotingDragonfly", now);
            };
            record_promotion_intent(group, &mut next, promotion.target_server_uuid, now);
            Verdict::Write(Step::status(group, next))
        }
        Some(CacheFact::TakenOver(taken)) => record_takeover(group, run, dragonfly, takeover, &taken, now),
        Some(CacheFact::Failed(failed)) => handle_failure(group, run, &failed, now),
        // The offsets were already compared, so a late report changes nothing.
        Some(CacheFact::Offset(_) | CacheFact::Synced(_)) => Verdict::nothing(),
        None => {
            let limit = takeover_start_window(settings) + deadlines::STATUS_WRITER_GRACE_PERIOD;
            if now < takeover.intent_time.after(limit) {
                return Verdict::nothing();
            }
            let detail = "the cache takeover was not confirmed in time".to_owned();
            handle_failure(group, run, &failure(Reason::DragonflyPromotionFailed, detail), now)
        }
    }
}

/// Records the takeover's result in a separate write, while the phase is still `PromotingDragonfly`.
fn record_takeover(
    group: &Group,
    run: &PlannedFailover,
    dragonfly: &DragonflyRun,
    takeover: &Takeover,
    taken: &CacheTakenOver,
    now: Timestamp,
) -> Verdict {
    let mut next = run.clone();
    next.dragonfly = Some(DragonflyRun {
        takeover: Some(Takeover {
            state: StepState::Succeeded,
            completion_time: Some(now),
            target_offset: taken.target_offset,
            method: taken.method.or(takeover.method),
            ..takeover.clone()
        }),
        sessions: Some(Sessions::Preserved),
        ..dragonfly.clone()
    });
    let message = format!("the cache at \"{}\" took over", run.target_site);
    let step = Step::status(group, next)
        .event(EventReason::DragonflyPromotionSucceeded, message)
        .effect(promotion_effect(run, CachePromotionResult::Success));
    let step = update_cache_status(step, |caches| {
        cache_topology::record_master(caches, &run.target_site, taken.replication_id.clone());
    });
    Verdict::Write(step.then(Input::Tick))
}

/// Handles a failed cache phase. `onSyncTimeout` decides for cache failures (PF-DFY-08); a MySQL failure always rolls
/// back.
fn handle_failure(group: &Group, run: &PlannedFailover, failed: &CacheFailed, now: Timestamp) -> Verdict {
    let mut next = run.clone();
    let mut dragonfly = next.dragonfly.take().unwrap_or_default();
    let about_cache = is_about_cache(failed.reason);
    // A MySQL failure is detected before any cache is changed, so it loses no sessions.
    dragonfly.sessions = (about_cache && !failed.no_loss_found).then_some(Sessions::Lost);
    dragonfly.reason = about_cache.then_some(failed.reason);
    let announced = dragonfly.takeover.is_some();
    if let Some(takeover) = &mut dragonfly.takeover {
        takeover.state = StepState::Failed;
        takeover.completion_time = Some(now);
    }
    next.dragonfly = Some(dragonfly);
    let policy = match (about_cache, &run.settings.dragonfly) {
        (true, Some(settings)) => settings.on_sync_timeout,
        (true, None) => OnSyncTimeout::Proceed,
        (false, _) => OnSyncTimeout::Fail,
    };
    match (policy, &run.promotion) {
        (OnSyncTimeout::Fail, _) => Verdict::Write(report_not_moved(
            roll_back(group, &next, failed.reason, &failed.detail, now),
            run,
            failed,
            announced,
        )),
        (OnSyncTimeout::Proceed, Some(promotion)) => {
            let target_server_uuid = promotion.target_server_uuid;
            record_promotion_intent(group, &mut next, target_server_uuid, now);
            Verdict::Write(report_not_moved(Step::status(group, next), run, failed, announced))
        }
        (OnSyncTimeout::Proceed, None) => end_inconsistent(group, run, "no pinned target before the promotion", now),
    }
}

const fn failure(reason: Reason, detail: String) -> CacheFailed {
    CacheFailed {
        reason,
        detail,
        deferred: false,
        no_loss_found: false,
    }
}

/// Whether the reason is about the cache itself.
fn is_about_cache(reason: Reason) -> bool {
    matches!(reason, Reason::DragonflySyncTimeout | Reason::DragonflyPromotionFailed)
}

/// Adds the Events and the metric for a cache that did not move.
fn report_not_moved(step: Step, run: &PlannedFailover, failed: &CacheFailed, announced: bool) -> Step {
    let (reason, result) = match (announced, failed.reason) {
        (true, _) => (EventReason::DragonflyPromotionFailed, CachePromotionResult::Failed),
        (false, Reason::DragonflySyncTimeout) => (EventReason::DragonflySyncTimedOut, CachePromotionResult::Skipped),
        (false, _) => (EventReason::DragonflyPromotionFailed, CachePromotionResult::Skipped),
    };
    let message = format!(
        "the cache at \"{}\" did not take over: {}",
        run.target_site, failed.detail
    );
    let step = if failed.deferred {
        step.event(EventReason::DragonflyPromotionDeferred, message.clone())
    } else {
        step
    };
    step.event(reason, message).effect(promotion_effect(run, result))
}

fn promotion_effect(run: &PlannedFailover, result: CachePromotionResult) -> Effect {
    Effect::CachePromoted {
        target: run.target_site.clone(),
        result,
    }
}
