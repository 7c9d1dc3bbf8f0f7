//! `Fencing`, `Draining` and `WaitingForLag`: from the fence intent until the target has applied the fenced set.

use bloodraven_group::run::step::{CatchUpFact, DrainFact, FenceFact, Step, Verdict};
use bloodraven_group::{deadlines, durability};
use bloodraven_gtid::GtidSet;
use bloodraven_types::command::{AwaitCatchUp, Command, DrainSource, FenceSource};
use bloodraven_types::fact::{CaughtUp, Drained, Fenced};
use bloodraven_types::record::{DragonflyRun, Drain, Fence, LagWait, PlannedFailover, Promotion};
use bloodraven_types::session::NamedSession;
use bloodraven_types::text::counted;
use bloodraven_types::{EventReason, Group, Phase, Reason, ServerUuid, StepState, Timestamp, Warning};

use super::ending::{end_inconsistent, roll_back};

pub(super) fn commands(run: &PlannedFailover) -> Vec<Command> {
    let (Some(source), Some(fence)) = (run.source_site.clone(), &run.fence) else {
        return Vec::new();
    };
    let target = run.target_site.clone();
    let source_server_uuid = fence.source_server_uuid;
    match run.phase {
        Phase::Fencing => vec![Command::Fence(FenceSource {
            source,
            source_server_uuid,
            target,
            deadline: fence.intent_time.after(deadlines::FENCE_TIMEOUT),
            grace: run.settings.fence_grace,
        })],
        Phase::Draining => run
            .drain
            .iter()
            .map(|drain| {
                Command::Drain(DrainSource {
                    source: source.clone(),
                    source_server_uuid,
                    deadline: drain.start_time.after(run.settings.drain_timeout.get()),
                })
            })
            .collect(),
        Phase::WaitingForLag => run
            .lag_wait
            .iter()
            .map(|wait| {
                Command::AwaitCatchUp(AwaitCatchUp {
                    source: source.clone(),
                    source_server_uuid,
                    target: target.clone(),
                    gtid_set: fence.gtid_set.clone().unwrap_or_default(),
                    deadline: wait.start_time.after(run.settings.max_lag_wait.get()),
                })
            })
            .collect(),
        Phase::Admitting
        | Phase::Deferred
        | Phase::WaitingForDragonflySync
        | Phase::PromotingDragonfly
        | Phase::Promoting
        | Phase::Publishing
        | Phase::RollingBack
        | Phase::Succeeded
        | Phase::Failed => Vec::new(),
    }
}

pub(super) fn handle_fencing(
    group: &Group,
    run: &PlannedFailover,
    reported: Option<FenceFact>,
    now: Timestamp,
) -> Verdict {
    let Some(fence) = &run.fence else {
        return end_inconsistent(group, run, "no fence intent in Fencing", now);
    };
    match reported {
        Some(FenceFact::Fenced(fenced)) => handle_fenced(group, run, fence, fenced, now),
        Some(FenceFact::Failed(failed)) => Verdict::Write(roll_back(group, run, failed.reason, &failed.detail, now)),
        None => {
            let deadline = fence
                .intent_time
                .after(deadlines::FENCE_TIMEOUT + deadlines::STATUS_WRITER_GRACE_PERIOD);
            if now < deadline {
                return Verdict::nothing();
            }
            let detail = format!("the fence was not verified within {:?}", deadlines::FENCE_TIMEOUT);
            Verdict::Write(roll_back(group, run, Reason::FenceFailed, &detail, now))
        }
    }
}

