//! A fence in progress. The request is repeated until a probe confirms the fence, and escalates as the limit
//! approaches.

use std::time::Duration;

use bloodraven_types::MonotonicTime;

use super::messages::{Action, FenceCause};

/// How long `super_read_only=ON` may take before `offline_mode` is enabled, if the limit leaves that much time.
const OFFLINE_MODE_DELAY: Duration = Duration::from_secs(1);
/// The interval between fence requests.
const FENCE_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between attempts to kill mysqld.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A fence that no probe has confirmed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fencing {
    /// The reason for the fence.
    pub cause: FenceCause,
    next: MonotonicTime,
    offline_at: Option<MonotonicTime>,
    kill_at: MonotonicTime,
}

impl Fencing {
    /// Starts fencing. The server's permission to accept writes expires at `limit`.
    pub(super) fn begin(now: MonotonicTime, cause: FenceCause, limit: MonotonicTime) -> Self {
        let left = limit.since(now);
        let kill_after = if left > Duration::ZERO {
            left
        } else {
            OFFLINE_MODE_DELAY * 2
        };
        Self {
            cause,
            next: now,
            // When little time remains, the guard needs most of it.
            offline_at: Some(now.after(OFFLINE_MODE_DELAY.min(kill_after / 4))),
            kill_at: now.after(kill_after),
        }
    }

    /// Appends the actions that are due at `now`.
    pub(super) fn push_due_actions(&mut self, now: MonotonicTime, may_kill: bool, actions: &mut Vec<Action>) {
        if self.offline_at.is_some_and(|at| now >= at) {
            self.offline_at = None;
            self.next = now;
            actions.push(Action::EnableOfflineMode);
        }
        if now >= self.next {
            self.next = now.after(FENCE_RETRY_INTERVAL);
            actions.push(Action::Fence(self.cause.clone()));
        }
        if may_kill && now >= self.kill_at {
            self.kill_at = now.after(KILL_RETRY_INTERVAL);
            actions.push(Action::Kill);
        }
    }
}
