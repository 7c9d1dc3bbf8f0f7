//! Invariants checked when a write by the record writer is committed.

use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::restore::deferred;
use bloodraven_group::view::work::active_reclone;
use bloodraven_group::{history, primary, standby};
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{
    Fact, Group, GroupStatus, Outcome, Phase, PlannedFailover, ProblemCode, Reason, RunRef, SiteState, StepState,
};

use super::Invariant;
use crate::process_names::{PROBER, RESTORE, STALE_PLANNERS, TOPOLOGY_MANAGER};
use crate::world::WorldState;

/// How much older than its commit a step may be. Covers request latency and the record's whole-second timestamps.
const STEP_AGE_TOLERANCE: Duration = Duration::from_secs(4);

impl WorldState {
    /// Checks that a command is sent only after its record is committed.
    pub(crate) fn check_command(&mut self, about: &RunRef, of_emergency: bool) {
        let committed = if of_emergency {
            RunRef::of_emergency(self.api.group())
        } else {
            RunRef::of(self.api.group())
        };
        let ahead = match &committed {
            Some(committed) if committed.run_id == about.run_id && committed.uid == about.uid => {
                about.revision > committed.revision
            }
            // A controller pod that just lost leadership may still refer to committed revisions of the previous run.
            Some(committed) => {
                let spoken_of = self.history.committed.get(&about.run_id);
                committed.uid == about.uid && spoken_of.is_none_or(|revision| about.revision > *revision)
            }
            None => false,
        };
        if ahead && self.history.rival.is_none() {
            self.record_violation(
                Invariant::CommitFirst,
                format_args!(
                    "command for revision {}, but committed is {committed:?}",
                    about.revision
                ),
            );
        }
    }

    /// Checks that a fact that completes a step is acknowledged only after it has advanced the record.
    pub(crate) fn check_acknowledgement(&mut self, about: &RunRef, fact: &Fact) {
        let group = self.api.group();
        let waits = RunRef::of(group).is_some_and(|record| record == *about);
        // A run with a terminal marker ignores further facts.
        let phase = claim::live_run(group).map(|run| run.phase);
        let fence = matches!(fact, Fact::Fenced(_) | Fact::FenceFailed(_)) && phase == Some(Phase::Fencing);
        let drain = matches!(fact, Fact::Drained(_) | Fact::DrainFailed(_)) && phase == Some(Phase::Draining);
        let ends_a_step = fence || drain;
        if waits && ends_a_step {
            self.record_violation(
                Invariant::CommitFirst,
                format_args!("{} was acknowledged before it was recorded", fact.name()),
            );
        }
    }

    /// Checks a committed write by the record writer.
    pub(crate) fn check_record(&mut self, before: &Group, after: &Group, writer: &'static str) {
        if writer == RESTORE {
            self.check_restore_record(before, after);
            return;
        }
        if matches!(writer, TOPOLOGY_MANAGER | PROBER) || STALE_PLANNERS.contains(&writer) {
            self.check_repair(before, after);
            return;
        }
        self.check_emergency(before, after);
        if Self::is_emergency_claim_write(before, after) {
            self.record_rival();
            return;
        }
        self.check_foreign_fields(before, after);
        self.check_hold(before, after);
        self.check_claim(before, after);
        let Some(next) = after.run() else { return };
        self.history.committed.insert(next.run_id, next.revision);
        let last = before.run().filter(|last| last.run_id == next.run_id);
        if before.uid != after.uid {
            return;
        }
        self.check_revision(before, last, next);
        if last.is_some_and(|last| last.revision == next.revision) {
            self.check_annotations(before, after, next);
            return;
        }
        // The head of a standby moves in one write.
        if last.is_none() && next.phase == Phase::Succeeded && primary::is_head(after, &next.target_site) {
            return;
        }
        self.check_phase(last, next);
        self.check_sessions(last, next);
        if last.is_none_or(|last| last.phase != next.phase) {
            self.check_budget(next, writer);
            self.check_record_matches_servers(after, next);
        }
    }

