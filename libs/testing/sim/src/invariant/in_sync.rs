//! The invariants of the in-sync set. The record is compared with the servers after every change of either, so a broken promise
//! is found even if no failover relies on it.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, Phase, SiteName};

use super::Invariant;
use crate::call::Call;
use crate::history::{AcknowledgedWrite, RoleLockGrant, Term};
use crate::process_names::PROBER;
use crate::server::{Link, Server, Transaction};
use crate::statement::Statement;
use crate::transaction::Change;
use crate::world::{Trigger, WorldState};

/// Clients write several times in this period.
const RECENT_WRITE_AGE: Duration = Duration::from_secs(1);

impl WorldState {
    /// Begins the term of a promoted site. The first call turns these invariants on.
    pub(crate) fn begin_term(&mut self, site: &SiteName) {
        let moves = self.history.term.as_ref();
        self.history.term = Some(Term {
            moves: moves.map_or(0, |last| last.moves + u32::from(last.site != *site)),
            site: site.clone(),
            first_write: self.history.acknowledged.len(),
        });
    }

    /// Checks that an emergency failover replaces a lone primary only after that server has shown all of its transactions.
    pub(super) fn check_replacement(&mut self, site: &SiteName) {
        let Some(term) = &self.history.term else { return };
        let is_emergency = self.is_emergency_in_phase(site, EmergencyPhase::Promoting);
        let was_heard = self.history.observed.get(&(PROBER, term.site.clone())) > Some(&self.history.acknowledged_at);
        let has_written = self.history.acknowledged.len() > term.first_write;
        // A target that was lost in its promotion has the count from then on, although it may never have been opened.
        let is_last = (self.api.group().status.lineage.first()).is_none_or(|last| last.site == term.site);
        if is_emergency
            && is_last
            && term.site != *site
            && has_written
            && self.recorded_count(&term.site) == 0
            && !was_heard
        {
            let detail = format!(
                "\"{site}\" replaced \"{}\", which was alone and has not responded",
                term.site
            );
            self.record_violation(Invariant::LonePrimaryKept, detail);
        }
        let run = self.api.group().run();
        let has_moved = self.history.term.as_ref().is_some_and(|term| term.site != *site);
        if is_emergency || has_moved || run.is_some_and(|run| run.phase == Phase::Promoting && run.target_site == *site)
        {
            self.begin_term(site);
        }
    }

    /// Checks the record against the servers and all writes of the term.
    pub(crate) fn check_in_sync_set(&mut self) {
        if let Some(term) = &self.history.term {
            self.check_writes_from(term.first_write);
        }
    }

    /// Checks the record against the servers and the write that was just acknowledged.
    pub(crate) fn check_last_write(&mut self) {
        self.check_writes_from(self.history.acknowledged.len().saturating_sub(1));
    }

    fn check_writes_from(&mut self, first: usize) {
        let Some(term) = &self.history.term else { return };
        let writes = self.history.acknowledged.get(first..).unwrap_or_default();
        let found = self.find_broken_promise(&term.site, writes);
        let is_new = self
            .violations()
            .iter()
            .all(|known| known.invariant != Invariant::InSyncSet);
        if let Some(detail) = found.filter(|_| is_new) {
            self.record_violation(Invariant::InSyncSet, detail);
        }
    }

    fn find_broken_promise(&self, site: &SiteName, writes: &[AcknowledgedWrite]) -> Option<String> {
        let count = Some(self.recorded_count(site)).filter(|count| *count > 0)?;
        let (primary, record) = (self.servers.get(site)?, self.api.group().status.semi_sync.as_ref()?);
        if primary.accepts_writes() {
            let waits_for = primary.required_acknowledgements().unwrap_or_default();
            if waits_for < count {
                return Some(format!(
                    "the recorded count is {count}, but \"{site}\" waits for {waits_for}"
                ));
            }
            let mut ackers = self.acknowledging_replicas(primary);
            if let Some(other) = ackers.find(|acker| !record.ackers.contains(&acker.site)) {
                return Some(format!("\"{}\" acknowledges commits, but is no member", other.site));
            }
        }
        let members = record.ackers.iter().filter(|member| *member != site);
        let members: Vec<&Server> = members.filter_map(|member| self.servers.get(member)).collect();
        // A failover does not trust a member that has restarted since its entry, so that member may lack a write.
        let mut unproven = writes.iter().filter(|write| !write.is_exempt).filter(|write| {
            let covers = |member: &&&Server| member.has_received(write.transaction) || !self.has_current_entry(member);
            (members.iter().filter(covers).count() as u64) < count
        });
        let promotion = self.api.group().status.lineage.first();
        let promoted = promotion.and_then(|entry| entry.gtid_executed.parse::<GtidSet>().ok());
        let unproven = unproven.find(|write| {
            let Transaction { origin, number, .. } = write.transaction;
            (promoted.as_ref()).is_none_or(|set| !set.contains_gtid(origin.as_uuid(), None, number))
        })?;
        Some(format!(
            "the recorded count is {count}, but fewer members have received {:?}",
            unproven.transaction
        ))
    }

    /// The count that the record promises for the site's server.
    fn recorded_count(&self, site: &SiteName) -> u64 {
        let server = self.servers.get(site).map(|server| server.uuid);
        let record = self.api.group().status.semi_sync.as_ref();
        let in_force = record.and_then(|record| record.in_force.filter(|one| Some(one.server_uuid) == server));
        in_force.map_or(0, |in_force| in_force.wait_count.into())
    }

