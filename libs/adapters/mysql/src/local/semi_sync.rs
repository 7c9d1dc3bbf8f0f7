//! The sidecar's statements about semi-sync, in the variable names of whichever plugin the server has loaded.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bloodraven_ports::{LocalError, LocalSemiSync};
use mysql_async::Conn;
use tokio::sync::Mutex;

use super::LocalServer;
use crate::rows::ResultSets;
use crate::semi_sync;

/// `ER_UNKNOWN_SYSTEM_VARIABLE`.
const UNKNOWN_VARIABLE: u16 = 1193;

impl LocalServer {
    /// Sets semi-sync variables as part of a fence.
    pub(super) async fn set_semi_sync(&self, statement: &'static str) -> Result<(), LocalError> {
        self.run_for_plugin(&self.shut, statement, statement, self.options.fence_timeout)
            .await
            .map(drop)
    }

    pub(super) async fn read_semi_sync(&self, with_status: bool) -> Result<Option<LocalSemiSync>, LocalError> {
        const SHOWN: &str = "SELECT @@GLOBAL.rpl_semi_sync_source_timeout";
        let text = semi_sync::local_query(with_status);
        let answer = self.run_for_plugin(&self.semi_sync, &text, SHOWN, self.options.probe_timeout);
        semi_sync::parse_local(&answer.await?).map_err(LocalError::Unresponsive)
    }

    pub(super) async fn restore_semi_sync(&self, wait_count: u32, has_fallen_back: bool) -> Result<(), LocalError> {
        const SHOWN: &str = "SET GLOBAL rpl_semi_sync_source_timeout";
        let text = semi_sync::restore_statement(wait_count, has_fallen_back);
        self.run_for_plugin(&self.semi_sync, &text, SHOWN, self.options.fence_timeout)
            .await
            .map(drop)
    }

    /// Tries the names that worked last, and then the others.
    async fn run_for_plugin(
        &self,
        slot: &Mutex<Option<Conn>>,
        text: &str,
        shown: &'static str,
        limit: Duration,
    ) -> Result<ResultSets, LocalError> {
        let (is_legacy, legacy) = (
            self.has_legacy_plugin.load(Ordering::Relaxed),
            semi_sync::with_legacy_names(text),
        );
        let (first, second) = if is_legacy { (&*legacy, text) } else { (text, &*legacy) };
        match self.run(slot, first, shown, limit).await {
            Err(LocalError::Refused {
                code: UNKNOWN_VARIABLE, ..
            }) => {
                self.has_legacy_plugin.store(!is_legacy, Ordering::Relaxed);
                self.run(slot, second, shown, limit).await
            }
            outcome => outcome,
        }
    }
}
