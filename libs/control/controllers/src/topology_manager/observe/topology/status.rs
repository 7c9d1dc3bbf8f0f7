//! Builds a group's metrics and `status.sites` from what its tasks have observed.

use bloodraven_failover::emergency::forecast::{self, Evidence};
use bloodraven_group::fitness::{self};
use bloodraven_group::ownership::claim;
use bloodraven_group::standby::{self, after_cutover};
use bloodraven_group::view::{recorded, work};
use bloodraven_group::{durability, tail};
use bloodraven_health::detection::PrimaryState;
use bloodraven_health::status::summary::ConditionState;
use bloodraven_health::status::{readiness, standby_conditions};
use bloodraven_health::topology;
use bloodraven_ports::{Bus, Clock, Ports, SitesUpdate};
use bloodraven_reconcile::repair::{reclone, rejoin};
use bloodraven_types::enums::RecoveryState;
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{EmergencyFailover, Group, Phase, ProblemCode, SiteName, SiteState};

use super::Topology;
use crate::common::presence::Availability;
use crate::topology_manager::observe::findings::SiteFindings;
use crate::topology_manager::report::Report;

impl<P: Ports, B: Bus> Topology<P, B> {
    pub(super) fn report_sites(&mut self, group: &Group) {
        for (name, findings) in &mut self.sites {
            if std::mem::take(&mut findings.is_unreported)
                && let Some(site) = group.site(name)
            {
                let mut status = findings.detector.status().clone();
                self.fitness.fill_site_status(group, site, &mut status);
                (self.report)(&group.key, Report::Site(site.role, &status));
            }
        }
    }

    /// Reports runs in progress and holds, for alerts that must last as long as the condition does. The status writer
    /// cannot do this: it counts only completed runs, and may itself be the reason that a run is stuck.
    pub(super) fn report_runs(&self, group: &Group) {
        let planned = claim::live_run(group).is_some_and(|run| run.phase != Phase::Deferred);
        let emergency = group
            .status
            .emergency
            .as_deref()
            .is_some_and(EmergencyFailover::is_live);
        (self.report)(&group.key, Report::InFlight("planned", planned));
        (self.report)(&group.key, Report::InFlight("emergency", emergency));
        (self.report)(&group.key, Report::Held(claim::active_hold(group).is_some()));
        (self.report)(
            &group.key,
            Report::Standby(standby::is_standby(group), standby::status(group)),
        );
        let late = after_cutover::late_writes(group).unwrap_or_default();
        (self.report)(
            &group.key,
            Report::LateWrites(u64::try_from(late.count()).unwrap_or(u64::MAX)),
        );
    }

    /// Reports the sites' metrics and passes their status to the task that writes it.
    pub(super) fn publish_status(&mut self, group: &Group) {
        if !self.has_probed_every_site() {
            return;
        }
        let update = self.build_sites_update(group);
        let writable = update
            .sites
            .iter()
            .filter(|site| site.state == SiteState::Writable)
            .count();
        (self.report)(&group.key, Report::Writable(writable));
        (self.report)(&group.key, Report::WaitCount(durability::primary_count(group)));
        (self.report)(&group.key, Report::UnlimitedLoss(durability::has_unlimited_loss(group)));
        let now = self.ctx.clock.monotonic();
        let can_commit = |site: &SiteStatus| {
            site.state == SiteState::Writable && !fitness::has_problem(&site.problems, ProblemCode::CommitsBlocked)
        };
        // A standby is not meant to.
        self.can_commit = update.sites.iter().any(can_commit) || standby::is_standby(group);
        if self.can_commit {
            self.written_at = now;
        }
        let without = now.saturating_sub(self.written_at);
        (self.report)(&group.key, Report::WriteOutage(without));
        let recloned = work::active_reclone(group).map(|reclone| reclone.site.as_str());
        for site in &update.sites {
            let name = site.name.as_str();
            let divergent = site.divergent_transaction_count.unwrap_or_default();
            (self.report)(&group.key, Report::Divergent(name, divergent));
            (self.report)(&group.key, Report::SidecarUnready(name, site.sidecar_problem.is_some()));
            let needs_reclone = site.recovery_state == Some(RecoveryState::NeedsReclone);
            (self.report)(&group.key, Report::NeedsReclone(name, needs_reclone));
            (self.report)(&group.key, Report::Recloning(name, recloned == Some(name)));
        }
        if let Some(forecast) = self.forecast(group, &update.sites) {
            // A group that has opted out of emergency failovers must not alert forever.
            let applies = group.spec.write_lease.enabled && !group.spec.has_one_site() || forecast.holds;
            (self.report)(&group.key, Report::FailoverReady(applies.then_some(forecast.holds)));
            self.forecasts.send_replace(Some(forecast));
        }
        self.updates.send_replace(Some(update));
    }

