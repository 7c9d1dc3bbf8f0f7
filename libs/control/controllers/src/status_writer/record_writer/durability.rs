//! The record writer's handling of failed writes and ended runs: stalls, terminal markers, holds, and reports that are
//! made only once.

use std::time::Duration;

use bloodraven_failover::planned::{automation_hold, marked, stall};
use bloodraven_group::deadlines;
use bloodraven_group::ownership::claim;
use bloodraven_group::run::step::{Effect, Input, LogLine, Step, Verdict, Write};
use bloodraven_health::status::{operations, readiness, summary};
use bloodraven_ports::{Bus, Clock, GroupStore, StoreError};
use bloodraven_types::marker::TerminalMarker;
use bloodraven_types::{EventReason, Group, GroupStatus, ObjectUid, RunId, Timestamp, annotation};

use super::{InputResult, RecordWriter};

/// How often the same stall report is repeated while the stall lasts.
const STALL_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// How long the fencer's last report stays valid. The fencer repeats it every two seconds.
const FENCE_REPORT_MAX_AGE: Duration = Duration::from_secs(5);

/// State for deduplicating reports and pacing retries. A successor process needs none of it.
#[derive(Debug, Default)]
pub(super) struct ReportState {
    /// The UID of the object that was read last.
    uid: Option<ObjectUid>,
    /// Whether that object's claim slot was held.
    slot_held: bool,
    /// The last invalid terminal marker.
    bad_marker: Option<String>,
    /// When writing the terminal record of a marked run was last attempted.
    record_tried: Option<Duration>,
    /// The last stall report and its time.
    stall_report: Option<(String, Duration)>,
    /// The run for which an absent topology manager was reported.
    absence_reported: Option<RunId>,
    /// The hold in effect at the last check: its run, and how many reminders were due.
    held: Option<(Option<RunId>, u64)>,
    /// The fencer's last report that could not be written, with its run and arrival time.
    last_fence_report: Option<(RunId, Input, Duration)>,
    /// When writing the group's summary last failed.
    summary_failed: Option<Duration>,
    /// The same for `status.operations`.
    operations_failed: Option<Duration>,
}

impl ReportState {
    /// Whether no version of the group has been read yet.
    pub(super) const fn is_new(&self) -> bool {
        self.uid.is_none()
    }
}

impl<S: GroupStore, B: Bus, C: Clock> RecordWriter<S, B, C> {
    /// Checks a fresh read for conditions that are logged once: a recreated group and an invalid terminal marker.
    pub(super) fn inspect_read(&mut self, group: &Group) {
        if self.seen.uid.as_ref().is_some_and(|uid| *uid != group.uid) {
            if self.seen.slot_held {
                tracing::warn!(group = %self.record.key, uid = %group.uid, "planned failover: the group was recreated; its claim slot starts empty");
            }
            self.seen = ReportState::default();
        }
        self.seen.uid = Some(group.uid.clone());
        self.seen.slot_held = claim::holder(group) != claim::Claim::Free;
        let bad = group.annotation(annotation::TERMINAL).and_then(|value| {
            let error = TerminalMarker::parse(value).err()?;
            Some((value.to_owned(), error))
        });
        if let Some((value, error)) = bad
            && self.seen.bad_marker.as_ref() != Some(&value)
        {
            tracing::warn!(group = %self.record.key, %error, "ignoring an invalid terminal marker");
            self.seen.bad_marker = Some(value);
        }
    }

    /// Whether to skip a tick because writing a marked run's terminal record was attempted a moment ago (PF-DUR-07).
    pub(super) fn should_skip_tick(&mut self, group: &Group, input: &Input) -> bool {
        if *input != Input::Tick || !marked::is_terminal_record_pending(group) {
            return false;
        }
        let now = self.record.clock.monotonic();
        let tried = self.seen.record_tried;
        if tried.is_some_and(|tried| now.saturating_sub(tried) < deadlines::RECORD_RETRY_INTERVAL) {
            return true;
        }
        self.seen.record_tried = Some(now);
        false
    }