    /// Checks that a write based on a stale read does not overwrite fields that other controllers own.
    fn check_foreign_fields(&mut self, before: &Group, after: &Group) {
        let observed = |group: &Group| {
            let sites = group.status.sites.iter();
            let seen = sites.map(|site| (site.name.clone(), site.state, site.server_uuid));
            (group.status.active_site.clone(), seen.collect::<Vec<_>>())
        };
        if observed(before) != observed(after) || before.spec != after.spec {
            self.record_violation(
                Invariant::ConditionalWrites,
                "the status writer overwrote a concurrent change",
            );
        }
    }

    fn check_revision(&mut self, before: &Group, last: Option<&PlannedFailover>, next: &PlannedFailover) {
        let expected = match last {
            Some(last) if last.revision == next.revision => {
                if last != next {
                    self.record_violation(
                        Invariant::ConditionalWrites,
                        format_args!("the record of revision {} was changed", next.revision),
                    );
                }
                return;
            }
            Some(last) => last.revision.next(),
            None => {
                self.history.runs += 1;
                if let Some(run) = before.run().filter(|run| !run.phase.is_terminal()) {
                    let detail = format!("run {} in {} was replaced by another one", run.run_id, run.phase);
                    self.record_violation(Invariant::ConditionalWrites, detail);
                }
                bloodraven_types::Revision::default().next()
            }
        };
        if next.revision != expected {
            self.record_violation(
                Invariant::ConditionalWrites,
                format_args!("revision {} was committed, expected {expected}", next.revision),
            );
        }
    }

    fn check_phase(&mut self, last: Option<&PlannedFailover>, next: &PlannedFailover) {
        let from = last.map(|last| last.phase);
        if !is_valid_transition(from, next.phase) {
            self.record_violation(Invariant::Phases, format_args!("{} after {from:?}", next.phase));
        }
        let Some(result) = &next.result else {
            if next.phase.is_terminal() {
                self.record_violation(Invariant::ValidReason, "terminal phase without a result");
            }
            return;
        };
        let is_legal = match result.reason {
            Some(reason) => reason.outcomes().contains(&result.outcome),
            None => result.outcome == Outcome::Succeeded,
        };
        if !is_legal {
            self.record_violation(
                Invariant::ValidReason,
                format_args!("{} with {:?}", result.outcome, result.reason),
            );
        }
        if (result.outcome == Outcome::Succeeded) != (next.phase == Phase::Succeeded) {
            self.record_violation(
                Invariant::ValidReason,
                format_args!("{} in phase {}", result.outcome, next.phase),
            );
        }
        let without_a_look = matches!(
            result.reason,
            Some(
                Reason::UnknownSite
                    | Reason::InternalError
                    | Reason::LegacyRunRefused
                    | Reason::StatusStalled
                    | Reason::ManagerUnavailable
            )
        );
        let went_back = matches!(result.outcome, Outcome::RolledBack | Outcome::SourceLeftFenced);
        if went_back && from != Some(Phase::RollingBack) && !without_a_look {
            self.record_violation(Invariant::Phases, format_args!("{} from {from:?}", result.outcome));
        }
    }

