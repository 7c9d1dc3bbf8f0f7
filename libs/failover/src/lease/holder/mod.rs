//! The decisions of the holder of a write lease: when to renew, when to ask the peers, when to fence, when to give the
//! lease back. It never unfences.
//!
//! ```text
//! Unseen ─► ReadOnly ◄─────────────── read back ──────────────┐
//!    │         │ seen writable                                │
//!    └─────► Writable ── deadline, or the lease is another's ─► Fencing ─► offline_mode ─► SIGKILL
//!              ▲  │ renewal accepted, or every peer promised
//!              └──┘ deadline = moment of the *sending* + duration − margin
//! ```
//!
//! A server that answers no look for one whole lease gets no more time: no client can write there, and another site may open. It is fenced like one
//! whose lease cannot be renewed. A pause of up to one lease, and most of a second one, costs no more than itself.
//!
//! The sidecar's loop carries out each [`Action`], reports what became of it as an [`Input`], and calls at least every
//! [`LOOK_EVERY`]. A request to the lease's store is answered, or reported as failed, within a second, or a few on a slow API server.

mod fencing;
mod lease;
mod messages;

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_types::{HolderIdentity, LeaseDuration, LeaseEpoch, MonotonicTime, ServerUuid, SiteName, WriteLease};

use super::change::OPEN_WITHIN;

pub use messages::{Action, FenceCause, GuardTimeout, HolderSettings, Input, PeerAnswer};

/// How often the server is looked at, and the guard's session is pinged where that is due.
pub const LOOK_EVERY: Duration = Duration::from_millis(250);

/// How long the guard may take to fence once it has to.
const GUARD_TAKES: Duration = Duration::from_secs(1);

/// What the sidecar knows of its server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerState {
    /// It has not answered yet.
    Unseen,
    /// It is fenced.
    ReadOnly {
        /// When the look was sent.
        seen: MonotonicTime,
    },
    /// It has ended. mysqld boots read-only.
    Gone {
        /// When that was seen.
        seen: MonotonicTime,
    },
    /// It takes writes.
    Writable {
        /// The epoch of the renewal of this process that was accepted; none yet.
        proof: Option<LeaseEpoch>,
        /// When it is fenced unless something proves more.
        deadline: MonotonicTime,
        /// When the fence must be there.
        limit: MonotonicTime,
        /// Whether this process saw it open: else a predecessor's guard session protects it until a renewal is accepted.
        saw_it_open: bool,
    },
    /// It takes writes and must not.
    Fencing(fencing::Fencing),
}

/// What is known of the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Known {
    Unread,
    Missing,
    Lease(WriteLease),
    /// A write was refused: there is a newer version.
    Outdated(WriteLease),
}

/// The decisions of a holder, with what they rest on.
#[derive(Clone, Debug)]
pub struct Holder {
    settings: HolderSettings,
    server_uuid: Option<ServerUuid>,
    standing: ServerState,
    known: Known,
    /// When the lease's epoch was first seen.
    epoch_since: MonotonicTime,
    /// When the last look was sent, if it had no answer.
    unanswered: Option<MonotonicTime>,
    /// When the first of the looks was sent that have had no answer in a row.
    silent_since: Option<MonotonicTime>,
    /// The server takes writes for all that is known, and was not seen to.
    assumed_open: bool,
    /// The newest epoch under which the server was seen writable.
    wrote_in: Option<LeaseEpoch>,
    request_under_way: bool,
    next_request: MonotonicTime,
    /// Not before: the last request brought no news.
    quiet_until: MonotonicTime,
    /// Since when there is no news of the lease.
    no_news_since: Option<MonotonicTime>,
    round_under_way: bool,
    next_round: MonotonicTime,
    /// The peers that the lease may name: those of every renewal since the last one whose answer came.
    recorded: BTreeSet<SiteName>,
    /// While the lease is a grant that no renewal has followed: the duration that was known before it. The grant may have been extended for a
    /// late opening, and that time is not the holder's to use.
    before_grant: Option<LeaseDuration>,
}

