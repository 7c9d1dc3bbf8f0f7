//! The sidecar's state machine. It combines the lease holder, the promises, the guard and the self-test, and derives
//! the work for the sidecar's loop.
//!
//! ```text
//! loop ── Event { tick, probe, response, spec } ─► Sidecar ── Work { probe, renew, ask, fence, guard, save } ─► loop
//! ```
//!
//! The loop runs each [`Work`] item in the background and passes the result back as an event. Time takes priority: a
//! process that was paused handles [`Event::Tick`] first, and so fences before it responds to any request. A response
//! is sent only after [`Sidecar::promise_record`] is on disk.

mod epochs;
mod guard;
mod messages;
mod promise_requests;
mod selftest;
mod semi_sync;
mod settings;

use std::time::Duration;

use bloodraven_types::group::SemiSyncInForce;
use bloodraven_types::lease::{SidecarAnswer, SidecarRequest, SidecarStatus};
use bloodraven_types::released_text::SIDECAR_OF_STANDBY;
use bloodraven_types::{LeaseDuration, LeaseEpoch, MonotonicTime, SiteName, WriteLease};
pub use messages::{DryRunError, Event, GuardProbe, Notice, SemiSyncProbe, ServerProbe, ServerProbeError, Work};
pub use settings::SiteSettings;

use self::epochs::EpochCheck;
use self::guard::Guard;
use self::selftest::{DRY_RUN_INTERVAL, DRY_RUN_RETRY_INTERVAL, SelfTest};
use self::semi_sync::SemiSyncWatch;
use super::{Action, GuardTimeout, Holder, Input, PromiseRecord, Promises, ServerState, change};

/// How long a dry-run write of the lease may take.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(5);
/// The guard's timeout in a group without a write lease, where the guard is installed but is not meant to fence.
const GUARD_TIMEOUT_WITHOUT_LEASE_SECONDS: u32 = 60;

/// The state that an earlier process left on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PersistedState {
    /// The promises and consents of that process.
    pub promises: PromiseRecord,
    /// Whether that process locked applications out with `offline_mode`.
    pub enabled_offline_mode: bool,
}

/// The requests in flight, tracked so that none is sent twice concurrently.
#[derive(Clone, Copy, Debug, Default)]
struct InFlight {
    look: bool,
    guard: bool,
    fence: bool,
    rehearsal: bool,
    restart: bool,
}

/// The state machine of a sidecar.
#[derive(Clone, Debug)]
pub struct Sidecar {
    site: SiteName,
    config: Option<SiteSettings>,
    holder: Option<Holder>,
    promises: Promises,
    test: SelfTest,
    next_rehearsal: MonotonicTime,
    in_flight: InFlight,
    /// Whether applications were locked out for a fence and have not been admitted again.
    enabled_offline_mode: bool,
    /// Whether the guard event is scheduled far in the future because the wall clock was stepped back.
    guard_sleeps: bool,
    guard: Guard,
    epochs: EpochCheck,
    semi_sync: SemiSyncWatch,
}

impl Sidecar {
    /// Creates the state of a sidecar that has just started.
    pub fn new(site: SiteName, left: PersistedState, now: MonotonicTime) -> Self {
        Self {
            site,
            config: None,
            holder: None,
            promises: Promises::load(left.promises, now),
            test: SelfTest::default(),
            next_rehearsal: now,
            in_flight: InFlight::default(),
            enabled_offline_mode: left.enabled_offline_mode,
            guard_sleeps: false,
            guard: Guard::default(),
            epochs: EpochCheck::default(),
            semi_sync: SemiSyncWatch::default(),
        }
    }

