//! The events that the sidecar's state machine handles, and the work that it requests from the loop.

use bloodraven_types::group::SiteSpec;
use bloodraven_types::{LeaseContent, LeaseDuration, LeaseEpoch, MonotonicTime, ServerUuid, WriteLease};

use super::settings::SiteSettings;
use crate::{FenceCause, Input, PromiseRecord};

/// The result of a successful probe of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServerProbe {
    /// The server that responded.
    pub server_uuid: ServerUuid,
    /// Whether `read_only` or `super_read_only` is `OFF`.
    pub writable: bool,
    /// `@@GLOBAL.offline_mode`.
    pub offline_mode: bool,
    /// The state of the guard.
    pub guard: GuardProbe,
}

/// The state of the guard inside the server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GuardProbe {
    /// Whether the guard event is running.
    pub is_running: bool,
    /// Whether the server is read-only because the guard fenced it.
    pub has_fenced: bool,
}

/// The source side of semi-sync on a server that accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SemiSyncProbe {
    /// Whether it is enabled, with settings that allow no commit without acknowledgements.
    pub is_lossless: bool,
    /// How many acknowledgements each commit waits for.
    pub wait_count: u64,
    /// Whether it is enabled but commits no longer wait, if the status was read.
    pub has_fallen_back: Option<bool>,
    /// The number of commits that are waiting, if the status was read.
    pub waiting_commits: Option<u64>,
}

/// The reason why a probe failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerProbeError {
    /// The server's address refuses connections and, if the sidecar can check that, its process has exited.
    Exited,
    /// The server does not respond. It may be hung, and may acknowledge commits when it resumes.
    Unresponsive,
    /// The server returned this error, such as "too many connections". It is running and may accept writes.
    Refused(String),
}

/// Why the self-test's dry-run write failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DryRunError {
    /// The state directory is not writable. Contains the operating system's message.
    #[error("the sidecar cannot write to its state directory: {0}")]
    Disk(String),
    /// The API server did not accept the write. Contains the client's message.
    #[error("the sidecar cannot write the group's Lease: {0}")]
    Lease(String),
}

/// An input to the sidecar's state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// The group's spec was read.
    SpecRead(SiteSettings),
    /// An input for the lease holder.
    Lease(Input),
    /// A probe that was sent at the given time has completed.
    Probed(MonotonicTime, Result<ServerProbe, ServerProbeError>),
    /// A fence request has completed. The next probe shows whether it succeeded.
    FenceCompleted,
    /// Whether the guard's lock is held.
    GuardLockChecked(bool),
    /// Whether the guard accepted the deadline for writes, which a guard from an older release cannot. `None` if the
    /// server did not respond.
    GuardDeadlineSent(Option<bool>),
    /// The semi-sync settings. `None` if they could not be read, or if a fence or a controller has turned semi-sync off.
    SemiSyncRead(Option<SemiSyncProbe>),
    /// A request to restore the semi-sync settings has completed.
    SemiSyncRestored,
    /// The result of a dry-run write of the lease.
    DryRunCompleted(Result<(), DryRunError>),
    /// The privileges that the account lacks.
    Privileges(Vec<&'static str>),
    /// The state file now records that applications are admitted again.
    OnlineRecorded,
    /// The wall clock was stepped back. The sidecar does not depend on it, but the scheduler of the guard event does.
    WallClockSteppedBack,
    /// Whether the event scheduler was restarted successfully.
    EventSchedulerRestarted(bool),
}

/// Work for the sidecar's loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Probe the server.
    Probe,
    /// Read the lease from storage.
    ReadLease,
    /// Write the lease, conditional on its version.
    WriteLease {
        /// The version to overwrite, or `None` to create the lease.
        over: Option<WriteLease>,
        /// The new content.
        content: LeaseContent,
    },
    /// Ask peers for a promise concurrently.
    RequestPromises {
        /// The peers to ask.
        peers: Vec<SiteSpec>,
        /// The epoch of the promise.
        epoch: LeaseEpoch,
        /// The duration of the promise.
        duration: LeaseDuration,
    },
    /// Set `super_read_only=ON`.
    Fence,
    /// Record on disk that applications are locked out, then set `offline_mode=ON` and let the guard fence as well.
    EnableOfflineMode,
    /// Set `offline_mode=OFF`.
    DisableOfflineMode,
    /// Kill the remaining application sessions shortly after the server was fenced.
    KillSessions,
    /// Record on disk that applications are admitted again.
    RecordOnline,
    /// Send `SIGKILL` to mysqld.
    Kill,
    /// Restart the server's event scheduler, so that the guard event is due again.
    RestartEventScheduler,
    /// Take or keep the guard's lock on a session that may be idle for this many seconds.
    HoldGuardLock(u32),
    /// Send the guard the deadline for writes.
    SendGuardDeadline(MonotonicTime),
    /// Read the semi-sync settings.
    ReadSemiSync {
        /// Whether to read the status variables too, which costs time for each of the server's sessions.
        with_status: bool,
    },
    /// Make commits wait for acknowledgements again.
    RestoreSemiSync {
        /// How many acknowledgements each commit must wait for.
        wait_count: u32,
        /// Whether the server has fallen back to asynchronous replication.
        has_fallen_back: bool,
    },
    /// Write the lease as a dry run.
    DryRunLeaseWrite {
        /// The version to overwrite.
        over: Option<WriteLease>,
        /// The content to write.
        content: LeaseContent,
    },
    /// Read the account's privileges.
    ReadPrivileges,
    /// Write the sidecar's promises to disk.
    PersistPromises(PromiseRecord),
    /// Report a notice.
    Report(Notice),
}

/// An occurrence that the sidecar reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Fencing has started.
    FenceStarted(FenceCause),
    /// `offline_mode` is being enabled for the fence.
    EnablingOfflineMode,
    /// The fence is confirmed.
    FenceProven,
    /// mysqld is being killed.
    Killing,
    /// The guard has fenced the server: no sidecar held its lock, and its deadline had passed.
    GuardFenced,
    /// The guard is from an older release and does not support deadlines. It fences as soon as the sidecar exits.
    GuardOutdated,
    /// Semi-sync was weakened on the primary, and is being restored.
    RestoringSemiSync,
    /// The lease has an older epoch than one that was held or consented to, so the API server's data is outdated.
    EpochRegressed {
        /// The epoch in the lease.
        named: LeaseEpoch,
        /// The newest epoch that this sidecar knows.
        known: LeaseEpoch,
    },
}
