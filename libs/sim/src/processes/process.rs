//! A process of a deployment: its future is ended at any of its awaits and begun again, or stopped and let go on with whatever
//! it remembers.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::LocalBoxFuture;

use super::control::Control;
use super::role::ProcessContext;
use crate::bus::Inbox;
use crate::journal::Event;
use crate::time::Sleep;
use crate::world::{World, WorldState};

/// How long the Lease of a replica that stands still runs before another one leads.
const LEADERSHIP: Duration = Duration::from_secs(8);
/// How many awaits a former leader gets to at most before it notices.
const FORMER_AWAITS: u64 = 4;

/// Makes the future of a life.
type Make = Box<dyn Fn(ProcessContext) -> LocalBoxFuture<'static, ()>>;

/// One process, life after life.
pub(super) struct Process {
    role: ProcessContext,
    inboxes: Vec<Inbox>,
    make: Make,
    life: Option<LocalBoxFuture<'static, ()>>,
    /// Between two lives.
    rest: Option<Sleep>,
    former: Option<Former>,
    /// Since when it stands still.
    stopped_at: Option<Duration>,
}

/// Whether one replica of the process leads the others. Every server has a sidecar of its own.
fn is_led(name: &str) -> bool {
    !name.starts_with("sidecar-") && name != "client"
}

/// A replica that stood still until another one led. It goes on with all that it remembers, and notices after a few awaits that its
/// time is over.
struct Former {
    life: LocalBoxFuture<'static, ()>,
    until: Duration,
    awaits: u64,
}

impl Process {
    pub(super) fn new(role: ProcessContext, inboxes: Vec<Inbox>, make: Make) -> Self {
        role.world.state().processes.insert(role.name, Control::default());
        Self {
            role,
            inboxes,
            make,
            life: None,
            rest: None,
            former: None,
            stopped_at: None,
        }
    }

    /// The other replica leads once the first one's Lease has run out.
    fn hand_over(&mut self, until: Duration) {
        let Some(life) = self.life.take() else { return };
        let awaits = self.role.random.below(FORMER_AWAITS);
        self.former = Some(Former { life, until, awaits });
        self.inboxes.iter().for_each(Inbox::recover);
        self.rest = Some(self.role.world.time.sleep(LEADERSHIP));
    }

    fn poll_former(&mut self, context: &mut Context<'_>) {
        let Some(former) = &mut self.former else { return };
        let time = &self.role.world.time;
        if time.now() < former.until {
            time.wake_at(former.until, context.waker().clone());
            return;
        }
        if former.awaits == 0 || former.life.as_mut().poll(context).is_ready() {
            self.former = None;
        } else {
            former.awaits -= 1;
        }
    }

    /// Whatever it was doing is dropped, as the end of a process drops it; what it had not acknowledged comes again.
    fn end(&mut self) {
        self.life = None;
        self.inboxes.iter().for_each(Inbox::recover);
        self.role.world.state().ended(self.role.name);
        let pause = self.role.random.duration(&self.role.plan.restart);
        self.rest = Some(self.role.world.time.sleep(pause));
    }
}

impl Future for Process {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let taken_over = self.role.world.taken_over(self.role.name);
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
            if self.life.is_some() && self.role.world.is_missing(name) {
                self.end();
                continue;
            }
            let now = self.role.world.time.now();
            if let Some(until) = self.role.world.stopped(name, context.waker()) {
                self.stopped_at.get_or_insert(now);
                self.role.world.time.wake_at(until, context.waker().clone());
                return Poll::Pending;
            }
            let stopped_at = self.stopped_at.take();
            if stopped_at.is_some_and(|since| now.saturating_sub(since) > LEADERSHIP) && is_led(name) {
                // Its time to lead is over: it sends nothing that it had in mind, and begins anew.
                self.end();
                continue;
            }
            if self.life.is_none() {
                self.inboxes.iter().for_each(Inbox::begin);
                let role = ProcessContext {
                    random: self.role.random.fork(),
                    ..self.role.clone()
                };
                self.life = Some((self.make)(role));
            }
            let Some(life) = &mut self.life else {
                return Poll::Ready(());
            };
            if life.as_mut().poll(context).is_ready() {
                return Poll::Ready(());
            }
            if !self.role.world.ends_here(name) {
                return Poll::Pending;
            }
            self.end();
        }
    }
}

