//! The wait after a revocation: decides when a candidate may be made writable, and which proof shows that no other
//! server accepts writes.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::lease::Consented;
use bloodraven_types::{
    HolderIdentity, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, ServerUuid, SiteName, WriteLease,
};

/// The proof that no other server accepts writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The former holder released the lease, and exactly that version was overwritten.
    Released,
    /// A live read showed `super_read_only=ON` on the former holder's server.
    FenceRead,
    /// The former holder's server waits for acknowledgements that no site sends any more.
    AckersStopped(AckersStopped),
    /// The recorded duration and the margin have passed since the last possible renewal.
    Expired,
    /// The candidate itself holds the lease, so no other server could accept writes.
    OwnLease,
}

/// Enough ackers are stopped that the former holder cannot acknowledge any more commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckersStopped {
    /// The stopped ackers.
    pub stopped: Vec<SiteName>,
    /// The total number of ackers.
    pub ackers: u32,
    /// How many acknowledgements a commit waits for.
    pub wait_count: u32,
}

/// Whether a candidate may be made writable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The candidate may be made writable. Grant it the lease with a write that is conditional on the version of
    /// [`Waiter::lease`].
    MakeWritable(Proof),
    /// The candidate must wait.
    Wait {
        /// The remaining time, on this process's monotonic clock.
        remaining: Duration,
        /// A description of the lease or promise that must expire.
        what: String,
    },
    /// The candidate's sidecar has not consented to this epoch or a newer one, so it may still make promises to the
    /// former holder.
    NoConsent {
        /// The epoch to consent to.
        epoch: LeaseEpoch,
    },
}

/// The wait for one revoked lease. It is created from the response to a conditional write, never from a read, and is
/// lost when the process exits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiter {
    lease: WriteLease,
    /// The longest duration recorded in any version that this wait has overwritten.
    duration: LeaseDuration,
    /// No renewal was accepted after this moment.
    renewed_by: MonotonicTime,
    /// The epoch to consent to: newer than any that the former holder had.
    needed: LeaseEpoch,
    fence_proven: bool,
    ackers_stopped: Option<AckersStopped>,
    consents: BTreeMap<SiteName, Consent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Consent {
    epoch: LeaseEpoch,
    promise_ends: MonotonicTime,
}

impl Waiter {
    /// Starts the wait for the accepted revocation `lease`.
    ///
    /// No renewal was accepted after `renewed_by`. Pass the time of the revocation's response or, if the overwritten
    /// version was a renewal and not a grant, any earlier time at which that exact version was read.
    pub fn from_revocation(lease: WriteLease, renewed_by: MonotonicTime) -> Self {
        Self {
            duration: lease.duration,
            needed: lease.epoch,
            lease,
            renewed_by,
            fence_proven: false,
            ackers_stopped: None,
            consents: BTreeMap::new(),
        }
    }

    /// Continues after the revocation was repeated over a newer version, because the former holder released, renewed or
    /// recreated the lease in the meantime. `answered` is the time of the response. Consents to older epochs must be
    /// requested again.
    #[must_use]
    pub fn after_repeated_revocation(self, lease: WriteLease, answered: MonotonicTime) -> Self {
        let same_holder = lease.holder == self.lease.holder;
        // A release does not change the epoch. If ours was the only revocation, no server has held a newer one.
        let only_ours = same_holder && lease.epoch == self.lease.epoch.next();
        Self {
            needed: if only_ours { self.needed } else { lease.epoch },
            duration: self.duration.max(lease.duration),
            // An observed fence proves nothing once the lease has been granted again, to the same holder or another.
            fence_proven: self.fence_proven && only_ours,
            ackers_stopped: self.ackers_stopped.filter(|_| only_ours),
            consents: self.consents,
            lease,
            renewed_by: answered,
        }
    }

    /// The revoked lease. The grant is conditional on its version.
    pub const fn lease(&self) -> &WriteLease {
        &self.lease
    }

    /// The server that may still accept writes.
    pub const fn former_holder(&self) -> &HolderIdentity {
        &self.lease.holder
    }

    /// The epoch that candidates consent to.
    pub const fn epoch(&self) -> LeaseEpoch {
        self.needed
    }