    /// Checks that a phase's budget starts when the phase starts, so that no phase inherits a spent deadline.
    fn check_budget(&mut self, run: &PlannedFailover, writer: &'static str) {
        let now = self.wall_clock_of(writer);
        let began = match run.phase {
            Phase::Fencing => run.fence.as_ref().map(|fence| fence.intent_time),
            Phase::Draining => run.drain.as_ref().map(|drain| drain.start_time),
            Phase::WaitingForLag => run.lag_wait.as_ref().map(|wait| wait.start_time),
            Phase::Promoting => run.promotion.as_ref().map(|promotion| promotion.intent_time),
            Phase::RollingBack => run.rollback.as_ref().map(|rollback| rollback.intent_time),
            Phase::Admitting
            | Phase::Deferred
            | Phase::WaitingForDragonflySync
            | Phase::PromotingDragonfly
            | Phase::Publishing
            | Phase::Succeeded
            | Phase::Failed => return,
        };
        let spent = began.map(|began| now.since(began));
        let recent_since = self.now().saturating_sub(Duration::from_secs(120));
        let excused = self.was_frozen_since(writer, recent_since) || self.was_clock_stepped_since(writer, recent_since);
        if spent.is_none_or(|spent| spent > STEP_AGE_TOLERANCE) && !excused {
            self.record_violation(
                Invariant::PhaseBudget,
                format_args!("{} began with {spent:?} of its budget already spent", run.phase),
            );
        }
    }

    /// Checks that the record matches the state of the servers.
    fn check_record_matches_servers(&mut self, group: &Group, run: &PlannedFailover) {
        match run.phase {
            Phase::Draining => self.check_fenced(run),
            Phase::Promoting => {
                let writable = run
                    .source_site
                    .as_ref()
                    .and_then(|site| self.servers.get(site))
                    .is_some_and(|source| source.accepts_writes());
                let is_exempt = run
                    .source_site
                    .as_ref()
                    .is_some_and(|site| self.history.made_writable_manually.contains_key(site));
                if writable && !is_exempt {
                    self.record_violation(
                        Invariant::AccurateRecord,
                        "the promotion is intended while the source accepts writes",
                    );
                }
            }
            Phase::Publishing => {
                if claim::confirmed_at(group, run.run_id).is_none() {
                    self.record_violation(Invariant::RecordedFirst, "Publishing before the claim was released");
                }
            }
            Phase::Succeeded | Phase::Failed => self.check_terminal_record(group, run),
            Phase::Admitting
            | Phase::Deferred
            | Phase::Fencing
            | Phase::WaitingForLag
            | Phase::WaitingForDragonflySync
            | Phase::PromotingDragonfly
            | Phase::RollingBack => {}
        }
    }

    /// Checks that a recorded fence is in effect on the server and that the fenced GTID set has every acknowledged
    /// write.
    fn check_fenced(&mut self, run: &PlannedFailover) {
        let (Some(site), Some(fence)) = (&run.source_site, &run.fence) else {
            return;
        };
        if self.history.made_writable_manually.contains_key(site) || self.history.disturbed.contains_key(site) {
            return;
        }
        let Some(server) = self.servers.get(site) else { return };
        if fence.state != StepState::Applied || !server.super_read_only {
            self.record_violation(
                Invariant::AccurateRecord,
                format_args!("\"{site}\" is recorded as fenced but accepts writes"),
            );
            return;
        }
        let set = fence.gtid_set.as_deref().unwrap_or_default();
        // `XA PREPARE` bypasses a fence. The promotion gate then finds the source ahead of the record.
        let is_prepared = server.mysqld.prepared_xids().next().is_some();
        if !is_prepared && server.gtid_set_override.is_none() && set != server.executed().to_string() {
            let detail = format!("the fenced set is {set}, \"{site}\" has {}", server.executed());
            self.record_violation(Invariant::AccurateRecord, detail);
        }
    }

    /// Checks the annotations that accompany the run's record.
    fn check_annotations(&mut self, before: &Group, after: &Group, run: &PlannedFailover) {
        let (Ok(last), Ok(next)) = (history::failover_record(before), history::failover_record(after)) else {
            return;
        };
        if let (Some(last), Some(next)) = (&last, &next)
            && next.time < last.time
        {
            self.record_violation(
                Invariant::RecordedFirst,
                format_args!("the failover record went back from {} to {}", last.time, next.time),
            );
        }
        let released = claim::is_released(after, run.run_id) && !claim::is_released(before, run.run_id);
        let own = next.as_ref().is_some_and(|record| history::is_own_record(run, record));
        if released && !own {
            self.record_violation(
                Invariant::RecordedFirst,
                "the claim was released before the promotion was recorded",
            );
        }
        if last.as_ref().map(|record| record.time) != next.as_ref().map(|record| record.time) && own {
            self.check_promoted(run);
        }
    }