impl World {
    /// Until when the process stands still, if it does.
    fn stopped(&self, name: &'static str, waker: &Waker) -> Option<Duration> {
        let mut state = self.state();
        let now = state.now();
        let control = state.control_mut(name)?;
        if control.waker.as_ref().is_none_or(|known| !known.will_wake(waker)) {
            control.waker = Some(waker.clone());
        }
        let until = control.stopped_until.max(control.missing_until);
        (until > now).then_some(until)
    }

    /// Until when the replica that acts stands still, when another one is to take its place.
    fn taken_over(&self, name: &str) -> Option<Duration> {
        self.state().control_mut(name)?.taken_over.take()
    }

    /// Whether the process is not there.
    fn is_missing(&self, name: &str) -> bool {
        let state = self.state();
        let control = state.control(name);
        control.is_some_and(|control| control.missing_until > state.now())
    }

    /// Whether the process ends at the await that it has just reached.
    fn ends_here(&self, name: &'static str) -> bool {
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
    /// Ends a process once it has come to `awaits` more awaits; it begins again after a while.
    pub fn end_process(&mut self, name: &str, awaits: u64) {
        if let Some(control) = self.control_mut(name) {
            control.ends_after = Some(awaits);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Lets a process stand still for so long, as SIGSTOP does; it goes on with everything that it remembers.
    pub fn stop_process(&mut self, name: &str, length: Duration) {
        let until = self.now() + length;
        if let Some(control) = self.control_mut(name) {
            control.stopped_until = control.stopped_until.max(until);
            control.went_on_at = Some(control.stopped_until);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Lets the replica that acts stand still for so long; another one begins in its place meanwhile.
    pub fn replace_process(&mut self, name: &str, length: Duration) {
        let until = self.now() + length.max(LEADERSHIP);
        if let Some(control) = self.control_mut(name) {
            control.taken_over = Some(until);
            control.went_on_at = Some(until);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Ends a process at once; it begins again only after so long.
    pub fn remove_process(&mut self, name: &str, length: Duration) {
        let until = self.now() + length;
        if let Some(control) = self.control_mut(name) {
            control.missing_until = control.missing_until.max(until);
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    /// Every process goes on, and none is to be ended any more.
    pub fn release_processes(&mut self) {
        let now = self.now();
        for control in self.processes.values_mut() {
            control.ends_after = None;
            control.stopped_until = control.stopped_until.min(now);
            control.missing_until = control.missing_until.min(now);
            control.went_on_at = control.went_on_at.map(|at| at.min(now));
            control.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    pub(crate) fn no_process_stands_still(&self) -> bool {
        let now = self.now();
        self.processes
            .values()
            .all(|control| control.stopped_until <= now && control.missing_until <= now)
    }

    /// Whether the process neither stands still nor is missing.
    pub(crate) fn acts(&self, name: &str) -> bool {
        let now = self.now();
        self.control(name)
            .is_none_or(|control| control.stopped_until <= now && control.missing_until <= now)
    }

    /// A process was ended.
    fn ended(&mut self, name: &'static str) {
        let now = self.now();
        if let Some(control) = self.control_mut(name) {
            control.ended_at = Some(now);
        }
        self.note(|| Event::Crashed(name));
    }

    /// Whether the process was ended, was missing or stood still at any time since `since`.
    pub(crate) fn was_away_since(&self, name: &str, since: Duration) -> bool {
        let control = self.control(name);
        let ended = control.is_some_and(|control| {
            control.missing_until >= since || control.ended_at.is_some_and(|ended| ended >= since)
        });
        ended || self.stood_still_since(name, since)
    }

    /// Whether the process stood still at any time since `since`.
    pub(crate) fn stood_still_since(&self, name: &str, since: Duration) -> bool {
        let control = self.control(name);
        control
            .and_then(|control| control.went_on_at)
            .is_some_and(|at| at >= since)
    }
}