    /// Records the consent of a candidate's sidecar, whose response arrived at `received`.
    pub fn record_consent(&mut self, candidate: &SiteName, consented: Consented, received: MonotonicTime) {
        // The sidecar measured the promise on its own clock, so add 5% for clock drift.
        let runs_for = consented.promise_runs_for + consented.promise_runs_for / 20;
        let promise_ends = received.after(runs_for);
        let consent = self.consents.entry(candidate.clone()).or_insert(Consent {
            epoch: consented.epoch,
            promise_ends,
        });
        consent.epoch = consent.epoch.max(consented.epoch);
        consent.promise_ends = consent.promise_ends.max(promise_ends);
    }

    /// Records that a live read after the revocation showed `super_read_only=ON` on this server. This counts only for
    /// the former holder's server, and only while no other controller can lift the fence: the topology manager holds
    /// the claim and the role lock during the read.
    pub fn record_fence_proof(&mut self, server_uuid: ServerUuid) {
        self.fence_proven |= server_uuid == self.lease.holder.server_uuid;
    }

    /// Records that the ackers of the former holder's server were each confirmed stopped after the revocation, and will
    /// stay stopped.
    pub fn record_ackers_stopped(&mut self, server_uuid: ServerUuid, stopped: AckersStopped) {
        if server_uuid == self.lease.holder.server_uuid {
            self.ackers_stopped = Some(stopped);
        }
    }

    /// When promises can no longer extend the former holder's lease. Known once a site that the holder must ask has
    /// consented. The holder asks only the sites that its lease names, and consent from any other candidate makes none
    /// of them refuse (X-LEASE-02).
    fn promises_expire_at(&self, candidate: &SiteName) -> Option<MonotonicTime> {
        let ends = |site: &SiteName| {
            let consent = self.consents.get(site).filter(|consent| consent.epoch >= self.needed);
            consent.map(|consent| consent.promise_ends)
        };
        match &self.lease.peers {
            Some(peers) if !peers.is_empty() && !peers.contains(candidate) => peers.iter().filter_map(ends).min(),
            Some(_) | None => ends(candidate),
        }
    }

    /// Whether the site's sidecar must still be asked for its consent.
    pub fn lacks_consent_of(&self, site: &SiteName) -> bool {
        self.consents
            .get(site)
            .is_none_or(|consent| consent.epoch < self.needed)
    }

    /// The sites that the former holder may have asked for promises, as its lease names them.
    pub fn peers(&self) -> impl Iterator<Item = &SiteName> {
        self.lease.peers.iter().flatten()
    }

    /// The proof that the former holder accepts no writes, regardless of its peers' promises.
    pub fn stop_proof(&self) -> Option<Proof> {
        if self.lease.state == LeaseState::Released {
            return Some(Proof::Released);
        }
        if self.fence_proven {
            return Some(Proof::FenceRead);
        }
        self.ackers_stopped.clone().map(Proof::AckersStopped)
    }

