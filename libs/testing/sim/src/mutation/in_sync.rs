//! Mutants of the in-sync set: one for each rule of its two procedures and of its failovers.
#![expect(clippy::wildcard_enum_match_arm, reason = "a mutant changes only one case")]

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{durability, fitness};
use bloodraven_gtid::GtidSet;
use bloodraven_types::group::{ClaimKind, SemiSyncInForce};
use bloodraven_types::{Group, GroupStatus, SiteName, SiteState};

use crate::mutant::Mutant;
use crate::process_names::{PROBER, PROMOTER, STATUS_WRITER};
use crate::statement::{Response, Statement};
use crate::world::WorldState;

impl WorldState {
    /// Whether the mutant omits a statement that changes the wait count.
    pub(super) fn skips_count_change(&self, who: &str, site: &SiteName, statement: &Statement) -> bool {
        let Some(server) = self.servers.get(site) else {
            return false;
        };
        match (self.mutant, statement) {
            (Some(Mutant::CountNeverLowered), Statement::SetSemiSyncSource(false))
            | (Some(Mutant::CountNeverRaised), Statement::ProtectCommits(_)) => server.accepts_writes(),
            (Some(Mutant::ReopenedBelowCount), Statement::ProtectCommits(_)) => {
                who == PROMOTER && durability::recorded_count(self.api.group(), server.uuid) > 0
            }
            _ => false,
        }
    }

    /// Falsifies the evidence of a verification or a survey.
    pub(super) fn corrupt_evidence(&self, mutant: Mutant, who: &str, site: &SiteName, response: &mut Response) {
        match (mutant, response) {
            (Mutant::StartTimeIgnored | Mutant::RestartedAckerHeard, Response::SemiSync(seen)) if who == PROBER => {
                seen.server = durability::member_server(self.api.group(), site).or(seen.server);
            }
            (Mutant::BarrierSkipped, Response::Executed(_, set)) if self.skips_barrier(who) => set.clear(),
            _ => {}
        }
    }

    fn skips_barrier(&self, who: &str) -> bool {
        let pass = self.history.stale_passes.get(who);
        self.has_mutant(Mutant::BarrierSkipped) && pass.is_some_and(|pass| pass.is_on_primary)
    }

    /// Whether the process overlooks `gtid_owned`.
    pub(crate) fn overlooks_commits_in_progress(&self, who: &str) -> bool {
        self.has_mutant(Mutant::BarrierWithoutOwned) || self.skips_barrier(who)
    }

    /// Hides from a process the part of the group that the mutant does not check.
    pub(crate) fn corrupt_read(&mut self, who: &str, group: &mut Group) {
        let Some(mutant) = self.mutant else { return };
        if mutant == Mutant::LonePrimaryReplaced && who == STATUS_WRITER {
            self.assume_count(group);
        }
        let Some(pass) = self.history.stale_passes.get_mut(who) else {
            return;
        };
        let Some(view) = &mut pass.view else { return };
        let holder = claim::holder(group);
        let is_emergency = matches!(holder, Claim::Other { kind, .. } if kind == ClaimKind::Emergency);
        let has_moved = holder == Claim::Free && group.status.active_site != view.status.active_site;
        let keeps_view = match mutant {
            Mutant::AdmittedUnderClaim => is_emergency && !pass.is_on_primary,
            Mutant::LoweredUnderClaim => is_emergency && pass.is_on_primary,
            Mutant::LoweredOnFormerPrimary => has_moved && pass.is_on_primary,
            _ => false,
        };
        if keeps_view {
            group.status = GroupStatus {
                semi_sync: group.status.semi_sync.take(),
                ..view.status.clone()
            };
            group.spec.write_lease.enabled = false;
        }
        let was_claimed = holder == Claim::Free && group.epoch() != view.epoch();
        if mutant == Mutant::VerifiedDespiteClaim && !was_claimed {
            view.status.semi_sync.clone_from(&group.status.semi_sync);
        } else if matches!(mutant, Mutant::VerifiedDespiteClaim | Mutant::VerifiedDespiteWrite) {
            if mutant == Mutant::VerifiedDespiteClaim {
                group.status.claim.clone_from(&view.status.claim);
            }
            if let Some((record, seen)) = group.status.semi_sync.as_mut().zip(view.status.semi_sync.as_ref()) {
                record.generation.clone_from(&seen.generation);
            }
        }
    }

