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
use crate::soak::step::{Action, Role};
use crate::soak::survey::{SiteData, Survey};

impl Episode<'_> {
    pub(super) async fn restore_writes(&mut self) -> Result<(), Abort> {
        let status = self.status_line();
        self.log(format!("no site accepts writes: {status}"));
        let is_waiting = self.is_waiting_for_site();
        let diagnosis = self.diagnosis().await?;
        let has_obstacle = self.active.iter().any(is_obstacle);
        let is_permitted = if !self.may_stop_writes() {
            false
        } else if has_obstacle {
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
            // An administrator who cannot bring the replicas back keeps a sound primary in service.
            if self.is_primary_sound && self.waive_floor().await? {
                return Ok(());
            }
            self.undo_where(is_obstacle).await;
            if self.wait_for_commit(self.outage_limit()).await? {
                return Ok(());
            }
        }

        let (survey, status) = (self.survey().await, self.status_line());
        // Only the server of a lone primary can prove that another site has all of its writes.
        let group = self.bed.group.latest();
        let lacks_proof = self.is_lone_primary_lost()
            && group
                .lost_lone_server()
                .is_some_and(|server| !survey.has_server(server));
        if let Some(site) = survey
            .safe_primary(self.has_floor().into())
            .filter(|_| !self.has_lasting_cause && !lacks_proof)
        {
            self.record(Err(Oracle::NoAdministrator.violation(format!(
                "no site accepted writes for {:?} although every site and link is back, {} has all acknowledged writes, and \
                 enough sites can replicate from it; status: {status}",
                self.outage_limit(),
                site.name
            ))));
        }
        let mut tried = Vec::new();
        let has_writer = self.follow_advice(&mut tried).await? || self.waive_floor().await?;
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
            && self.may_stop_writes()
            && !group.is_ready()
            && (self.may_wait || self.has_named_cause(&group.messages()))
    }

    /// Without a floor, no fault of the replicas excuses an outage of a sound primary.
    fn may_stop_writes(&self) -> bool {
        !self.is_primary_sound || self.has_floor()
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

    /// Whether a step can make writes impossible until it is undone, and the diagnosis names it. The loss of the primary is
    /// such a cause only if it was alone, or its successor could not meet the floor. The loss of the DR site is one only if it may
    /// acknowledge commits.
    fn is_named_cause(&self, active: &ActiveStep, diagnosis: &str) -> bool {
        let is_needed = match active.step.role {
            Role::Primary => {
                self.is_lone_primary_lost() || self.has_floor() && self.bed.site(Role::DisasterRecovery).is_err()
            }
            Role::Candidate => true,
            Role::DisasterRecovery => self.plan.waits_for_replicas(),
        };
        let (action, lowercase) = (active.step.action, diagnosis.to_lowercase());
        let is_down = action.disables_site() || action == Action::FreezeServer;
        (is_needed && is_down && advice::mentions_site(diagnosis, &active.site))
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