    /// Removes effects already reported for this run: an absent manager is reported only once (PF-DUR-09).
    pub(super) fn drop_repeated_effects(&mut self, group: &Group, effects: Vec<Effect>) -> Vec<Effect> {
        let run = group.run().map(|run| run.run_id);
        let absence = |effect: &Effect| matches!(effect, Effect::Event { reason, .. } if *reason == EventReason::PlannedFailoverStalledManagerAbsent);
        let (absent, mut reported): (Vec<Effect>, Vec<Effect>) = effects.into_iter().partition(absence);
        if !absent.is_empty() && self.seen.absence_reported != run {
            self.seen.absence_reported = run;
            reported.extend(absent);
        }
        reported
    }

    /// Clears the run's stall after a status write has committed.
    pub(super) async fn clear_stall(&mut self) {
        let Some(group) = self.record.cached_group.clone() else {
            return;
        };
        let Some(step) = stall::clear_stall_annotation(&group) else {
            return;
        };
        self.seen.stall_report = None;
        // If this fails, the stall is cleared after the next write or at the end of the run.
        if let Ok(Some(committed)) = self.record.commit(&group, &step.write).await {
            self.record_own_version(committed);
        }
    }

    /// Handles a write that has finally failed in this pass. A failed status write may stall the run; a failed
    /// confirmation keeps the claim. `before` is the version that the write was conditional on.
    pub(super) async fn handle_write_failure(&mut self, before: &Group, failed: &Step, input: &Input, error: &str) {
        match &failed.write {
            Write::Annotations(changes) => {
                if changes.get(annotation::CONFIRMED).is_some_and(Option::is_some) {
                    let error = error.to_owned();
                    self.report_stall(before, Effect::Log(LogLine::ConfirmationNotRecorded { error }));
                }
            }
            Write::Status(status) => {
                // The claim may have moved, or the write may have committed after all. Only a fresh read shows whose
                // failure this is.
                self.record.cached_group = None;
                let Ok(group) = self.read().await else { return };
                let input = &self.latest_fence_input(&group, input);
                match stall::handle_status_write_failure(&group, status, input, self.record.clock.now()) {
                    Verdict::Nothing(effects) => {
                        for effect in effects {
                            self.report_stall(&group, effect);
                        }
                    }
                    Verdict::Write(step) => self.end_or_begin_stall(&group, &step).await,
                }
            }
        }
    }

    /// Substitutes the fencer's recent report for `input`, because the last failed write may come from a deadline,
    /// which carries no information about the fence. The fencer repeats its report for as long as the record requests
    /// the fence.
    fn latest_fence_input(&mut self, group: &Group, input: &Input) -> Input {
        let now = self.record.clock.monotonic();
        let Some(run) = group.run().map(|run| run.run_id) else {
            return input.clone();
        };
        if let Input::Fence(_) = input {
            self.seen.last_fence_report = Some((run, input.clone(), now));
        }
        match &self.seen.last_fence_report {
            Some((of, reported, at)) if *of == run && now.saturating_sub(*at) < FENCE_REPORT_MAX_AGE => {
                reported.clone()
            }
            Some(_) | None => input.clone(),
        }
    }

    async fn end_or_begin_stall(&mut self, group: &Group, step: &Step) {
        match self.record.commit(group, &step.write).await {
            Ok(Some(committed)) => {
                self.seen.record_tried = Some(self.record.clock.monotonic());
                self.record.emit_effects(&committed, &step.effects).await;
                self.record_own_version(committed);
            }
            // The next failed write tries again.
            Ok(None) | Err(InputResult::Done | InputResult::GroupDeleted) => {}
            Err(InputResult::Retry(_)) => {
                let message = format!("the operator cannot write MysqlFailoverGroup {}", self.record.key);
                let effect = Effect::Event {
                    reason: EventReason::PlannedFailoverStatusStalled,
                    message: message.clone(),
                };
                if self.report_stall(group, effect) {
                    self.record
                        .store
                        .emit_event(group, EventReason::PlannedFailoverStatusStalled, &message)
                        .await;
                }
            }
        }
    }

    /// Reports a stall, unless the same report was made recently. Returns whether it was reported.
    fn report_stall(&mut self, group: &Group, effect: Effect) -> bool {
        let now = self.record.clock.monotonic();
        let text = format!("{effect:?}");
        let repeated = self
            .seen
            .stall_report
            .as_ref()
            .is_some_and(|(last, at)| *last == text && now.saturating_sub(*at) < STALL_REPORT_INTERVAL);
        if !repeated {
            self.seen.stall_report = Some((text, now));
            (self.record.listener)(group, &effect);
        }
        !repeated
    }

