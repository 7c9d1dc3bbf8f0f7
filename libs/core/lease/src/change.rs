//! The lease content for each kind of conditional write. Every revocation and grant raises the epoch, so that a holder
//! can detect one that it missed.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_types::{HolderIdentity, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, SiteName, WriteLease};

/// The statement that makes the target writable must be sent within this time of *sending* the grant. After that, the
/// lease must be granted again. The target's sidecar relies on this limit (X-LEASE-01).
pub const MAKE_WRITABLE_WINDOW: Duration = Duration::from_secs(1);

/// The most that a grant adds to the lease duration, and so to [`MAKE_WRITABLE_WINDOW`], on a slow API server. A waiter waits
/// that much longer, so the target may be made writable that much later. The sum stays below the time after which a
/// sidecar releases an unused lease.
pub const MAX_EXTENSION: Duration = Duration::from_secs(3);

/// Returns how much to extend a granted lease, in whole seconds, when API server writes take `latency`.
pub fn extension_for(latency: Duration) -> Duration {
    Duration::from_secs((latency * 3 / 2).as_secs() + 1).min(MAX_EXTENSION)
}

/// The first lease of a group. `at_least` is the newest epoch that the caller knows of.
pub fn initial_lease(holder: &HolderIdentity, duration: LeaseDuration, at_least: LeaseEpoch) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Held,
        holder: holder.clone(),
        duration,
        epoch: at_least.next(),
        peers: None,
    }
}

/// The first lease of a group, already revoked from the server that may still accept writes. That server's sidecar can
/// then no longer create a lease, and the usual wait applies.
pub fn initial_revoked_lease(former: &HolderIdentity, duration: LeaseDuration, at_least: LeaseEpoch) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Revoked,
        ..initial_lease(former, duration, at_least)
    }
}

/// A renewal by the holder. Only a renewal puts the spec's duration into effect, and likewise the peers that the holder
/// may ask for promises.
pub fn renew_lease(lease: &WriteLease, duration: LeaseDuration, peers: &BTreeSet<SiteName>) -> LeaseContent {
    LeaseContent {
        duration,
        peers: Some(peers.clone()),
        ..lease.content()
    }
}

/// A revocation by the topology manager. A released lease stays released: overwriting exactly that version proves that
/// no server accepts writes.
pub fn revoke_lease(lease: &WriteLease) -> LeaseContent {
    LeaseContent {
        state: match lease.state {
            LeaseState::Held | LeaseState::Revoked => LeaseState::Revoked,
            LeaseState::Released => LeaseState::Released,
        },
        epoch: lease.epoch.next(),
        ..lease.content()
    }
}

/// A grant to a server that is about to become writable, or that stays writable.
///
/// A grant never shortens the duration; only the holder's own renewal does. The new holder may be unable to read the
/// grant, and then relies on at least the previously recorded duration. For the same reason, a holder that is its own peer stays that.
pub fn grant_lease(lease: &WriteLease, to: &HolderIdentity, duration: LeaseDuration) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Held,
        holder: to.clone(),
        duration: duration.max(lease.duration),
        epoch: lease.epoch.next(),
        peers: (lease.peers.clone()).filter(|peers| lease.holder == *to && peers.contains(&to.site)),
    }
}

/// A release by the holder, whose server is confirmed read-only or has exited.
pub fn release_lease(lease: &WriteLease) -> LeaseContent {
    LeaseContent {
        state: LeaseState::Released,
        ..lease.content()
    }
}
