//! Watches the write lease for evidence about a primary that does not respond.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bloodraven_health::detection::LastPrimary;
use bloodraven_health::renewals::LastRenewal;
use bloodraven_ports::{Clock, LeaseError, LeaseStore, Ports};
use bloodraven_types::emergency::LeaseSight;
use bloodraven_types::{Group, GroupKey, LeaseDuration, LeaseState, MonotonicTime, ResourceVersion, WriteLease};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::common::pace::Pace;
use crate::common::step_context::StepContext;
use crate::common::time::timeout;
use crate::topology_manager::latest_probes::LatestProbes;

/// How long a probe waits for a read of the lease. A slower read continues in the background, and a later probe uses
/// its answer.
const LEASE_READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to skip lease reads after one fails. A hung API server must not slow down the site probes (report B39).
const LEASE_READ_BACKOFF: Duration = Duration::from_secs(2);

/// The nominal interval between reads. A release is read as soon as the watch reports it.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// The nominal interval while no decision depends on the lease: no site responds, or the failover is queued.
const IDLE_READ_INTERVAL: Duration = Duration::from_secs(10);

type PendingRead = BoxFuture<'static, Result<Option<WriteLease>, LeaseError>>;

/// Tracks one group's lease across reads.
pub(super) struct LeaseWatch {
    pace: Pace,
    /// When the last read was sent.
    sent_at: Option<Duration>,
    /// The read that is still in flight. The mutex only makes the watch `Sync`.
    pending: Option<Mutex<PendingRead>>,
    /// The result of the last read.
    sight: Option<LeaseSight>,
    seen: Option<ObservedLease>,
    /// When a read of the lease last failed.
    failed_at: Option<Duration>,
    /// Whether a read has failed since the primary last responded. Its sidecar may have been unable to renew then.
    has_failed: bool,
    /// The recorded duration, if the known primary held the lease at the last read.
    held_for: Option<LeaseDuration>,
    /// When a read last showed that the known primary had renewed the lease since the read before.
    renewed_at: Option<Duration>,
}

/// The last observed version of the lease.
#[derive(Debug)]
struct ObservedLease {
    version: ResourceVersion,
    /// When the version was first seen, on the monotonic clock, moved forward by any time in which reads failed.
    since: Duration,
    /// When the version was last read.
    read_at: Duration,
    /// Whether this version replaced another observed one, and its holder is not the known primary.
    renewed: bool,
}

impl ObservedLease {
    const fn new(version: ResourceVersion, since: Duration, renewed: bool) -> Self {
        Self {
            version,
            since,
            read_at: since,
            renewed,
        }
    }
}

impl LeaseWatch {
    pub(super) const fn new(pace: Pace) -> Self {
        Self {
            pace,
            sent_at: None,
            pending: None,
            sight: None,
            seen: None,
            failed_at: None,
            has_failed: false,
            held_for: None,
            renewed_at: None,
        }
    }

    /// Makes the next poll read the lease, however recent the last read is.
    pub(super) const fn read_at_next_poll(&mut self) {
        self.sent_at = None;
    }

    /// Discards the observations, because the primary responds again.
    pub(super) fn reset(&mut self) {
        self.sent_at = None;
        self.pending = None;
        self.sight = None;
        self.seen = None;
        self.has_failed = false;
        self.renewed_at = None;
    }

    /// When the primary was last seen to renew the lease, if it has since it stopped responding.
    pub(super) const fn renewed_at(&self) -> Option<Duration> {
        self.renewed_at
    }

    /// The primary's last renewal as of the last read. The watch has usually seen that version earlier.
    pub(super) fn last_renewal(&self, group: &GroupKey, latest_probes: &LatestProbes) -> Option<LastRenewal> {
        let (seen, duration) = (self.seen.as_ref()?, self.held_for?);
        let watched = latest_probes.lease_unrenewed_since(group, &seen.version);
        let since = watched
            .filter(|_| !self.has_failed)
            .unwrap_or(MonotonicTime::new(seen.since));
        let age = MonotonicTime::new(seen.read_at).since(since);
        Some(LastRenewal { age, duration })
    }

