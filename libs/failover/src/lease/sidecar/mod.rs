//! All decisions of a sidecar: the holder of the lease, the book of promises, the guard and the self-test, and what the sidecar's loop
//! has to do for them.
//!
//! ```text
//! loop ── Event { time, look, answer, spec } ─► Sidecar ── Work { look, renew, ask, fence, hold the guard, keep } ─► loop
//! ```
//!
//! The loop has every [`Work`] carried out beside it and hands in what came of it. Time comes first: a process that was paused takes
//! [`Event::Tick`] in before anything else, and that fences before any request is answered. An answer is given only after what
//! [`Sidecar::kept`] says is on disk.

mod epochs;
mod guard;
mod messages;
mod selftest;
mod settings;

use std::time::Duration;

use bloodraven_types::lease::{SidecarAnswer, SidecarRequest, SidecarStatus};
use bloodraven_types::{LeaseDuration, LeaseEpoch, MonotonicTime, SiteName, WriteLease};

pub use messages::{Event, GuardLook, NoLook, Notice, ServerLook, Work};
pub use settings::SiteSettings;

use self::epochs::Epochs;
use self::guard::Guard;
use self::selftest::{REHEARSE_AGAIN, REHEARSE_EVERY, SelfTest};
use super::{Action, GuardTimeout, Holder, Input, PromiseRecord, Promises, ServerState, change};

/// How long a rehearsal may take.
const REHEARSED_WITHIN: Duration = Duration::from_secs(5);
/// The guard's timeout in a group without a write lease: it is there and never fences.
const WITHOUT_LEASE_SECONDS: u32 = 60;

/// What an earlier process left on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PersistedState {
    /// Its promises and consents.
    pub promises: PromiseRecord,
    /// Whether it shut applications out.
    pub shut_out: bool,
}

/// What is under way, so that nothing is asked twice at once.
#[derive(Clone, Copy, Debug, Default)]
struct UnderWay {
    look: bool,
    guard: bool,
    fence: bool,
    rehearsal: bool,
    restart: bool,
}

/// The decisions of a sidecar, with what they rest on.
#[derive(Clone, Debug)]
pub struct Sidecar {
    site: SiteName,
    told: Option<SiteSettings>,
    holder: Option<Holder>,
    book: Promises,
    test: SelfTest,
    next_rehearsal: MonotonicTime,
    under_way: UnderWay,
    /// Applications were shut out for a fence and are not let in again yet.
    shut_out: bool,
    /// The guard's event waits for a moment that is long to come.
    guard_sleeps: bool,
    guard: Guard,
    epochs: Epochs,
}

impl Sidecar {
    /// A sidecar that has just started.
    pub fn new(site: SiteName, left: PersistedState, now: MonotonicTime) -> Self {
        Self {
            site,
            told: None,
            holder: None,
            book: Promises::load(left.promises, now),
            test: SelfTest::default(),
            next_rehearsal: now,
            under_way: UnderWay::default(),
            shut_out: left.shut_out,
            guard_sleeps: false,
            guard: Guard::default(),
            epochs: Epochs::default(),
        }
    }

