//! Enables and disables semi-sync replication, using the variable names of whichever plugins the server has loaded.

use bloodraven_ports::DatabaseError;

use super::MysqlSession;
use crate::semi_sync;

/// `ER_UNKNOWN_SYSTEM_VARIABLE`: the plugin that defines the variable is not loaded.
const UNKNOWN_VARIABLE: u16 = 1193;

impl MysqlSession {
    /// Sets semi-sync variables. If the server does not know them, retries with the pre-8.0.26 names of the old
    /// plugins.
    pub(super) async fn set_semi_sync(&self, text: &str) -> Result<(), DatabaseError> {
        match self.execute_change(text).await {
            Err(DatabaseError::Refused {
                code: UNKNOWN_VARIABLE, ..
            }) => self.execute_change(&semi_sync::with_legacy_names(text)).await,
            outcome => outcome,
        }
    }

    /// Enables or disables the source or replica side of semi-sync. Does nothing if that plugin is not loaded.
    pub(super) async fn switch_semi_sync(&self, statement: &str) -> Result<(), DatabaseError> {
        match self.set_semi_sync(statement).await {
            Err(DatabaseError::Refused {
                code: UNKNOWN_VARIABLE, ..
            }) => Ok(()),
            outcome => outcome,
        }
    }

    /// Disconnects clients, releases commits that wait for acknowledgements, and fences the server, in one statement.
    pub(super) async fn fence_without_acknowledgements(&self) -> Result<(), DatabaseError> {
        let outcome = self.set_semi_sync(semi_sync::FENCE).await;
        if matches!(outcome, Err(DatabaseError::Refused { .. })) {
            // Something else blocks the fence. Let clients reconnect, and make commits wait for acknowledgements again.
            self.switch_semi_sync(&semi_sync::switch_source_statement(true)).await?;
            self.execute_change("SET GLOBAL offline_mode = OFF").await?;
        }
        outcome
    }
}
