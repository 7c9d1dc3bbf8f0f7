//! Derives the primary's state from all probes, and reports a loss to the status writer for as long as it lasts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::emergency;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{history, standby};
use bloodraven_health::blocked_primary;
use bloodraven_health::detection::{self, LastPrimary, PrimaryState, derive_primary_state};
use bloodraven_health::fitness::Tracker;
use bloodraven_health::last_working::LastWorking;
use bloodraven_health::renewals::LastRenewal;
use bloodraven_health::without_writer::{self, WriteOutage};
use bloodraven_ports::{Bus, Clock, GroupStore, Ports};
use bloodraven_reconcile::standby::head;
use bloodraven_types::emergency::{LeaseSight, PrimaryBack, PrimaryLost};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::{
    EmergencyFailover, Epoch, EventReason, Fact, Group, GroupKey, Revision, RunId, RunRef, SiteName, SiteState,
    StepState, Timestamp,
};

use super::failover_slots::{FailoverSlots, Turn};
use super::findings::SiteFindings;
use super::lease_watch::LeaseWatch;
use crate::common::pace::Pace;
use crate::common::step_context::StepContext;
use crate::topology_manager::context::GroupContext;
use crate::topology_manager::latest_probes::LatestProbes;

/// How often an ongoing loss is reported again, so that it is recorded as soon as any obstacle is gone.
const LOSS_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A reported loss that stays unrecorded for this long raises an Event: the bus or the status writer is down.
const UNRECORDED_LOSS_THRESHOLD: Duration = Duration::from_secs(5);
/// How often that Event is repeated.
const UNRECORDED_LOSS_EVENT_INTERVAL: Duration = Duration::from_secs(30);

/// Generates the run ID for each reported emergency.
pub type RunIdGenerator = Arc<dyn Fn() -> RunId + Send + Sync>;

/// Logs that an action on the sites must wait until the planned failover that holds the claim completes (PF-CLM-02).
pub(crate) fn log_deferred(group: &GroupKey, run: RunId) {
    tracing::warn!(%group, %run, "cross-site action deferred: planned failover in progress");
}

/// Tracks one group's primary and detects its loss.
pub struct LossDetector<P: Ports, B> {
    ctx: StepContext<P>,
    bus: B,
    ids: RunIdGenerator,
    last: LastPrimary,
    last_working: LastWorking,
    /// The latest recorded failover, and when it appeared in the status. The time is `None` if it was there at startup.
    failover: (Option<FailoverRecord>, Option<Duration>),
    /// The same for the intent time of the latest re-assert that succeeded.
    reassert: (Option<Timestamp>, Option<Duration>),
    lease: LeaseWatch,
    /// When the loss was last reported, and with which state of the lease.
    last_report: Option<(Duration, LeaseSight)>,
    /// The run ID under which the loss is reported.
    reported: Option<ReportedLoss>,
    /// Since when the loss has been reported without being recorded.
    unrecorded_since: Option<Duration>,
    /// When the Event about an unrecorded loss was last emitted.
    reminded_at: Option<Duration>,
    sight: Option<&'static str>,
    debounce: Debounce,
    /// The planned failover that was last logged as deferring the loss.
    deferred_by: Option<RunId>,
    /// How long no site has accepted writes.
    without: WriteOutage,
    /// Shares the observations with this process's lease revocation.
    latest_probes: LatestProbes,
    slots: FailoverSlots,
    turn: Turn,
    pace: Pace,
}

/// A loss that has been reported.
#[derive(Debug)]
struct ReportedLoss {
    run_id: RunId,
    /// The lost site, and the group's epoch and latest emergency failover when the loss was first reported.
    about: (Option<SiteName>, Epoch, Option<RunId>),
}