impl Holder {
    /// A sidecar that has just started.
    pub fn new(settings: HolderSettings, now: MonotonicTime) -> Self {
        Self {
            settings,
            server_uuid: None,
            standing: ServerState::Unseen,
            known: Known::Unread,
            epoch_since: now,
            unanswered: None,
            silent_since: None,
            assumed_open: false,
            wrote_in: None,
            request_under_way: false,
            next_request: now,
            quiet_until: now,
            no_news_since: None,
            round_under_way: false,
            next_round: now,
            recorded: BTreeSet::new(),
            before_grant: None,
        }
    }

    /// Takes in what happened and says what is due.
    pub fn handle(&mut self, now: MonotonicTime, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        match input {
            Input::Tick => {}
            Input::Settings(settings) => self.settings = settings,
            Input::Looked {
                sent,
                server_uuid,
                writable,
            } => self.looked(now, sent, server_uuid, writable, &mut actions),
            Input::Silent { sent } => {
                self.unanswered = Some(sent);
                self.silent_since.get_or_insert(sent);
            }
            Input::Refused { sent } => {
                self.unanswered = Some(sent);
                self.runs(now);
            }
            Input::Gone { sent } => self.gone(sent, &mut actions),
            Input::Read(lease) => self.read(now, lease),
            Input::Written { sent, lease } => self.written(now, sent, lease),
            Input::Conflict => self.conflict(now),
            Input::NoNews => self.no_news(now),
            Input::Promised {
                sent,
                epoch,
                duration,
                answers,
            } => self.promised(now, sent, epoch, duration, &answers),
        }
        self.due(now, &mut actions);
        actions
    }

    /// What is known of the server.
    pub const fn standing(&self) -> &ServerState {
        &self.standing
    }

    /// The lease as it was read or written last.
    pub const fn lease(&self) -> Option<&WriteLease> {
        match &self.known {
            Known::Unread | Known::Missing => None,
            Known::Lease(lease) | Known::Outdated(lease) => Some(lease),
        }
    }

    /// The epoch in which this process has proven that its server may take writes: no promise is made for an older one.
    pub const fn epoch_held(&self) -> Option<LeaseEpoch> {
        self.wrote_in
    }

    /// Since when there is no news of the lease.
    pub const fn no_news_since(&self) -> Option<MonotonicTime> {
        self.no_news_since
    }

    /// The server beside the sidecar.
    pub fn me(&self) -> Option<HolderIdentity> {
        self.server_uuid
            .map(|server_uuid| HolderIdentity::new(self.settings.site.clone(), server_uuid))
    }

    /// Until when the guard leaves the server alone, though no sidecar holds its lock: a sidecar that ends is started again and renews
    /// before (X-LEASE-06). A process that found its server open has nothing to say before a renewal of its own was accepted.
    pub fn guard_waits_until(&self) -> Option<MonotonicTime> {
        match &self.standing {
            ServerState::Writable {
                proof,
                limit,
                saw_it_open,
                deadline: _,
            } if proof.is_some() || *saw_it_open => Some(limit.before(GUARD_TAKES)),
            ServerState::Unseen
            | ServerState::ReadOnly { .. }
            | ServerState::Gone { .. }
            | ServerState::Writable { .. }
            | ServerState::Fencing(_) => None,
        }
    }

    /// How long the guard's session may be idle: it never outlives what allows the writes, the event's second included.
    pub fn guard_timeout(&self, now: MonotonicTime) -> GuardTimeout {
        // A promoter may open the server right after this, within its second of sending the grant.
        let idle = self
            .shortest()
            .for_waiter()
            .saturating_sub(OPEN_WITHIN)
            .saturating_sub(GUARD_TAKES);
        let whole = |span: Duration| match u32::try_from(span.as_secs()).unwrap_or(u32::MAX) {
            0 => GuardTimeout::Nothing,
            seconds => GuardTimeout::Seconds(seconds),
        };
        match &self.standing {
            ServerState::ReadOnly { .. } | ServerState::Gone { .. } => whole(idle),
            ServerState::Writable {
                proof,
                limit,
                saw_it_open,
                deadline: _,
            } if proof.is_some() || *saw_it_open => whole(limit.since(now).saturating_sub(GUARD_TAKES).min(idle)),
            ServerState::Unseen | ServerState::Writable { .. } | ServerState::Fencing(_) => GuardTimeout::Nothing,
        }
    }

