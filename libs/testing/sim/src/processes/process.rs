//! A simulated process. Its future can be dropped at any await and restarted, or frozen and resumed with its state
//! intact.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::LocalBoxFuture;

use super::context::ProcessContext;
use crate::bus::Inbox;
use crate::journal::Event;
use crate::process_control::{Control, process_of};
use crate::process_names::{RESTORE, STALE_PLANNERS};
use crate::time::Sleep;
use crate::world::{World, WorldState};

/// How long a frozen controller pod's leader Lease lasts before another pod takes over.
const LEADER_LEASE_DURATION: Duration = Duration::from_secs(8);
/// The maximum number of awaits that a former leader runs before it notices that it lost leadership.
const FORMER_LEADER_AWAITS: u64 = 4;

/// Creates the future for one incarnation of the process.
type ProcessFactory = Box<dyn Fn(ProcessContext) -> LocalBoxFuture<'static, ()>>;

/// One process, across restarts.
pub(super) struct Process {
    role: ProcessContext,
    inboxes: Vec<Inbox>,
    make: ProcessFactory,
    task: Option<LocalBoxFuture<'static, ()>>,
    /// The delay before the next restart.
    rest: Option<Sleep>,
    former: Option<FormerLeader>,
    /// When the process froze.
    stopped_at: Option<Duration>,
}

/// Whether the process uses leader election. Sidecars do not, because each server has its own.
fn has_leader_election(name: &str) -> bool {
    !name.starts_with("sidecar-") && name != "client" && name != RESTORE && !STALE_PLANNERS.contains(&name)
}

/// A controller pod that was frozen until another became leader. It resumes with its state intact and notices after a
/// few awaits that it lost leadership.
struct FormerLeader {
    task: LocalBoxFuture<'static, ()>,
    until: Duration,
    awaits: u64,
}

impl Process {
    pub(super) fn new(role: ProcessContext, inboxes: Vec<Inbox>, make: ProcessFactory) -> Self {
        role.world.state().processes.insert(role.name, Control::default());
        Self {
            role,
            inboxes,
            make,
            task: None,
            rest: None,
            former: None,
            stopped_at: None,
        }
    }

    /// Hands leadership to the other pod once the current leader's Lease expires.
    fn hand_over(&mut self, until: Duration) {
        let Some(task) = self.task.take() else { return };
        let awaits = self.role.random.below(FORMER_LEADER_AWAITS);
        self.former = Some(FormerLeader { task, until, awaits });
        self.inboxes.iter().for_each(Inbox::on_process_crash);
        self.rest = Some(self.role.world.time.sleep(LEADER_LEASE_DURATION));
    }

    fn poll_former(&mut self, context: &mut Context<'_>) {
        let Some(former) = &mut self.former else { return };
        let time = &self.role.world.time;
        if time.now() < former.until {
            time.wake_at(former.until, context.waker().clone());
            return;
        }
        if former.awaits == 0 || former.task.as_mut().poll(context).is_ready() {
            self.former = None;
        } else {
            former.awaits -= 1;
        }
    }

    /// Crashes the process: drops its work in progress and redelivers its unacknowledged messages.
    fn crash(&mut self) {
        self.task = None;
        self.inboxes.iter().for_each(Inbox::on_process_crash);
        self.role.world.state().record_crash(self.role.name);
        let pause = self.role.random.duration(&self.role.plan.restart);
        self.rest = Some(self.role.world.time.sleep(pause));
    }
}

impl Future for Process {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let taken_over = self.role.world.replaced_until(self.role.name);
        taken_over.into_iter().for_each(|until| self.hand_over(until));
        self.poll_former(context);
        loop {
            if let Some(rest) = &mut self.rest {
                if Pin::new(rest).poll(context).is_pending() {
                    return Poll::Pending;
                }
                self.rest = None;
            }
            let name = self.role.name;
            if self.task.is_some() && self.role.world.is_missing(name) {
                self.crash();
                continue;
            }
            let now = self.role.world.time.now();
            if let Some(until) = self.role.world.stopped_until(name, context.waker()) {
                self.stopped_at.get_or_insert(now);
                self.role.world.time.wake_at(until, context.waker().clone());
                return Poll::Pending;
            }
            let stopped_at = self.stopped_at.take();
            if stopped_at.is_some_and(|since| now.saturating_sub(since) > LEADER_LEASE_DURATION)
                && has_leader_election(name)
            {
                // Leadership expired during the freeze, so the process restarts without sending anything that was
                // pending.
                self.crash();
                continue;
            }
            if self.task.is_none() {
                self.inboxes.iter().for_each(Inbox::on_process_start);
                let role = ProcessContext {
                    random: self.role.random.fork(),
                    ..self.role.clone()
                };
                self.task = Some((self.make)(role));
            }
            let Some(task) = &mut self.task else {
                return Poll::Ready(());
            };
            if task.as_mut().poll(context).is_ready() {
                return Poll::Ready(());
            }
            if !self.role.world.should_crash_here(name) {
                return Poll::Pending;
            }
            self.crash();
        }
    }
}