    /// The state of `FailoverReady`. `None` while the evidence is incomplete.
    fn forecast(&self, group: &Group, sites: &[SiteStatus]) -> Option<ConditionState> {
        match self.controllers.availability(&self.pace) {
            Availability::Unknown => return None,
            Availability::Blocked(state) => return Some(state),
            Availability::Complete => {}
        }
        if standby::is_standby(group) {
            return Some(standby_conditions::forecast(group));
        }
        let primary = match &*self.primary_sight.borrow() {
            PrimaryState::Present(primary) => primary.clone(),
            PrimaryState::Undecided => return None,
            PrimaryState::Alive { .. }
            | PrimaryState::Lost(_)
            | PrimaryState::NoPrimary
            | PrimaryState::TotalLoss
            | PrimaryState::SplitBrain(_)
            | PrimaryState::ForeignWritable(_) => return Some(readiness::without_primary()),
        };
        // The primary's sidecar creates the Lease. The watch alone would miss that of an older release.
        let has_ready_sidecar = self.sites.get(&primary).is_some_and(|site| site.sidecar == Some(None));
        let evidence = Evidence {
            primary: &primary,
            sites,
            probes: &self
                .sites
                .iter()
                .filter_map(|(name, site)| Some((name, site.probe.as_ref()?)))
                .collect(),
            accounts: &self.sites.iter().map(|(name, site)| (name, &site.accounts)).collect(),
            fitness: &self.fitness,
            has_lease: has_ready_sidecar || self.latest_probes.has_seen_lease(&group.key),
        };
        Some(forecast::forecast(group, &evidence, self.ctx.clock.now()))
    }

    pub(super) fn build_sites_update(&mut self, group: &Group) -> SitesUpdate {
        let mut sites: Vec<SiteStatus> = group
            .spec
            .sites
            .iter()
            .filter_map(|site| {
                let findings = self.sites.get(&site.name)?;
                let mut status = findings.detector.status().clone();
                self.add_convergence(group, &mut status, &site.name, findings);
                status.semi_sync_problem = findings.semi_sync_problem.clone();
                status.topology_generation = findings.generation;
                self.fitness.fill_site_status(group, site, &mut status);
                self.inherited
                    .add_stalls(group, &mut status, findings, self.ctx.clock.monotonic());
                if status.state == SiteState::Writable && status.message.is_none() {
                    let about_guard = |problem: &&SiteProblem| {
                        [ProblemCode::GuardNotRunning, ProblemCode::EventSchedulerOff].contains(&problem.code)
                    };
                    status.message = status
                        .problems
                        .iter()
                        .find(about_guard)
                        .map(|problem| problem.message.clone());
                }
                status.sidecar_problem = findings.sidecar.clone().flatten();
                status.sidecar_certificate_end = findings.certificate_end;
                status.sidecar_knows_floor = findings.sidecar_knows_floor;
                status.saved_tail = findings.saved_tail.clone();
                let has_role = status.replicating || status.state == SiteState::Writable;
                let is_logged = status.saved_tail.as_ref().is_some_and(|saved| {
                    saved.unfenced_shutdown_time.is_some() && status.divergent_gtid.as_ref() == Some(&saved.gtid_set)
                });
                if !has_role && (is_logged || findings.had_unfenced_shutdown) {
                    let message = tail::Doubt::ShutDown.to_string();
                    status
                        .problems
                        .push(SiteProblem::new(ProblemCode::UnfencedShutdown, &[], message));
                }
                Some(status)
            })
            .collect();
        let now = self.ctx.clock.monotonic();
        self.readers.record_primary(group, &self.primary_sight.borrow(), now);
        if let Some(time) = self.losses.renewed_at() {
            self.readers.record_renewal(time);
        }
        for site in &mut sites {
            let detector = self.sites.get(&SiteName::new(&site.name)).map(AsRef::as_ref);
            site.serves_reads = detector.is_some_and(|detector| self.readers.update(group, site, detector, now));
        }
        topology::report_duplicate_uuids(&mut sites);
        SitesUpdate {
            active_site: topology::active_site(group, &sites),
            sites,
        }
    }

    /// The site that accepts writes, if any.
    pub(super) fn writable_site(&self) -> Option<SiteName> {
        let sites: Vec<SiteStatus> = self.sites.values().map(|site| site.detector.status().clone()).collect();
        topology::active_site(&self.group.borrow(), &sites)
    }

    fn add_convergence(&self, group: &Group, status: &mut SiteStatus, site: &SiteName, findings: &SiteFindings) {
        let Some(converged) = findings
            .converged
            .as_ref()
            .filter(|_| status.state == SiteState::ReadOnly)
        else {
            self.inherited
                .add_convergence(status, findings, self.writable_site().as_ref());
            // Replicas are not compared while there is no primary. One that needed a reclone still does, and an
            // emergency failover must know that (report B14).
            let mut known = group.status.sites.iter();
            let known = known.find(|known| known.name == status.name);
            let known = known.filter(|known| known.recovery_state == Some(RecoveryState::NeedsReclone));
            if let Some(known) = known.filter(|_| status.state != SiteState::Writable) {
                status.recovery_state = known.recovery_state;
                status.source_convergence_state = known.source_convergence_state;
                status.source_convergence_reason = known.source_convergence_reason;
            }
            return;
        };
        status.source_convergence_state = Some(converged.state);
        status.source_convergence_reason = Some(converged.reason);
        status.recovery_state = rejoin::derive_recovery_state(converged.state, converged.reason);
        if let Some(divergent) = &converged.divergent {
            status.divergent_gtid = Some(divergent.to_string());
            status.divergent_transaction_count = Some(recorded::count_transactions(divergent));
            status.divergent_tail = Some(tail::classify(group, site, divergent));
        }
        let detail = status.message.take().or_else(|| converged.detail.clone());
        let parts = detail
            .into_iter()
            .chain(reclone::automatic::explain_inaction(group, site));
        status.message = parts.reduce(|detail, inaction| format!("{detail}; {inaction}"));
    }
}