    /// Checks that the target is writable when the failover is recorded, unless it was restarted, replaced or changed
    /// manually.
    fn check_promoted(&mut self, run: &PlannedFailover) {
        let disturbed = self.history.disturbed.contains_key(&run.target_site);
        let open = self
            .servers
            .get(&run.target_site)
            .is_some_and(|target| !target.super_read_only);
        if !open && !disturbed {
            self.record_violation(
                Invariant::AccurateRecord,
                format_args!(
                    "the promotion of \"{}\" is recorded, but it is read-only",
                    run.target_site
                ),
            );
        }
    }

    fn check_hold(&mut self, before: &Group, after: &Group) {
        let ended_so = |group: &Group| {
            let run = group.run()?;
            let result = run.result.as_ref()?;
            (result.outcome == Outcome::ManualRecoveryRequired).then_some(run.run_id)
        };
        let held = after.status.planned_failover_hold.as_ref().map(|hold| hold.run_id);
        if let Some(run_id) = ended_so(after).filter(|_| ended_so(before) != ended_so(after))
            && held != Some(run_id)
        {
            self.record_violation(
                Invariant::Hold,
                format_args!("run {run_id} needs manual recovery but has no hold"),
            );
        }
        let lifted = before.status.planned_failover_hold.as_ref().filter(|_| held.is_none());
        if let Some(hold) = lifted {
            let key = bloodraven_types::annotation::ACKNOWLEDGE_HOLD;
            let acknowledged = before.annotation(key) == Some(&hold.run_id.to_string());
            if !acknowledged {
                self.record_violation(Invariant::Hold, "the hold was lifted without an acknowledgement");
            }
        }
    }

    /// Checks that the topology manager takes the claim only when it is free, and only for a repair.
    fn check_repair(&mut self, before: &Group, after: &Group) {
        let of_repair = |group: &Group| match claim::holder(group) {
            Claim::Other { kind, .. } => kind == ClaimKind::Recovery,
            Claim::Free | Claim::Planned { .. } | Claim::Held { .. } => false,
        };
        let taken = of_repair(after) && before.epoch() != after.epoch();
        let expected = before.epoch().get() + u64::from(taken);
        // The in-sync set also changes under a tool's claim.
        let mut listed = before.status.clone();
        listed.semi_sync.clone_from(&after.status.semi_sync);
        listed.unverified_ackers.clone_from(&after.status.unverified_ackers);
        let enlists = listed == after.status
            && matches!(claim::holder(before), Claim::Other { kind, .. } if kind != ClaimKind::Emergency);
        // A reclone records its progress under any claim. An emergency failover may be waiting for that site.
        let mut advanced = before.status.clone();
        advanced.reclone.clone_from(&after.status.reclone);
        if let Some(ended) = after
            .status
            .reclone
            .as_deref()
            .filter(|reclone| reclone.phase.is_terminal())
            && before.status.restore != after.status.restore
        {
            deferred::remove(&mut advanced, &ended.site);
        }
        let advances = active_reclone(before).is_some() && advanced == after.status;
        // A standby's annotation and `status.source` need no claim.
        let follows = standby::is_standby(after)
            && GroupStatus {
                source: after.status.source.clone(),
                ..before.status.clone()
            } == after.status;
        let own = enlists || advances || follows || of_repair(before) || claim::holder(before) == Claim::Free;
        if !own || after.epoch().get() != expected {
            self.record_violation(
                Invariant::OneClaim,
                format_args!(
                    "a repair changes the claim {:?} of epoch {} to {:?} of epoch {}",
                    claim::holder(before),
                    before.epoch(),
                    claim::holder(after),
                    after.epoch()
                ),
            );
        }
    }

