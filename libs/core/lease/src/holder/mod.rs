//! The state machine of a write lease holder. It decides when to renew, ask the peers, fence and release, and it never
//! unfences.
//!
//! ```text
//! Unseen ─► ReadOnly ◄─────────────── confirmed ──────────────┐
//!    │         │ seen writable                                │
//!    └─────► Writable ── deadline passed, or lease is lost ───► Fencing ─► offline_mode ─► SIGKILL
//!              ▲  │ renewal accepted, or every peer promised
//!              └──┘ deadline = time of *sending* + duration − margin
//! ```
//!
//! If a server responds to no probe for a whole lease duration, its lease is no longer extended: no client can write
//! there, and another site may take over. The server is fenced as if renewal had failed. A server that pauses for one
//! lease duration, plus most of a second one, causes no outage beyond the pause.
//!
//! The sidecar's loop performs each [`Action`], reports the result as an [`Input`], and calls the holder at least every
//! [`SERVER_PROBE_INTERVAL`]. A request to the lease store completes or is reported as failed within a second, or a few
//! seconds on a slow API server.

mod fencing;
mod lease;
mod messages;

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_types::{HolderIdentity, LeaseDuration, LeaseEpoch, MonotonicTime, ServerUuid, SiteName, WriteLease};
pub use messages::{Action, FenceCause, GuardTimeout, HolderSettings, Input, PeerAnswer};

use super::change::MAKE_WRITABLE_WINDOW;

/// How often the server is probed and, if due, the guard's session is pinged.
pub const SERVER_PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The longest time that the guard needs to fence the server.
const GUARD_FENCE_LATENCY: Duration = Duration::from_secs(1);

/// The state of the server, as the sidecar knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerState {
    /// The server has not responded yet.
    Unknown,
    /// The server is fenced.
    ReadOnly {
        /// When the probe was sent.
        seen: MonotonicTime,
    },
    /// The server has exited. mysqld starts read-only.
    Exited {
        /// When the exit was observed.
        seen: MonotonicTime,
    },
    /// The server accepts writes.
    Writable {
        /// The epoch of this process's accepted renewal, or `None` before the first one.
        proof: Option<LeaseEpoch>,
        /// When fencing starts, unless a renewal or promises extend the deadline.
        deadline: MonotonicTime,
        /// When the fence must be in effect.
        limit: MonotonicTime,
        /// Whether this process saw the server become writable. If not, the previous process's guard session protects
        /// the server until a renewal is accepted.
        saw_it_open: bool,
    },
    /// The server accepts writes and is being fenced.
    Fencing(fencing::Fencing),
}

/// The holder's knowledge of the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
enum KnownLease {
    Unread,
    Missing,
    Lease(WriteLease),
    /// A write was rejected because a newer version exists.
    Outdated(WriteLease),
}

/// The state machine of a lease holder.
#[derive(Clone, Debug)]
pub struct Holder {
    settings: HolderSettings,
    server_uuid: Option<ServerUuid>,
    standing: ServerState,
    known: KnownLease,
    /// When the lease's epoch was first seen.
    epoch_since: MonotonicTime,
    /// When the last probe was sent, if it failed.
    unanswered: Option<MonotonicTime>,
    /// When the first of the consecutive unanswered probes was sent.
    silent_since: Option<MonotonicTime>,
    /// The server must be assumed writable, although no probe has shown that.
    assumed_open: bool,
    /// The newest epoch under which the server was seen writable.
    wrote_in: Option<LeaseEpoch>,
    request_in_flight: bool,
    next_request: MonotonicTime,
    /// The last request failed, so no release is sent before this time.
    quiet_until: MonotonicTime,
    /// Since when lease requests have been failing.
    no_news_since: Option<MonotonicTime>,
    round_in_flight: bool,
    next_round: MonotonicTime,
    /// The peers that the lease may name: those of every renewal since the last confirmed one.
    recorded: BTreeSet<SiteName>,
    /// The duration known before a grant, until a renewal follows that grant. The grant may have been extended to allow
    /// a late promotion, and the holder must not use the extra time.
    before_grant: Option<LeaseDuration>,
}

