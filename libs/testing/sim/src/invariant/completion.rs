//! Invariants checked when a run completes and when a simulation ends.

use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_group::run::stage;
use bloodraven_group::{primary, standby};
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, Reason, SiteName, Warning, annotation};

use super::Invariant;
use crate::world::{World, WorldState};

/// The expected result of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// No faults were injected, so the run must succeed.
    Success,
    /// The run must complete, with any outcome.
    AnyOutcome,
}

impl WorldState {
    /// Checks that a terminal record matches the state of both servers, except for a server that was restarted,
    /// replaced or changed manually.
    pub(crate) fn check_terminal_record(&mut self, group: &Group, run: &PlannedFailover) {
        let Some(result) = run.result.clone() else { return };
        let untouched = |site: &SiteName| !self.history.disturbed.contains_key(site);
        let open = |site: &SiteName| self.servers.get(site).is_some_and(|server| server.accepts_writes());
        // Adding `spec.source` rightly stops the writes, also between a run's last statement and its result.
        let must_be_open = |site: &SiteName| untouched(site) && !standby::is_standby(group);
        let (target, source) = (&run.target_site, run.source_site.as_ref());
        let stalled = result.reason == Some(Reason::StatusStalled) || result.warnings.contains(&Warning::StatusStalled);
        let mut mismatches = Vec::new();
        match result.outcome {
            Outcome::Succeeded => {
                if must_be_open(target) && !open(target) {
                    mismatches.push(format!("succeeded, but \"{target}\" does not accept writes"));
                }
                let unpublished = group.spec.dns.is_some() && self.published.dns.as_ref() != Some(target);
                if unpublished && !result.warnings.contains(&Warning::DNSUpdateFailed) && !stalled {
                    mismatches.push(format!("succeeded, but DNS points to {:?}", self.published.dns));
                }
                if group.site(target).is_some() && !is_recorded_target(group, target) {
                    mismatches.push("succeeded without a failover record".to_owned());
                }
            }
            Outcome::RolledBack => {
                if let Some(source) = source.filter(|source| must_be_open(source) && !open(source)) {
                    mismatches.push(format!("rolled back, but \"{source}\" does not accept writes"));
                }
                mismatches.extend(self.restore_failure(run, &result.warnings));
            }
            Outcome::SourceLeftFenced => {
                if untouched(target) && open(target) {
                    mismatches.push(format!("the source was left fenced, but \"{target}\" accepts writes"));
                }
                if result.warnings.contains(&Warning::FenceNotAttributable) && self.is_own_fence(run) {
                    mismatches.push("the run's own fence is reported as unattributable".to_owned());
                }
            }
            Outcome::NotStarted => {
                if self.history.acted_for == Some(run.run_id) && !stalled {
                    mismatches.push("not started, but a statement was sent".to_owned());
                }
            }
            Outcome::PromotedUnconfirmed | Outcome::ManualRecoveryRequired => {}
        }
        for mismatch in mismatches {
            self.record_violation(Invariant::AccurateOutcome, mismatch);
        }
    }

    /// Describes how a rollback failed to restore the target, unless a warning already reports the failure.
    fn restore_failure(&self, run: &PlannedFailover, warnings: &[Warning]) -> Option<String> {
        let target = self.servers.get(&run.target_site)?;
        if self.history.disturbed.contains_key(&run.target_site) {
            return None;
        }
        if !target.super_read_only && !warnings.contains(&Warning::TargetSuperReadOnlyNotRestored) {
            return Some(format!("rolled back, but \"{}\" is not read-only", run.target_site));
        }
        let bare = target.channels.is_empty() && !warnings.contains(&Warning::TargetReplicationNotRestored);
        bare.then(|| format!("rolled back, but \"{}\" has no replication channel", run.target_site))
    }

    /// Whether a fence on the source can only be this run's: no administrator or other claimant changed the source or
    /// took control of the group.
    fn is_own_fence(&self, run: &PlannedFailover) -> bool {
        let source = run.source_site.as_ref();
        let touched = source.is_some_and(|source| self.history.disturbed.contains_key(source));
        self.history.rival.is_none() && !touched
    }
}

fn is_recorded_target(group: &Group, target: &SiteName) -> bool {
    let annotated = group.annotation(annotation::LAST_FAILOVER_TARGET) == Some(target.as_str());
    let recorded = group
        .status
        .last_failover
        .as_ref()
        .is_some_and(|record| record.target == *target);
    annotated || recorded
}

