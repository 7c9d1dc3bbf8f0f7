//! The start of a revocation: verifies that the primary is still lost, and then revokes its lease.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_failover::emergency;
use bloodraven_group::fitness;
use bloodraven_group::run::follow_up;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_lease::{Waiter, change};
use bloodraven_ports::{Bus, Clock, LeaseStore, Ports, Sidecars};
use bloodraven_types::emergency::{EmergencyWaiting, PrimaryBack};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::{
    Fact, Group, HolderIdentity, LeaseDuration, LeaseEpoch, LeaseState, ServerUuid, SiteName, SiteRole, WriteLease,
};

use super::{LOSS_CONFIRMATION_TIMEOUT, LeaseRevocation, PROBE_TIMEOUT, RevocationStart, lease_unreachable_wait};
use crate::common::probe;
use crate::topology_manager::latest_probes::LossEvidence;

/// Timeout for probing a primary that responds. A re-assert may just have made it writable, as in every new group, and a slow
/// response must not get it fenced again.
const RESPONDING_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl<P: Ports, X: Sidecars, B: Bus> LeaseRevocation<'_, P, X, B> {
    /// Revokes the lease with a write conditional on the version just read, and creates the waiter from the response.
    /// The reported loss is first verified against current probes (X-SEC-03).
    pub(super) async fn begin(&mut self, group: &Group) -> Result<RevocationStart, EmergencyWaiting> {
        let first = self.given.command.revoked.is_none();
        if first {
            match self.waits.latest_probes.evaluate_loss(&group.key) {
                LossEvidence::Credible => {}
                LossEvidence::Alive(site) if self.is_previous_primary(group, &site) => {}
                LossEvidence::Alive(site) => {
                    return Ok(RevocationStart::Finished(Fact::PrimaryBack(PrimaryBack { site })));
                }
                LossEvidence::Undecided if self.can_wait_for_probes() => return Ok(RevocationStart::Undecided),
                LossEvidence::Undecided => {}
            }
        }
        if !group.spec.write_lease.enabled {
            return Ok(RevocationStart::Finished(
                match self.find_writable_site(group, None).await.filter(|_| first) {
                    Some(site) => Fact::PrimaryBack(PrimaryBack { site }),
                    None => self.stopped_without_lease_fact(),
                },
            ));
        }
        let lease = self
            .ctx
            .store
            .read_lease(&group.key)
            .await
            .map_err(lease_unreachable_wait)?;
        let Some(lease) = lease else {
            return self.begin_without_lease(group).await;
        };
        if first && let Some(site) = self.find_live_primary(group, &lease).await {
            return Ok(RevocationStart::Finished(Fact::PrimaryBack(PrimaryBack { site })));
        }
        // No renewal has been accepted since this version was first read, so the wait can count from that read. This
        // holds only for renewals, which are the versions that name peers: after a grant the site is made writable, and
        // its sidecar counts from that later moment. Look up the time before the write, because a poll of the lease
        // right after the write would remember only the new version.
        let is_renewal = lease.peers.is_some();
        let read = self.waits.latest_probes.lease_read_at(&group.key, &lease.version);
        let read = read.filter(|_| is_renewal);
        let revoked = self
            .ctx
            .store
            .write_lease(&group.key, Some(&lease), &change::revoke_lease(&lease))
            .await;
        let revoked = revoked.map_err(lease_unreachable_wait)?;
        let renewed_by = read.unwrap_or_else(|| self.now());
        tracing::warn!(group = %group.key, run = %self.given.about.run_id, holder = %lease.holder, epoch = %revoked.epoch, state = %revoked.state, "the write lease is revoked");
        let waiter = Waiter::from_revocation(revoked, renewed_by);
        self.waits.put(self.given, waiter.clone());
        Ok(RevocationStart::Waiter(Box::new(waiter)))
    }

    /// Handles a group without a Lease. Once an administrator has chosen a site, a revoked Lease is created and waited
    /// out as usual.
    async fn begin_without_lease(&mut self, group: &Group) -> Result<RevocationStart, EmergencyWaiting> {
        let run = group.status.emergency.as_deref();
        let source = self.given.command.source.as_ref();
        let Some(chosen) = run.and_then(|run| emergency::chosen_site(group, run)) else {
            return match self
                .find_never_leased_primary(group)
                .await
                .filter(|_| self.given.command.revoked.is_none())
            {
                Some(site) => Ok(RevocationStart::Finished(Fact::PrimaryBack(PrimaryBack { site }))),
                None => Err(emergency::missing_lease_wait(group, source)),
            };
        };
        if let Some(site) = self.find_writable_site(group, None).await {
            return Ok(RevocationStart::Finished(Fact::PrimaryBack(PrimaryBack { site })));
        }
        let site = source.cloned().unwrap_or(chosen);
        let known = run
            .and_then(|run| run.source_server_uuid)
            .or_else(|| fitness::status_of(group, &site)?.server_uuid);
        // A former primary that was never probed gets the nil UUID, which no server has.
        let former = HolderIdentity::new(site, known.unwrap_or(ServerUuid::new(Default::default())));
        // A sidecar makes no promise for an epoch older than the one it has consented to, so the new lease has to be
        // newer.
        let candidates = group
            .spec
            .sites
            .iter()
            .filter(|site| site.role == SiteRole::PrimaryCandidate);
        let access = group.into();
        let consents = candidates.map(|site| self.sidecars.request_consent(&access, site, LeaseEpoch::default()));
        let epoch = futures::future::join_all(consents)
            .await
            .into_iter()
            .flatten()
            .map(|consent| consent.epoch)
            .max();
        let duration = LeaseDuration::from_duration(group.spec.sidecar.lease_timeout.get());
        let content = change::initial_revoked_lease(&former, duration, epoch.unwrap_or_default());
        let revoked = self
            .ctx
            .store
            .write_lease(&group.key, None, &content)
            .await
            .map_err(lease_unreachable_wait)?;
        tracing::warn!(group = %group.key, run = %self.given.about.run_id, holder = %former, epoch = %revoked.epoch, state = %revoked.state, "the write lease is revoked");
        let waiter = Waiter::from_revocation(revoked, self.now());
        self.waits.put(self.given, waiter.clone());
        Ok(RevocationStart::Waiter(Box::new(waiter)))
    }

    /// Whether the site is the predecessor of the primary that is now lost. The lost primary was promoted only after
    /// that site had provably stopped.
    fn is_previous_primary(&self, group: &Group, site: &SiteName) -> bool {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.cause == EmergencyCause::PromotedSiteLost)
            && self.given.command.source.as_ref() != Some(site)
    }

    /// Whether there is still time to wait for this process's own probes before trusting the reported loss.
    fn can_wait_for_probes(&self) -> bool {
        self.ctx.clock.monotonic().saturating_sub(self.began) < LOSS_CONFIRMATION_TIMEOUT
    }

    /// The primary, if it is not lost after all: it accepts writes, or it holds the lease again although the loss was
    /// reported because its sidecar had released the lease.
    async fn find_live_primary(&mut self, group: &Group, lease: &WriteLease) -> Option<SiteName> {
        let run = group.status.emergency.as_deref();
        if run.is_some_and(|run| run.commits_blocked) {
            // A blocked primary is expected to look writable. `begin` has checked that its commits still hang.
            return None;
        }
        let given_back = run.is_some_and(|run| run.cause == EmergencyCause::PrimaryGone);
        if given_back && lease.state == LeaseState::Held {
            return Some(lease.holder.site.clone());
        }
        self.find_writable_site(group, Some(&lease.holder.site)).await
    }

    /// The primary of a group that has never had a lease, if all sites except read-only ones respond and are fenced. No
    /// lease needs to be revoked, and the topology manager makes that site writable once this run has released the
    /// claim.
    async fn find_never_leased_primary(&self, group: &Group) -> Option<SiteName> {
        let sites = group.spec.sites.iter().filter(|site| site.role != SiteRole::ReadOnly);
        let looks = sites.map(|site| probe::probe_for_detector(self.ctx, group, site, PROBE_TIMEOUT));
        let answers = futures::future::join_all(looks).await;
        let is_fenced = |look: &ProbeOutcome| matches!(look, ProbeOutcome::Responded(answer) if answer.is_fenced());
        let known = self
            .given
            .command
            .source
            .clone()
            .or_else(|| follow_up::last_failover_target(group));
        known.filter(|_| answers.iter().all(is_fenced))
    }

    /// The site that accepts writes, among the possible primaries: the site reported lost, the active site in the
    /// status, and the lease holder.
    async fn find_writable_site(&mut self, group: &Group, holder: Option<&SiteName>) -> Option<SiteName> {
        let mut may_be: BTreeSet<&SiteName> = [&self.given.command.source, &group.status.active_site]
            .into_iter()
            .flatten()
            .chain(holder)
            .collect();
        let silent = self
            .waits
            .latest_probes
            .silent_host(&group.key, self.ctx.clock.monotonic());
        self.unresponsive.extend(silent.filter(|site| may_be.remove(site)));
        let run = group.status.emergency.as_deref();
        let responds = run.is_some_and(|run| run.cause == EmergencyCause::NoWriter);
        let limit = if responds {
            RESPONDING_PROBE_TIMEOUT
        } else {
            PROBE_TIMEOUT
        };
        let looks = may_be
            .into_iter()
            .filter_map(|name| group.site(name))
            .map(|site| async {
                (
                    &site.name,
                    probe::probe_for_detector(self.ctx, group, site, limit).await,
                )
            });
        let mut writable = None;
        for (site, look) in futures::future::join_all(looks).await {
            match look {
                ProbeOutcome::Responded(answer) if answer.serves_writes() => _ = writable.get_or_insert(site),
                ProbeOutcome::Responded(_) | ProbeOutcome::TooManyConnections(_) => {}
                ProbeOutcome::Unresponsive(_) | ProbeOutcome::TimedOut(_) => self.unresponsive.push(site.clone()),
            }
        }
        writable.cloned()
    }
}
