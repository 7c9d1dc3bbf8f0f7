//! What must hold when a run has ended, and when a story is over.

use std::time::Duration;

use bloodraven_failover::roles;
use bloodraven_types::{Group, Outcome, Phase, PlannedFailover, Reason, SiteName, Warning, annotation};

use super::Invariant;
use crate::world::{World, WorldState};

/// What a story promises of its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// Nothing went wrong: the run succeeded.
    Success,
    /// Whatever it is, it is an end.
    AnyEnd,
}

impl WorldState {
    /// A terminal record was committed: what it says of both servers is so, unless one was restarted, replaced or
    /// changed by hand since.
    pub(crate) fn judge_end(&mut self, group: &Group, run: &PlannedFailover) {
        let Some(result) = run.result.clone() else { return };
        let untouched = |site: &SiteName| !self.witness.disturbed.contains_key(site);
        let open = |site: &SiteName| self.servers.get(site).is_some_and(|server| server.serves_writes());
        let (target, source) = (&run.target_site, run.source_site.as_ref());
        let stalled = result.reason == Some(Reason::StatusStalled) || result.warnings.contains(&Warning::StatusStalled);
        let mut lies = Vec::new();
        match result.outcome {
            Outcome::Succeeded => {
                if untouched(target) && !open(target) {
                    lies.push(format!("succeeded, and \"{target}\" takes no writes"));
                }
                let unpublished = group.spec.dns.is_some() && self.published.dns.as_ref() != Some(target);
                if unpublished && !result.warnings.contains(&Warning::DNSUpdateFailed) && !stalled {
                    lies.push(format!("succeeded, and clients are sent to {:?}", self.published.dns));
                }
                if group.site(target).is_some() && !names(group, target) {
                    lies.push("succeeded without a failover record".to_owned());
                }
            }
            Outcome::RolledBack => {
                if let Some(source) = source.filter(|source| untouched(source) && !open(source)) {
                    lies.push(format!("rolled back, and \"{source}\" takes no writes"));
                }
                lies.extend(self.not_restored(run, &result.warnings));
            }
            Outcome::SourceLeftFenced => {
                if untouched(target) && open(target) {
                    lies.push(format!("nothing was written, and \"{target}\" takes writes"));
                }
                if result.warnings.contains(&Warning::FenceNotAttributable) && self.fence_is_own(run) {
                    lies.push("the fence is the run's own, and no other site had authority".to_owned());
                }
            }
            Outcome::NotStarted => {
                if self.witness.acted_for == Some(run.run_id) && !stalled {
                    lies.push("not started, and a statement was sent".to_owned());
                }
            }
            Outcome::PromotedUnconfirmed | Outcome::ManualRecoveryRequired => {}
        }
        for lie in lies {
            self.violate(Invariant::TrueEnd, lie);
        }
    }

    /// A rollback without a warning has brought the target back.
    fn not_restored(&self, run: &PlannedFailover, warnings: &[Warning]) -> Option<String> {
        let target = self.servers.get(&run.target_site)?;
        if self.witness.disturbed.contains_key(&run.target_site) {
            return None;
        }
        if !target.super_read_only && !warnings.contains(&Warning::TargetSuperReadOnlyNotRestored) {
            return Some(format!("rolled back, and \"{}\" is not read-only", run.target_site));
        }
        let bare = target.channels.is_empty() && !warnings.contains(&Warning::TargetReplicationNotRestored);
        bare.then(|| format!("rolled back, and \"{}\" has no channel", run.target_site))
    }

    /// No administrator or other claimant changed the source or took authority: a fence there can only be the run's.
    fn fence_is_own(&self, run: &PlannedFailover) -> bool {
        let source = run.source_site.as_ref();
        let touched = source.is_some_and(|source| self.witness.disturbed.contains_key(source));
        self.witness.rival.is_none() && !touched
    }
}

fn names(group: &Group, target: &SiteName) -> bool {
    let annotated = group.annotation(annotation::LAST_FAILOVER_TARGET) == Some(target.as_str());
    let recorded = group
        .status
        .last_failover
        .as_ref()
        .is_some_and(|record| record.target == *target);
    annotated || recorded
}