/// Records the verified fence. The fenced set must be durable before any later step relies on it (PF-FEN-04).
fn handle_fenced(group: &Group, run: &PlannedFailover, fence: &Fence, fenced: Fenced, now: Timestamp) -> Verdict {
    if fenced.source_server_uuid != fence.source_server_uuid {
        let detail = format!(
            "the fence was intended for server {} but reported by server {}",
            fence.source_server_uuid, fenced.source_server_uuid
        );
        return Verdict::Write(roll_back(group, run, Reason::AuthorityChanged, &detail, now));
    }
    let parsed = fenced.gtid_set.parse::<GtidSet>();
    let mut next = run.clone();
    let mut warnings = fence.warnings.clone();
    if !fenced.unreachable_peers.is_empty() && !warnings.contains(&Warning::UnreachablePeers) {
        warnings.push(Warning::UnreachablePeers);
    }
    if !fenced.ended_sessions.is_empty() && !warnings.contains(&Warning::FenceBlockersEnded) {
        warnings.push(Warning::FenceBlockersEnded);
    }
    let ended = fenced.ended_sessions;
    next.fence = Some(Fence {
        state: StepState::Applied,
        apply_time: Some(fenced.apply_time.whole_seconds()),
        gtid_set: Some(fenced.gtid_set),
        warnings,
        ended_sessions: ended.clone(),
        ..fence.clone()
    });
    if let Err(error) = parsed {
        // An unparseable set cannot be compared with the target's, so promotion is unsafe (PF-LAG-02).
        let detail = format!("the fenced GTID set cannot be parsed: {error}");
        return Verdict::Write(roll_back(group, &next, Reason::InvalidGTID, &detail, now));
    }
    next.phase = Phase::Draining;
    next.drain = Some(Drain {
        start_time: now,
        completion_time: None,
        remaining_connections: None,
    });
    let source = next
        .source_site
        .clone()
        .map_or_else(String::new, |site| site.to_string());
    next.message = format!("draining \"{source}\"");
    let mut message = format!("\"{source}\" is fenced; draining its application sessions");
    if !ended.is_empty() {
        // The Event is where the owner of a killed session can find out what happened (X-FEN-01).
        message.push_str(&format!(
            "; sessions killed for blocking the fence: {}",
            list_sessions(&ended)
        ));
    }
    Verdict::Write(Step::status(group, next).event(EventReason::PlannedFailoverDrainStarted, message))
}

pub(super) fn handle_draining(
    group: &Group,
    run: &PlannedFailover,
    reported: Option<DrainFact>,
    now: Timestamp,
) -> Verdict {
    let Some(drain) = &run.drain else {
        return end_inconsistent(group, run, "no drain in Draining", now);
    };
    match reported {
        Some(DrainFact::Drained(drained)) => Verdict::Write(complete_drain(group, run, drain, &drained, now)),
        Some(DrainFact::Failed(failed)) => Verdict::Write(roll_back(group, run, failed.reason, &failed.detail, now)),
        None => {
            // If the source has just become unresponsive, the fencer waits for it until the loss window expires.
            let limit =
                run.settings.drain_timeout.get() + deadlines::LOSS_WINDOW + deadlines::STATUS_WRITER_GRACE_PERIOD;
            if now < drain.start_time.after(limit) {
                return Verdict::nothing();
            }
            let unknown = Drained {
                remaining_connections: None,
                killed: 0,
                error: Some("no response from the fencer".to_owned()),
                protected_sessions: Vec::new(),
            };
            Verdict::Write(complete_drain(group, run, drain, &unknown, now))
        }
    }
}

/// Completes the drain even if sessions remain, because they cannot write to a fenced source (PF-DRN-01, PF-DRN-02).
fn complete_drain(group: &Group, run: &PlannedFailover, drain: &Drain, drained: &Drained, now: Timestamp) -> Step {
    let source = run
        .source_site
        .clone()
        .map_or_else(String::new, |site| site.to_string());
    let mut next = run.clone();
    next.phase = Phase::WaitingForLag;
    next.drain = Some(Drain {
        start_time: drain.start_time,
        completion_time: Some(now),
        remaining_connections: drained.remaining_connections,
    });
    next.lag_wait = Some(LagWait {
        start_time: now,
        catch_up_time: None,
    });
    next.message = match (&drained.error, drained.remaining_connections) {
        (Some(error), None) => format!(
            "waiting for \"{}\" to apply the fenced GTID set; the connections remaining on \"{source}\" are unknown ({error})",
            run.target_site
        ),
        (_, Some(left)) if left > 0 => format!(
            "waiting for \"{}\" to apply the fenced GTID set; {left} connections remain on \"{source}\" and cannot write{}",
            run.target_site,
            describe_protected_sessions(drained)
        ),
        (Some(_) | None, Some(_) | None) => format!("waiting for \"{}\" to apply the fenced GTID set", run.target_site),
    };
    Step::status(group, next)
}

/// Lists the sessions that remain because the controller account is not allowed to kill them.
fn describe_protected_sessions(drained: &Drained) -> String {
    if drained.protected_sessions.is_empty() {
        return String::new();
    }
    let sessions = list_sessions(&drained.protected_sessions);
    format!("; the controller account is not allowed to kill {sessions}")
}

fn list_sessions(sessions: &[NamedSession]) -> String {
    let names: Vec<String> = sessions.iter().map(ToString::to_string).collect();
    names.join(", ")
}

