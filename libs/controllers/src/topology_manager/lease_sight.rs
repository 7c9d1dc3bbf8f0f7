//! What reads of the write lease show of a primary that does not answer.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bloodraven_failover::detection::LastPrimary;
use bloodraven_ports::{Clock, Database, GroupStore, LeaseError};
use bloodraven_types::emergency::LeaseSight;
use bloodraven_types::{Group, LeaseState, MonotonicTime, ResourceVersion, WriteLease};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::common::step_context::StepContext;
use crate::common::time::timeout;

/// How long a probe waits for a read of the lease. A slower read continues in the background, and a later probe uses its answer.
const LEASE_LOOK: Duration = Duration::from_millis(500);
/// After a look at the lease that had no answer none is taken for so long: an API server that hangs must not slow the looks at
/// the sites down (report B39).
const LEASE_PAUSE: Duration = Duration::from_secs(2);

type Read = BoxFuture<'static, Result<Option<WriteLease>, LeaseError>>;

/// What is remembered of one group's lease.
#[derive(Default)]
pub(super) struct LeaseWatch {
    /// The read that has not been answered yet. The mutex only makes the watch `Sync`.
    pending: Option<Mutex<Read>>,
    /// What the last read showed.
    sight: Option<LeaseSight>,
    seen: Option<SeenLease>,
    /// When the lease could not be read last.
    silent_at: Option<Duration>,
}

/// The lease's version that was seen last.
#[derive(Debug)]
struct SeenLease {
    version: ResourceVersion,
    /// Since when, on the monotonic clock, less the time in which it could not be read.
    since: Duration,
    /// When it was read last.
    read_at: Duration,
    /// Whether it took the place of another one that was seen, and names another site than the known primary.
    renewed: bool,
}

impl SeenLease {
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
    /// The primary answers: what was seen of the lease counts no more.
    pub(super) fn forget(&mut self) {
        self.pending = None;
        self.sight = None;
        self.seen = None;
    }

    /// The version that was seen last, and since when.
    pub(super) fn seen(&self) -> Option<(ResourceVersion, MonotonicTime)> {
        let seen = self.seen.as_ref()?;
        Some((seen.version.clone(), MonotonicTime::new(seen.since)))
    }

    /// What reads of the lease show over time. Evidence, never proof.
    ///
    /// A group whose record names no primary gets `last` from the lease.
    pub(super) async fn look<D: Database, S: GroupStore, C: Clock>(
        &mut self,
        ctx: &StepContext<D, S, C>,
        group: &Group,
        last: &mut LastPrimary,
    ) -> LeaseSight {
        if !group.spec.write_lease.enabled {
            return LeaseSight::None;
        }
        let began = ctx.clock.monotonic();
        if self.silent_at.is_some_and(|at| began.saturating_sub(at) < LEASE_PAUSE) {
            return LeaseSight::Unknown;
        }
        let (store, key) = (ctx.store.clone(), group.key.clone());
        let (mut read, patience) = match self.pending.take() {
            Some(read) => (
                read.into_inner().unwrap_or_else(PoisonError::into_inner),
                Duration::ZERO,
            ),
            None => (async move { store.read_lease(&key).await }.boxed(), LEASE_LOOK),
        };
        let answer = match (&mut read).now_or_never() {
            None if !patience.is_zero() => timeout(&ctx.clock, patience, &mut read).await,
            answer => answer,
        };
        let sight = match answer {
            Some(Ok(Some(lease))) => self.judge(lease, last, ctx.clock.monotonic()),
            Some(Ok(None)) => LeaseSight::None,
            Some(Err(_)) => {
                self.silent_at = Some(ctx.clock.monotonic());
                LeaseSight::Unknown
            }
            None => {
                self.pending = Some(Mutex::new(read));
                self.sight.unwrap_or(LeaseSight::Unknown)
            }
        };
        *self.sight.insert(sight)
    }

    fn judge(&mut self, lease: WriteLease, last: &mut LastPrimary, now: Duration) -> LeaseSight {
        if last.site.is_none() {
            // A group whose record names no primary: the site that held the lease last was it.
            *last = LastPrimary {
                site: Some(lease.holder.site.clone()),
                server_uuid: Some(lease.holder.server_uuid),
            };
        }
        if lease.state == LeaseState::Released {
            return LeaseSight::Released;
        }
        // No sidecar could renew while the API server was silent, and a holder whose peers promised has gone on: that time does not count.
        let was_silent = self.silent_at.take().is_some();
        if let Some(seen) = &mut self.seen {
            if was_silent {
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
                // A repair that gives the lease to a primary which answers read-only is no sign of a writer that the topology manager
                // cannot see.
                let unseen = last.site.as_ref() != Some(&lease.holder.site);
                self.seen = Some(SeenLease::new(lease.version, now, unseen));
                LeaseSight::Renewed
            }
            None => {
                self.seen = Some(SeenLease::new(lease.version, now, false));
                LeaseSight::Unknown
            }
        }
    }
}