    /// The last observed version, and when it was first seen.
    pub(super) fn last_observed(&self) -> Option<(ResourceVersion, MonotonicTime)> {
        let seen = self.seen.as_ref()?;
        Some((seen.version.clone(), MonotonicTime::new(seen.since)))
    }

    /// Reads the lease, if a read is due, and compares it with earlier reads. The result is evidence, never proof.
    ///
    /// If the status names no primary, `last` is set from the lease.
    pub(super) async fn poll<P: Ports>(
        &mut self,
        ctx: &StepContext<P>,
        group: &Group,
        last: &mut LastPrimary,
        is_idle: bool,
    ) -> LeaseSight {
        if !group.spec.write_lease.enabled {
            return LeaseSight::None;
        }
        let began = ctx.clock.monotonic();
        if self
            .failed_at
            .is_some_and(|at| began.saturating_sub(at) < LEASE_READ_BACKOFF)
        {
            return LeaseSight::Unknown;
        }
        let interval = self
            .pace
            .stretch(if is_idle { IDLE_READ_INTERVAL } else { READ_INTERVAL });
        if self.pending.is_none() {
            if self.sent_at.is_some_and(|at| began.saturating_sub(at) < interval) {
                return self.sight.unwrap_or(LeaseSight::Unknown);
            }
            self.sent_at = Some(began);
        }
        let (store, key) = (ctx.store.clone(), group.key.clone());
        let (mut read, read_timeout) = match self.pending.take() {
            Some(read) => (
                read.into_inner().unwrap_or_else(PoisonError::into_inner),
                Duration::ZERO,
            ),
            None => (async move { store.read_lease(&key).await }.boxed(), LEASE_READ_TIMEOUT),
        };
        let answer = match (&mut read).now_or_never() {
            None if !read_timeout.is_zero() => timeout(&ctx.clock, read_timeout, &mut read).await,
            answer => answer,
        };
        let sight = match answer {
            Some(Ok(Some(lease))) => self.evaluate_lease(lease, last, ctx.clock.monotonic()),
            Some(Ok(None)) => {
                self.held_for = None;
                LeaseSight::None
            }
            Some(Err(_)) => {
                self.has_failed = true;
                self.failed_at = Some(ctx.clock.monotonic());
                LeaseSight::Unknown
            }
            None => {
                self.pending = Some(Mutex::new(read));
                self.sight.unwrap_or(LeaseSight::Unknown)
            }
        };
        *self.sight.insert(sight)
    }

    fn evaluate_lease(&mut self, lease: WriteLease, last: &mut LastPrimary, now: Duration) -> LeaseSight {
        if last.site.is_none() {
            // The status names no primary, so use the last lease holder.
            *last = LastPrimary {
                site: Some(lease.holder.site.clone()),
                server_uuid: Some(lease.holder.server_uuid),
            };
        }
        let is_held = lease.state == LeaseState::Held && last.site.as_ref() == Some(&lease.holder.site);
        self.held_for = is_held.then_some(lease.duration);
        if lease.state == LeaseState::Released {
            return LeaseSight::Released;
        }
        // Do not count time in which the API server was unreachable. No sidecar could renew then, and a holder with
        // promises from its peers kept accepting writes.
        let had_failed = self.failed_at.take().is_some();
        if let Some(seen) = &mut self.seen {
            if had_failed {
                seen.since += now.saturating_sub(seen.read_at);
            }
            seen.read_at = now;
        }
        match &self.seen {
            Some(seen) if seen.version == lease.version => {
                if now.saturating_sub(seen.since) >= lease.duration.for_waiter() {
                    LeaseSight::Lapsed
                } else if seen.renewed {
                    LeaseSight::Renewed
                } else {
                    LeaseSight::Unknown
                }
            }
            Some(_) => {
                // A repair may grant the lease to the known primary while it is still read-only. That does not indicate
                // a writer hidden from the topology manager.
                let unseen = last.site.as_ref() != Some(&lease.holder.site);
                if is_held {
                    self.renewed_at = Some(now);
                }
                self.seen = Some(ObservedLease::new(lease.version, now, unseen));
                LeaseSight::Renewed
            }
            None => {
                self.seen = Some(ObservedLease::new(lease.version, now, false));
                LeaseSight::Unknown
            }
        }
    }
}