    fn has_current_entry(&self, member: &Server) -> bool {
        let record = self.api.group().status.semi_sync.as_ref();
        record.and_then(|record| record.servers.get(member.site.as_str())) == Some(&member.identity())
    }

    /// Checks, before a statement takes effect, that a weakening follows a new generation under the same role lock.
    pub(crate) fn check_weakening(&mut self, call: &Call) {
        let Some(server) = self.servers.get(&call.site).filter(|_| self.history.term.is_some()) else {
            return;
        };
        let (group, key) = (self.api.group(), (call.by, call.site.clone()));
        let waits_for = server.required_acknowledgements().unwrap_or_default();
        let count = if let Statement::ProtectCommits(count) = call.statement {
            Some(u64::from(count))
        } else {
            matches!(call.statement, Statement::SetSemiSyncSource(false)).then_some(0)
        };
        let count = count.filter(|_| server.accepts_writes());
        let admits =
            matches!(call.statement, Statement::SetSemiSyncReplica(true)) && server.semi_sync_replica == Some(false);
        if matches!(call.statement, Statement::AcquireRoleLock) {
            let grant = RoleLockGrant {
                generation: generation(group).cloned(),
                is_in_failover: is_in_failover(group),
                count: waits_for,
            };
            self.history.role_locks.insert(key, grant);
        } else if count > Some(waits_for) {
            self.on_phase_entered(Trigger::CountRaised);
        } else if admits || count.is_some_and(|count| count < waits_for) {
            let grant = self.history.role_locks.get(&key);
            let is_unrecorded = |grant: &RoleLockGrant| {
                let weakens = admits || count < Some(grant.count);
                weakens && !grant.is_in_failover && grant.generation.as_ref() == generation(group)
            };
            if grant.is_none_or(is_unrecorded) {
                let (statement, site) = (&call.statement, &call.site);
                let detail = format!("{} sent {statement:?} to \"{site}\" without a new generation", call.by);
                self.record_violation(Invariant::WeakenedAfterRecord, detail);
            }
        }
    }

    /// Checks that a write was acknowledged within `limit`.
    pub(crate) fn check_write_outage(&mut self, limit: Duration) {
        let outage = self.now().saturating_sub(self.history.acknowledged_at);
        if outage > limit && self.violations().is_empty() {
            self.record_violation(
                Invariant::Availability,
                format_args!("no write was acknowledged for {outage:?}"),
            );
        }
    }

    /// Describes what keeps the group from being whole: writes succeed, and wait for every replica that they can. With
    /// `expects_rejoin`, that includes the former primaries that have diverged.
    pub(crate) fn describe_shortfall(&self, expects_rejoin: bool) -> Option<String> {
        let primary = self.servers.get(&self.history.term.as_ref()?.site)?;
        if self.now() > self.history.acknowledged_at + RECENT_WRITE_AGE {
            return Some("no write is acknowledged".to_owned());
        }
        let replicas = self.servers.values().filter(|server| {
            server.site != primary.site && server.link == Link::Up && (expects_rejoin || !has_diverged(server, primary))
        });
        let replicas: Vec<&Server> = replicas.collect();
        let goal = (replicas.len() as u64).min(self.api.group().spec.wait_count()?.into());
        let count = self.recorded_count(&primary.site);
        if count < goal {
            return Some(format!("the recorded count is {count}, but could be {goal}"));
        }
        let is_in_sync = |replica: &Server| {
            let mut ackers = self.acknowledging_replicas(primary);
            self.has_current_entry(replica) && ackers.any(|acker| acker.site == replica.site)
        };
        let missing = replicas.into_iter().find(|replica| !is_in_sync(replica))?;
        Some(format!("\"{}\" is not a verified member", missing.site))
    }
}

/// GTID sets do not show this once a reclone has reserved the GTIDs of the replica's tail with empty transactions.
fn has_diverged(replica: &Server, primary: &Server) -> bool {
    let mut commits = replica.commits.iter().map(|commit| commit.transaction);
    let empty = primary.commits.iter().map(|commit| commit.transaction);
    let empty = empty.filter(|one| one.change == Change::Nothing);
    let emptied: BTreeSet<_> = empty.map(|one| (one.origin, one.number)).collect();
    let is_emptied = |one: Transaction| one.change != Change::Nothing && emptied.contains(&(one.origin, one.number));
    !primary.executed.contains(&replica.executed)
        || (replica.unapplied_transactions()).any(|one| !primary.has_executed(one) || is_emptied(one))
        || commits.any(is_emptied)
}

fn generation(group: &Group) -> Option<&String> {
    group.status.semi_sync.as_ref()?.generation.as_ref()
}

/// Whether a failover holds the claim, or is attaching the replicas to its target.
fn is_in_failover(group: &Group) -> bool {
    let emergency = group.status.emergency.as_deref();
    emergency.is_some_and(|run| run.phase == EmergencyPhase::Publishing)
        || (group.run()).is_some_and(|run| matches!(run.phase, Phase::Promoting | Phase::Publishing))
        || matches!(
            claim::holder(group),
            Claim::Planned { .. }
                | Claim::Other {
                    kind: ClaimKind::Emergency,
                    ..
                }
        )
}
