//! What a simulated server reports to the fitness assessment.

use std::time::Duration;

use bloodraven_types::inspection::{CommitWait, ServerSettings, WaitingCommit};

use crate::server::Server;

/// MySQL's process list counts whole seconds, and the adapter ignores younger commits.
const LISTED_AFTER: Duration = Duration::from_secs(1);

impl Server {
    /// The settings that a test has given it, and the state of its binary log.
    pub(crate) fn reported_settings(&self) -> ServerSettings {
        let mut settings = self.settings.clone();
        for (name, is_on) in [
            ("log_bin", self.examination.log_bin),
            ("log_replica_updates", self.examination.log_replica_updates),
        ] {
            settings
                .variables
                .insert(name.to_owned(), if is_on { "ON" } else { "OFF" }.to_owned());
        }
        settings
    }

    /// The commit that has waited longest for an acknowledgement.
    pub(crate) fn waiting_commit(&self, now: Duration) -> Option<WaitingCommit> {
        let oldest = self
            .waiting
            .iter()
            .find(|commit| now.saturating_sub(commit.at) >= LISTED_AFTER)?;
        Some(WaitingCommit::new(
            oldest.transaction.number,
            CommitWait::Acknowledgement,
        ))
    }
}