impl World {
    /// The story is over, with everything healed for long enough: notes whatever should not be so.
    pub fn judge_story(&self, expectation: Expectation) {
        let group = self.group();
        let mut state = self.state();
        let gone = state.api.read().is_err();
        if !gone {
            state.judge_rest(&group);
        }
        state.judge_survival();
        if expectation == Expectation::Success {
            state.judge_progress(&group);
        }
    }
}

impl WorldState {
    /// The run has ended and has left no annotation of its own behind; clients are sent where the object says.
    fn judge_rest(&mut self, group: &Group) {
        if let Some(run) = group.run()
            && !run.phase.is_terminal()
        {
            let detail = format!("run {} is still {}: {}", run.run_id, run.phase, run.message);
            self.violate(Invariant::Ends, detail);
            return;
        }
        for key in [
            annotation::PLANNED_FAILOVER,
            annotation::CONFIRMED,
            annotation::STALL_SINCE,
            annotation::MANAGER_ABSENT_SINCE,
        ] {
            if let Some(value) = group.annotation(key) {
                self.violate(Invariant::Ends, format_args!("{key}={value} is left"));
            }
        }
        // A site that was taken out of the spec has no address any more that clients could be sent to.
        let primary = roles::published_primary(group)
            .filter(|site| group.site(site).is_some())
            .cloned();
        let pointed = self.published.dns.clone();
        let free = bloodraven_failover::claim::holder(group) == bloodraven_failover::claim::Claim::Free;
        if free && primary.is_some() && pointed.is_some() && primary != pointed {
            self.violate(
                Invariant::Ends,
                format_args!("clients are sent to {pointed:?}, the object says {primary:?}"),
            );
        }
    }

    /// Each site that takes writes has every acknowledged one.
    pub(super) fn judge_survival(&mut self) {
        let mut lost = Vec::new();
        for server in self.servers.values().filter(|server| server.serves_writes()) {
            if self.witness.opened_by_hand.contains_key(&server.site) {
                continue;
            }
            let missing = self
                .witness
                .acknowledged
                .iter()
                .find(|one| !one.by_hand && !server.has(one.transaction));
            if let Some(missing) = missing {
                lost.push(format!(
                    "the acknowledged {:?} is not on \"{}\"",
                    missing.transaction, server.site
                ));
            }
        }
        for detail in lost {
            self.violate(Invariant::NothingLost, detail);
        }
    }

    fn judge_progress(&mut self, group: &Group) {
        let result = group.run().and_then(|run| run.result.clone());
        let succeeded = result
            .as_ref()
            .is_some_and(|result| result.outcome == Outcome::Succeeded);
        let warned = result.as_ref().is_some_and(|result| !result.warnings.is_empty());
        if !succeeded || warned {
            self.violate(
                Invariant::Progress,
                format_args!("nothing went wrong, and the run ended with {result:?}"),
            );
            return;
        }
        let target = group.run().map(|run| run.target_site.clone());
        if group.spec.dns.is_some() && self.published.dns != target {
            let detail = format!("clients are sent to {:?} after it", self.published.dns);
            self.violate(Invariant::Progress, detail);
        }
    }

    /// Clients are sent to a site.
    pub(crate) fn judge_pointing(&mut self, site: &SiteName) {
        let group = self.api.group();
        let Some(run) = group.run().filter(|run| run.target_site == *site) else {
            return;
        };
        let phase = run.phase;
        let intended = phase == Phase::Promoting
            && bloodraven_failover::planned::promotion_stage(group, run)
                == bloodraven_failover::planned::PromotionStage::Intended;
        let early = matches!(
            phase,
            Phase::Fencing
                | Phase::Draining
                | Phase::WaitingForLag
                | Phase::WaitingForDragonflySync
                | Phase::PromotingDragonfly
        );
        // A publisher that read the object a moment before another claimant moved authority is not to blame.
        let lately = self.now().saturating_sub(Duration::from_secs(10));
        let rivalled = self.witness.rival.is_some_and(|at| at >= lately);
        if (early || intended) && !rivalled {
            self.violate(
                Invariant::RecordedFirst,
                format_args!("clients are sent to \"{site}\" in phase {phase}"),
            );
        }
    }
}

/// How long after everything is healed the last run must have ended: every deadline of the reference, one after the other.
pub const PATIENCE: Duration = Duration::from_secs(900);