    /// Updates the status's summary of the sites. No decision depends on it, so a failed write is retried at its own
    /// pace.
    pub async fn update_summary(&mut self) {
        self.write_conditions(summary::updated_summary).await;
        self.write_operations().await;
    }

    async fn write_operations(&mut self) {
        let now = self.record.clock.monotonic();
        let waits = |tried| now.saturating_sub(tried) < deadlines::RECORD_RETRY_INTERVAL;
        let group = self
            .record
            .cached_group
            .as_ref()
            .filter(|group| !summary::is_owned(group));
        let Some(group) = group.filter(|_| !self.seen.operations_failed.is_some_and(waits)) else {
            return;
        };
        let operations = operations::latest_operations(group, self.record.clock.now());
        if operations == group.status.operations {
            return;
        }
        let mut next = Group::clone(group);
        next.status.operations = operations;
        self.seen.operations_failed = match self.record.store.write_status(&next, &next.status).await {
            Ok(committed) => {
                // An outdated CRD drops the field.
                let is_dropped = committed.status.operations.is_empty();
                self.record_own_version(committed);
                is_dropped.then_some(now)
            }
            Err(error) => {
                self.record.cached_group = None;
                (!matches!(error, StoreError::Conflict { .. })).then_some(now)
            }
        };
    }

    /// Sets `FailoverReady` to false on behalf of an absent topology manager.
    pub(in crate::status_writer) async fn withdraw_readiness(&mut self) {
        let withdraw = |group: &Group, now| {
            let state = readiness::without_controllers(&[readiness::TOPOLOGY_MANAGER]);
            readiness::is_recorded_ready(group).then(|| readiness::with_condition(group, state, now))
        };
        self.write_conditions(withdraw).await;
    }

    async fn write_conditions(&mut self, update: fn(&Group, Timestamp) -> Option<GroupStatus>) {
        let Some(group) = self.record.cached_group.clone() else {
            return;
        };
        let now = self.record.clock.monotonic();
        let waits = |tried| now.saturating_sub(tried) < deadlines::RECORD_RETRY_INTERVAL;
        if self.seen.summary_failed.is_some_and(waits) {
            return;
        }
        let Some(status) = update(&group, self.record.clock.now()) else {
            return;
        };
        self.seen.summary_failed = match self.record.store.write_status(&group, &status).await {
            Ok(committed) => {
                self.record_own_version(committed);
                None
            }
            // Another writer changed the object. The next read shows whether an update is still due.
            Err(StoreError::Conflict { .. }) => {
                self.record.cached_group = None;
                None
            }
            Err(error) => {
                tracing::debug!(group = %self.record.key, %error, "cannot write the group's conditions; will retry");
                self.record.cached_group = None;
                Some(now)
            }
        };
    }

    /// Periodically reports a hold that is in effect, and reports one that no durable record backs any more (PF-HLD-03,
    /// PF-HLD-05).
    pub(super) async fn report_hold(&mut self) {
        let Some(group) = self.record.cached_group.clone() else {
            return;
        };
        let standing = claim::active_hold(&group);
        let before = self.seen.held.take();
        self.seen.held = standing.map(|standing| {
            (
                standing.run_id,
                automation_hold::due_reminder_count(standing, self.record.clock.now()),
            )
        });
        let effects = match (before, standing, self.seen.held) {
            (Some((run, reported)), Some(standing), Some((_, due))) if run == standing.run_id && due > reported => {
                vec![automation_hold::reminder_event(&group, standing)]
            }
            (Some((run, _)), None, _)
                if !run.is_some_and(|run| automation_hold::was_acknowledged(&group, &run.to_string())) =>
            {
                vec![
                    Effect::Log(LogLine::OrphanHoldReleased),
                    Effect::Released { why: "orphanHold" },
                ]
            }
            (Some(_) | None, Some(_) | None, Some(_) | None) => Vec::new(),
        };
        self.record.emit_effects(&group, &effects).await;
    }
}