impl World {
    /// Until when the process is frozen or down, if it is.
    fn stopped_until(&self, name: &'static str, waker: &Waker) -> Option<Duration> {
        let mut state = self.state();
        let now = state.now();
        let control = state.control_mut(name)?;
        if control.waker.as_ref().is_none_or(|known| !known.will_wake(waker)) {
            control.waker = Some(waker.clone());
        }
        let until = control.stopped_until.max(control.missing_until);
        (until > now).then_some(until)
    }

    /// Until when the leader is frozen, if another pod is to take over.
    fn replaced_until(&self, name: &str) -> Option<Duration> {
        self.state().control_mut(name)?.taken_over.take()
    }

    /// Whether the process is down.
    fn is_missing(&self, name: &str) -> bool {
        let state = self.state();
        let control = state.control(name);
        control.is_some_and(|control| control.missing_until > state.now())
    }

    /// Whether the process crashes at the await that it has just reached.
    fn should_crash_here(&self, name: &'static str) -> bool {
        let mut state = self.state();
        let Some(control) = state.control_mut(name) else {
            return false;
        };
        match control.ends_after {
            None => false,
            Some(0) => {
                control.ends_after = None;
                true
            }
            Some(left) => {
                control.ends_after = Some(left - 1);
                false
            }
        }
    }
}

impl WorldState {
    pub(crate) fn control(&self, name: &str) -> Option<&Control> {
        self.processes.get(process_of(name))
    }

    pub(crate) fn control_mut(&mut self, name: &str) -> Option<&mut Control> {
        self.processes.get_mut(process_of(name))
    }

    /// Crashes a process after `awaits` more awaits. It restarts after a delay.
    pub fn crash_process(&mut self, name: &str, awaits: u64) {
        if let Some(control) = self.control_mut(name) {
            control.ends_after = Some(awaits);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Freezes a process for `length`, like SIGSTOP. It resumes with its state intact.
    pub fn freeze_process(&mut self, name: &str, length: Duration) {
        let until = self.now() + length;
        if let Some(control) = self.control_mut(name) {
            control.stopped_until = control.stopped_until.max(until);
            control.resumed_at = Some(control.stopped_until);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Freezes the leader for `length` while another controller pod takes over.
    pub fn replace_process(&mut self, name: &str, length: Duration) {
        let until = self.now() + length.max(LEADER_LEASE_DURATION);
        if let Some(control) = self.control_mut(name) {
            control.taken_over = Some(until);
            control.resumed_at = Some(until);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Crashes a process immediately and keeps it down for `length`.
    pub fn remove_process(&mut self, name: &str, length: Duration) {
        let until = self.now() + length;
        if let Some(control) = self.control_mut(name) {
            control.missing_until = control.missing_until.max(until);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Resumes every process and cancels pending crashes.
    pub fn release_processes(&mut self) {
        let now = self.now();
        for control in self.processes.values_mut() {
            control.ends_after = None;
            control.stopped_until = control.stopped_until.min(now);
            control.missing_until = control.missing_until.min(now);
            control.resumed_at = control.resumed_at.map(|at| at.min(now));
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    pub(crate) fn are_all_processes_running(&self) -> bool {
        let now = self.now();
        self.processes
            .values()
            .all(|control| control.stopped_until <= now && control.missing_until <= now)
    }

    /// Whether the process is neither frozen nor down.
    pub(crate) fn is_running(&self, name: &str) -> bool {
        let now = self.now();
        self.control(name)
            .is_none_or(|control| control.stopped_until <= now && control.missing_until <= now)
    }

    /// Records that a process crashed.
    fn record_crash(&mut self, name: &'static str) {
        let now = self.now();
        if let Some(control) = self.control_mut(name) {
            control.ended_at = Some(now);
        }
        self.record_event(|| Event::Crashed(name));
    }

    /// Whether the process crashed, was down or was frozen at any time since `since`.
    pub(crate) fn was_unavailable_since(&self, name: &str, since: Duration) -> bool {
        let control = self.control(name);
        let ended = control.is_some_and(|control| {
            control.missing_until >= since || control.ended_at.is_some_and(|ended| ended >= since)
        });
        ended || self.was_frozen_since(name, since)
    }

    /// Whether the process was frozen at any time since `since`.
    pub(crate) fn was_frozen_since(&self, name: &str, since: Duration) -> bool {
        let control = self.control(name);
        control
            .and_then(|control| control.resumed_at)
            .is_some_and(|at| at >= since)
    }
}
