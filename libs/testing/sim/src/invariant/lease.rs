//! Write lease invariants: only a permitted site accepts writes, no site becomes writable before the old primary has
//! provably stopped, and the recorded proof is true.

use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_group::run::follow_up;
use bloodraven_types::emergency::{EmergencyFailover, StopProof};
use bloodraven_types::enums::{EmergencyCause, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::lease::Promise;
use bloodraven_types::{Group, LeaseEpoch, LeaseState, SiteName, SiteRole, WriteLease};

use super::Invariant;
use crate::call::Call;
use crate::process_names::{PROBER, sidecar_of};
use crate::server::{Link, Server};
use crate::world::{World, WorldState};

impl WorldState {
    /// Records and checks a lease version that the API server accepted.
    pub(crate) fn record_lease(&mut self, by: &'static str, lease: &WriteLease) {
        let now = self.now();
        let site = lease.holder.site.clone();
        match lease.state {
            LeaseState::Held => {
                self.history.lease.revoked = None;
                self.history.lease.held.insert(site, (now, lease.clone()));
            }
            LeaseState::Released if by == sidecar_of(&site) => self.check_release(lease),
            LeaseState::Revoked if by == PROBER && self.history.lease.revoked.is_none() => {
                self.check_revocation(&site);
                self.history.lease.revoked = Some((now, lease.clone()));
            }
            // Revoking a released lease leaves it released.
            LeaseState::Revoked | LeaseState::Released => {
                let since = self.history.lease.revoked.as_ref().map_or(now, |(since, _)| *since);
                self.history.lease.revoked = Some((since, lease.clone()));
            }
        }
    }

    /// Records the candidate sites that a sidecar has read from the spec.
    fn record_candidates(&mut self, site: &SiteName, group: &Group) {
        let candidates = group
            .spec
            .sites
            .iter()
            .filter(|one| one.role == SiteRole::PrimaryCandidate);
        let names = candidates.map(|one| one.name.clone()).collect();
        self.history.lease.known.insert(site.clone(), names);
    }

    /// Records that a process read the object. A sidecar asks the candidates in that version for promises.
    pub(crate) fn record_read(&mut self, who: &str, group: &Group) {
        let sites: Vec<SiteName> = self
            .servers
            .keys()
            .filter(|site| sidecar_of(site) == who)
            .cloned()
            .collect();
        for site in &sites {
            self.record_candidates(site, group);
        }
    }

    /// Records a sidecar's promise and checks it against the sidecar's earlier consent.
    pub(crate) fn record_promise(&mut self, site: &SiteName, promise: Promise) {
        let now = self.now();
        let consented = self.history.lease.consented.get(site).copied();
        if let Some(consented) = consented.filter(|consented| promise.epoch < *consented) {
            self.record_violation(
                Invariant::ConsentKept,
                format_args!(
                    "\"{site}\" consented to epoch {consented}, then made a promise for epoch {}",
                    promise.epoch
                ),
            );
        }
        self.history.lease.promised.insert(site.clone(), (now, promise));
    }

    /// Records a consent that a sidecar is about to return to the requester.
    pub(crate) fn record_consent(&mut self, site: &SiteName, epoch: LeaseEpoch) {
        let known = self.history.lease.consented.entry(site.clone()).or_insert(epoch);
        *known = (*known).max(epoch);
    }

    /// Checks a lease revocation. A site that just responded as primary, and still would, must not be treated as lost.
    fn check_revocation(&mut self, site: &SiteName) {
        let seen = self.history.seen_serving.get(site);
        let is_recent = seen.is_some_and(|at| self.now() <= *at + MAX_PROBE_AGE);
        let serves = self
            .servers
            .get(site)
            .is_some_and(|server| server.reachability() == Link::Up && server.accepts_writes());
        if is_recent && serves && self.can_reach_site(PROBER, site) && self.can_receive_from_site(PROBER, site) {
            self.record_violation(
                Invariant::ConfirmedLoss,
                format_args!("the lease was revoked while \"{site}\" responds and accepts writes"),
            );
        }
    }

    /// Checks that a holder releases the lease only when its server no longer accepts writes (B46).
    fn check_release(&mut self, lease: &WriteLease) {
        let site = &lease.holder.site;
        if self.may_write(site, lease.holder.server_uuid) {
            self.record_violation(
                Invariant::StoppedFirst,
                format_args!("\"{site}\" released the lease but may still accept writes"),
            );
        }
    }

    /// Whether the server accepts writes, or will when its process resumes.
    fn may_write(&self, site: &SiteName, uuid: bloodraven_types::ServerUuid) -> bool {
        let server = self.servers.get(site).filter(|server| server.uuid == uuid);
        server.is_some_and(|server| !server.super_read_only && server.link != Link::Refusing)
    }

    /// Whether the server has just resumed from a freeze during which neither its sidecar nor the guard could stop it.
    pub(crate) fn is_excused(&self, site: &SiteName) -> bool {
        let until = self.history.excused_until.get(site);
        until.is_some_and(|until| *until >= self.now())
    }

    /// When the site's permission to write expires, based on its last accepted renewal or on the last promise of every
    /// other candidate. Includes the margin that a controller adds when it waits for the expiry.
    fn permitted_until(&self, site: &SiteName) -> Option<Duration> {
        let (at, lease) = self.history.lease.held.get(site)?;
        let renewed = *at + lease.duration.for_waiter();
        let known = self.history.lease.known.get(site).into_iter().flatten();
        let promises = known.filter(|peer| *peer != site).map(|peer| {
            let promise = self.history.lease.promised.get(peer);
            promise.map_or(Duration::ZERO, |(at, promise)| *at + promise.duration.for_waiter())
        });
        Some(renewed.max(promises.min().unwrap_or_default()))
    }

    /// Checks an acknowledged commit: the site's permission has not expired (X-LEASE-01, X-LEASE-02, X-LEASE-03), and
    /// no other site accepts writes.
    pub(crate) fn check_write_permission(&mut self, site: &SiteName) {
        if !self.api.group().spec.write_lease.enabled || self.is_excused(site) {
            return;
        }
        let now = self.now();
        let other = self.servers.values().find(|other| {
            other.site != *site
                && other.accepts_writes()
                && !self.is_excused(&other.site)
                && !self.is_silenced(&other.site)
        });
        if let Some(other) = other.map(|other| other.site.clone()) {
            self.record_violation(
                Invariant::OneWriter,
                format_args!("\"{site}\" acknowledged a write while \"{other}\" also accepts writes"),
            );
        }
        if let Some(until) = self.permitted_until(site).filter(|until| *until < now) {
            self.record_violation(
                Invariant::Permitted,
                format_args!("\"{site}\" acknowledged a write after its permission expired at {until:?}"),
            );
        }
    }

    /// Checks, when a site is made writable, that the previous lease holder has stopped and every promise to it has
    /// expired.
    pub(crate) fn check_lease_expired(&mut self, call: &Call) {
        if !self.api.group().spec.write_lease.enabled || call.by.is_empty() {
            return;
        }
        let now = self.now();
        let held = self.history.lease.held.iter();
        let others: Vec<_> = held
            .filter(|(site, (_, lease))| {
                let may_write = self.may_write(site, lease.holder.server_uuid) && !self.is_silenced(site);
                **site != call.site && may_write
            })
            .map(|(site, (at, lease))| (site.clone(), *at + lease.duration.get()))
            .collect();
        for (site, end) in &others {
            let promised = self.history.lease.promised.get(&call.site);
            let promise_end = promised.map_or(Duration::ZERO, |(at, promise)| *at + promise.duration.get());
            if now < *end || now < promise_end {
                self.record_violation(
                    Invariant::LeaseExpiry,
                    format_args!(
                        "\"{}\" was made writable while \"{site}\" is not fenced and may write until {:?}",
                        call.site,
                        (*end).max(promise_end)
                    ),
                );
            }
        }
        let granted = self
            .api
            .lease
            .as_ref()
            .is_some_and(|lease| lease.state == LeaseState::Held && lease.holder.site == call.site);
        let is_recent = self
            .history
            .lease
            .held
            .get(&call.site)
            .is_some_and(|(at, _)| now <= *at + Duration::from_secs(10));
        if !granted && !is_recent {
            self.record_violation(
                Invariant::LeaseExpiry,
                format_args!("\"{}\" was made writable without being granted the lease", call.site),
            );
        }
    }

    /// Checks that a target applied its relay log before the log is discarded.
    pub(crate) fn check_reset(&mut self, call: &Call) {
        let of_emergency = self.is_emergency_in_phase(&call.site, EmergencyPhase::Promoting);
        let unapplied = self
            .servers
            .get(&call.site)
            .and_then(|server| server.unapplied_transactions().next());
        if let (true, Some(transaction)) = (of_emergency, unapplied) {
            self.record_violation(
                Invariant::RelayLogApplied,
                format_args!("\"{}\" received {transaction:?} but has not applied it", call.site),
            );
        }
    }

    /// Whether an emergency failover to `site` holds the claim and is in `phase`.
    pub(crate) fn is_emergency_in_phase(&self, site: &SiteName, phase: EmergencyPhase) -> bool {
        let group = self.api.group();
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| {
            run.phase == phase && run.target_site.as_ref() == Some(site) && claim::has_claim(group, run)
        })
    }

    /// Handles an emergency failover making its target writable. Asynchronous replication may lose writes that had not
    /// reached the target; semi-synchronous replication must not lose any.
    pub(crate) fn on_emergency_promotion(&mut self, site: &SiteName) {
        if !self.is_emergency_in_phase(site, EmergencyPhase::Promoting) {
            return;
        }
        let Some(server) = self.servers.get(site) else { return };
        if self.api.group().spec.wait_count().is_some() {
            let mut acknowledged_writes = self.history.acknowledged.iter();
            let lost = acknowledged_writes
                .find(|one| !one.is_exempt && !server.has_executed(one.transaction))
                .copied();
            if let Some(lost) = lost {
                self.record_violation(
                    Invariant::NoDataLoss,
                    format_args!(
                        "\"{site}\" was made writable without acknowledged {:?}",
                        lost.transaction
                    ),
                );
            }
            return;
        }
        self.history
            .acknowledged
            .retain(|one| server.has_executed(one.transaction));
    }

    /// Checks an emergency failover record that the record writer committed.
    pub(crate) fn check_emergency(&mut self, before: &Group, after: &Group) {
        let (last, next) = (before.status.emergency.as_deref(), after.status.emergency.as_deref());
        let Some(next) = next.filter(|next| Some(*next) != last) else {
            return;
        };
        let last = last.filter(|last| last.run_id == next.run_id);
        let revision = last.map(|last| last.revision).unwrap_or_default().next();
        if next.revision != revision {
            self.record_violation(
                Invariant::ConditionalWrites,
                format_args!("emergency failover revision is {}, expected {revision}", next.revision),
            );
        }
        let from = last.map(|last| last.phase);
        if !is_valid_transition(from, next.phase) && !last.is_some_and(|last| confirms_promotion_late(last, next)) {
            self.record_violation(
                Invariant::Phases,
                format_args!("emergency failover entered {:?} from {from:?}", next.phase),
            );
        }
        let proof = next.lease.as_ref().and_then(|lease| lease.proof.clone());
        let known = last.and_then(|last| last.lease.as_ref()?.proof.clone());
        if let Some(proof) = proof.filter(|proof| Some(proof) != known.as_ref()) {
            self.check_proof(next, &proof);
        }
    }

    /// Checks that the recorded proof that the old primary stopped is true.
    fn check_proof(&mut self, run: &EmergencyFailover, proof: &StopProof) {
        let Some((at, lease)) = self.history.lease.revoked.clone() else {
            self.record_violation(
                Invariant::ValidProof,
                "the old primary is recorded as stopped, but no lease was revoked",
            );
            return;
        };
        let now = self.now();
        let holder = &lease.holder;
        // The lease runs from the holder's last accepted version.
        let renewed = self
            .history
            .lease
            .held
            .get(&holder.site)
            .map_or(at, |(renewed, _)| *renewed);
        let waited = now.saturating_sub(renewed);
        let lie = match proof {
            StopProof::LeaseEnded { .. } if waited < lease.duration.for_waiter() => Some(format!(
                "the lease was declared expired {waited:?} after its last renewal, but its duration is {}",
                lease.duration
            )),
            StopProof::FenceRead { server_uuid } if *server_uuid != holder.server_uuid => {
                Some(format!("the fence of {server_uuid} proves nothing about {holder}"))
            }
            StopProof::FenceRead { .. } => {
                let seen = self.history.observed.get(&(PROBER, holder.site.clone())).copied();
                let read = seen.is_some_and(|seen| seen >= at);
                (self.may_write(&holder.site, holder.server_uuid) || !read)
                    .then(|| format!("the fence of {holder} was not read since the revocation, or is not in effect"))
            }
            StopProof::LeaseReleased if lease.state != LeaseState::Released => {
                Some(format!("{holder} has not released its lease"))
            }
            StopProof::LeaseReleased if self.may_write(&holder.site, holder.server_uuid) => {
                Some(format!("{holder} released its lease but may still accept writes"))
            }
            StopProof::AckersStopped { .. }
                if self.may_write(&holder.site, holder.server_uuid) && !self.is_silenced(&holder.site) =>
            {
                Some(format!("{holder} still receives acknowledgements"))
            }
            StopProof::LeaseEnded { .. }
            | StopProof::LeaseReleased
            | StopProof::AckersStopped { .. }
            | StopProof::LeaseDisabled => None,
        };
        if let Some(lie) = lie {
            let phase = run.phase;
            self.record_violation(Invariant::ValidProof, format_args!("{lie} ({phase:?})"));
        }
    }

    /// Whether a write by the record writer takes or releases the claim for an emergency failover.
    pub(crate) fn is_emergency_claim_write(before: &Group, after: &Group) -> bool {
        let of_emergency = |group: &Group| {
            let claim = group.status.claim.as_ref();
            let holder = claim
                .filter(|claim| claim.kind == Some(ClaimKind::Emergency))?
                .holder
                .clone()?;
            let run = group.status.emergency.as_ref()?;
            (holder == run.run_id.to_string()).then_some(holder)
        };
        of_emergency(before) != of_emergency(after)
    }
}