    fn assume_count(&self, group: &mut Group) {
        let term = self.history.term.as_ref();
        let primary = term.and_then(|term| self.servers.get(&term.site));
        if let Some((record, primary)) = group.status.semi_sync.as_mut().zip(primary) {
            record.in_force.get_or_insert(SemiSyncInForce {
                server_uuid: primary.uuid,
                wait_count: 1,
            });
        }
    }

    /// Applies the mutant's bug to a status that is derived from `before`.
    pub(super) fn corrupt_in_sync_set(&self, mutant: Mutant, who: &str, before: &Group, status: &mut GroupStatus) {
        let (stored, pass) = (&self.api.group().status, self.history.stale_passes.get(who));
        if pass.is_some() {
            // A planner that was shown another status must not write that.
            *status = GroupStatus {
                semi_sync: status.semi_sync.take(),
                unverified_ackers: status.unverified_ackers.take(),
                ..stored.clone()
            };
        }
        let is_promotion = who == STATUS_WRITER && status.lineage != before.status.lineage;
        if mutant == Mutant::PromotionSetIgnored && who == STATUS_WRITER {
            self.forget_promotion_set(status, is_promotion);
        }
        let Some((record, last)) = status.semi_sync.as_mut().zip(before.status.semi_sync.as_ref()) else {
            return;
        };
        let is_on_primary = pass.map(|pass| pass.is_on_primary);
        let is_silent = |site: &SiteName| {
            fitness::status_of(before, site).is_some_and(|status| status.state == SiteState::Unreachable)
        };
        let count = |in_force: Option<SemiSyncInForce>| in_force.map(|in_force| in_force.wait_count);
        match mutant {
            Mutant::AdmittedWithoutWrite if is_on_primary == Some(false) && record.servers == last.servers => {
                record.generation.clone_from(&last.generation);
            }
            Mutant::LoweredWithoutWrite if is_on_primary == Some(true) && record.in_force == last.in_force => {
                record.generation.clone_from(&last.generation);
            }
            Mutant::LoweredBeforeRecord if who != STATUS_WRITER && count(record.in_force) < count(last.in_force) => {
                record.in_force = last.in_force;
            }
            Mutant::SilentMemberDropped if who != STATUS_WRITER && record.in_force.is_none() => {
                let is_connected = |site: &SiteName| self.servers.get(site).is_some_and(|one| !one.channels.is_empty());
                record.ackers.retain(|site| !is_silent(site) || !is_connected(site));
            }
            Mutant::PromotionDropsSilentMember if is_promotion => {
                let source = before
                    .status
                    .emergency
                    .as_ref()
                    .and_then(|run| run.source_site.as_ref());
                record.ackers.retain(|site| !is_silent(site) || source == Some(site));
            }
            Mutant::StartTimeReadLate if is_on_primary == Some(true) => {
                for (site, entry) in &mut record.servers {
                    if let Some(server) = self.servers.get(&SiteName::new(site)) {
                        *entry = server.identity();
                    }
                }
            }
            Mutant::LonePrimaryReplaced if who == STATUS_WRITER && !is_promotion => {
                record.in_force = stored.semi_sync.as_ref().and_then(|stored| stored.in_force);
            }
            _ => {}
        }
    }

    /// Leaves a failover with no other requirement than the members' transactions.
    fn forget_promotion_set(&self, status: &mut GroupStatus, is_promotion: bool) {
        if let Some(run) = &mut status.emergency {
            run.source_gtid_set = None;
        }
        if let Some(entry) = status.lineage.first_mut().filter(|_| is_promotion) {
            let set: GtidSet = entry.gtid_executed.parse().unwrap_or_default();
            let common = (self.servers.values()).fold(set, |set, server| set.intersect(&server.executed));
            entry.gtid_executed = common.to_string();
        }
    }
}