    fn check_claim(&mut self, before: &Group, after: &Group) {
        // A claim that was not renewed within its TTL belongs to a frozen process, so the record writer may clear it.
        let now = self.began.after(self.now);
        let is_in_outage = before.status.emergency.as_ref().is_some_and(|run| run.is_live())
            || before.status.sites.iter().all(|site| {
                site.state != SiteState::Writable || fitness::has_problem(&site.problems, ProblemCode::CommitsBlocked)
            });
        let is_in_effect = |claim: &ClaimStatus| {
            let ends = claim.since.zip(claim.ttl).map(|(since, ttl)| since.after(ttl.get()));
            // A claim that protects no data also ends after 30 s of a write outage.
            let may_be_forgotten = matches!(claim.kind, Some(ClaimKind::Update | ClaimKind::Bootstrap))
                && is_in_outage
                && (claim.since).is_some_and(|since| now.since(since) >= Duration::from_secs(30));
            ends.is_none_or(|ends| now < ends) && !may_be_forgotten
        };
        if let Claim::Other { kind, holder } = claim::holder(before)
            && before.status.claim != after.status.claim
            && before
                .status
                .claim
                .as_ref()
                .is_some_and(|claim| claim.kind == Some(kind) && is_in_effect(claim))
        {
            self.record_violation(
                Invariant::OneClaim,
                format_args!("the claim of {kind:?} {holder} was overwritten"),
            );
        }
        let (last, next) = (before.epoch().get(), after.epoch().get());
        let phase = |group: &Group| group.run().map(|run| (run.run_id, run.phase));
        let taken = matches!(phase(after), Some((_, Phase::Fencing))) && phase(before) != phase(after);
        let expected = last + u64::from(taken);
        if next != expected {
            self.record_violation(
                Invariant::OneClaim,
                format_args!("epoch {next} after {last}, the claim was taken: {taken}"),
            );
        }
    }
}

/// Whether a run may move from phase `from` to phase `to`.
fn is_valid_transition(from: Option<Phase>, to: Phase) -> bool {
    let Some(from) = from else {
        return matches!(to, Phase::Admitting | Phase::Deferred | Phase::Failed);
    };
    match from {
        Phase::Admitting => matches!(to, Phase::Admitting | Phase::Deferred | Phase::Fencing | Phase::Failed),
        Phase::Deferred => matches!(to, Phase::Deferred | Phase::Admitting | Phase::Failed),
        Phase::Fencing => matches!(
            to,
            Phase::Fencing | Phase::Draining | Phase::RollingBack | Phase::Failed
        ),
        Phase::Draining => matches!(to, Phase::WaitingForLag | Phase::RollingBack | Phase::Failed),
        Phase::WaitingForLag => matches!(
            to,
            Phase::WaitingForDragonflySync | Phase::Promoting | Phase::RollingBack | Phase::Failed
        ),
        Phase::WaitingForDragonflySync => matches!(
            to,
            Phase::WaitingForDragonflySync
                | Phase::PromotingDragonfly
                | Phase::Promoting
                | Phase::RollingBack
                | Phase::Failed
        ),
        Phase::PromotingDragonfly => matches!(
            to,
            Phase::PromotingDragonfly | Phase::Promoting | Phase::RollingBack | Phase::Failed
        ),
        Phase::Promoting => matches!(
            to,
            Phase::Promoting | Phase::Publishing | Phase::RollingBack | Phase::Failed | Phase::Succeeded
        ),
        Phase::Publishing => matches!(to, Phase::Publishing | Phase::Succeeded),
        Phase::RollingBack => matches!(to, Phase::RollingBack | Phase::Failed),
        Phase::Succeeded | Phase::Failed => from == to,
    }
}
