//! The holder's dealings with the lease: renewing, reading, giving back, and the peers' promises.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::{LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, SiteName, WriteLease};

use super::messages::{Action, FenceCause, PeerAnswer};
use super::{Holder, Known, ServerState};
use crate::lease::change;

/// Between a request that brought no news and the next one.
const RETRY: Duration = Duration::from_millis(500);
/// A server that was given the lease and was never seen open may be opened so much later: longer than any statement of a promoter lasts.
const MAY_STILL_OPEN: Duration = Duration::from_secs(10);

impl Holder {
    pub(super) fn read(&mut self, now: MonotonicTime, lease: Option<WriteLease>) {
        self.request_under_way = false;
        self.no_news_since = None;
        self.next_request = now.after(self.settings.renew_every);
        match lease {
            Some(lease) => self.learn(now, lease),
            None => self.known = Known::Missing,
        }
        let ServerState::Writable { proof, limit, .. } = &self.standing else {
            return;
        };
        let (proof, limit) = (*proof, *limit);
        match &self.known {
            Known::Unread | Known::Outdated(_) => {}
            Known::Missing if !self.settings.is_candidate => self.begin_fence(now, FenceCause::NoCandidate, limit),
            Known::Missing => self.next_request = now,
            Known::Lease(lease) if self.is_mine(lease) => {
                // Granted anew, or our own write whose answer was lost.
                if proof.is_none() && !self.assumed_open {
                    self.wrote_in = self.wrote_in.max(Some(lease.epoch));
                }
                self.next_request = now;
            }
            Known::Lease(lease) if self.may_take_back(lease) => self.next_request = now,
            Known::Lease(lease) => {
                let cause = FenceCause::NotOurs {
                    state: lease.state,
                    holder: lease.holder.clone(),
                    epoch: lease.epoch,
                };
                self.begin_fence(now, cause, limit);
            }
        }
        if self.is_given_up(now) {
            self.next_request = now.after(self.settings.renew_every);
        }
    }

    pub(super) fn written(&mut self, now: MonotonicTime, sent: MonotonicTime, lease: WriteLease) {
        self.request_under_way = false;
        self.no_news_since = None;
        self.next_request = sent.after(self.settings.renew_every);
        let held = self.is_mine(&lease);
        let (epoch, duration) = (lease.epoch, lease.duration);
        if let Some(peers) = lease.peers.as_ref().filter(|_| held) {
            self.recorded.clone_from(peers);
        }
        self.learn(now, lease);
        if let ServerState::Writable {
            proof, deadline, limit, ..
        } = &mut self.standing
            && held
        {
            *proof = Some(epoch);
            *deadline = (*deadline).max(sent.after(duration.for_holder()));
            *limit = (*limit).max(sent.after(duration.get()));
            if !self.assumed_open {
                self.wrote_in = self.wrote_in.max(Some(epoch));
            }
        }
    }

    pub(super) fn conflict(&mut self, now: MonotonicTime) {
        self.request_under_way = false;
        self.next_request = now;
        self.known = match std::mem::replace(&mut self.known, Known::Unread) {
            Known::Lease(lease) | Known::Outdated(lease) => Known::Outdated(lease),
            Known::Unread | Known::Missing => Known::Unread,
        };
    }

    pub(super) fn no_news(&mut self, now: MonotonicTime) {
        self.request_under_way = false;
        self.no_news_since.get_or_insert(now);
        self.quiet_until = now.after(RETRY.min(self.settings.renew_every));
        self.next_request = self.quiet_until;
    }

    /// Only a promise of every peer counts, for the epoch that a renewal of ours has proven (X-LEASE-02). One that the lease names and that
    /// is no peer any more cannot be asked, and may have consented to a newer holder.
    pub(super) fn promised(
        &mut self,
        now: MonotonicTime,
        sent: MonotonicTime,
        epoch: LeaseEpoch,
        duration: LeaseDuration,
        answers: &BTreeMap<SiteName, PeerAnswer>,
    ) {
        self.round_under_way = false;
        self.next_round = sent.after(self.settings.renew_every).max(now);
        // The consent of a candidate that the lease does not name ends no promise of a peer. So a lease that names none is not held by promises:
        // its peers came after its last renewal, and others may have come and gone since.
        let names_peers = self
            .lease()
            .and_then(|lease| lease.peers.as_ref())
            .is_some_and(|peers| !peers.is_empty());
        let all_promised = self
            .settings
            .peers
            .iter()
            .all(|peer| answers.get(peer) == Some(&PeerAnswer::Promised));
        if let ServerState::Writable {
            proof, deadline, limit, ..
        } = &mut self.standing
            && all_promised
            && self.recorded.is_subset(&self.settings.peers)
            && names_peers
            && self.settings.failsafe
            && *proof == Some(epoch)
            // One that comes after the deadline finds the fence begun, or this process just awake.
            && now < *deadline
        {
            *deadline = (*deadline).max(sent.after(duration.for_holder()));
            *limit = (*limit).max(sent.after(duration.get()));
        }
    }

    /// While the server takes writes and there is no news of the lease, the peers are asked.
    pub(super) fn hold(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        let ServerState::Writable { proof: Some(epoch), .. } = self.standing else {
            return;
        };
        let wanted = self.settings.failsafe
            && !self.settings.peers.is_empty()
            && self.no_news_since.is_some()
            && !self.is_given_up(now);
        if wanted && !self.round_under_way && now >= self.next_round {
            self.round_under_way = true;
            actions.push(Action::AskPeers {
                epoch,
                duration: self.shortest(),
            });
        }
    }