    /// The holder of the lease, once the spec is known.
    pub const fn holder(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    /// Whether the guard's lock was held at the last attempt.
    pub const fn has_guard_lock(&self) -> bool {
        self.test.guard_held
    }

    /// The state that must be on disk before the last response is sent.
    pub const fn promise_record(&self) -> PromiseRecord {
        self.promises.record()
    }

    /// Handles an event and returns the resulting work.
    pub fn handle(&mut self, now: MonotonicTime, event: Event) -> Vec<Work> {
        let mut work = Vec::new();
        match event {
            Event::Tick => self.tick(now, &mut work),
            Event::SpecRead(config) => self.apply_settings(now, config, &mut work),
            Event::Lease(input) => self.forward_to_holder(now, input, &mut work),
            Event::Probed(sent, looked) => self.handle_probe(now, sent, looked, &mut work),
            Event::FenceCompleted => {
                self.in_flight.fence = false;
                // Probe immediately, because only a probe confirms the fence.
                self.in_flight.look = true;
                work.push(Work::Probe);
            }
            Event::GuardLockChecked(held) => {
                self.in_flight.guard = false;
                self.test.guard_held = held;
            }
            Event::GuardDeadlineSent(understood) => self.guard.handle_response(understood, &mut work),
            Event::SemiSyncRead(found) => self.semi_sync.handle_read(self.semi_sync_in_force(), found, &mut work),
            Event::SemiSyncRestored => self.semi_sync.handle_restored(),
            Event::DryRunCompleted(outcome) => {
                self.in_flight.rehearsal = false;
                let again = if outcome.is_ok() {
                    DRY_RUN_INTERVAL
                } else {
                    DRY_RUN_RETRY_INTERVAL
                };
                self.next_rehearsal = now.after(again);
                self.test.dry_run_result = Some(outcome);
            }
            Event::Privileges(missing) => self.test.missing_privileges = Some(missing),
            Event::OnlineRecorded => self.enabled_offline_mode = false,
            Event::WallClockSteppedBack => {
                self.guard_sleeps = true;
                self.restart_event_scheduler(&mut work);
            }
            Event::EventSchedulerRestarted(done) => {
                self.in_flight.restart = false;
                self.guard_sleeps &= !done;
            }
        }
        work
    }

    /// Handles a request. The response must not be sent before [`Sidecar::promise_record`] is on disk, except for a status
    /// request. `from` is the authenticated site, if a sidecar sent the request.
    pub fn handle_request(
        &mut self,
        now: MonotonicTime,
        from: Option<&SiteName>,
        request: &SidecarRequest,
    ) -> SidecarAnswer {
        let forgotten = match (request, self.longest_lease_duration()) {
            (SidecarRequest::Status, _) => Duration::ZERO,
            _ if self.is_standby() => return SidecarAnswer::Refused(SIDECAR_OF_STANDBY.to_owned()),
            (SidecarRequest::Promise { .. } | SidecarRequest::Consent { .. }, Some(longest)) => {
                self.promises.assume_lost_record(now, longest)
            }
            (SidecarRequest::Promise { .. } | SidecarRequest::Consent { .. }, None)
                if self.promises.record().incomplete =>
            {
                return SidecarAnswer::Refused("the group has not been read yet".to_owned());
            }
            (SidecarRequest::Promise { .. } | SidecarRequest::Consent { .. }, None) => Duration::ZERO,
        };
        match request {
            SidecarRequest::Promise { .. } if forgotten > Duration::ZERO => SidecarAnswer::Refused(format!(
                "the record of earlier promises is missing; refusing promises for another {forgotten:?}"
            )),
            SidecarRequest::Status => SidecarAnswer::Status(self.status(now)),
            SidecarRequest::Consent { epoch } => SidecarAnswer::Consented(self.promises.consent(now, *epoch)),
            SidecarRequest::Promise { epoch, duration } => {
                let allowed = promise_requests::check_duration(*duration, self.longest_lease_duration())
                    .and_then(|()| promise_requests::check_sender(self.holder.as_ref(), from, *epoch));
                if let Err(refusal) = allowed {
                    return SidecarAnswer::Refused(refusal.to_string());
                }
                match self.promises.promise(now, *epoch, *duration) {
                    Ok(promise) => SidecarAnswer::Promise(promise),
                    Err(refused) => SidecarAnswer::Refused(refused.to_string()),
                }
            }
        }
    }

    /// Lists the problems that would prevent this site from holding the lease. Empty if the site can be made primary.
    pub fn problems(&self, now: MonotonicTime) -> Vec<String> {
        if self.config.as_ref().is_some_and(|config| !config.enabled) {
            return Vec::new();
        }
        let mut problems = self.test.problems(self.holder.as_ref(), now);
        if self.in_flight.rehearsal && now.since(self.next_rehearsal) > DRY_RUN_TIMEOUT {
            problems
                .push("the disk with the sidecar's state directory, or the API server, is not responding".to_owned());
        }
        problems.extend(self.guard.problem(now));
        problems
    }

    /// The longest duration for which a promise may have been requested: that of the lease or that of the spec.
    fn longest_lease_duration(&self) -> Option<LeaseDuration> {
        let recorded = self.holder.as_ref().and_then(Holder::lease).map(|lease| lease.duration);
        recorded.max(self.config.as_ref().map(|config| config.settings.duration))
    }

    /// The semi-sync settings to keep. A fence must be free to release the commits that wait.
    fn semi_sync_in_force(&self) -> Option<SemiSyncInForce> {
        let is_fencing = matches!(self.holder.as_ref()?.server_state(), ServerState::Fencing(_));
        self.config.as_ref()?.semi_sync_in_force.filter(|_| !is_fencing)
    }

    fn is_standby(&self) -> bool {
        self.config.as_ref().is_some_and(|config| config.settings.is_standby)
    }

    fn status(&self, now: MonotonicTime) -> SidecarStatus {
        let me = self.holder.as_ref().and_then(Holder::own_identity);
        let mut problems = self.problems(now);
        problems.extend(self.is_standby().then(|| SIDECAR_OF_STANDBY.to_owned()));
        SidecarStatus {
            site: self.site.clone(),
            server_uuid: me.map(|me| me.server_uuid),
            problems,
            certificate_end: None,
            saved_tail: None,
            binary_logs: None,
            unfenced_shutdown: None,
            needed_key: None,
            knows_floor: true,
            standby: self.is_standby(),
            server_absent_milliseconds: self.holder.as_ref().and_then(|holder| match holder.server_state() {
                ServerState::Exited { seen } => u64::try_from(now.since(*seen).as_millis()).ok(),
                ServerState::Unknown
                | ServerState::ReadOnly { .. }
                | ServerState::Writable { .. }
                | ServerState::Fencing(_) => None,
            }),
        }
    }

    fn apply_settings(&mut self, now: MonotonicTime, config: SiteSettings, work: &mut Vec<Work>) {
        match &self.holder {
            Some(_) => self.forward_to_holder(now, Input::Settings(config.settings.clone()), work),
            None => self.holder = Some(Holder::new(config.settings.clone(), now)),
        }
        self.config = Some(config);
    }

    fn tick(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        self.forward_to_holder(now, Input::Tick, work);
        if self.promises.forget_expired(now) {
            work.push(Work::PersistPromises(self.promises.record()));
        }
        if !self.in_flight.look {
            self.in_flight.look = true;
            work.push(Work::Probe);
        }
        self.restart_event_scheduler(work);
        self.refresh_guard_lock(now, work);
        self.update_guard_deadline(now, work);
        self.schedule_dry_run(now, work);
        let lease = self
            .holder
            .as_ref()
            .filter(|holder| holder.requests_failing_since().is_none());
        if let Some(lease) = lease.and_then(Holder::lease) {
            self.epochs
                .compare(now, lease.epoch, self.promises.record().consented, work);
        }
    }

    /// Restarts the event scheduler, but only on a writable server. A read-only server starts no events, so nothing
    /// would replace the sleeping guard event.
    fn restart_event_scheduler(&mut self, work: &mut Vec<Work>) {
        let standing = self.holder.as_ref().map(Holder::server_state);
        let is_open = matches!(standing, Some(ServerState::Writable { .. } | ServerState::Fencing(_)));
        if self.guard_sleeps && is_open && !self.in_flight.restart {
            self.in_flight.restart = true;
            work.push(Work::RestartEventScheduler);
        }
    }

    /// Pings the guard's session, unless the holder requires that it be left to time out.
    fn refresh_guard_lock(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        let timeout = match (&self.config, &self.holder) {
            (Some(config), _) if !config.enabled => GuardTimeout::Seconds(GUARD_TIMEOUT_WITHOUT_LEASE_SECONDS),
            (_, Some(holder)) => holder.guard_timeout(now),
            (_, None) => GuardTimeout::Unchanged,
        };
        match timeout {
            GuardTimeout::Seconds(seconds) if !self.in_flight.guard => {
                self.in_flight.guard = true;
                work.push(Work::HoldGuardLock(seconds));
            }
            GuardTimeout::Seconds(_) => {}
            GuardTimeout::Unchanged => self.test.guard_held = false,
        }
    }

    /// Sends the guard its deadline. Without a write lease the deadline is repeatedly set a minute ahead, so the guard
    /// only fences a server that has lost its sidecar.
    fn update_guard_deadline(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        let minute = Duration::from_secs(GUARD_TIMEOUT_WITHOUT_LEASE_SECONDS.into());
        let until = match (&self.config, &self.holder) {
            (Some(config), _) if !config.enabled => match self.guard.sent_deadline() {
                Some(until) if until.since(now) > minute / 2 => Some(until),
                Some(_) | None => Some(now.after(minute)),
            },
            (_, holder) => holder.as_ref().and_then(Holder::guard_deadline),
        };
        if let Some(until) = until {
            self.guard.send_deadline(until, work);
        }
    }

    fn schedule_dry_run(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        let (Some(holder), Some(config)) = (&self.holder, &self.config) else {
            return;
        };
        if self.in_flight.rehearsal || now < self.next_rehearsal {
            return;
        }
        let Some(me) = holder.own_identity() else { return };
        let content = holder.lease().map_or_else(
            || change::initial_lease(&me, config.settings.duration, LeaseEpoch::default()),
            WriteLease::content,
        );
        self.in_flight.rehearsal = true;
        // The dry run may be long overdue, so measure its timeout from now.
        self.next_rehearsal = now;
        work.push(Work::DryRunLeaseWrite {
            over: holder.lease().cloned(),
            content,
        });
        let missing = self.test.missing_privileges.as_ref();
        if missing.is_none_or(|missing| !missing.is_empty()) {
            work.push(Work::ReadPrivileges);
        }
    }

    fn handle_probe(
        &mut self,
        now: MonotonicTime,
        sent: MonotonicTime,
        looked: Result<ServerProbe, ServerProbeError>,
        work: &mut Vec<Work>,
    ) {
        self.in_flight.look = false;
        self.test.failed_probe = looked.as_ref().err().cloned();
        let input = match looked {
            Ok(look) => {
                let was_gone = self
                    .holder
                    .as_ref()
                    .is_some_and(|holder| matches!(holder.server_state(), ServerState::Exited { .. }));
                self.test.boots_writable = look.writable && (was_gone || self.test.boots_writable);
                self.readmit_applications(look, work);
                self.guard.handle_probe(now, look, work);
                self.semi_sync.handle_probe(self.semi_sync_in_force(), look, work);
                Input::Probed {
                    sent,
                    server_uuid: look.server_uuid,
                    writable: look.writable,
                }
            }
            Err(ServerProbeError::Exited) => Input::Exited { sent },
            Err(ServerProbeError::Unresponsive) => Input::Unresponsive { sent },
            Err(ServerProbeError::Refused(_)) => Input::Refused { sent },
        };
        self.forward_to_holder(now, input, work);
    }

    /// Disables an `offline_mode` that was enabled for a fence as soon as the fence is confirmed, mainly so that
    /// replicas can connect. It is also disabled if the fence never took effect and the server is writable under an
    /// accepted renewal; otherwise `offline_mode` would stay on (X-OFF-01).
    fn readmit_applications(&self, look: ServerProbe, work: &mut Vec<Work>) {
        let standing = self.holder.as_ref().map(Holder::server_state);
        let may_write = matches!(standing, Some(ServerState::Writable { proof: Some(_), .. }));
        if self.enabled_offline_mode && (!look.writable || may_write) {
            work.push(if look.offline_mode {
                Work::DisableOfflineMode
            } else {
                Work::RecordOnline
            });
        }
    }

    /// Passes an input to the lease holder. In a group without a lease, the server is only probed.
    fn forward_to_holder(&mut self, now: MonotonicTime, input: Input, work: &mut Vec<Work>) {
        let enabled = self.config.as_ref().is_some_and(|config| config.enabled);
        let Some(holder) = &mut self.holder else { return };
        if !enabled && !matches!(input, Input::Settings(_)) {
            return;
        }
        let mut is_new_fence = !matches!(holder.server_state(), ServerState::Fencing(_));
        let held_before = holder.epoch_held();
        let actions = holder.handle(now, input);
        let held = holder.epoch_held();
        if held != held_before
            && let Some(epoch) = held
        {
            // A sidecar that has held an epoch must make no promise for an older one, even after a restart.
            self.promises.consent(now, epoch);
            work.push(Work::PersistPromises(self.promises.record()));
        }
        for action in actions {
            if let Action::Fence(cause) = &action
                && std::mem::take(&mut is_new_fence)
            {
                work.push(Work::Report(Notice::FenceStarted(cause.clone())));
                // Send the deadline now, before the fence blocks that write. The guard acts on it once asked to fence.
                self.guard.send_deadline(now, work);
            }
            self.schedule_action(action, work);
        }
    }

    fn schedule_action(&mut self, action: Action, work: &mut Vec<Work>) {
        match action {
            Action::Read => work.push(Work::ReadLease),
            Action::Write { over, content } => work.push(Work::WriteLease { over, content }),
            Action::RequestPromises { epoch, duration } => work.push(Work::RequestPromises {
                peers: self
                    .config
                    .as_ref()
                    .map(|config| config.peers.clone())
                    .unwrap_or_default(),
                epoch,
                duration,
            }),
            Action::Fence(_) if self.in_flight.fence => {}
            Action::Fence(_) => {
                self.in_flight.fence = true;
                work.push(Work::Fence);
            }
            Action::EnableOfflineMode => {
                self.enabled_offline_mode = true;
                self.guard.mark_fence_requested();
                work.extend([Work::Report(Notice::EnablingOfflineMode), Work::EnableOfflineMode]);
            }
            // The confirming probe also readmits applications that were locked out. If they were not locked out, their
            // sessions still exist and must be killed.
            Action::FenceProven => {
                work.push(Work::Report(Notice::FenceProven));
                let standing = self.holder.as_ref().map(Holder::server_state);
                if !self.enabled_offline_mode && matches!(standing, Some(ServerState::ReadOnly { .. })) {
                    work.push(Work::KillSessions);
                }
            }
            Action::Kill => work.extend([Work::Report(Notice::Killing), Work::Kill]),
        }
    }
}
