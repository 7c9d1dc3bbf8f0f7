//! What the holder's decisions are told, and what they ask of the sidecar's loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_types::{
    HolderIdentity, LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, ServerUuid, SiteName,
    WriteLease,
};

/// What the spec says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HolderSettings {
    /// The sidecar's site.
    pub site: SiteName,
    /// Whether the site may be primary at all.
    pub is_candidate: bool,
    /// For how long a renewal is to hold.
    pub duration: LeaseDuration,
    /// How often to renew, and to ask the peers.
    pub renew_every: Duration,
    /// Whether commits wait for acknowledgements (`spec.durability: SemiSync`).
    pub semi_sync: bool,
    /// Whether promises of the peers may replace a renewal.
    pub failsafe: bool,
    /// Every other PrimaryCandidate.
    pub peers: BTreeSet<SiteName>,
    /// Whether mysqld may be killed.
    pub may_kill: bool,
}

/// What has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Nothing but time.
    Tick,
    /// The spec changed.
    Settings(HolderSettings),
    /// The server answered a look that was sent at `sent`.
    Looked {
        /// When it was sent.
        sent: MonotonicTime,
        /// Which server answered.
        server_uuid: ServerUuid,
        /// Whether it reads `read_only=OFF` or `super_read_only=OFF`.
        writable: bool,
    },
    /// A look that was sent at `sent` had no answer: the server hangs, or is too busy.
    Silent {
        /// When it was sent.
        sent: MonotonicTime,
    },
    /// A look that was sent at `sent` was refused with an error of the server's: it runs, and whether it takes writes is not known.
    Refused {
        /// When it was sent.
        sent: MonotonicTime,
    },
    /// The server is gone: its pinned session has ended, and the socket refuses. A server that hangs is not gone.
    Gone {
        /// When the attempt that was refused was made.
        sent: MonotonicTime,
    },
    /// The lease as it is, or that there is none.
    Read(Option<WriteLease>),
    /// A write that was sent at `sent` was accepted.
    Written {
        /// When it was sent.
        sent: MonotonicTime,
        /// What it made.
        lease: WriteLease,
    },
    /// A write was refused since the lease has another version.
    Conflict,
    /// A read or a write had no answer, or was refused for another reason: no news.
    NoNews,
    /// Every peer that was asked at `sent` has answered or had its time.
    Promised {
        /// When the requests were sent.
        sent: MonotonicTime,
        /// The epoch that they were asked for.
        epoch: LeaseEpoch,
        /// The duration that they were asked for.
        duration: LeaseDuration,
        /// Who promised.
        answers: BTreeMap<SiteName, PeerAnswer>,
    },
}

/// What a peer answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAnswer {
    /// It promised.
    Promised,
    /// It did not, or did not answer.
    Silent,
}

/// What is to be done now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Read the lease, from storage.
    Read,
    /// Write over just that version; without one the lease is made.
    Write {
        /// The version.
        over: Option<WriteLease>,
        /// What to make of it.
        content: LeaseContent,
    },
    /// Ask every peer, at once.
    AskPeers {
        /// For this epoch.
        epoch: LeaseEpoch,
        /// For this long.
        duration: LeaseDuration,
    },
    /// `super_read_only=ON` under `lock_wait_timeout=1`, then a look.
    Fence(FenceCause),
    /// `offline_mode=ON`: every session that is not privileged ends.
    CloseToApplications,
    /// The server reads read-only: lift an `offline_mode` that was set for the fence.
    FenceProven,
    /// SIGKILL to mysqld.
    Kill,
}

/// Why the server is fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceCause {
    /// Neither a renewal nor the peers' promises reach so far.
    DeadlinePassed,
    /// The lease names another holder, or none any more.
    NotOurs {
        /// What it says.
        state: LeaseState,
        /// Whom it names.
        holder: HolderIdentity,
        /// In which epoch.
        epoch: LeaseEpoch,
    },
    /// The site is no PrimaryCandidate.
    NoCandidate,
}

/// How long the guard's session may be idle before the server ends it, and mysqld's own event fences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardTimeout {
    /// Set `wait_timeout` to this many seconds, hold the lock, and be heard of before.
    Seconds(u32),
    /// Leave the session as it is: neither ping it nor take the lock.
    Nothing,
}
