//! The holder's lease operations: renew, read, release, and ask peers for promises.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::{LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, SiteName, WriteLease};

use super::messages::{Action, FenceCause, PeerAnswer};
use super::{Holder, KnownLease, ServerState};
use crate::change;

/// The delay before a failed request is retried.
const REQUEST_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long after a grant a server that was never seen writable may still be made writable. This exceeds the duration
/// of any promoter statement.
const UNUSED_GRANT_TIMEOUT: Duration = Duration::from_secs(10);

impl Holder {
    pub(super) fn handle_read(&mut self, now: MonotonicTime, lease: Option<WriteLease>) {
        self.request_in_flight = false;
        self.no_news_since = None;
        self.next_request = now.after(self.settings.renew_interval);
        match lease {
            Some(lease) => self.record_lease(now, lease),
            None => self.known = KnownLease::Missing,
        }
        let ServerState::Writable { proof, limit, .. } = &self.standing else {
            return;
        };
        let (proof, limit) = (*proof, *limit);
        match &self.known {
            KnownLease::Unread | KnownLease::Outdated(_) => {}
            KnownLease::Missing if !self.settings.is_candidate => self.begin_fence(now, FenceCause::NoCandidate, limit),
            KnownLease::Missing => self.next_request = now,
            KnownLease::Lease(lease) if self.is_own_lease(lease) => {
                // This is a new grant, or our own write whose response was lost.
                if proof.is_none() && !self.assumed_open {
                    self.wrote_in = self.wrote_in.max(Some(lease.epoch));
                }
                self.next_request = now;
            }
            KnownLease::Lease(lease) if self.may_reacquire(lease) => self.next_request = now,
            KnownLease::Lease(lease) => {
                let cause = FenceCause::NotOurs {
                    state: lease.state,
                    holder: lease.holder.clone(),
                    epoch: lease.epoch,
                };
                self.begin_fence(now, cause, limit);
            }
        }
        if self.is_unresponsive_for_full_lease(now) {
            self.next_request = now.after(self.settings.renew_interval);
        }
    }

