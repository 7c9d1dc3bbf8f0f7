//! The sidecar's view of the guard inside mysqld. The sidecar sends the guard the deadline for writes, and detects when
//! the guard has fenced the server.

use std::time::Duration;

use bloodraven_types::MonotonicTime;

use super::messages::{GuardProbe, Notice, ServerProbe, Work};

/// How long a server that just became writable may lack a running guard event. The event scheduler starts one within a
/// second.
const GUARD_START_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The known state of the guard.
#[derive(Clone, Debug, Default)]
pub(super) struct Guard {
    is_sending: bool,
    /// The last deadline for writes that was sent to the guard.
    sent_deadline: Option<MonotonicTime>,
    /// Whether the guard supports deadlines, or `None` if that is not known yet.
    supports_deadline: Option<bool>,
    has_fenced: bool,
    /// Whether the sidecar asked the guard to fence. Such a fence is not reported.
    was_asked: bool,
    missing_since: Option<MonotonicTime>,
}

impl Guard {
    /// Sends the deadline to the guard if it has changed.
    pub(super) fn send_deadline(&mut self, until: MonotonicTime, work: &mut Vec<Work>) {
        if !self.is_sending && self.sent_deadline != Some(until) {
            self.is_sending = true;
            self.sent_deadline = Some(until);
            work.push(Work::SendGuardDeadline(until));
        }
    }

    /// The last deadline that was sent to the guard.
    pub(super) const fn sent_deadline(&self) -> Option<MonotonicTime> {
        self.sent_deadline
    }

    /// Records the result of sending a deadline; `None` means that the server did not respond. The next renewal sends a
    /// deadline again.
    pub(super) fn handle_response(&mut self, understood: Option<bool>, work: &mut Vec<Work>) {
        self.is_sending = false;
        if understood == Some(false) && self.supports_deadline != understood {
            work.push(Work::Report(Notice::GuardOutdated));
        }
        self.supports_deadline = understood.or(self.supports_deadline);
    }

    /// Records that the guard was asked to fence alongside the sidecar.
    pub(super) const fn mark_fence_requested(&mut self) {
        self.was_asked = true;
        self.sent_deadline = None;
    }

    /// Records a probe of the server.
    pub(super) fn handle_probe(&mut self, now: MonotonicTime, look: ServerProbe, work: &mut Vec<Work>) {
        let GuardProbe {
            is_running: watches,
            has_fenced,
        } = look.guard;
        if has_fenced && !self.has_fenced && !self.was_asked {
            work.push(Work::Report(Notice::GuardFenced));
        }
        self.has_fenced = has_fenced;
        self.was_asked &= look.writable || has_fenced;
        self.missing_since = match self.missing_since {
            _ if watches || !look.writable => None,
            since => since.or(Some(now)),
        };
    }

    /// Describes the guard's problem, if it has one.
    pub(super) fn problem(&self, now: MonotonicTime) -> Option<String> {
        let since = self.missing_since.filter(|_| self.supports_deadline == Some(true))?;
        let missing = now.since(since);
        (missing > GUARD_START_GRACE_PERIOD)
            .then(|| format!("the guard's event has not run on the server for {missing:?}"))
    }
}