impl World {
    /// Records any violations at the end of a simulation, after the group has had time to recover from all faults.
    pub fn check_simulation_end(&self, expectation: Expectation) {
        let group = self.group();
        let mut state = self.state();
        let gone = state.api.read().is_err();
        if !gone {
            state.check_cleanup(&group);
        }
        state.check_no_data_loss();
        if expectation == Expectation::Success {
            state.check_progress(&group);
        }
    }
}

impl WorldState {
    /// Checks that the run has completed, its annotations are removed, and DNS points to the primary in the object.
    fn check_cleanup(&mut self, group: &Group) {
        if let Some(run) = group.run()
            && !run.phase.is_terminal()
        {
            let detail = format!("run {} is still {}: {}", run.run_id, run.phase, run.message);
            self.record_violation(Invariant::Completion, detail);
            return;
        }
        for key in [
            annotation::PLANNED_FAILOVER,
            annotation::CONFIRMED,
            annotation::STALL_SINCE,
            annotation::MANAGER_ABSENT_SINCE,
        ] {
            if let Some(value) = group.annotation(key) {
                self.record_violation(Invariant::Completion, format_args!("{key}={value} was not removed"));
            }
        }
        // A site that was removed from the spec has no address for DNS to point to.
        let primary = primary::published(group)
            .filter(|site| group.site(site).is_some())
            .cloned();
        let pointed = self.published.dns.clone();
        let free = claim::holder(group) == claim::Claim::Free;
        if free && primary.is_some() && pointed.is_some() && primary != pointed {
            self.record_violation(
                Invariant::Completion,
                format_args!("DNS points to {pointed:?}, but the primary is {primary:?}"),
            );
        }
    }

    /// Checks that every writable site has every acknowledged write.
    pub(super) fn check_no_data_loss(&mut self) {
        let mut lost = Vec::new();
        for server in self.servers.values().filter(|server| server.accepts_writes()) {
            if self.history.made_writable_manually.contains_key(&server.site) {
                continue;
            }
            let missing = self
                .history
                .acknowledged
                .iter()
                .find(|one| !one.is_exempt && !server.has_executed(one.transaction));
            if let Some(missing) = missing {
                lost.push(format!(
                    "acknowledged {:?} is missing on \"{}\"",
                    missing.transaction, server.site
                ));
            }
        }
        for detail in lost {
            self.record_violation(Invariant::NoDataLoss, detail);
        }
    }

    fn check_progress(&mut self, group: &Group) {
        let result = group.run().and_then(|run| run.result.clone());
        let succeeded = result
            .as_ref()
            .is_some_and(|result| result.outcome == Outcome::Succeeded);
        let warned = result.as_ref().is_some_and(|result| !result.warnings.is_empty());
        if !succeeded || warned {
            self.record_violation(
                Invariant::Progress,
                format_args!("no faults were injected, but the run ended with {result:?}"),
            );
            return;
        }
        let target = group.run().map(|run| run.target_site.clone());
        if group.spec.dns.is_some() && self.published.dns != target {
            let detail = format!("DNS points to {:?} after the failover", self.published.dns);
            self.record_violation(Invariant::Progress, detail);
        }
    }

    /// Checks that DNS does not point to the target before its promotion is recorded.
    pub(crate) fn check_dns_update(&mut self, site: &SiteName) {
        let group = self.api.group();
        let Some(run) = group.run().filter(|run| run.target_site == *site) else {
            return;
        };
        let phase = run.phase;
        let intended =
            phase == Phase::Promoting && stage::promotion_stage(group, run) == stage::PromotionStage::Intended;
        let early = matches!(
            phase,
            Phase::Fencing
                | Phase::Draining
                | Phase::WaitingForLag
                | Phase::WaitingForDragonflySync
                | Phase::PromotingDragonfly
        );
        // Excuse a publisher that read the object just before another claimant took control.
        let recent_since = self.now().saturating_sub(Duration::from_secs(10));
        let has_rival = self.history.rival.is_some_and(|at| at >= recent_since);
        if (early || intended) && !has_rival {
            self.record_violation(
                Invariant::RecordedFirst,
                format_args!("DNS was pointed to \"{site}\" in phase {phase}"),
            );
        }
    }
}

/// Time allowed for the last run to complete after all faults are cleared: every deadline in the reference, in
/// sequence.
pub const COMPLETION_TIMEOUT: Duration = Duration::from_secs(900);