pub(super) fn handle_waiting_for_lag(
    group: &Group,
    run: &PlannedFailover,
    reported: Option<CatchUpFact>,
    now: Timestamp,
) -> Verdict {
    let Some(wait) = &run.lag_wait else {
        return end_inconsistent(group, run, "no lag wait in WaitingForLag", now);
    };
    match reported {
        Some(CatchUpFact::CaughtUp(caught_up)) => handle_caught_up(group, run, wait, &caught_up, now),
        Some(CatchUpFact::Lagging) => Verdict::nothing(),
        Some(CatchUpFact::Failed(failed)) => Verdict::Write(roll_back(group, run, failed.reason, &failed.detail, now)),
        None => {
            let limit = run.settings.max_lag_wait.get() + deadlines::STATUS_WRITER_GRACE_PERIOD;
            if now < wait.start_time.after(limit) {
                return Verdict::nothing();
            }
            let detail = format!(
                "\"{}\" did not apply the fenced GTID set within {}",
                run.target_site, run.settings.max_lag_wait
            );
            Verdict::Write(roll_back(group, run, Reason::LagTimeout, &detail, now))
        }
    }
}

fn handle_caught_up(
    group: &Group,
    run: &PlannedFailover,
    wait: &LagWait,
    caught_up: &CaughtUp,
    now: Timestamp,
) -> Verdict {
    let fenced = run
        .fence
        .as_ref()
        .and_then(|fence| fence.gtid_set.as_deref())
        .unwrap_or_default();
    // The lag watcher has already compared the sets. Comparing them again bases the decision on the record itself.
    let (Ok(fenced), Ok(executed)) = (fenced.parse::<GtidSet>(), caught_up.gtid_executed.parse::<GtidSet>()) else {
        let detail = "cannot parse the fenced GTID set or the target's GTID set";
        return Verdict::Write(roll_back(group, run, Reason::InvalidGTID, detail, now));
    };
    if !executed.contains(&fenced) {
        return Verdict::nothing();
    }
    let extra = executed.subtract(&fenced);
    if !extra.is_empty() {
        let detail = format!(
            "\"{}\" holds {} outside the fenced GTID set: {extra}",
            run.target_site,
            counted(extra.count(), "transaction")
        );
        return Verdict::Write(roll_back(group, run, Reason::DivergentTarget, &detail, now));
    }
    let mut next = run.clone();
    next.lag_wait = Some(LagWait {
        start_time: wait.start_time,
        catch_up_time: Some(now),
    });
    if run.settings.dragonfly.is_some() && run.admission.cache_skip_reason.is_none() {
        next.phase = Phase::WaitingForDragonflySync;
        next.dragonfly = Some(DragonflyRun {
            sync_wait_start_time: Some(now),
            ..DragonflyRun::default()
        });
        next.message = "waiting for the target cache".to_owned();
        // The promotion comes after the cache phases, but the target's identity is pinned now.
        next.promotion = Some(promotion_intent(group, &next, caught_up.target_server_uuid, now));
    } else {
        record_promotion_intent(group, &mut next, caught_up.target_server_uuid, now);
    }
    let message = format!("\"{}\" applied the fenced GTID set", run.target_site);
    let skipped = super::cache::record_skip(group, &mut next);
    let mut step = Step::status(group, next).event(EventReason::PlannedFailoverTargetCaughtUp, message);
    step.effects.extend(skipped);
    Verdict::Write(step)
}

/// Moves the run to `Promoting` and records the promotion intent (PF-PRO-01).
pub(super) fn record_promotion_intent(
    group: &Group,
    run: &mut PlannedFailover,
    target_server_uuid: ServerUuid,
    now: Timestamp,
) {
    run.promotion = Some(promotion_intent(group, run, target_server_uuid, now));
    run.phase = Phase::Promoting;
    run.message = format!("promoting \"{}\"", run.target_site);
}

fn promotion_intent(group: &Group, run: &PlannedFailover, target_server_uuid: ServerUuid, now: Timestamp) -> Promotion {
    Promotion {
        state: StepState::Intended,
        intent_time: now,
        target_server_uuid,
        confirmation_time: None,
        wait_count: durability::planned_opening_count(group, &run.target_site),
        semi_sync_generation: group
            .status
            .semi_sync
            .as_ref()
            .and_then(|status| status.generation.clone()),
        warnings: run
            .fence
            .as_ref()
            .map(|fence| fence.warnings.clone())
            .unwrap_or_default(),
        label_error: None,
    }
}
