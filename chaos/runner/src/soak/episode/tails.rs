//! Checks that the rejoin policy needs no help with a tail that was never acknowledged.

use super::Episode;
use crate::soak::oracle::Oracle;
use crate::soak::step::Action;

impl Episode<'_> {
    /// The sites that the policy has to reclone. No clone can begin while another site is out of service, and none may discard
    /// the rows that a filter, a reset or a MyISAM table puts in doubt.
    pub(super) fn sites_left_to_policy(&self) -> Vec<String> {
        let is_excused = self.active.iter().any(|active| active.step.action.takes_site_away())
            || self.plan.has(|action| {
                matches!(
                    action,
                    Action::Filter(_) | Action::ResetBinaryLogs | Action::MyIsamTable
                )
            });
        let (group, mut sites) = (self.bed.group.latest(), self.bed.sites());
        sites.retain(|site| self.rejoins() && !is_excused && group.has_unacknowledged_tail(site));
        sites
    }

    /// Call this when the time for a repair is over.
    pub(super) fn check_tails_rejoined(&mut self) {
        if let Some(site) = self.sites_left_to_policy().first() {
            let evidence = format!(
                "{site} still has a tail that was never acknowledged; status: {}",
                self.status_line()
            );
            self.record(Err(Oracle::TailRejoins.violation(evidence)));
        }
    }
}