    /// The holder of the lease, once the spec is known.
    pub const fn holder(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    /// Whether the guard's lock was held at the last attempt.
    pub const fn holds_guard(&self) -> bool {
        self.test.guard_held
    }

    /// What has to be on disk before the last answer is given.
    pub const fn kept(&self) -> PromiseRecord {
        self.book.record()
    }

    /// Takes in what happened and says what is to be done.
    pub fn handle(&mut self, now: MonotonicTime, event: Event) -> Vec<Work> {
        let mut work = Vec::new();
        match event {
            Event::Tick => self.tick(now, &mut work),
            Event::Told(told) => self.learn(now, told, &mut work),
            Event::Lease(input) => self.input(now, input, &mut work),
            Event::Looked(sent, looked) => self.looked(now, sent, looked, &mut work),
            Event::FenceAnswered => {
                self.under_way.fence = false;
                // Read back at once: that is when the fence is proven.
                self.under_way.look = true;
                work.push(Work::Look);
            }
            Event::Guarded(held) => {
                self.under_way.guard = false;
                self.test.guard_held = held;
            }
            Event::GuardTold(understood) => self.guard.heard(understood, &mut work),
            Event::Rehearsed(outcome) => {
                self.under_way.rehearsal = false;
                let again = if outcome.is_ok() {
                    REHEARSE_EVERY
                } else {
                    REHEARSE_AGAIN
                };
                self.next_rehearsal = now.after(again);
                self.test.rehearsed = Some(outcome);
            }
            Event::Privileges(missing) => self.test.missing_privileges = Some(missing),
            Event::NotedOpen => self.shut_out = false,
            Event::WallSteppedBack => {
                self.guard_sleeps = true;
                self.wake_guard(&mut work);
            }
            Event::EventsRestarted(done) => {
                self.under_way.restart = false;
                self.guard_sleeps &= !done;
            }
        }
        work
    }

    /// Answers a question. The answer is given once [`Sidecar::kept`] is on disk; a status needs no disk.
    pub fn answer(&mut self, now: MonotonicTime, request: &SidecarRequest) -> SidecarAnswer {
        let forgotten = match (request, self.longest_lease()) {
            (SidecarRequest::Status, _) => Duration::ZERO,
            (SidecarRequest::Promise { .. } | SidecarRequest::Consent { .. }, Some(longest)) => {
                self.book.count_on_lost(now, longest)
            }
            (SidecarRequest::Promise { .. } | SidecarRequest::Consent { .. }, None)
                if self.book.record().incomplete =>
            {
                return SidecarAnswer::Refused("the group has not been read yet".to_owned());
            }
            (SidecarRequest::Promise { .. } | SidecarRequest::Consent { .. }, None) => Duration::ZERO,
        };
        match request {
            SidecarRequest::Promise { .. } if forgotten > Duration::ZERO => SidecarAnswer::Refused(format!(
                "the record of earlier promises is missing, so none is made for another {forgotten:?}"
            )),
            SidecarRequest::Status => SidecarAnswer::Status(self.status(now)),
            SidecarRequest::Consent { epoch } => SidecarAnswer::Consented(self.book.consent(now, *epoch)),
            SidecarRequest::Promise { epoch, duration } => {
                if let Some(what) = self.writes_beside() {
                    return SidecarAnswer::Refused(format!("the server beside this sidecar {what}"));
                }
                match self.book.promise(now, *epoch, *duration) {
                    Ok(promise) => SidecarAnswer::Promise(promise),
                    Err(refused) => SidecarAnswer::Refused(refused.to_string()),
                }
            }
        }
    }

    /// Why another writer gets no promise. An API server that was restored from a backup may have given the lease to this server while the
    /// other one went on by promises: without another one it stops within a lease.
    fn writes_beside(&self) -> Option<&'static str> {
        match self.holder.as_ref()?.standing() {
            ServerState::Fencing(_) => Some("is being fenced"),
            ServerState::Writable { .. } => Some("takes writes itself"),
            ServerState::Unseen | ServerState::ReadOnly { .. } | ServerState::Gone { .. } => None,
        }
    }

    /// Everything that is wrong with the path of the lease, as text; nothing when the site can be made primary.
    pub fn problems(&self, now: MonotonicTime) -> Vec<String> {
        if self.told.as_ref().is_some_and(|told| !told.enabled) {
            return Vec::new();
        }
        let mut problems = self.test.problems(self.holder.as_ref(), now);
        if self.under_way.rehearsal && now.since(self.next_rehearsal) > REHEARSED_WITHIN {
            problems.push("the disk for its promises, or the API server, does not answer".to_owned());
        }
        problems.extend(self.guard.problem(now));
        problems
    }

    /// The longest duration that a promise can have been asked for: the lease's own, or that of the spec.
    fn longest_lease(&self) -> Option<LeaseDuration> {
        let recorded = self.holder.as_ref().and_then(Holder::lease).map(|lease| lease.duration);
        recorded.max(self.told.as_ref().map(|told| told.settings.duration))
    }