/// A possibly transient state, and when it was first seen. Sites are probed independently, so during a failover two
/// sites can appear writable, or none. That must not alert anyone.
#[derive(Debug, Default)]
struct Debounce(Option<(&'static str, Duration)>);

impl Debounce {
    /// Whether the state counts now: immediately if it is certain, otherwise once it has outlasted a full round of
    /// probes.
    fn is_stable(&mut self, sight: &'static str, certain: bool, now: Duration, interval: Duration) -> bool {
        let since = match self.0 {
            Some((doubtful, since)) if doubtful == sight => since,
            Some(_) | None => now,
        };
        self.0 = (!certain).then_some((sight, since));
        certain || now.saturating_sub(since) > interval
    }
}

impl<P: Ports, B: Bus> LossDetector<P, B> {
    /// Starts from the primary named in the group's status.
    pub fn new<K>(context: &GroupContext<P, B, K>, group: &Group) -> Self {
        let latest_probes = context.latest_probes.clone();
        latest_probes.record_primary_state(&group.key, &PrimaryState::Undecided);
        Self {
            ctx: context.ctx.clone(),
            bus: context.bus.clone(),
            ids: Arc::clone(&context.ids),
            slots: context.slots.clone(),
            turn: Turn::default(),
            pace: context.pace.clone(),
            last: recorded_primary(group),
            last_working: LastWorking::from_status(group, &recorded_primary(group)),
            failover: (group.status.last_failover.clone(), None),
            reassert: (last_reassert(group), None),
            lease: LeaseWatch::new(context.pace.clone()),
            last_report: None,
            reported: None,
            unrecorded_since: None,
            reminded_at: None,
            sight: None,
            debounce: Debounce::default(),
            deferred_by: None,
            without: WriteOutage::default(),
            latest_probes,
        }
    }

    /// Evaluates the primary's state after a probe, reports a loss or a recovery, and returns the state.
    pub(super) async fn evaluate_primary(
        &mut self,
        group: &Group,
        detectors: &mut BTreeMap<SiteName, SiteFindings>,
        fitness: &Tracker,
    ) -> PrimaryState {
        let now = self.ctx.clock.monotonic();
        if self.failover.0 != group.status.last_failover {
            self.failover = (group.status.last_failover.clone(), Some(now));
            self.unrecorded_since = None;
        }
        if let Some(time) = last_reassert(group).filter(|time| self.reassert.0 != Some(*time)) {
            self.reassert = (Some(time), Some(now));
        }
        if standby::is_standby(group) {
            let sight = head::derive_state(group, detectors);
            self.latest_probes.record_primary_state(&group.key, &sight);
            self.without = WriteOutage::default();
            if let PrimaryState::Present(head) = &sight {
                self.handle_present(group, detectors, head.clone()).await;
            }
            return sight;
        }
        let healthy = derive_primary_state(&group.spec, detectors, &self.last, LeaseSight::Unknown, now);
        let (sight, lease) = match healthy {
            PrimaryState::Present(ref site) => {
                self.lease.reset();
                let stall = fitness.stalled_primary().filter(|(stalled, _)| *stalled == site);
                let blocked = stall.and_then(|(_, stall)| {
                    blocked_primary::detect_loss(group, detectors, site, stall, self.ctx.clock.now())
                });
                (blocked.map_or(healthy, PrimaryState::Lost), LeaseSight::Unknown)
            }
            // Read the lease too: the sidecar of an unreachable site may have released it.
            PrimaryState::Undecided
            | PrimaryState::Alive { .. }
            | PrimaryState::Lost(_)
            | PrimaryState::NoPrimary
            | PrimaryState::TotalLoss
            | PrimaryState::SplitBrain(_)
            | PrimaryState::ForeignWritable(_) => {
                if self.latest_probes.take_release(&group.key) {
                    self.lease.read_at_next_poll();
                }
                // A loss that the probes show on their own needs no news of the lease while it is queued.
                let is_idle = self.turn.is_queued() && matches!(healthy, PrimaryState::Lost(_))
                    || healthy == PrimaryState::TotalLoss;
                let lease = self.lease.poll(&self.ctx, group, &mut self.last, is_idle).await;
                self.skip_first_debounce(group, detectors);
                (
                    derive_primary_state(&group.spec, detectors, &self.last, lease, now),
                    lease,
                )
            }
        };
        self.latest_probes.record_primary_state(&group.key, &sight);
        self.latest_probes.record_lease(&group.key, self.lease.last_observed());
        self.log_state_change(group, &sight, now);
        let clock = &self.ctx.clock;
        self.last_working
            .record(detectors, &self.last, fitness, clock.now(), clock.monotonic());
        let lasting = self.without.record_primary_state(group, &sight, now);
        let lost = if let PrimaryState::Lost(lost) = &sight {
            Some(lost.clone()).filter(|lost| emergency::can_handle_loss(group, lost))
        } else {
            // Until its next probes, a primary that has just been re-asserted still appears read-only.
            let is_outdated = |since| now.saturating_sub(since) < detection::debounce_period(&group.spec);
            without_writer::detect_loss(group, detectors, &self.last, &sight, lease, lasting)
                .filter(|_| !self.reassert.1.is_some_and(is_outdated))
        };
        self.turn.release_if_stuck(group, lost.is_some(), &self.pace, now);
        if let Some(lost) = lost {
            self.report_loss(group, lost, now).await;
        }
        if let PrimaryState::Present(site) = &sight {
            self.handle_present(group, detectors, site.clone()).await;
        }
        self.pace.set_queued(self.turn.is_queued());
        sight
    }

    /// The last primary.
    pub(super) const fn last_primary(&self) -> &LastPrimary {
        &self.last
    }

    /// When the primary was last seen to renew its write lease, if it has since it stopped responding.
    pub(super) const fn renewed_at(&self) -> Option<Duration> {
        self.lease.renewed_at()
    }

    /// Completes when it is a queued group's turn. Its probes then resume, and report the loss if it has lasted. Cancel safe.
    pub(super) async fn wait_for_turn(&mut self, group: &GroupKey) {
        self.turn.wait_for_slot(&self.ctx.clock).await;
        self.pace.set_queued(false);
        // Otherwise the slot would be idle until the next regular probe.
        self.latest_probes.wake_probers(group);
    }

    /// Lets the lease stand in for the probes of a topology manager that died together with the primary.
    fn skip_first_debounce(&self, group: &Group, detectors: &mut BTreeMap<SiteName, SiteFindings>) {
        if let Some(renewal) = self.lease.last_renewal(&group.key, &self.latest_probes)
            && renewal.replaces_debounce(&group.spec)
            && let Some(site) = &self.last.site
            && detectors
                .get_mut(site)
                .is_some_and(|site| site.detector.skip_first_debounce())
        {
            let (from, to) = (SiteState::Unknown, SiteState::Unreachable);
            tracing::info!(group = %group.key, %site, %from, %to, last_renewal = ?renewal.age, "state transition");
        }
    }

    /// Handles a healthy primary. Reports it to an emergency failover that has changed nothing yet,
    /// which then ends. One that has made changes continues.
    async fn handle_present(&mut self, group: &Group, detectors: &BTreeMap<SiteName, SiteFindings>, site: SiteName) {
        self.last = LastPrimary {
            server_uuid: detectors.get(&site).and_then(|site| site.detector.status().server_uuid),
            site: Some(site.clone()),
        };
        self.turn = Turn::NotNeeded;
        self.last_report = None;
        self.reported = None;
        self.unrecorded_since = None;
        let waiting = group
            .status
            .emergency
            .as_deref()
            .is_some_and(|run| run.phase == EmergencyPhase::Detected);
        if let (true, Some(about)) = (waiting, RunRef::of_emergency(group)) {
            self.report_fact(&about, Fact::PrimaryBack(PrimaryBack { site })).await;
        }
    }

    async fn report_loss(&mut self, group: &Group, mut lost: PrimaryLost, now: Duration) {
        let renewal = self.lease.last_renewal(&group.key, &self.latest_probes);
        if renewal.is_some_and(LastRenewal::is_expiring) {
            lost.lease = LeaseSight::Lapsed;
        }
        let is_news = emergency::should_report_loss(group, &lost) && !self.was_replaced(group, &lost, now);
        let is_repeat = self
            .last_report
            .is_some_and(|(at, lease)| lease == lost.lease && now.saturating_sub(at) < LOSS_REPORT_INTERVAL);
        if !is_news || is_repeat {
            return;
        }
        if !self.turn.try_begin(&self.slots, group, now) {
            if let Some(message) = self.turn.take_queue_event(now) {
                let reason = EventReason::EmergencyFailoverWaiting;
                self.ctx.store.emit_event(group, reason, &message).await;
            }
            return;
        }
        self.last_report = Some((now, lost.lease));
        lost.last_working_unix_milliseconds = self.last_working.unix_milliseconds(group);
        if let Claim::Planned { run_id } = claim::holder(group)
            && self.deferred_by != Some(run_id)
        {
            self.deferred_by = Some(run_id);
            log_deferred(&group.key, run_id);
        }
        self.warn_if_unrecorded(group, &lost, now).await;
        let about = RunRef {
            group: group.key.clone(),
            uid: group.uid.clone(),
            run_id: self.run_id_for_loss(group, &lost),
            revision: Revision::default(),
            epoch: group.epoch(),
        };
        self.report_fact(&about, Fact::PrimaryLost(lost)).await;
    }

    /// Whether the lost site has just been replaced. A whole promotion can fit between two probes of its target, which
    /// appears read-only until the next probe. A second emergency failover would overwrite the record of the first, and
    /// might revoke the new primary's lease.
    fn was_replaced(&self, group: &Group, lost: &PrimaryLost, now: Duration) -> bool {
        let (Some(record), Some(since)) = &self.failover else {
            return false;
        };
        lost.source.as_ref() != Some(&record.target)
            && now.saturating_sub(*since) < detection::debounce_period(&group.spec)
    }

    /// The run ID of the emergency failover that this loss starts, or has started and that is waiting. The ID is stable
    /// while the loss lasts, so that administrators see one run and the stream keeps one message. The ID of a completed
    /// failover cannot start a new one.
    fn run_id_for_loss(&mut self, group: &Group, lost: &PrimaryLost) -> RunId {
        let latest = group.status.emergency.as_deref();
        if let Some(waiting) = latest.filter(|run| run.phase == EmergencyPhase::Detected) {
            self.reported = None;
            return waiting.run_id;
        }
        let about = (lost.source.clone(), group.epoch(), latest.map(|run| run.run_id));
        match &self.reported {
            Some(reported) if reported.about == about => reported.run_id,
            Some(_) | None => {
                let run_id = (self.ids)();
                self.reported = Some(ReportedLoss { run_id, about });
                run_id
            }
        }
    }

    /// Emits an Event if the status writer has not recorded a reported loss within [`UNRECORDED_LOSS_THRESHOLD`].
    async fn warn_if_unrecorded(&mut self, group: &Group, lost: &PrimaryLost, now: Duration) {
        let on_record = group
            .status
            .emergency
            .as_deref()
            .is_some_and(EmergencyFailover::is_live);
        if on_record || matches!(claim::holder(group), Claim::Planned { .. }) {
            self.unrecorded_since = None;
            return;
        }
        let since = *self.unrecorded_since.get_or_insert(now);
        let lately = self
            .reminded_at
            .is_some_and(|at| now.saturating_sub(at) < UNRECORDED_LOSS_EVENT_INTERVAL);
        if now.saturating_sub(since) < UNRECORDED_LOSS_THRESHOLD || lately {
            return;
        }
        self.reminded_at = Some(now);
        let site = lost.source.as_ref().map_or("unknown", |site| site.as_str());
        let message = format!(
            "the primary \"{site}\" is lost ({}), but bloodraven-status-writer has not recorded the loss; check that the status writer and the bus are running",
            lost.cause
        );
        tracing::warn!(group = %group.key, site, "ALERT: the primary's loss was reported, but the status writer has not recorded it yet");
        self.ctx
            .store
            .emit_event(group, EventReason::EmergencyFailoverWaiting, &message)
            .await;
    }

    async fn report_fact(&self, about: &RunRef, fact: Fact) {
        if let Err(error) = self.bus.report_fact(about, fact).await {
            tracing::warn!(group = %about.group, %error, "could not report the primary's state; retrying");
        }
    }

    /// Logs each change of the primary's state.
    fn log_state_change(&mut self, group: &Group, sight: &PrimaryState, now: Duration) {
        // No site is writable between a planned failover's fence and its promotion, however long that takes.
        if *sight == PrimaryState::NoPrimary && matches!(claim::holder(group), Claim::Planned { .. }) {
            self.debounce = Debounce::default();
            return;
        }
        let name = state_name(sight);
        let certain = !matches!(sight, PrimaryState::NoPrimary | PrimaryState::SplitBrain(_));
        let counts = self
            .debounce
            .is_stable(name, certain, now, group.spec.poll_interval.get());
        if self.sight == Some(name) || !counts {
            return;
        }
        let before = self.sight.replace(name);
        let group = &group.key;
        match sight {
            PrimaryState::Present(site) => tracing::info!(%group, %site, "the primary is present"),
            PrimaryState::Undecided => tracing::info!(%group, before, "the primary's state is not determined yet"),
            PrimaryState::Alive { site, detail } => {
                tracing::warn!(%group, %site, detail, "the primary is unreachable from the topology manager but still alive");
            }
            PrimaryState::Lost(lost) => {
                let site = lost.source.as_ref().map_or("unknown", |site| site.as_str());
                tracing::warn!(%group, site, cause = %lost.cause, lease = ?lost.lease, detail = lost.detail, "ALERT: the primary is lost");
            }
            PrimaryState::NoPrimary => {
                tracing::warn!(%group, "ALERT: no site is writable and none can be promoted automatically")
            }
            PrimaryState::TotalLoss => tracing::warn!(%group, "ALERT: no site responds"),
            PrimaryState::SplitBrain(sites) => tracing::warn!(%group, ?sites, "ALERT: more than one site is writable"),
            PrimaryState::ForeignWritable(sites) => {
                tracing::warn!(%group, ?sites, "ALERT: a site that is not a primary candidate is writable");
            }
        }
    }
}

fn last_reassert(group: &Group) -> Option<Timestamp> {
    let reassert = group.status.reassert.as_deref()?;
    (reassert.state == StepState::Applied).then_some(reassert.time)
}

fn state_name(sight: &PrimaryState) -> &'static str {
    match sight {
        PrimaryState::Present(_) => "Present",
        PrimaryState::Undecided => "Undecided",
        PrimaryState::Alive { .. } => "Alive",
        PrimaryState::Lost(_) => "Lost",
        PrimaryState::NoPrimary => "NoPrimary",
        PrimaryState::TotalLoss => "TotalLoss",
        PrimaryState::SplitBrain(_) => "SplitBrain",
        PrimaryState::ForeignWritable(_) => "ForeignWritable",
    }
}

/// The primary before this process started probing: the active site in the status, or else the last promoted site.
fn recorded_primary(group: &Group) -> LastPrimary {
    let active = group.status.active_site.clone();
    let site = active.or_else(|| {
        history::failover_record(group)
            .ok()
            .flatten()
            .map(|record| record.target)
    });
    let known = site
        .as_ref()
        .and_then(|site| group.status.sites.iter().find(|known| known.name == site.as_str()))
        .filter(|known| known.state != SiteState::Unknown);
    LastPrimary {
        server_uuid: known.and_then(|known| known.server_uuid),
        site,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two sites that appear writable only during a failover raise no alert, even across repeated failovers. Two sites
    /// that stay writable for longer than a round of probes do.
    #[test]
    fn a_moving_role_is_no_split_brain() {
        let (mut debounce, interval) = (Debounce::default(), Duration::from_secs(1));
        let mut sees = |sight, at| {
            let now = Duration::from_millis(at);
            debounce.is_stable(sight, sight == "Present", now, interval)
        };
        assert!(sees("Present", 0));
        assert!(!sees("SplitBrain", 500) && !sees("NoPrimary", 900) && sees("Present", 1000));
        assert!(!sees("SplitBrain", 9000) && !sees("SplitBrain", 10_000));
        assert!(sees("SplitBrain", 10_001) && sees("SplitBrain", 12_000));
    }
}