    /// Decides whether the candidate may be made writable at `now`.
    pub fn verdict(&self, candidate: &HolderIdentity, now: MonotonicTime) -> Verdict {
        if *candidate == self.lease.holder {
            return Verdict::MakeWritable(Proof::OwnLease);
        }
        let Some(consent) = self
            .consents
            .get(&candidate.site)
            .filter(|consent| consent.epoch >= self.needed)
        else {
            return Verdict::NoConsent { epoch: self.needed };
        };
        if let Some(proof) = self.stop_proof() {
            return Verdict::MakeWritable(proof);
        }
        let Some(bound) = self.promises_expire_at(&candidate.site) else {
            return Verdict::NoConsent { epoch: self.needed };
        };
        let lease_ends = self.renewed_by.after(self.duration.for_waiter());
        let ends = lease_ends.max(consent.promise_ends).max(bound);
        if now >= ends {
            return Verdict::MakeWritable(Proof::Expired);
        }
        let what = if consent.promise_ends > lease_ends {
            format!("the promise of \"{}\" to {}", candidate.site, self.lease.holder)
        } else {
            format!("the write lease of {} ({})", self.lease.holder, self.duration)
        };
        Verdict::Wait {
            remaining: ends.since(now),
            what,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bloodraven_types::{ObjectUid, ResourceVersion};
    use uuid::Uuid;

    use super::*;
    use crate::change;

    const fn at(milliseconds: u64) -> MonotonicTime {
        MonotonicTime::new(Duration::from_millis(milliseconds))
    }

    fn holder(site: &str, number: u128) -> HolderIdentity {
        HolderIdentity::new(SiteName::from(site), ServerUuid::new(Uuid::from_u128(number)))
    }

    fn lease(state: LeaseState, seconds: u32, epoch: u64) -> WriteLease {
        WriteLease {
            uid: ObjectUid::new("u"),
            version: ResourceVersion::new("1"),
            state,
            holder: holder("iad", 1),
            duration: LeaseDuration::seconds(seconds),
            epoch: LeaseEpoch::new(epoch),
            peers: None,
        }
    }

    fn revoked_lease(lease: &WriteLease) -> WriteLease {
        let content = change::revoke_lease(lease);
        WriteLease {
            state: content.state,
            holder: content.holder,
            duration: content.duration,
            epoch: content.epoch,
            peers: content.peers,
            ..lease.clone()
        }
    }

    fn consent(epoch: LeaseEpoch, milliseconds: u64) -> Consented {
        Consented {
            epoch,
            promise_runs_for: Duration::from_millis(milliseconds),
        }
    }

    /// X-LEASE-01: a candidate is never promoted without its sidecar's consent. With consent, it waits for the recorded
    /// duration plus the margin, regardless of the current spec.
    #[test]
    fn waits_for_the_recorded_duration() {
        let pdx = holder("pdx", 2);
        let mut waiter = Waiter::from_revocation(revoked_lease(&lease(LeaseState::Held, 20, 3)), at(100));
        assert_eq!(
            waiter.verdict(&pdx, at(90_000)),
            Verdict::NoConsent {
                epoch: LeaseEpoch::new(4)
            }
        );
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(3), 0), at(200));
        assert_matches!(waiter.verdict(&pdx, at(90_000)), Verdict::NoConsent { .. });
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(4), 0), at(300));
        let Verdict::Wait { remaining, what } = waiter.verdict(&pdx, at(21_099)) else {
            panic!("too early");
        };
        assert_eq!(remaining, Duration::from_millis(1));
        assert!(what.contains("20s"), "{what}");
        assert_eq!(waiter.verdict(&pdx, at(21_100)), Verdict::MakeWritable(Proof::Expired));
    }

    /// X-LEASE-02: a candidate that has promised waits for its promise too, and another candidate does not.
    #[test]
    fn waits_for_the_candidates_own_promise() {
        let (pdx, sjc) = (holder("pdx", 2), holder("sjc", 3));
        let mut waiter = Waiter::from_revocation(revoked_lease(&lease(LeaseState::Held, 3, 1)), at(0));
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(2), 10_000), at(0));
        waiter.record_consent(&sjc.site, consent(LeaseEpoch::new(2), 0), at(0));
        assert_eq!(waiter.verdict(&sjc, at(3_500)), Verdict::MakeWritable(Proof::Expired));
        let Verdict::Wait { what, .. } = waiter.verdict(&pdx, at(10_499)) else {
            panic!("too early");
        };
        assert!(what.contains("pdx"), "{what}");
        assert_eq!(waiter.verdict(&pdx, at(10_500)), Verdict::MakeWritable(Proof::Expired));
    }

    /// X-LEASE-01: a released lease ends the wait, as does a fence observed on the former holder's server. A fence on
    /// another server does not.
    #[test]
    fn proofs_end_the_wait() {
        let pdx = holder("pdx", 2);
        let mut waiter = Waiter::from_revocation(revoked_lease(&lease(LeaseState::Held, 10, 1)), at(0));
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(9), 0), at(0));
        waiter.record_fence_proof(ServerUuid::new(Uuid::from_u128(9)));
        assert_matches!(waiter.verdict(&pdx, at(1)), Verdict::Wait { .. });
        let released = revoked_lease(&lease(LeaseState::Released, 10, 2));
        let again = waiter.clone().after_repeated_revocation(released, at(1));
        assert_eq!(again.verdict(&pdx, at(1)), Verdict::MakeWritable(Proof::Released));
        waiter.record_fence_proof(ServerUuid::new(Uuid::from_u128(1)));
        assert_eq!(waiter.verdict(&pdx, at(1)), Verdict::MakeWritable(Proof::FenceRead));
    }

    /// X-LEASE-01: an observed fence proves nothing once the lease is granted to the same server again. Releasing the
    /// revoked lease leaves the proof valid.
    #[test]
    fn a_fence_is_proven_until_the_lease_is_given_again() {
        let (iad, pdx) = (holder("iad", 1), holder("pdx", 2));
        let mut waiter = Waiter::from_revocation(revoked_lease(&lease(LeaseState::Held, 10, 1)), at(0));
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(9), 0), at(0));
        waiter.record_fence_proof(iad.server_uuid);
        assert_eq!(waiter.verdict(&pdx, at(1)), Verdict::MakeWritable(Proof::FenceRead));
        let released = waiter
            .clone()
            .after_repeated_revocation(revoked_lease(&lease(LeaseState::Released, 10, 2)), at(2));
        assert_matches!(released.verdict(&pdx, at(2)), Verdict::MakeWritable(_));
        let given_again = waiter.after_repeated_revocation(revoked_lease(&lease(LeaseState::Held, 10, 3)), at(2));
        assert_matches!(given_again.verdict(&pdx, at(3)), Verdict::Wait { .. });
    }

    /// X-LEASE-02: a candidate unknown to the holder is promoted only after a site that the holder must ask has also
    /// consented, and that site's last promise has expired.
    #[test]
    fn the_lease_names_whose_consent_is_needed() {
        let (pdx, sjc) = (holder("pdx", 2), holder("sjc", 3));
        let held = WriteLease {
            peers: Some([pdx.site.clone()].into()),
            ..lease(LeaseState::Held, 10, 1)
        };
        let mut waiter = Waiter::from_revocation(revoked_lease(&held), at(0));
        waiter.record_consent(&sjc.site, consent(LeaseEpoch::new(9), 0), at(0));
        assert_matches!(
            waiter.verdict(&sjc, at(60_000)),
            Verdict::NoConsent { .. },
            "pdx may promise on"
        );
        assert!(waiter.lacks_consent_of(&pdx.site) && !waiter.lacks_consent_of(&sjc.site));
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(9), 20_000), at(0));
        assert_matches!(waiter.verdict(&sjc, at(20_900)), Verdict::Wait { .. });
        assert_eq!(waiter.verdict(&sjc, at(21_000)), Verdict::MakeWritable(Proof::Expired));
    }

    /// X-LEASE-02: no time ends the lease of a group's only site, also after it was granted to that site again.
    #[test]
    fn a_holder_that_is_its_own_peer_must_be_seen_to_stop() {
        let (pdx, mut held) = (holder("pdx", 2), lease(LeaseState::Held, 10, 1));
        held.peers = Some([held.holder.site.clone()].into());
        held.peers = crate::change::grant_lease(&held, &held.holder, held.duration).peers;
        let mut waiter = Waiter::from_revocation(revoked_lease(&held), at(0));
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(9), 0), at(0));
        assert_matches!(waiter.verdict(&pdx, at(600_000)), Verdict::NoConsent { .. });
        waiter.record_fence_proof(held.holder.server_uuid);
        assert_eq!(waiter.verdict(&pdx, at(0)), Verdict::MakeWritable(Proof::FenceRead));
    }

    /// X-LEASE-01: a second revocation restarts the wait, with the longest duration seen.
    #[test]
    fn a_second_revocation_counts_from_zero() {
        let pdx = holder("pdx", 2);
        let mut waiter = Waiter::from_revocation(revoked_lease(&lease(LeaseState::Held, 10, 1)), at(0));
        waiter.record_consent(&pdx.site, consent(LeaseEpoch::new(9), 0), at(0));
        let again = waiter.after_repeated_revocation(revoked_lease(&lease(LeaseState::Held, 3, 2)), at(10_000));
        assert_matches!(again.verdict(&pdx, at(20_499)), Verdict::Wait { .. });
        assert_eq!(again.verdict(&pdx, at(20_500)), Verdict::MakeWritable(Proof::Expired));
    }
}