    pub(super) fn handle_written(&mut self, now: MonotonicTime, sent: MonotonicTime, lease: WriteLease) {
        self.request_in_flight = false;
        self.no_news_since = None;
        self.next_request = sent.after(self.settings.renew_interval);
        let held = self.is_own_lease(&lease);
        let (epoch, duration) = (lease.epoch, lease.duration);
        if let Some(peers) = lease.peers.as_ref().filter(|_| held) {
            self.recorded.clone_from(peers);
        }
        self.record_lease(now, lease);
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

    pub(super) fn handle_conflict(&mut self, now: MonotonicTime) {
        self.request_in_flight = false;
        self.next_request = now;
        self.known = match std::mem::replace(&mut self.known, KnownLease::Unread) {
            KnownLease::Lease(lease) | KnownLease::Outdated(lease) => KnownLease::Outdated(lease),
            KnownLease::Unread | KnownLease::Missing => KnownLease::Unread,
        };
    }

    pub(super) fn handle_request_failure(&mut self, now: MonotonicTime) {
        self.request_in_flight = false;
        self.no_news_since.get_or_insert(now);
        self.quiet_until = now.after(REQUEST_RETRY_DELAY.min(self.settings.renew_interval));
        self.next_request = self.quiet_until;
    }

    /// Extends the deadline only if every peer promised, for the epoch that our own renewal has proven (X-LEASE-02). A
    /// site that the lease names but that is no longer a peer cannot be asked, and may have consented to a newer
    /// holder.
    pub(super) fn handle_promises(
        &mut self,
        now: MonotonicTime,
        sent: MonotonicTime,
        epoch: LeaseEpoch,
        duration: LeaseDuration,
        answers: &BTreeMap<SiteName, PeerAnswer>,
    ) {
        self.round_in_flight = false;
        self.next_round = sent.after(self.settings.renew_interval).max(now);
        // Consent from a candidate that the lease does not name stops no peer from promising. Promises therefore cannot
        // extend a lease that names no peers: the current peers were added after its last renewal, and others may have
        // been added and removed since.
        let names_peers = self
            .lease()
            .and_then(|lease| lease.peers.as_ref())
            .is_some_and(|peers| !peers.is_empty());
        let all_promised = self
            .settings
            .peers
            .iter()
            .all(|peer| *peer == self.settings.site || answers.get(peer) == Some(&PeerAnswer::Promised));
        if let ServerState::Writable {
            proof, deadline, limit, ..
        } = &mut self.standing
            && all_promised
            && self.recorded.is_subset(&self.settings.peers)
            && names_peers
            && self.settings.failsafe
            && *proof == Some(epoch)
            // A promise after the deadline is too late: fencing has started, or this process has just resumed from a
            // pause.
            && now < *deadline
        {
            *deadline = (*deadline).max(sent.after(duration.for_holder()));
            *limit = (*limit).max(sent.after(duration.get()));
        }
    }

    /// Asks the peers for promises while the server is writable and lease requests fail.
    pub(super) fn request_promises(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        let ServerState::Writable { proof: Some(epoch), .. } = self.standing else {
            return;
        };
        let wanted = self.settings.failsafe
            && !self.settings.peers.is_empty()
            && self.no_news_since.is_some()
            && !self.is_unresponsive_for_full_lease(now);
        if wanted && !self.round_in_flight && now >= self.next_round {
            self.round_in_flight = true;
            actions.push(Action::RequestPromises {
                epoch,
                duration: self.shortest_duration(),
            });
        }
    }

    /// Sends the next request to the lease store, if one is due.
    pub(super) fn send_due_request(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        if self.request_in_flight {
            return;
        }
        if let Some(release) = self.release(now) {
            self.request_in_flight = true;
            actions.push(release);
            return;
        }
        if now < self.next_request {
            return;
        }
        self.request_in_flight = true;
        let action = match (&self.standing, &self.known) {
            (ServerState::Writable { .. }, _) if self.is_unresponsive_for_full_lease(now) => Action::Read,
            (ServerState::Writable { .. }, KnownLease::Lease(lease)) if self.is_own_lease(lease) => {
                let over = lease.clone();
                self.renewal(now, over)
            }
            (ServerState::Writable { .. }, KnownLease::Missing) => self.initial_write().unwrap_or(Action::Read),
            (ServerState::Writable { .. }, KnownLease::Lease(lease)) if self.may_reacquire(lease) => {
                let over = lease.clone();
                self.reacquisition_write(over)
            }
            (
                ServerState::Unknown
                | ServerState::ReadOnly { .. }
                | ServerState::Exited { .. }
                | ServerState::Writable { .. }
                | ServerState::Fencing(_),
                KnownLease::Unread | KnownLease::Missing | KnownLease::Lease(_) | KnownLease::Outdated(_),
            ) => Action::Read,
        };
        actions.push(action);
    }

    /// Whether the server has been unresponsive for a whole lease duration. The holder then stops extending the lease,
    /// because a failover within the cooldown waits for the lease to expire. This does not apply if no other site could
    /// take over.
    pub(super) fn is_unresponsive_for_full_lease(&self, now: MonotonicTime) -> bool {
        let silent = self.silent_since.map(|since| now.since(since));
        let has_successor = self.settings.peers.iter().any(|peer| *peer != self.settings.site);
        has_successor && silent.is_some_and(|silent| silent >= self.shortest_duration().get())
    }

    /// Builds a renewal. A shorter duration is binding as soon as it is sent: the write may be accepted and its
    /// response lost, and the topology manager then waits only for the shorter duration.
    fn renewal(&mut self, now: MonotonicTime, over: WriteLease) -> Action {
        let duration = self.settings.duration;
        // The write may be accepted and its response lost. Once it is sent, the topology manager may assume that only
        // these peers are asked for promises.
        self.recorded.extend(self.settings.peers.iter().cloned());
        if duration < over.duration
            && let ServerState::Writable { deadline, limit, .. } = &mut self.standing
        {
            *deadline = (*deadline).min(now.after(duration.for_holder()));
            *limit = (*limit).min(now.after(duration.get()));
        }
        let mut content = change::renew_lease(&over, duration, &self.settings.peers);
        // An API server that was restored from a backup has an old epoch, for which no peer makes promises any more.
        content.epoch = content.epoch.max(self.wrote_in.unwrap_or_default());
        Action::Write {
            content,
            over: Some(over),
        }
    }

    fn initial_write(&mut self) -> Option<Action> {
        let content = change::initial_lease(
            &self.own_identity()?,
            self.settings.duration,
            self.wrote_in.unwrap_or_default(),
        );
        Some(self.acquisition_write(None, content))
    }

    /// Builds a write that makes this server the holder. Like a renewal, it names the peers, which may be asked for
    /// promises once the write is accepted.
    fn acquisition_write(&mut self, over: Option<WriteLease>, content: LeaseContent) -> Action {
        self.recorded.extend(self.settings.peers.iter().cloned());
        let content = LeaseContent {
            peers: Some(self.settings.peers.clone()),
            ..content
        };
        Action::Write { over, content }
    }

    /// Releases the lease of a server that is read-only or has exited, unless a promoter may still make the server
    /// writable under that lease.
    fn release(&self, now: MonotonicTime) -> Option<Action> {
        let seen = match self.standing {
            ServerState::ReadOnly { seen } | ServerState::Exited { seen } => seen,
            ServerState::Unknown | ServerState::Writable { .. } | ServerState::Fencing(_) => return None,
        };
        let KnownLease::Lease(lease) = &self.known else {
            return None;
        };
        if self.own_identity().as_ref() != Some(&lease.holder) || now < self.quiet_until {
            return None;
        }
        let over = match lease.state {
            LeaseState::Released => false,
            LeaseState::Revoked => true,
            LeaseState::Held => {
                self.wrote_in == Some(lease.epoch) || seen >= self.epoch_since.after(UNUSED_GRANT_TIMEOUT)
            }
        };
        over.then(|| Action::Write {
            over: Some(lease.clone()),
            content: change::release_lease(lease),
        })
    }

    /// Whether the lease was granted to this server in an epoch in which it has not been seen writable yet.
    pub(super) fn may_have_been_made_writable(&self) -> bool {
        match &self.known {
            KnownLease::Lease(lease) | KnownLease::Outdated(lease) => {
                self.is_own_lease(lease) && self.wrote_in != Some(lease.epoch)
            }
            KnownLease::Unread | KnownLease::Missing => false,
        }
    }

    /// Whether the holder may reacquire its released lease, as when an administrator unfences a server that a failover
    /// left fenced.
    ///
    /// This is safe because no other server has been granted the lease since the release, and a promoter that tries to
    /// grant it now finds a different version from the one that proved that no server accepts writes. It is unsafe
    /// under semi-sync: a server that was unfenced manually may not wait for acknowledgements, yet an emergency
    /// failover would consider it stopped once its ackers are stopped.
    fn may_reacquire(&self, lease: &WriteLease) -> bool {
        let was_mine = self.own_identity().is_some_and(|me| me == lease.holder);
        self.settings.is_candidate && !self.settings.semi_sync && lease.state == LeaseState::Released && was_mine
    }

    fn reacquisition_write(&mut self, over: WriteLease) -> Action {
        let holder = over.holder.clone();
        let content = change::grant_lease(&over, &holder, self.settings.duration);
        self.acquisition_write(Some(over), content)
    }

    fn is_own_lease(&self, lease: &WriteLease) -> bool {
        self.own_identity().is_some_and(|me| lease.is_held_by(&me))
    }

    fn record_lease(&mut self, now: MonotonicTime, lease: WriteLease) {
        self.before_grant = lease.peers.is_none().then(|| self.shortest_duration());
        if self.lease().is_none_or(|known| known.epoch != lease.epoch) {
            self.epoch_since = now;
        }
        self.known = KnownLease::Lease(lease);
    }
}