    fn status(&self, now: MonotonicTime) -> SidecarStatus {
        let me = self.holder.as_ref().and_then(Holder::me);
        SidecarStatus {
            site: self.site.clone(),
            server_uuid: me.map(|me| me.server_uuid),
            problems: self.problems(now),
            certificate_end: None,
        }
    }

    fn learn(&mut self, now: MonotonicTime, told: SiteSettings, work: &mut Vec<Work>) {
        match &self.holder {
            Some(_) => self.input(now, Input::Settings(told.settings.clone()), work),
            None => self.holder = Some(Holder::new(told.settings.clone(), now)),
        }
        self.told = Some(told);
    }

    fn tick(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        self.input(now, Input::Tick, work);
        if !self.under_way.look {
            self.under_way.look = true;
            work.push(Work::Look);
        }
        self.wake_guard(work);
        self.hold_guard(now, work);
        self.tell_guard(now, work);
        self.rehearse(now, work);
        let lease = self.holder.as_ref().filter(|holder| holder.no_news_since().is_none());
        if let Some(lease) = lease.and_then(Holder::lease) {
            self.epochs
                .compare(now, lease.epoch, self.book.record().consented, work);
        }
    }

    /// A read-only server begins no events: nothing would take the place of the run that sleeps there.
    fn wake_guard(&mut self, work: &mut Vec<Work>) {
        let standing = self.holder.as_ref().map(Holder::standing);
        let is_open = matches!(standing, Some(ServerState::Writable { .. } | ServerState::Fencing(_)));
        if self.guard_sleeps && is_open && !self.under_way.restart {
            self.under_way.restart = true;
            work.push(Work::RestartEvents);
        }
    }

    /// Pings the guard, or leaves it alone.
    fn hold_guard(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        let timeout = match (&self.told, &self.holder) {
            (Some(told), _) if !told.enabled => GuardTimeout::Seconds(WITHOUT_LEASE_SECONDS),
            (_, Some(holder)) => holder.guard_timeout(now),
            (_, None) => GuardTimeout::Nothing,
        };
        match timeout {
            GuardTimeout::Seconds(seconds) if !self.under_way.guard => {
                self.under_way.guard = true;
                work.push(Work::Guard(seconds));
            }
            GuardTimeout::Seconds(_) => {}
            GuardTimeout::Nothing => self.test.guard_held = false,
        }
    }

    /// Without a write lease the guard is told of a minute again and again: it is there and fences only a server that is left alone.
    fn tell_guard(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        let minute = Duration::from_secs(WITHOUT_LEASE_SECONDS.into());
        let until = match (&self.told, &self.holder) {
            (Some(told), _) if !told.enabled => match self.guard.told() {
                Some(until) if until.since(now) > minute / 2 => Some(until),
                Some(_) | None => Some(now.after(minute)),
            },
            (_, holder) => holder.as_ref().and_then(Holder::guard_waits_until),
        };
        if let Some(until) = until {
            self.guard.tell(until, work);
        }
    }

    fn rehearse(&mut self, now: MonotonicTime, work: &mut Vec<Work>) {
        let (Some(holder), Some(told)) = (&self.holder, &self.told) else {
            return;
        };
        if self.under_way.rehearsal || now < self.next_rehearsal {
            return;
        }
        let Some(me) = holder.me() else { return };
        let content = holder.lease().map_or_else(
            || change::first(&me, told.settings.duration, LeaseEpoch::default()),
            WriteLease::content,
        );
        self.under_way.rehearsal = true;
        // It may have been due for long: what it takes counts from here.
        self.next_rehearsal = now;
        work.push(Work::Rehearse {
            over: holder.lease().cloned(),
            content,
        });
        let missing = self.test.missing_privileges.as_ref();
        if missing.is_none_or(|missing| !missing.is_empty()) {
            work.push(Work::ReadPrivileges);
        }
    }

