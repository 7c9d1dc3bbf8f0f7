//! The inputs of the holder, and the actions that it requests from the sidecar's loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_types::{
    HolderIdentity, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, ServerUuid, SiteName,
    WriteLease,
};

/// The holder's settings, taken from the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderSettings {
    /// The sidecar's site.
    pub site: SiteName,
    /// Whether the site may be primary at all.
    pub is_candidate: bool,
    /// Whether the group is a standby, in which no site may hold the lease.
    pub is_standby: bool,
    /// How long a renewal is valid.
    pub duration: LeaseDuration,
    /// How often to renew, and to ask the peers.
    pub renew_interval: Duration,
    /// Whether the group is semi-synchronous, and no administrator accepts writes without a second copy.
    pub semi_sync: bool,
    /// Whether promises of the peers may replace a renewal.
    pub failsafe: bool,
    /// Every other `PrimaryCandidate`. The only site of a group is its own peer.
    pub peers: BTreeSet<SiteName>,
    /// Whether mysqld may be killed.
    pub may_kill: bool,
}

/// An input to the holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// The spec changed.
    Settings(HolderSettings),
    /// The server responded to a probe.
    Probed {
        /// When the probe was sent.
        sent: MonotonicTime,
        /// The server that responded.
        server_uuid: ServerUuid,
        /// Whether the server reports `read_only=OFF` or `super_read_only=OFF`.
        writable: bool,
    },
    /// A probe got no response: the server is hung or overloaded.
    Unresponsive {
        /// When the probe was sent.
        sent: MonotonicTime,
    },
    /// The server rejected a probe with an error. It is running, and may or may not accept writes.
    Refused {
        /// When the probe was sent.
        sent: MonotonicTime,
    },
    /// The server has exited: its pinned session is closed and the socket refuses connections. A hung server does not
    /// count.
    Exited {
        /// When the refused connection was attempted.
        sent: MonotonicTime,
    },
    /// The current lease, or `None` if it does not exist.
    Read(Option<WriteLease>),
    /// A write of the lease was accepted.
    Written {
        /// When the write was sent.
        sent: MonotonicTime,
        /// The resulting lease.
        lease: WriteLease,
    },
    /// A write was rejected because the lease has a different version.
    Conflict,
    /// A read or write got no response, or failed for another reason. The state of the lease is unknown.
    RequestFailed,
    /// Every peer that was asked for a promise has responded or timed out.
    Promised {
        /// When the requests were sent.
        sent: MonotonicTime,
        /// The requested epoch.
        epoch: LeaseEpoch,
        /// The requested duration.
        duration: LeaseDuration,
        /// The response of each peer.
        answers: BTreeMap<SiteName, PeerAnswer>,
    },
}

/// A peer's response to a request for a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAnswer {
    /// The peer promised.
    Promised,
    /// The peer refused or did not respond.
    NotPromised,
}

/// An action for the sidecar to perform now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Read the lease from storage.
    Read,
    /// Write the lease, conditional on its version.
    Write {
        /// The version to overwrite, or `None` to create the lease.
        over: Option<WriteLease>,
        /// The new content.
        content: LeaseContent,
    },
    /// Ask all peers for a promise concurrently.
    RequestPromises {
        /// The epoch of the promise.
        epoch: LeaseEpoch,
        /// The duration of the promise.
        duration: LeaseDuration,
    },
    /// Set `super_read_only=ON` with `lock_wait_timeout=1`, then probe the server.
    Fence(FenceCause),
    /// Set `offline_mode=ON`, which disconnects all unprivileged sessions.
    EnableOfflineMode,
    /// The fence is confirmed. Disable `offline_mode` if it was enabled for the fence.
    FenceProven,
    /// Send `SIGKILL` to mysqld.
    Kill,
}

/// Why the server is fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceCause {
    /// The deadline passed without a renewal or promises from all peers.
    DeadlinePassed,
    /// The lease belongs to another holder, or is no longer held.
    NotOurs {
        /// The state of the lease.
        state: LeaseState,
        /// The holder that the lease names.
        holder: HolderIdentity,
        /// The epoch of the lease.
        epoch: LeaseEpoch,
    },
    /// The site is not a `PrimaryCandidate`, or the group is a standby.
    NoCandidate,
}

/// How long the guard's session may be idle before the server closes it and the guard event fences the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardTimeout {
    /// Set `wait_timeout` to this many seconds, hold the lock, and ping before the timeout.
    Seconds(u32),
    /// Leave the session as it is: neither ping it nor take the lock.
    Unchanged,
}
