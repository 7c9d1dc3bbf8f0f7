//! The sidecar's local MySQL server. The sidecar probes, fences and guards it, but never makes it writable.

use std::future::Future;
use std::time::Duration;

use bloodraven_types::ServerUuid;

/// The result of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalProbe {
    /// `@@server_uuid`.
    pub server_uuid: ServerUuid,
    /// Whether `read_only` or `super_read_only` is OFF, unless the server is receiving a clone. During a clone, no
    /// application is connected or could write, and a fence would leave the clone incomplete. The controller that runs
    /// the clone holds a lock for as long as its session lasts.
    pub writable: bool,
    /// `@@GLOBAL.offline_mode`.
    pub offline_mode: bool,
    /// Whether the guard's event is running and monitoring. An older release's event does not keep running.
    pub guard_is_running: bool,
    /// Whether the server is read-only because the guard fenced it.
    pub guard_has_fenced: bool,
}

/// The semi-sync waits on a server that is in offline mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SemiSyncWaits {
    /// Whether commits wait for acknowledgements.
    pub enabled: bool,
    /// The number of commits that are waiting now.
    pub waiting: u64,
}

/// The source side of semi-sync on a server that accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalSemiSync {
    /// Whether it is enabled, with settings that allow no commit without acknowledgements.
    pub is_lossless: bool,
    /// How many acknowledgements each commit waits for.
    pub wait_count: u64,
    /// Whether it is enabled but commits no longer wait, if the status was read.
    pub has_fallen_back: Option<bool>,
    /// The number of commits that are waiting, if the status was read.
    pub waiting_commits: Option<u64>,
}

/// An error from the local server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocalError {
    /// No process listens, and the previously seen process has exited along with its sessions.
    #[error("the server has exited: {0}")]
    Exited(String),
    /// The request timed out, or the connection broke. The server may be hung, and may acknowledge commits when it
    /// resumes.
    #[error("the server is unreachable: {0}")]
    Unresponsive(String),
    /// The server returned an error.
    #[error("the server refused {statement:?} with {code}: {detail}")]
    Refused {
        /// The statement.
        statement: &'static str,
        /// The server's error number.
        code: u16,
        /// The server's error message.
        detail: String,
    },
}

impl LocalError {
    /// The placeholder for the statement when the server rejects the login.
    pub const LOGIN_STATEMENT: &'static str = "login";
}

/// The sidecar's local MySQL server. Each call has its own deadline, and a call that hangs does not delay others.
pub trait LocalDatabase: Send + Sync + 'static {
    /// Probes the server.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn probe(&self) -> impl Future<Output = Result<LocalProbe, LocalError>> + Send;

    /// Sets `super_read_only=ON` under `lock_wait_timeout=1`. The next probe verifies the result. The Event Scheduler
    /// is restarted first, because while it waits behind a backup lock it holds a lock that would block the fence
    /// (X-FEN-02).
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error, as it does when a lock is held for longer than
    /// a second.
    fn fence(&self) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Sets `offline_mode=ON`, which kills every unprivileged session. Commits that wait for semi-sync acknowledgements
    /// keep waiting and would block a fence, so they must be [released](Self::release_waiting_commits). Returns `None` if the
    /// plugin is not loaded, in which case no commit waits.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn enable_offline_mode(&self) -> impl Future<Output = Result<Option<SemiSyncWaits>, LocalError>> + Send;

    /// Kills every unprivileged session, including those of replicas, which reconnect. Otherwise an application could
    /// still prepare and commit an open XA transaction on a fenced server (X-FEN-04).
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn kill_unprivileged_sessions(&self) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Lets current and future commits complete without semi-sync acknowledgements. This is safe once applications are
    /// disconnected, because no client is left to be told that the commits are durable (report B19). It may take a
    /// second.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn release_waiting_commits(&self) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Sets `offline_mode=OFF`, so that applications can connect again. With `semi_sync`, commits wait for
    /// acknowledgements again. Call this only once the server is read-only.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn disable_offline_mode(&self, semi_sync: bool) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Holds the guard's lock until the session has been idle for `wait_timeout_seconds`. Returns whether the lock is
    /// held.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn hold_guard_lock(&self, wait_timeout_seconds: u32) -> impl Future<Output = Result<bool, LocalError>> + Send;

    /// Reads the semi-sync settings, and optionally the status variables. Returns `None` if the server is read-only or in
    /// offline mode, as during a fence, or if a controller has turned semi-sync off.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error, as it does without the plugin.
    fn read_semi_sync(
        &self,
        with_status: bool,
    ) -> impl Future<Output = Result<Option<LocalSemiSync>, LocalError>> + Send;

    /// Makes commits wait for at least `wait_count` acknowledgements, and ends a fallback to asynchronous replication if
    /// there is one. Semi-sync stays off where [`read_semi_sync`](Self::read_semi_sync) would return `None`.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn restore_semi_sync(
        &self,
        wait_count: u32,
        has_fallen_back: bool,
    ) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Tells the guard that writes are allowed for `left` from now. If no sidecar holds its lock, the guard fences when
    /// that time expires, and not earlier (X-LEASE-06). Each probe reads the server's time.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error. A server prepared by an older release returns
    /// an error because it lacks the table.
    fn set_guard_deadline(&self, left: Duration) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Makes the guard fence immediately, in addition to the sidecar's own fence. The guard can kill administrators'
    /// sessions, which block a fence and survive `offline_mode`. An older release's event also fences when no sidecar
    /// holds its lock.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn trigger_guard_fence(&self) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// Restarts the Event Scheduler so that it recalculates when events are due. It sleeps until wall-clock times, so a
    /// backward clock step delays events by the same amount. A disabled scheduler stays disabled. The running guard
    /// also sleeps on that clock, so it is replaced too.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn restart_event_scheduler(&self) -> impl Future<Output = Result<(), LocalError>> + Send;

    /// The privileges that a fence needs and the account lacks.
    ///
    /// # Errors
    /// When the server has exited, is unreachable, or returns an error.
    fn missing_privileges(&self) -> impl Future<Output = Result<Vec<&'static str>, LocalError>> + Send;

    /// Kills the server's process immediately, if the process is known.
    fn kill_process(&self);
}