    /// What a grant that cannot be read holds for at least: only a holder shortens the duration.
    fn shortest(&self) -> LeaseDuration {
        let recorded = self.lease().map(|lease| lease.duration);
        recorded
            .into_iter()
            .chain(self.before_grant)
            .fold(self.settings.duration, LeaseDuration::min)
    }

    fn looked(
        &mut self,
        now: MonotonicTime,
        sent: MonotonicTime,
        server_uuid: ServerUuid,
        writable: bool,
        actions: &mut Vec<Action>,
    ) {
        self.server_uuid = Some(server_uuid);
        self.unanswered = None;
        self.runs(now);
        self.assumed_open = false;
        if !writable {
            if matches!(self.standing, ServerState::Fencing(_)) {
                actions.push(Action::FenceProven);
            }
            self.standing = ServerState::ReadOnly { seen: sent };
            return;
        }
        let (opened_after, saw_it_open) = match &self.standing {
            ServerState::Unseen => (sent, false),
            // The grant was sent before it was opened, by a second at most.
            ServerState::ReadOnly { seen } | ServerState::Gone { seen } => (seen.before(OPEN_WITHIN), true),
            ServerState::Writable { .. } | ServerState::Fencing(_) => return,
        };
        let duration = self.shortest();
        self.standing = ServerState::Writable {
            proof: None,
            deadline: opened_after.after(duration.for_holder()),
            limit: opened_after.after(duration.get()),
            saw_it_open,
        };
        // What was read before the server was opened says nothing of who opened it.
        self.next_request = now;
    }

    /// It answers again. Its lease may be about to end, so it is renewed at once.
    fn runs(&mut self, now: MonotonicTime) {
        if self.is_given_up(now) {
            self.next_request = now;
        }
        self.silent_since = None;
    }

    /// A server that hangs may have been opened since it was last seen, when it was given the lease since: it is held to what it
    /// would be allowed then, or it would take writes once it goes on.
    fn assume(&mut self) {
        let (ServerState::ReadOnly { seen }, Some(sent)) = (&self.standing, self.unanswered) else {
            return;
        };
        let seen = *seen;
        if sent < seen || !self.may_have_been_opened() {
            return;
        }
        let opened_after = seen.before(OPEN_WITHIN);
        let duration = self.shortest();
        self.assumed_open = true;
        self.standing = ServerState::Writable {
            proof: None,
            deadline: opened_after.after(duration.for_holder()),
            limit: opened_after.after(duration.get()),
            saw_it_open: true,
        };
    }

    fn gone(&mut self, sent: MonotonicTime, actions: &mut Vec<Action>) {
        self.unanswered = None;
        self.silent_since = None;
        self.assumed_open = false;
        if matches!(self.standing, ServerState::Fencing(_)) {
            actions.push(Action::FenceProven);
        }
        self.standing = ServerState::Gone { seen: sent };
    }

    fn due(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        self.assume();
        if let ServerState::Writable { deadline, limit, .. } = self.standing
            && now >= deadline
        {
            self.begin_fence(now, FenceCause::DeadlinePassed, limit);
        }
        match &self.standing {
            ServerState::Fencing(_) => self.fence(now, actions),
            ServerState::Writable { .. } => self.hold(now, actions),
            ServerState::Unseen | ServerState::ReadOnly { .. } | ServerState::Gone { .. } => {}
        }
        self.request(now, actions);
    }

    fn begin_fence(&mut self, now: MonotonicTime, cause: FenceCause, limit: MonotonicTime) {
        self.standing = ServerState::Fencing(fencing::Fencing::begin(now, cause, limit));
    }

    fn fence(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        let may_kill = self.settings.may_kill;
        if let ServerState::Fencing(fencing) = &mut self.standing {
            fencing.steps(now, may_kill, actions);
        }
    }
}