impl Holder {
    /// Creates the holder of a sidecar that has just started.
    pub fn new(settings: HolderSettings, now: MonotonicTime) -> Self {
        Self {
            settings,
            server_uuid: None,
            standing: ServerState::Unknown,
            known: KnownLease::Unread,
            epoch_since: now,
            unanswered: None,
            silent_since: None,
            assumed_open: false,
            wrote_in: None,
            request_in_flight: false,
            next_request: now,
            quiet_until: now,
            no_news_since: None,
            round_in_flight: false,
            next_round: now,
            recorded: BTreeSet::new(),
            before_grant: None,
        }
    }

    /// Handles an input and returns the actions that are due.
    pub fn handle(&mut self, now: MonotonicTime, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        match input {
            Input::Tick => {}
            Input::Settings(settings) => self.settings = settings,
            Input::Probed {
                sent,
                server_uuid,
                writable,
            } => self.handle_probe(now, sent, server_uuid, writable, &mut actions),
            Input::Unresponsive { sent } => {
                self.unanswered = Some(sent);
                self.silent_since.get_or_insert(sent);
            }
            Input::Refused { sent } => {
                self.unanswered = Some(sent);
                self.mark_responsive(now);
            }
            Input::Exited { sent } => self.handle_exit(sent, &mut actions),
            Input::Read(lease) => self.handle_read(now, lease),
            Input::Written { sent, lease } => self.handle_written(now, sent, lease),
            Input::Conflict => self.handle_conflict(now),
            Input::RequestFailed => self.handle_request_failure(now),
            Input::Promised {
                sent,
                epoch,
                duration,
                answers,
            } => self.handle_promises(now, sent, epoch, duration, &answers),
        }
        self.run_due_actions(now, &mut actions);
        actions
    }

    /// The known state of the server.
    pub const fn server_state(&self) -> &ServerState {
        &self.standing
    }

    /// The lease as last read or written.
    pub const fn lease(&self) -> Option<&WriteLease> {
        match &self.known {
            KnownLease::Unread | KnownLease::Missing => None,
            KnownLease::Lease(lease) | KnownLease::Outdated(lease) => Some(lease),
        }
    }

    /// The epoch in which this process has proven that its server may accept writes. No promise is made for an older
    /// epoch.
    pub const fn epoch_held(&self) -> Option<LeaseEpoch> {
        self.wrote_in
    }

    /// Since when lease requests have been failing.
    pub const fn requests_failing_since(&self) -> Option<MonotonicTime> {
        self.no_news_since
    }

    /// The identity of the local server, once it has responded.
    pub fn own_identity(&self) -> Option<HolderIdentity> {
        self.server_uuid
            .map(|server_uuid| HolderIdentity::new(self.settings.site.clone(), server_uuid))
    }

    /// The time until which the guard must not fence, even if no sidecar holds its lock. This lets a sidecar that exits
    /// restart and renew in time (X-LEASE-06). A process that found its server already writable returns `None` until
    /// its own renewal is accepted.
    pub fn guard_deadline(&self) -> Option<MonotonicTime> {
        match &self.standing {
            ServerState::Writable {
                proof,
                limit,
                saw_it_open,
                deadline: _,
            } if proof.is_some() || *saw_it_open => Some(limit.before(GUARD_FENCE_LATENCY)),
            ServerState::Unknown
            | ServerState::ReadOnly { .. }
            | ServerState::Exited { .. }
            | ServerState::Writable { .. }
            | ServerState::Fencing(_) => None,
        }
    }

    /// How long the guard's session may be idle. The timeout, plus the second that the guard event needs, never exceeds
    /// the permission to accept writes.
    pub fn guard_timeout(&self, now: MonotonicTime) -> GuardTimeout {
        // A promoter may make the server writable right after this, up to a second after it sent the grant.
        let idle = self
            .shortest_duration()
            .for_waiter()
            .saturating_sub(MAKE_WRITABLE_WINDOW)
            .saturating_sub(GUARD_FENCE_LATENCY);
        let whole = |span: Duration| match u32::try_from(span.as_secs()).unwrap_or(u32::MAX) {
            0 => GuardTimeout::Unchanged,
            seconds => GuardTimeout::Seconds(seconds),
        };
        match &self.standing {
            ServerState::ReadOnly { .. } | ServerState::Exited { .. } => whole(idle),
            ServerState::Writable {
                proof,
                limit,
                saw_it_open,
                deadline: _,
            } if proof.is_some() || *saw_it_open => {
                whole(limit.since(now).saturating_sub(GUARD_FENCE_LATENCY).min(idle))
            }
            ServerState::Unknown | ServerState::Writable { .. } | ServerState::Fencing(_) => GuardTimeout::Unchanged,
        }
    }