    fn looked(
        &mut self,
        now: MonotonicTime,
        sent: MonotonicTime,
        looked: Result<ServerLook, NoLook>,
        work: &mut Vec<Work>,
    ) {
        self.under_way.look = false;
        self.test.failed_look = looked.as_ref().err().cloned();
        let input = match looked {
            Ok(look) => {
                let was_gone = self
                    .holder
                    .as_ref()
                    .is_some_and(|holder| matches!(holder.standing(), ServerState::Gone { .. }));
                self.test.boots_writable = look.writable && (was_gone || self.test.boots_writable);
                self.let_in(look, work);
                self.guard.looked(now, look, work);
                Input::Looked {
                    sent,
                    server_uuid: look.server_uuid,
                    writable: look.writable,
                }
            }
            Err(NoLook::Gone) => Input::Gone { sent },
            Err(NoLook::Silent) => Input::Silent { sent },
            Err(NoLook::Refused(_)) => Input::Refused { sent },
        };
        self.input(now, input, work);
    }

    /// Applications that were shut out for a fence are let in as soon as it is read back, replicas above all. They are let in as well where
    /// the fence never came about and the server takes writes again under an accepted renewal: else `offline_mode` would stay on
    /// (X-OFF-01).
    fn let_in(&self, look: ServerLook, work: &mut Vec<Work>) {
        let standing = self.holder.as_ref().map(Holder::standing);
        let may_write = matches!(standing, Some(ServerState::Writable { proof: Some(_), .. }));
        if self.shut_out && (!look.writable || may_write) {
            work.push(if look.offline_mode { Work::LetIn } else { Work::NoteOpen });
        }
    }

    /// Gives one input to the holder of the lease. A group without a lease is looked at only.
    fn input(&mut self, now: MonotonicTime, input: Input, work: &mut Vec<Work>) {
        let enabled = self.told.as_ref().is_some_and(|told| told.enabled);
        let Some(holder) = &mut self.holder else { return };
        if !enabled && !matches!(input, Input::Settings(_)) {
            return;
        }
        let mut is_new_fence = !matches!(holder.standing(), ServerState::Fencing(_));
        let held_before = holder.epoch_held();
        let actions = holder.handle(now, input);
        let held = holder.epoch_held();
        if held != held_before
            && let Some(epoch) = held
        {
            // A sidecar that has held an epoch makes no promise for an older one, not after a restart either.
            self.book.consent(now, epoch);
            work.push(Work::Keep(self.book.record()));
        }
        for action in actions {
            if let Action::Fence(cause) = &action
                && std::mem::take(&mut is_new_fence)
            {
                work.push(Work::Say(Notice::FenceBegun(cause.clone())));
                // Now, while no fence keeps the word from being written; the guard acts on it once it is asked to.
                self.guard.tell(now, work);
            }
            self.carry_out(action, work);
        }
    }

    fn carry_out(&mut self, action: Action, work: &mut Vec<Work>) {
        match action {
            Action::Read => work.push(Work::Read),
            Action::Write { over, content } => work.push(Work::Write { over, content }),
            Action::AskPeers { epoch, duration } => work.push(Work::AskPeers {
                peers: self.told.as_ref().map(|told| told.peers.clone()).unwrap_or_default(),
                epoch,
                duration,
            }),
            Action::Fence(_) if self.under_way.fence => {}
            Action::Fence(_) => {
                self.under_way.fence = true;
                work.push(Work::Fence);
            }
            Action::CloseToApplications => {
                self.shut_out = true;
                self.guard.asked();
                work.extend([Work::Say(Notice::ShuttingOut), Work::ShutOut]);
            }
            // The look that proves it also lets applications in that were shut out. Those that were not still have their sessions.
            Action::FenceProven => {
                work.push(Work::Say(Notice::FenceProven));
                let standing = self.holder.as_ref().map(Holder::standing);
                if !self.shut_out && matches!(standing, Some(ServerState::ReadOnly { .. })) {
                    work.push(Work::EndSessions);
                }
            }
            Action::Kill => work.extend([Work::Say(Notice::Killing), Work::Kill]),
        }
    }
}
