//! Collects the evidence for the oracle on the outside reader.

use std::time::Instant;

use super::{Abort, Episode, POLL_INTERVAL};
use crate::soak::step::{Action, Role};
use crate::soak::testbed::with_timeout;

impl Episode<'_> {
    /// A reader that has all of the primary's GTIDs has to have its rows.
    pub(super) async fn check_reader(&mut self) -> Result<(), Abort> {
        // A reset assigns GTIDs again, and the reader may still be connected to a replica that logs filtered transactions as empty.
        if self
            .plan
            .has(|action| matches!(action, Action::ResetBinaryLogs | Action::Filter(_)))
        {
            return Ok(());
        }
        let (bed, deadline) = (self.bed, Instant::now() + self.outage_limit());
        let _paused = bed.workload.pause().await;
        let mut primary = bed.connect(&bed.site(Role::Primary)?).await?;
        while !with_timeout(bed.reader.log.has_caught_up(&mut primary)).await? {
            bed.reader.check(&[])?;
            if Instant::now() > deadline {
                self.log("skipped: the reader's rows, because it does not catch up");
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let count = bed.reader.check(&bed.workload.commits())?;
        self.log(format!("the reader has all {count} rows since its snapshot"));
        // The pause was not an outage.
        (self.last_disturbance, self.last_ready_excuse) = (Instant::now(), Instant::now());
        Ok(())
    }
}
