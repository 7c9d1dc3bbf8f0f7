//! Tells a shutdown of a server that accepts writes from a crash, and from a shutdown after a fence or with the shutdown library.

use std::path::Path;
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_ports::LocalProbe;

use super::LocalServer;

/// For an instant, a killed process looks like one that is shutting down.
const MAX_KILL_DURATION: Duration = Duration::from_millis(50);

/// What the latest requests have shown about applications' writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WriteState {
    /// They are refused, or the shutdown library disconnects their clients in time.
    #[default]
    Refused,
    Accepted,
    /// They were accepted until the server stopped listening at this time.
    Interrupted(Instant),
    ShutDown,
}

impl LocalServer {
    /// Whether the server accepted writes when it last responded, and has begun a shutdown since. Sends no request.
    pub fn is_stopping_unfenced(&self) -> bool {
        let state = *self.write_state();
        state != WriteState::Refused && self.has_removed_socket().unwrap_or(state == WriteState::ShutDown)
    }

    /// Whether a shutdown would count as unfenced.
    pub fn has_accepted_writes(&self) -> bool {
        *self.write_state() != WriteState::Refused
    }

    /// Replaces what is known about the server's writes, until its next response.
    pub fn record_accepts_writes(&self, accepts: bool) {
        *self.write_state() = if accepts {
            WriteState::Accepted
        } else {
            WriteState::Refused
        };
    }

    /// A server whose socket was deleted keeps responding, and must not count as shutting down again and again.
    pub(super) fn record_probe(&self, probe: &LocalProbe) {
        let accepts = probe.writable && !probe.offline_mode && !self.has_shutdown_library();
        if !accepts || self.has_removed_socket() != Some(true) {
            self.record_accepts_writes(accepts);
        }
    }

    pub(super) fn record_missing_listener(&self) {
        let is_orderly = self.process.is_orderly_exit() || self.has_removed_socket() == Some(true);
        let mut state = self.write_state();
        *state = match *state {
            WriteState::Accepted if is_orderly => WriteState::Interrupted(Instant::now()),
            WriteState::Interrupted(since) if is_orderly && since.elapsed() < MAX_KILL_DURATION => *state,
            WriteState::Interrupted(_) if is_orderly => WriteState::ShutDown,
            WriteState::ShutDown => WriteState::ShutDown,
            WriteState::Refused | WriteState::Accepted | WriteState::Interrupted(_) => WriteState::Refused,
        };
    }

    /// The library creates a file after the socket, so an older file is that of an earlier process. Always false over TCP.
    pub(super) fn has_shutdown_library(&self) -> bool {
        let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        self.options.socket.as_ref().is_some_and(|socket| {
            let mark = modified(&socket.with_added_extension("protected"));
            modified(socket).is_some_and(|bound| mark >= Some(bound))
        })
    }

    /// A shutdown removes the socket before it ends any session, and a crash leaves it behind. `None` over TCP.
    fn has_removed_socket(&self) -> Option<bool> {
        Some(!self.options.socket.as_ref()?.exists())
    }

    fn write_state(&self) -> MutexGuard<'_, WriteState> {
        self.write_state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
