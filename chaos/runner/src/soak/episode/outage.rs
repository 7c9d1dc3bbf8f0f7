//! Evaluates and ends a write outage that has lasted longer than guaranteed.
//!
//! ```text
//! is waiting permitted? ─► bring every site and link back ─► is a command needed? ─► run the suggested commands
//!     WriterReturns                                            NoAdministrator          SafeAdvice, WriterReturns
//! ```

use super::faults::ActiveStep;
use super::{Abort, Episode};
use crate::soak::advice;
use crate::soak::oracle::Oracle;
use crate::soak::step::Role;
use crate::soak::survey::{SiteData, Survey};

impl Episode<'_> {
    pub(super) async fn restore_writes(&mut self) -> Result<(), Abort> {
        let status = self.status_line();
        self.log(format!("no site accepts writes: {status}"));
        let is_waiting = self.is_waiting_for_site();
        let diagnosis = self.diagnosis().await?;
        let has_obstacle = self.active.iter().any(is_obstacle);
        let is_permitted = if has_obstacle {
            is_waiting || self.has_named_cause(&diagnosis)
        } else {
            self.may_wait
        };
        if !is_permitted {
            let limit = self.outage_limit();
            let evidence =
                format!("no site accepted writes for {limit:?}, and no second fault explains it; status: {status}");
            self.record(Err(Oracle::WriterReturns.violation(evidence)));
        }
        if has_obstacle {
            self.checked_advice(&diagnosis).await?;
            self.undo_where(is_obstacle).await;
            if self.wait_for_commit(self.outage_limit()).await? {
                return Ok(());
            }
        }

        let (survey, status) = (self.survey().await, self.status_line());
        if let Some(site) = survey
            .safe_primary(self.is_semi_sync().into())
            .filter(|_| !self.has_lasting_cause)
        {
            self.record(Err(Oracle::NoAdministrator.violation(format!(
                "no site accepted writes for {:?} although every site and link is back, {} has all acknowledged writes, and \
                 enough sites can replicate from it; status: {status}",
                self.outage_limit(),
                site.name
            ))));
        }
        let mut tried = Vec::new();
        let has_writer = self.follow_advice(&mut tried).await? || self.give_up_semi_sync().await?;
        let tried: Vec<String> = tried.iter().map(|command| command.join(" ")).collect();
        if !has_writer {
            let evidence = format!("no suggested command restores writes (tried {tried:?}); status: {status}");
            return Err(Oracle::WriterReturns.violation(evidence).into());
        }
        let primary = self.read_primary().await?;
        if let Some(better) = survey.safe_primary(0).filter(|_| primary.lost() > 0) {
            let evidence = format!(
                "after {tried:?}, {}, although {} had all",
                primary.describe_loss(),
                better.name
            );
            return Err(Oracle::SafeAdvice.violation(evidence).into());
        }
        Ok(())
    }

    /// Whether a second fault may force the group to wait until the test undoes a step, and the status reports the outage.
    pub(super) fn is_waiting_for_site(&self) -> bool {
        let group = self.bed.group.latest();
        self.active.iter().any(is_obstacle)
            && !group.is_ready()
            && (self.may_wait || self.has_named_cause(&group.messages()))
    }

    /// Reads the sites that are in service. An empty site has no tables, and is left out.
    pub(super) async fn survey(&mut self) -> Survey {
        let mut sites = Vec::new();
        for site in self.bed.sites() {
            if self
                .active
                .iter()
                .any(|active| active.site == site && active.step.action.takes_site_away())
            {
                continue;
            }
            match Box::pin(SiteData::read(self.bed, &site)).await {
                Ok(data) => sites.push(data),
                Err(error) => self.log(format!("[{site}] cannot be read: {error:#}")),
            }
        }
        Survey {
            has_all_sites: sites.len() == self.bed.sites().len(),
            sites,
        }
    }

    fn has_named_cause(&self, diagnosis: &str) -> bool {
        self.active.iter().any(|active| self.is_named_cause(active, diagnosis))
    }

    /// Whether a step can make writes impossible until it is undone, and the diagnosis names it. The loss of the primary alone
    /// never is such a cause, and the loss of the DR site only if it is needed to acknowledge commits.
    fn is_named_cause(&self, active: &ActiveStep, diagnosis: &str) -> bool {
        let is_needed = match active.step.role {
            Role::Primary => false,
            Role::Candidate => true,
            Role::DisasterRecovery => self.is_semi_sync(),
        };
        let (action, lowercase) = (active.step.action, diagnosis.to_lowercase());
        (is_needed && action.disables_site() && advice::mentions_site(diagnosis, &active.site))
            || action
                .cause_keywords()
                .iter()
                .any(|keyword| lowercase.contains(keyword))
    }
}

/// Whether only an administrator or the infrastructure can end the step. The applications' load is not an obstacle.
fn is_obstacle(active: &ActiveStep) -> bool {
    active.step.action.takes_site_away() || !active.step.action.cause_keywords().is_empty()
}