/// Whether a target that was lost before it confirmed its promotion is recorded as the primary, while its lease is intact.
fn confirms_promotion_late(last: &EmergencyFailover, next: &EmergencyFailover) -> bool {
    (last.phase, next.phase) == (EmergencyPhase::Revoking, EmergencyPhase::Publishing)
        && last.cause == EmergencyCause::PromotedSiteLost
        && next.target_server_uuid == last.source_server_uuid
}

/// Whether an emergency failover may move from phase `from` to phase `to`.
const fn is_valid_transition(from: Option<EmergencyPhase>, to: EmergencyPhase) -> bool {
    use EmergencyPhase as Phase;
    let Some(from) = from else {
        return matches!(to, Phase::Detected | Phase::Revoking);
    };
    match from {
        Phase::Detected => matches!(to, Phase::Detected | Phase::Revoking | Phase::Ended),
        Phase::Revoking => matches!(
            to,
            Phase::Revoking | Phase::WaitingForLease | Phase::Surveying | Phase::Ended
        ),
        Phase::WaitingForLease => matches!(to, Phase::WaitingForLease | Phase::Surveying | Phase::Ended),
        Phase::Surveying => matches!(
            to,
            Phase::Surveying | Phase::DrainingRelay | Phase::Promoting | Phase::Ended
        ),
        Phase::DrainingRelay => matches!(
            to,
            Phase::DrainingRelay | Phase::Surveying | Phase::Promoting | Phase::Ended
        ),
        Phase::Promoting => matches!(
            to,
            Phase::Promoting | Phase::Surveying | Phase::Revoking | Phase::Publishing | Phase::Ended
        ),
        Phase::Publishing => matches!(to, Phase::Publishing | Phase::Ended),
        Phase::Ended => false,
    }
}