    /// The next request to the lease's store, when one is due.
    pub(super) fn request(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        if self.request_under_way {
            return;
        }
        if let Some(release) = self.release(now) {
            self.request_under_way = true;
            actions.push(release);
            return;
        }
        if now < self.next_request {
            return;
        }
        self.request_under_way = true;
        let action = match (&self.standing, &self.known) {
            (ServerState::Writable { .. }, _) if self.is_given_up(now) => Action::Read,
            (ServerState::Writable { .. }, Known::Lease(lease)) if self.is_mine(lease) => {
                let over = lease.clone();
                self.renewal(now, over)
            }
            (ServerState::Writable { .. }, Known::Missing) => self.first().unwrap_or(Action::Read),
            (ServerState::Writable { .. }, Known::Lease(lease)) if self.may_take_back(lease) => {
                let over = lease.clone();
                self.taken_back(over)
            }
            (
                ServerState::Unseen
                | ServerState::ReadOnly { .. }
                | ServerState::Gone { .. }
                | ServerState::Writable { .. }
                | ServerState::Fencing(_),
                Known::Unread | Known::Missing | Known::Lease(_) | Known::Outdated(_),
            ) => Action::Read,
        };
        actions.push(action);
    }

    /// Whether the server has answered nothing for one whole lease. No more time is asked for it then: a failover within the cooldown waits
    /// for the end of the lease. Where no other site could take over, there is none to make room for.
    pub(super) fn is_given_up(&self, now: MonotonicTime) -> bool {
        let silent = self.silent_since.map(|since| now.since(since));
        !self.settings.peers.is_empty() && silent.is_some_and(|silent| silent >= self.shortest().get())
    }

    /// A renewal that shortens the duration binds from its sending: it may be accepted and its answer be lost, and then the topology
    /// manager waits for the shorter one.
    fn renewal(&mut self, now: MonotonicTime, over: WriteLease) -> Action {
        let duration = self.settings.duration;
        // It may be accepted and its answer be lost: from its sending on the topology manager may count on these peers as the only ones
        // that are asked.
        self.recorded.extend(self.settings.peers.iter().cloned());
        if duration < over.duration
            && let ServerState::Writable { deadline, limit, .. } = &mut self.standing
        {
            *deadline = (*deadline).min(now.after(duration.for_holder()));
            *limit = (*limit).min(now.after(duration.get()));
        }
        let mut content = change::renewed(&over, duration, &self.settings.peers);
        // An API server that was restored from a backup names an epoch of before. No peer makes a promise for it any more.
        content.epoch = content.epoch.max(self.wrote_in.unwrap_or_default());
        Action::Write {
            content,
            over: Some(over),
        }
    }

    fn first(&mut self) -> Option<Action> {
        let content = change::first(&self.me()?, self.settings.duration, self.wrote_in.unwrap_or_default());
        Some(self.own(None, content))
    }

    /// A write that makes this server the holder names the peers as a renewal does: once it is accepted they may be asked for promises.
    fn own(&mut self, over: Option<WriteLease>, content: LeaseContent) -> Action {
        self.recorded.extend(self.settings.peers.iter().cloned());
        let content = LeaseContent {
            peers: Some(self.settings.peers.clone()),
            ..content
        };
        Action::Write { over, content }
    }

    /// A server that reads read-only or is gone gives the lease back, unless it may still be about to be opened under it.
    fn release(&self, now: MonotonicTime) -> Option<Action> {
        let seen = match self.standing {
            ServerState::ReadOnly { seen } | ServerState::Gone { seen } => seen,
            ServerState::Unseen | ServerState::Writable { .. } | ServerState::Fencing(_) => return None,
        };
        let Known::Lease(lease) = &self.known else {
            return None;
        };
        if self.me().as_ref() != Some(&lease.holder) || now < self.quiet_until {
            return None;
        }
        let over = match lease.state {
            LeaseState::Released => false,
            LeaseState::Revoked => true,
            LeaseState::Held => self.wrote_in == Some(lease.epoch) || seen >= self.epoch_since.after(MAY_STILL_OPEN),
        };
        over.then(|| Action::Write {
            over: Some(lease.clone()),
            content: change::released(lease),
        })
    }

    /// Whether the lease was given to this server in an epoch in which it was not seen open yet.
    pub(super) fn may_have_been_opened(&self) -> bool {
        match &self.known {
            Known::Lease(lease) | Known::Outdated(lease) => self.is_mine(lease) && self.wrote_in != Some(lease.epoch),
            Known::Unread | Known::Missing => false,
        }
    }

    /// An administrator opens the server that a failover has left fenced: no other server has been given the lease since this one gave it
    /// back, and a promoter that gives it to another one now finds another version than the one that proved that no server takes writes.
    /// Not where commits are to wait for acknowledgements: those of a server that was opened by hand may not wait, and an emergency would
    /// take it for stopped once its ackers are.
    fn may_take_back(&self, lease: &WriteLease) -> bool {
        let was_mine = self.me().is_some_and(|me| me == lease.holder);
        self.settings.is_candidate && !self.settings.semi_sync && lease.state == LeaseState::Released && was_mine
    }

    fn taken_back(&mut self, over: WriteLease) -> Action {
        let holder = over.holder.clone();
        let content = change::granted(&over, &holder, self.settings.duration);
        self.own(Some(over), content)
    }

    fn is_mine(&self, lease: &WriteLease) -> bool {
        self.me().is_some_and(|me| lease.is_held_by(&me))
    }

    fn learn(&mut self, now: MonotonicTime, lease: WriteLease) {
        self.before_grant = lease.peers.is_none().then(|| self.shortest());
        if self.lease().is_none_or(|known| known.epoch != lease.epoch) {
            self.epoch_since = now;
        }
        self.known = Known::Lease(lease);
    }
}
