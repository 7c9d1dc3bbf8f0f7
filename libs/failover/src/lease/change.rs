//! What a conditioned write makes of the lease. Every revocation and every grant raises the epoch, so that a holder which missed one can
//! tell.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_types::{HolderIdentity, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, SiteName, WriteLease};

/// Within this time of *sending* the write that gives it the lease, the target's opening statement is sent; later the lease is
/// given once more. The target's sidecar counts on it (X-LEASE-01).
pub const OPEN_WITHIN: Duration = Duration::from_secs(1);

/// The most that a grant adds to the lease's duration, and so to [`OPEN_WITHIN`], on a slow API server. A waiter waits that much longer, so
/// the target may be opened that much later. The sum stays below the time after which a sidecar gives an unused lease back.
pub const MAX_EXTENSION: Duration = Duration::from_secs(3);

/// The extension for a grant on an API server that takes `latency` for a write, in whole seconds.
pub fn extension_for(latency: Duration) -> Duration {
    Duration::from_secs((latency * 3 / 2).as_secs() + 1).min(MAX_EXTENSION)
}

/// The first lease of a group: there is none yet. `at_least` is the newest epoch that its maker knows of.
pub fn first(holder: &HolderIdentity, duration: LeaseDuration, at_least: LeaseEpoch) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Held,
        holder: holder.clone(),
        duration,
        epoch: at_least.next(),
        peers: None,
    }
}

/// A lease for a group that has none, already taken away from the server that may still accept writes. That server's sidecar can no longer
/// create one, and the usual wait applies.
pub fn first_revoked(former: &HolderIdentity, duration: LeaseDuration, at_least: LeaseEpoch) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Revoked,
        ..first(former, duration, at_least)
    }
}

/// The holder's own renewal. The spec's duration takes effect here and nowhere else, and so do the peers that it may ask for promises.
pub fn renewed(lease: &WriteLease, duration: LeaseDuration, peers: &BTreeSet<SiteName>) -> LeaseContent {
    LeaseContent {
        duration,
        peers: Some(peers.clone()),
        ..lease.content()
    }
}

/// The topology manager takes the lease away from its holder. A released lease stays released: overwriting just that version proves that no
/// server takes writes.
pub fn revoked(lease: &WriteLease) -> LeaseContent {
    LeaseContent {
        state: match lease.state {
            LeaseState::Held | LeaseState::Revoked => LeaseState::Revoked,
            LeaseState::Released => LeaseState::Released,
        },
        epoch: lease.epoch.next(),
        ..lease.content()
    }
}

/// The lease is given to a server that is to be opened, or stays open.
///
/// Only a holder shortens the duration, by a renewal that it knows of: the new holder may not be able to read what it was
/// given, and then counts on at least as much as was recorded before.
pub fn granted(lease: &WriteLease, to: &HolderIdentity, duration: LeaseDuration) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Held,
        holder: to.clone(),
        duration: duration.max(lease.duration),
        epoch: lease.epoch.next(),
        peers: None,
    }
}

/// The holder gives it back: its server reads read-only, or is gone.
pub fn released(lease: &WriteLease) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Released,
        ..lease.content()
    }
}
