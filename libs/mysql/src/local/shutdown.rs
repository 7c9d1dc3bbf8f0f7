//! Observes what a shutdown of the local server would confirm without an acknowledgement.

use std::sync::atomic::Ordering;

use bloodraven_ports::LocalError;

use super::LocalServer;
use crate::rows::{column, only_row};
use crate::semi_sync::{number, value};

/// The semi-sync counters of a server that accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitWaits {
    /// The connected replicas that acknowledge.
    pub clients: u64,
    /// The sessions that wait for an acknowledgement.
    pub waiting: u64,
    /// The commits that have been acknowledged.
    pub acknowledged: u64,
}

impl LocalServer {
    /// `None` if applications cannot commit, or their commits do not wait.
    ///
    /// # Errors
    /// If the server does not answer.
    pub async fn commit_waits(&self) -> Result<Option<CommitWaits>, LocalError> {
        const QUERY: &str = "SELECT @@GLOBAL.read_only OR @@GLOBAL.offline_mode AS is_closed; \
                             SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%'";
        let answer = self.run(&self.waits, QUERY, QUERY, self.options.probe_timeout).await?;
        let status = |name: &str| value(answer.get(1).map_or(&[], Vec::as_slice), name);
        let read = || {
            let is_closed: bool = column(only_row(&answer, 0)?, "is_closed")?;
            if is_closed || status("Rpl_semi_sync_source_status")?.as_deref() != Some("ON") {
                return Ok(None);
            }
            Ok(Some(CommitWaits {
                clients: number(status("Rpl_semi_sync_source_clients")?)?,
                waiting: number(status("Rpl_semi_sync_source_wait_sessions")?)?,
                acknowledged: number(status("Rpl_semi_sync_source_yes_tx")?)?,
            }))
        };
        read().map_err(LocalError::Unresponsive)
    }

    /// Whether the latest attempt to connect found that the server is shutting down, or has shut down.
    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::Relaxed)
    }
}
