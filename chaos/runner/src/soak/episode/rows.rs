//! Collects the evidence for the oracles on acknowledged writes and their order.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bloodraven_ledger::contents::{self, Contents};

use super::{Abort, Episode};
use crate::soak::oracle::{self, Oracle};
use crate::soak::step::{Action, Role, Step};
use crate::soak::survey::{PermittedLoss, SiteData};
use crate::soak::testbed::with_timeout;
use crate::soak::workload::{MY_ISAM_ROWS, MY_ISAM_TABLE, SCHEMAS};

/// The state before some steps, so that an earlier failover or Event cannot excuse a later loss.
pub(super) struct Baseline {
    primary: String,
    /// Whether the steps leave the primary its data, from which the product can learn of a loss.
    keeps_volume: bool,
    emergency_id: Option<String>,
    loss_reports: BTreeSet<String>,
}

impl Episode<'_> {
    pub(super) async fn baseline(&self, steps: &[Step]) -> anyhow::Result<Baseline> {
        Ok(Baseline {
            primary: self.bed.site(Role::Primary)?,
            keeps_volume: !steps.contains(&Action::ReplaceVolume.at(Role::Primary)),
            emergency_id: self.bed.group.latest().emergency_id().map(str::to_owned),
            loss_reports: self.bed.loss_reports().await?,
        })
    }

    /// While the old primary is away, a loss has to be reported only if the status has shown transactions that are now missing.
    pub(super) async fn check_rows_before_return(&mut self, baseline: &Baseline) -> Result<(), Abort> {
        let primary = self.check_primary(baseline).await?;
        let published = self.bed.group.published_gtids(&baseline.primary);
        let Some(published) = published.filter(|_| primary.lost() > 0) else {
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
        let loss = primary.describe_loss();
        let evidence = format!("{loss}; no DataLossDetected Event, although the status had shown {missing}");
        Err(Oracle::RowsSurvive.violation(evidence).into())
    }

    /// Once the old primary is back with its data, every loss has to be reported.
    pub(super) async fn check_rows(&mut self, baseline: &Baseline) -> Result<(), Abort> {
        let primary = self.check_primary(baseline).await?;
        if primary.lost() == 0 {
            return Ok(());
        }
        let loss = primary.describe_loss();
        if baseline.keeps_volume && !self.wait_for_loss_report(baseline, self.outage_limit()).await? {
            let evidence = format!("{loss}; no DataLossDetected Event, although the old primary is back");
            return Err(Oracle::RowsSurvive.violation(evidence).into());
        }
        self.log(format!("{loss}, which was permitted"));
        // The lost commits are the evidence for a second writer, so that is checked before they are dropped.
        self.record(oracle::check_one_writer(&self.bed.workload.commits()));
        self.bed.workload.forget(&primary.lost_rows);
        self.bed.workload.ordered.forget(&primary.verdict.lost);
        Ok(())
    }

    /// Every replica that the status presents as sound has to have the primary's tables once it has the primary's GTIDs.
    pub(super) async fn check_replicas(&mut self) -> Result<(), Abort> {
        let bed = self.bed;
        let _paused = bed.workload.pause().await;
        let (primary, group) = (bed.site(Role::Primary)?, bed.group.latest());
        let mut sites = Vec::new();
        for site in bed.sites() {
            let is_held_back = self.active.iter().any(|active| {
                let action = active.step.action;
                active.site == site
                    && (action.disables_site() || matches!(action, Action::SourceDelay | Action::DumpLocks))
            });
            if site != primary && (is_held_back || !group.is_replicating(&site) || group.is_unfit_donor(&site)) {
                continue;
            }
            if !bed.catch_up(&site, &primary).await? {
                self.log(format!("[{site}] does not catch up with {primary}"));
                self.outcome.repair_failed = true;
                continue;
            }
            Box::pin(SiteData::read(bed, &site))
                .await?
                .check(PermittedLoss::Nothing)?;
            sites.push(with_timeout(Contents::read(&mut bed.connect(&site).await?, &site, &SCHEMAS)).await?);
        }
        let comparison = contents::compare(&sites);
        if !comparison.differences.is_empty() {
            return Err(Oracle::OneHistory.violation(comparison.differences.join("; ")).into());
        }
        let count = bed.workload.ordered.acknowledged();
        self.log(format!(
            "one history of {count} transactions; sites with equal tables: {:?}",
            comparison.compared
        ));
        Ok(())
    }

    pub(super) async fn read_primary(&self) -> anyhow::Result<SiteData> {
        Box::pin(SiteData::read(self.bed, &self.bed.site(Role::Primary)?)).await
    }

    /// Reads the primary; a violation unless it has one history, and the loss of everything that it lacks was permitted.
    async fn check_primary(&self, baseline: &Baseline) -> Result<SiteData, Abort> {
        let primary = self.read_primary().await?;
        let group = self.bed.group.latest();
        let had_emergency = group
            .emergency_id()
            .is_some_and(|id| Some(id) != baseline.emergency_id.as_deref());
        let permitted = if self.has_accepted_loss {
            PermittedLoss::Anything
        } else if had_emergency && !self.plan.waits_for_replicas() {
            PermittedLoss::Tail
        } else {
            PermittedLoss::Nothing
        };
        primary.check(permitted)?;
        if self.is_primary_sound && primary.lost() > 0 {
            let evidence = format!("{}, although {} was sound", primary.describe_loss(), baseline.primary);
            return Err(Oracle::NoHarm.violation(evidence).into());
        }
        if !self.has_accepted_loss
            && self
                .active
                .iter()
                .any(|active| active.step.action == Action::MyIsamTable)
        {
            let rows = self
                .bed
                .query::<u64>(&primary.name, &format!("SELECT id FROM {MY_ISAM_TABLE}"))
                .await?
                .len();
            if rows != MY_ISAM_ROWS {
                let evidence = format!(
                    "{} has {rows} of the {MY_ISAM_ROWS} rows of a MyISAM table",
                    primary.name
                );
                return Err(Oracle::RowsSurvive.violation(evidence).into());
            }
        }
        Ok(primary)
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