/// Maximum age of a probe result that still shows a primary to be alive.
const MAX_PROBE_AGE: Duration = Duration::from_secs(1);

/// Maximum write outage after the lease expires, if a site can safely become writable.
const MAX_WRITE_OUTAGE: Duration = Duration::from_secs(15);

/// Time allowed, after all faults are cleared, for a site to accept writes or for the group to report a wait reason.
/// Covers the longest lease, a promise, a survey and the status update.
pub const LEASE_RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// Whether a site has a fence that no run accounts for. Only an administrator makes that site writable, and the status
/// says so (PF-HEA-01).
fn is_left_to_administrators(group: &Group) -> bool {
    follow_up::unattributed_fence(group).is_some()
}

impl World {
    /// Checks that the write outage stays short in a scenario that always has a safe site. `writer_at` is the last time
    /// a site accepted writes.
    pub(crate) fn check_availability(&self, writer_at: &mut Duration) {
        let mut state = self.state();
        let now = state.now();
        if state.servers.values().any(Server::accepts_writes) || is_left_to_administrators(state.api.group()) {
            *writer_at = now;
            return;
        }
        let lease = state.api.group().spec.sidecar.lease_timeout.get();
        let gone = now.saturating_sub(*writer_at);
        if gone > lease + MAX_WRITE_OUTAGE {
            *writer_at = now;
            state.record_violation(
                Invariant::Availability,
                format_args!("no site has accepted writes for {gone:?}"),
            );
        }
    }

    /// Checks the end of a lease scenario: one site accepts writes, or the group reports a wait reason. A "no primary"
    /// report from the topology manager is not enough: all faults are cleared, so either a site can be promoted or the
    /// emergency failover or hold explains why not.
    pub fn check_lease_scenario_end(&self) {
        let group = self.group();
        let mut state = self.state();
        let writers: Vec<String> = state
            .servers
            .values()
            .filter(|server| server.accepts_writes())
            .map(|server| server.site.to_string())
            .collect();
        let run = group.status.emergency.as_deref();
        // A cooldown must never prolong a write outage.
        let waits = run.filter(|run| run.is_live()).and_then(|run| run.wait_reason);
        let reports_reason = waits.is_some_and(|reason| reason != EmergencyWaitReason::CooldownActive)
            || group.status.planned_failover_hold.is_some()
            || is_left_to_administrators(&group);
        if writers.len() != 1 && !reports_reason {
            let phase = run.map(|run| run.phase);
            let primary_state = state.history.primary_state.clone();
            state.record_violation(
                Invariant::WriterReturns,
                format_args!(
                    "writable sites: {writers:?}, emergency phase: {phase:?}, reported state: {primary_state:?}"
                ),
            );
        }
        state.check_no_data_loss();
    }
}