    /// The minimum duration of a grant that cannot be read. This bound holds because only a holder shortens the
    /// duration.
    fn shortest_duration(&self) -> LeaseDuration {
        let recorded = self.lease().map(|lease| lease.duration);
        recorded
            .into_iter()
            .chain(self.before_grant)
            .fold(self.settings.duration, LeaseDuration::min)
    }

    fn handle_probe(
        &mut self,
        now: MonotonicTime,
        sent: MonotonicTime,
        server_uuid: ServerUuid,
        writable: bool,
        actions: &mut Vec<Action>,
    ) {
        self.server_uuid = Some(server_uuid);
        self.unanswered = None;
        self.mark_responsive(now);
        self.assumed_open = false;
        if !writable {
            if matches!(self.standing, ServerState::Fencing(_)) {
                actions.push(Action::FenceProven);
            }
            self.standing = ServerState::ReadOnly { seen: sent };
            return;
        }
        let (opened_after, saw_it_open) = match &self.standing {
            ServerState::Unknown => (sent, false),
            // The grant was sent at most a second before the server became writable.
            ServerState::ReadOnly { seen } | ServerState::Exited { seen } => (seen.before(MAKE_WRITABLE_WINDOW), true),
            ServerState::Writable { .. } | ServerState::Fencing(_) => return,
        };
        let duration = self.shortest_duration();
        self.standing = ServerState::Writable {
            proof: None,
            deadline: opened_after.after(duration.for_holder()),
            limit: opened_after.after(duration.get()),
            saw_it_open,
        };
        // A lease that was read before the server became writable does not show who made it writable.
        self.next_request = now;
    }

    /// Records that the server responds. After a long silence the lease may be about to expire, so it is renewed
    /// immediately.
    fn mark_responsive(&mut self, now: MonotonicTime) {
        if self.is_unresponsive_for_full_lease(now) {
            self.next_request = now;
        }
        self.silent_since = None;
    }

    /// Treats a hung server as writable if it was granted the lease since it was last seen, because a promoter may have
    /// unfenced it. Without the resulting deadline, the server could accept writes when it resumes.
    fn assume_writable_if_granted(&mut self) {
        let (ServerState::ReadOnly { seen }, Some(sent)) = (&self.standing, self.unanswered) else {
            return;
        };
        let seen = *seen;
        if sent < seen || !self.may_have_been_made_writable() {
            return;
        }
        let opened_after = seen.before(MAKE_WRITABLE_WINDOW);
        let duration = self.shortest_duration();
        self.assumed_open = true;
        self.standing = ServerState::Writable {
            proof: None,
            deadline: opened_after.after(duration.for_holder()),
            limit: opened_after.after(duration.get()),
            saw_it_open: true,
        };
    }

    fn handle_exit(&mut self, sent: MonotonicTime, actions: &mut Vec<Action>) {
        self.unanswered = None;
        self.silent_since = None;
        self.assumed_open = false;
        if matches!(self.standing, ServerState::Fencing(_)) {
            actions.push(Action::FenceProven);
        }
        self.standing = ServerState::Exited { seen: sent };
    }

    fn run_due_actions(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        self.assume_writable_if_granted();
        if let ServerState::Writable { deadline, limit, .. } = self.standing {
            if now >= deadline {
                self.begin_fence(now, FenceCause::DeadlinePassed, limit);
            } else if self.settings.is_standby {
                self.begin_fence(now, FenceCause::NoCandidate, limit);
            }
        }
        match &self.standing {
            ServerState::Fencing(_) => self.fence(now, actions),
            ServerState::Writable { .. } => self.request_promises(now, actions),
            ServerState::Unknown | ServerState::ReadOnly { .. } | ServerState::Exited { .. } => {}
        }
        self.send_due_request(now, actions);
    }

    fn begin_fence(&mut self, now: MonotonicTime, cause: FenceCause, limit: MonotonicTime) {
        self.standing = ServerState::Fencing(fencing::Fencing::begin(now, cause, limit));
    }

    fn fence(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        let may_kill = self.settings.may_kill;
        if let ServerState::Fencing(fencing) = &mut self.standing {
            fencing.push_due_actions(now, may_kill, actions);
        }
    }
}
