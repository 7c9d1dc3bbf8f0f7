//! Collects the evidence for the oracle on acknowledged rows.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::{Abort, Episode};
use crate::soak::oracle::{self, Oracle, PermittedLoss};
use crate::soak::step::Role;
use crate::soak::workload::Commit;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(25);

/// The state before some steps, so that an earlier failover or Event cannot excuse a later loss.
pub(super) struct Baseline {
    primary: String,
    emergency_id: Option<String>,
    loss_reports: BTreeSet<String>,
}

impl Episode<'_> {
    pub(super) async fn baseline(&mut self) -> anyhow::Result<Baseline> {
        self.has_accepted_loss = false;
        Ok(Baseline {
            primary: self.bed.site(Role::Primary)?,
            emergency_id: self.bed.group.latest().emergency_id().map(str::to_owned),
            loss_reports: self.bed.loss_reports().await?,
        })
    }

    /// While the old primary is away, a loss has to be reported only if the status has shown transactions that are now missing.
    pub(super) async fn check_rows_before_return(&mut self, baseline: &Baseline) -> Result<(), Abort> {
        let lost = self.permitted_loss(baseline).await?;
        let published = self.bed.group.published_gtids(&baseline.primary);
        let Some(published) = published.filter(|_| !lost.is_empty()) else {
            return Ok(());
        };
        let missing = format!("SELECT GTID_SUBTRACT('{published}', @@GLOBAL.gtid_executed)");
        let missing = self
            .bed
            .query::<String>(&self.bed.site(Role::Primary)?, &missing)
            .await?
            .concat();
        if missing.is_empty() || self.wait_for_loss_report(baseline, self.detection_limit()).await? {
            return Ok(());
        }
        let loss = oracle::describe_loss(&lost);
        let evidence = format!("{loss}; no DataLossDetected Event, although the status had shown {missing}");
        Err(Oracle::RowsSurvive.violation(evidence).into())
    }

    /// Once the old primary is back, every loss has to be reported.
    pub(super) async fn check_rows(&mut self, baseline: &Baseline) -> Result<(), Abort> {
        let lost = self.permitted_loss(baseline).await?;
        if lost.is_empty() {
            return Ok(());
        }
        let loss = oracle::describe_loss(&lost);
        if !self.wait_for_loss_report(baseline, self.outage_limit()).await? {
            let evidence = format!("{loss}; no DataLossDetected Event, although the old primary is back");
            return Err(Oracle::RowsSurvive.violation(evidence).into());
        }
        self.log(format!("{loss}, which was permitted and reported"));
        // The lost commits are the evidence for a second writer, so that is checked before they are dropped.
        self.record(oracle::check_one_writer(&self.bed.workload.commits()));
        self.bed.workload.forget(&lost);
        Ok(())
    }

    /// In a healthy group, every site that has the primary's GTIDs has to have its rows.
    pub(super) async fn check_replicas(&mut self) -> Result<(), Abort> {
        let commits = self.bed.workload.commits();
        let primary = self.bed.site(Role::Primary)?;
        let executed = self
            .bed
            .query::<String>(&primary, "SELECT @@GLOBAL.gtid_executed")
            .await?
            .concat();
        let wait = format!(
            "SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', {})",
            CATCH_UP_TIMEOUT.as_secs()
        );
        for site in self.bed.sites() {
            if self.bed.query::<u8>(&site, &wait).await? != [0] {
                self.log(format!("[{site}] does not catch up with {primary}"));
                self.outcome.repair_failed = true;
                continue;
            }
            let lost = oracle::lost_commits(&commits, &self.bed.stored_rows(&site).await?);
            if !lost.is_empty() {
                let evidence = format!(
                    "{} on {site}, which has all GTIDs of the primary",
                    oracle::describe_loss(&lost)
                );
                return Err(Oracle::RowsSurvive.violation(evidence).into());
            }
        }
        self.log(format!("all sites have all {} acknowledged rows", commits.len()));
        Ok(())
    }

    /// The commits that the primary lacks; a violation unless their loss was permitted.
    async fn permitted_loss(&self, baseline: &Baseline) -> Result<Vec<Commit>, Abort> {
        let commits = self.bed.workload.commits();
        let lost = oracle::lost_commits(&commits, &self.bed.stored_rows(&self.bed.site(Role::Primary)?).await?);
        let group = self.bed.group.latest();
        let had_emergency = group
            .emergency_id()
            .is_some_and(|id| Some(id) != baseline.emergency_id.as_deref());
        let permitted = if self.has_accepted_loss {
            PermittedLoss::Anything
        } else if had_emergency && !self.is_semi_sync() {
            PermittedLoss::Tail
        } else {
            PermittedLoss::Nothing
        };
        oracle::check_loss_permitted(&commits, &lost, permitted)?;
        Ok(lost)
    }

    async fn wait_for_loss_report(&mut self, baseline: &Baseline, limit: Duration) -> anyhow::Result<bool> {
        let deadline = Instant::now() + limit;
        while self.bed.loss_reports().await?.is_subset(&baseline.loss_reports) {
            if self.poll().await?.now > deadline {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
