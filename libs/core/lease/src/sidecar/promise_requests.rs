//! Decides whether a site may have the promise that it requests. A promise delays emergency failovers, so only the
//! lease's holder gets one, and for no longer than the lease. Refusing is always safe.

use bloodraven_types::{LeaseDuration, LeaseEpoch, SiteName, bounds};

use crate::{Holder, ServerState};

/// Why a promise is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum PromiseRefusal {
    #[error("a promise of {requested} was requested, but the write lease lasts at most {limit}")]
    TooLong {
        requested: LeaseDuration,
        limit: LeaseDuration,
    },
    #[error("only the holder of the write lease, \"{0}\", may request a promise")]
    NotHolder(SiteName),
    #[error("this sidecar's server is being fenced")]
    Fencing,
    #[error("this sidecar's server is itself writable")]
    Writable,
}

/// Checks the duration against the lease's. A sidecar that started during an API server outage does not know that, and
/// allows the longest valid `leaseTimeout`.
pub(super) fn check_duration(requested: LeaseDuration, known: Option<LeaseDuration>) -> Result<(), PromiseRefusal> {
    let limit = known.unwrap_or_else(|| LeaseDuration::from_duration(bounds::LEASE_TIMEOUT.1));
    if requested > limit {
        return Err(PromiseRefusal::TooLong { requested, limit });
    }
    Ok(())
}

/// Checks that the sender may be the only primary, as far as this sidecar can know.
pub(super) fn check_sender(
    own: Option<&Holder>,
    from: Option<&SiteName>,
    epoch: LeaseEpoch,
) -> Result<(), PromiseRefusal> {
    let Some(own) = own else { return Ok(()) };
    // An API server that was restored from a backup may have granted the lease to this server while the other one
    // continued on promises. Without further promises, the other server stops within one lease duration.
    match own.server_state() {
        ServerState::Fencing(_) => return Err(PromiseRefusal::Fencing),
        ServerState::Writable { .. } => return Err(PromiseRefusal::Writable),
        ServerState::Unknown | ServerState::ReadOnly { .. } | ServerState::Exited { .. } => {}
    }
    let Some(lease) = own.lease() else { return Ok(()) };
    // The API server may have failed right after a failover, before this sidecar read the new holder.
    let may_have_moved = epoch > lease.epoch && own.requests_failing_since().is_some();
    if from == Some(&lease.holder.site) || may_have_moved {
        return Ok(());
    }
    Err(PromiseRefusal::NotHolder(lease.holder.site.clone()))
}
