//! The administrator's routine work on a repaired group, under load: a comparison, a dump, and the retirement of a site.

use std::time::Duration;

use super::{Abort, Episode};
use crate::soak::oracle::Oracle;
use crate::soak::step::Role;

impl Episode<'_> {
    /// `verify` may find a difference only at a site that the status reports already.
    pub(super) async fn check_verify(&mut self) -> Result<(), Abort> {
        let (output, group) = (self.verify().await?, self.bed.group.latest());
        let is_unreported =
            |site: &String| output.contains(&format!("DIFFERENT     {site}:")) && !group.is_unfit_donor(site);
        if self.bed.sites().iter().any(is_unreported) {
            return Err(Oracle::OneHistory.violation(output).into());
        }
        Ok(())
    }

    /// Writes must continue without the DR site, and `verify` must find an unlogged table. The group is unusable afterwards.
    pub(super) async fn retire_and_load_dump(&mut self) -> Result<(), Abort> {
        self.outcome.is_group_reusable = false;
        let retire = ["retire", self.bed.group_name(), &self.bed.site(Role::DisasterRecovery)?].map(str::to_owned);
        self.run_command(&retire).await?.map_err(anyhow::Error::msg)?;
        self.observe(Duration::ZERO).await?;
        let dump = ["SET @@SESSION.SQL_LOG_BIN = 0", "CREATE TABLE app.dumped (n INT)"];
        self.bed.execute(&self.bed.site(Role::Primary)?, &dump).await?;
        let output = self.verify().await?;
        if output.contains("Equal to the primary") {
            return Err(Oracle::OneHistory
                .violation(format!("verify missed an unlogged table: {output}"))
                .into());
        }
        Ok(())
    }

    async fn verify(&mut self) -> anyhow::Result<String> {
        let Some(output) = self.bed.verify().await? else {
            self.log("skipped: verify, which is too slow while the replicas lag");
            return Ok(String::new());
        };
        let summary = output
            .lines()
            .find(|line| line.contains("time: ") && !line.starts_with("comparing"));
        self.log(format!(
            "verify: {}",
            summary.ok_or_else(|| anyhow::anyhow!("verify failed: {output}"))?
        ));
        Ok(output)
    }
}
