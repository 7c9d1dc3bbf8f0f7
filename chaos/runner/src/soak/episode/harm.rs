//! Checks that a group whose primary stayed sound recovers without a reclone.

use std::time::{Duration, Instant};

use super::Episode;
use super::administrator::{ADVICE_INTERVAL, has_verb};
use crate::soak::oracle::Oracle;
use crate::soak::step::Role;

/// A primary that responds more slowly may fail the controllers' probes too.
const RESPONSE_LIMIT: Duration = Duration::from_secs(2);

impl Episode<'_> {
    /// Sleeps, and notices if an overloaded machine stalls the primary. A failover is then no longer the product's fault.
    pub(super) async fn watch_primary(&mut self, interval: Duration) -> anyhow::Result<()> {
        let started = Instant::now();
        tokio::time::sleep(interval).await;
        if self.is_primary_sound {
            let primary = self.bed.site(Role::Primary)?;
            // A refusal is a response too.
            let _ = tokio::time::timeout(RESPONSE_LIMIT, Box::pin(self.bed.stack.lab().mysql(&primary))).await;
            if started.elapsed() >= interval + RESPONSE_LIMIT {
                self.log(format!(
                    "[{primary}] no response for {RESPONSE_LIMIT:?}; NoHarm no longer applies"
                ));
                self.is_primary_sound = false;
            }
        }
        Ok(())
    }

    /// Advice to reclone counts only if it lasts, because an automatic repair may still make it unnecessary.
    pub(super) async fn check_no_reclone_needed(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + self.outage_limit();
        while self.is_primary_sound {
            let commands = self.commands_in(&self.diagnosis().await?, None)?;
            let is_overdue = Instant::now() > deadline;
            match commands.iter().find(|command| has_verb(command, &["reclone"])) {
                None if is_overdue || self.is_healthy()? => break,
                Some(command) if is_overdue => {
                    let (command, status) = (command.join(" "), self.status_line());
                    let evidence = format!("the primary was sound, but the group needs `{command}`; status: {status}");
                    self.record(Err(Oracle::NoHarm.violation(evidence)));
                    self.is_primary_sound = false;
                }
                None | Some(_) => self.wait(ADVICE_INTERVAL).await?,
            }
        }
        Ok(())
    }
}
