//! Ends the old primary's write lease: revokes it, collects the candidates' consent, and waits for proof that the old
//! primary has stopped accepting writes.
//!
//! The wait is kept in memory and restarts in a new process, because a monotonic timestamp means nothing to another
//! process. The wait reason and the final proof are stored in the status.

mod lost_peers;
mod receivers;
mod start;
mod waits;

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::ownership::claim;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_lease::{AckersStopped, Proof, Verdict, Waiter, change};
use bloodraven_ports::{Bus, Clock, DatabaseSession, GroupStore, LeaseError, LeaseStore, Ports, Sidecars};
use bloodraven_types::emergency::{EmergencyWaiting, EndLease, LeaseRevoked, StopProof, WriterStopped};
use bloodraven_types::enums::{EmergencyCause, EmergencyWaitReason};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::Consented;
use bloodraven_types::{
    ConfigDuration, Fact, Group, HolderIdentity, LeaseDuration, LeaseEpoch, MonotonicTime, ServerUuid, SiteName,
    SiteRole,
};

pub use self::waits::Waits;
use super::ackers;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};
use crate::common::{prepared, probe};

/// How often to check for a proof that would end the wait early.
const PROOF_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The delay after a failed read or write of the lease.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// Timeout for probing the old primary. It is short because the server is most likely down.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a newly started process may take to confirm with its own probes that the primary is lost.
const LOSS_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout for one attempt to take the role lock. The next turn tries again.
const ROLE_LOCK_TIMEOUT: Duration = Duration::from_secs(5);

struct LeaseRevocation<'a, P: Ports, X: Sidecars, B: Bus> {
    ctx: &'a StepContext<P>,
    sidecars: &'a X,
    bus: &'a B,
    waits: &'a Waits,
    given: &'a ReceivedCommand<EndLease>,
    cancel: &'a CancelFlag,
    reported_reason: Option<EmergencyWaitReason>,
    /// When this command started, on the monotonic clock.
    began: Duration,
    /// XA transactions that are prepared on the old primary, if it responds.
    prepared: Vec<String>,
    /// Since when only those XA transactions have been waited for.
    prepared_since: Option<Duration>,
    /// When the wait ends without a proof, as of the last evaluation.
    expires_at: Option<Duration>,
    has_stopped_receivers: bool,
    /// The sites that did not respond to a probe earlier in this iteration.
    unresponsive: Vec<SiteName>,
}

/// Revokes the old primary's lease and waits until it has provably stopped accepting writes (X-LEASE-01).
///
/// # Errors
/// [`Refused`] when the status no longer calls for this command.
pub async fn end_lease<P: Ports, X: Sidecars, B: Bus>(
    ctx: &StepContext<P>,
    bus: &B,
    sidecars: &X,
    waits: &Waits,
    given: &ReceivedCommand<EndLease>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut ending = LeaseRevocation {
        ctx,
        sidecars,
        bus,
        waits,
        given,
        cancel,
        reported_reason: None,
        began: ctx.clock.monotonic(),
        prepared: Vec::new(),
        prepared_since: None,
        expires_at: None,
        has_stopped_receivers: false,
        unresponsive: Vec::new(),
    };
    waits.drop_stale_wait(given);
    loop {
        let group = ending.ctx.store.get(&given.about.group).await;
        let pause = match group {
            Ok(group) => {
                claim::check_claimed_emergency(&group, &given.about)?;
                match ending.poll_once(&group).await {
                    Ok(Some(fact)) => return Ok(fact),
                    Ok(None) => {
                        ending.stop_disconnected_receivers(&group).await;
                        ending.final_wait().unwrap_or(PROOF_POLL_INTERVAL)
                    }
                    Err(waiting) => {
                        ending.report_wait(waiting).await;
                        RETRY_INTERVAL
                    }
                }
            }
            Err(error @ bloodraven_ports::StoreError::NotFound { .. }) => return Err(Refused::GroupDeleted(error)),
            Err(_) => RETRY_INTERVAL,
        };
        ctx.sleep_unless_cancelled(pause, cancel).await?;
    }
}

impl<P: Ports, X: Sidecars, B: Bus> LeaseRevocation<'_, P, X, B> {
    /// One iteration: revokes the lease if necessary, collects consents and proofs, and evaluates them.
    async fn poll_once(&mut self, group: &Group) -> Result<Option<Fact>, EmergencyWaiting> {
        // Another search for a proof would only prolong a wait that is over.
        let has_expired = self
            .expires_at
            .take()
            .is_some_and(|at| at <= self.ctx.clock.monotonic());
        self.unresponsive.clear();
        let mut waiter = match self.waits.get(self.given) {
            Some(waiter) => waiter,
            None => match self.begin(group).await? {
                RevocationStart::Waiter(waiter) => *waiter,
                RevocationStart::Finished(fact) => return Ok(Some(fact)),
                RevocationStart::Undecided => return Ok(None),
            },
        };
        let former = waiter.former_holder().clone();
        let proofs = async {
            if has_expired {
                return (None, None);
            }
            self.collect_stop_proofs(group, &waiter).await
        };
        let (consents, (fence, stopped)) = futures::join!(self.request_consents(group, &waiter), proofs);
        // Query only a server that has just responded. Writes are down, and a dead server would cost the full timeout.
        self.prepared = match fence {
            Some(_) => self.list_prepared_xa(group, &waiter).await,
            None => Vec::new(),
        };
        for ReceivedConsent {
            site,
            consented,
            received,
        } in consents
        {
            waiter.record_consent(&site, consented, received);
        }
        self.accept_confirmation(group, &mut waiter).await;
        if let Some(server) = fence {
            waiter.record_fence_proof(server);
        }
        if let Some(stopped) = stopped {
            waiter.record_ackers_stopped(former.server_uuid, stopped);
        }
        let waiter = self.revoke_again_if_changed(group, waiter).await?;
        self.waits.put(self.given, waiter.clone());
        self.evaluate_proofs(group, &waiter).await
    }

    /// The rest of the wait, if it is too short for another probe of the former holder.
    fn final_wait(&self) -> Option<Duration> {
        let remaining = self.expires_at?.saturating_sub(self.ctx.clock.monotonic());
        (remaining <= PROOF_POLL_INTERVAL + PROBE_TIMEOUT).then_some(remaining)
    }

    fn stopped_without_lease_fact(&self) -> Fact {
        Fact::WriterStopped(WriterStopped {
            revoked: LeaseRevoked {
                lease_epoch: LeaseEpoch::default(),
                duration: LeaseDuration::FLOOR,
                revocation_time: self.ctx.clock.now(),
                holder: None,
            },
            proof: StopProof::LeaseDisabled,
        })
    }

    /// Seeks proof that the former holder no longer accepts writes. The former holder is most likely down or
    /// partitioned, so it is probed last. If it is merely read-only, it is probed first, so that its replicas can keep
    /// receiving its remaining transactions.
    async fn collect_stop_proofs(&self, group: &Group, waiter: &Waiter) -> (Option<ServerUuid>, Option<AckersStopped>) {
        let run = group.status.emergency.as_deref();
        let answers = run.is_some_and(|run| run.cause == EmergencyCause::NoWriter);
        if answers && let Some(fenced) = self.verify_former_holder_fenced(group, waiter).await {
            return (Some(fenced), None);
        }
        let former = waiter.former_holder();
        match ackers::stop_ackers(self.ctx, group, &self.given.about, self.cancel, former).await {
            Some(stopped) => (None, Some(stopped)),
            None if answers || self.unresponsive.contains(&former.site) => (None, None),
            None => (self.verify_former_holder_fenced(group, waiter).await, None),
        }
    }

    async fn list_prepared_xa(&self, group: &Group, waiter: &Waiter) -> Vec<String> {
        match group.site(&waiter.former_holder().site) {
            Some(site) => prepared::list_on_site(self.ctx, group, site, PROBE_TIMEOUT).await,
            None => Vec::new(),
        }
    }

    /// Whether to keep waiting for XA transactions that are prepared on the stopped old primary. A live coordinator
    /// commits them within moments, and other sites can then receive them. Because writes are down, the wait is limited
    /// to `fenceGrace` (X-FEN-04, X-NOW-01).
    fn should_wait_for_xa(&mut self, group: &Group) -> bool {
        if self.prepared.is_empty() {
            return false;
        }
        let now = self.ctx.clock.monotonic();
        let since = *self.prepared_since.get_or_insert(now);
        now.saturating_sub(since) < group.spec.planned_failover.fence_grace.get()
    }

    /// Requests all missing consents concurrently.
    async fn request_consents(&self, group: &Group, waiter: &Waiter) -> Vec<ReceivedConsent> {
        // A candidate added after the holder was partitioned knows nothing of the promises made to it. The peers named
        // in the lease do, so ask them too.
        let former = &waiter.former_holder().site;
        let peers = waiter.peers().filter_map(|site| group.site(site));
        let asked: BTreeMap<&SiteName, &SiteSpec> = candidates(group, waiter)
            .chain(peers)
            .map(|site| (&site.name, site))
            .collect();
        let missing = asked
            .into_values()
            .filter(|site| site.name != *former && waiter.lacks_consent_of(&site.name));
        let asked = missing.map(|site| async {
            match self.sidecars.request_consent(&group.into(), site, waiter.epoch()).await {
                Ok(consented) => Some(ReceivedConsent { site: site.name.clone(), consented, received: self.now() }),
                Err(error) => {
                    tracing::debug!(group = %group.key, site = %site.name, %error, "could not get the sidecar's consent");
                    None
                }
            }
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// Confirms that the former holder's server is fenced. Only a live read under the server's role lock counts as
    /// proof.
    async fn verify_former_holder_fenced(&self, group: &Group, waiter: &Waiter) -> Option<ServerUuid> {
        let holder = waiter.former_holder();
        let site = group.site(&holder.site)?;
        match probe::probe_for_detector(self.ctx, group, site, PROBE_TIMEOUT).await {
            ProbeOutcome::Responded(answer) if answer.is_fenced() && answer.server_uuid == holder.server_uuid => {}
            ProbeOutcome::Responded(_)
            | ProbeOutcome::TooManyConnections(_)
            | ProbeOutcome::Unresponsive(_)
            | ProbeOutcome::TimedOut(_) => {
                return None;
            }
        }
        let deadline = self.ctx.clock.now().after(ROLE_LOCK_TIMEOUT);
        let taken = self
            .ctx
            .acquire_role_lock(&holder.site, &self.given.about, deadline, self.cancel)
            .await;
        let mut session = taken.ok()?.session;
        let answer = session.observe().await.ok()?;
        let proven = (answer.is_fenced() && answer.server_uuid == holder.server_uuid).then_some(answer.server_uuid);
        if proven.is_some() && answer.offline_mode {
            // `offline_mode` also blocks replicas, and this server may have transactions that none of them has yet.
            session.disable_offline_mode().await.ok()?;
        }
        self.ctx.release_role_lock(session).await;
        proven
    }

    /// Revokes the lease again if it has changed: the holder may have released it, or another controller may have
    /// written it.
    async fn revoke_again_if_changed(&self, group: &Group, waiter: Waiter) -> Result<Waiter, EmergencyWaiting> {
        let Ok(Some(lease)) = self.ctx.store.read_lease(&group.key).await else {
            return Ok(waiter);
        };
        if lease.version == waiter.lease().version {
            return Ok(waiter);
        }
        let revoked = self
            .ctx
            .store
            .write_lease(&group.key, Some(&lease), &change::revoke_lease(&lease))
            .await;
        let revoked = revoked.map_err(lease_unreachable_wait)?;
        Ok(waiter.after_repeated_revocation(revoked, self.now()))
    }

    async fn evaluate_proofs(&mut self, group: &Group, waiter: &Waiter) -> Result<Option<Fact>, EmergencyWaiting> {
        let lease = waiter.lease();
        let revoked = LeaseRevoked {
            lease_epoch: lease.epoch,
            duration: lease.duration,
            revocation_time: self.ctx.clock.now(),
            holder: Some(waiter.former_holder().clone()),
        };
        let verdicts: Vec<(SiteName, Verdict)> = candidates(group, waiter)
            .map(|site| (site.name.clone(), waiter.verdict(&identity(waiter, site), self.now())))
            .collect();
        let open = verdicts.iter().find_map(|(_, verdict)| match verdict {
            Verdict::MakeWritable(proof) => Some(proof),
            Verdict::Wait { .. } | Verdict::NoConsent { .. } => None,
        });
        // Proof that the former holder has stopped for good needs no candidate's consent. The former holder may itself
        // be the site that is made writable again.
        if let Some(proof) = waiter.stop_proof().or_else(|| open.cloned()) {
            if self.should_wait_for_xa(group) {
                return Ok(None);
            }
            let former = &waiter.former_holder().site;
            prepared::report_left_behind(self.ctx, group, former, &self.prepared).await;
            let proof = match proof {
                Proof::Released => StopProof::LeaseReleased,
                Proof::FenceRead | Proof::OwnLease => StopProof::FenceRead {
                    server_uuid: waiter.former_holder().server_uuid,
                },
                Proof::AckersStopped(stopped) => StopProof::AckersStopped {
                    stopped: stopped.stopped,
                    ackers: stopped.ackers,
                    wait_count: stopped.wait_count,
                },
                Proof::Expired => StopProof::LeaseEnded {
                    waited: ConfigDuration::new(lease.duration.for_waiter()),
                },
            };
            return Ok(Some(Fact::WriterStopped(WriterStopped { revoked, proof })));
        }
        let waits = verdicts.iter().filter_map(|(_, verdict)| match verdict {
            Verdict::Wait { remaining, .. } => Some(*remaining),
            Verdict::MakeWritable(_) | Verdict::NoConsent { .. } => None,
        });
        self.expires_at = waits.min().map(|remaining| self.ctx.clock.monotonic() + remaining);
        match self.expires_at {
            Some(_) if self.given.command.revoked.is_none() => {
                if self.reported_reason != Some(EmergencyWaitReason::LeaseNotEnded) {
                    self.reported_reason = Some(EmergencyWaitReason::LeaseNotEnded);
                    self.report_fact(Fact::LeaseRevoked(revoked)).await;
                }
                Ok(None)
            }
            Some(_) => Ok(None),
            None => Err(EmergencyWaiting {
                reason: EmergencyWaitReason::ConsentMissing,
                // The epoch is left out: a detail that changed with each revocation would cause a status write each
                // time.
                detail: lost_peers::describe_missing_consent(group, waiter),
            }),
        }
    }

    /// Reports a wait reason unless it is the same as the last one. A repeat would only cause a needless write.
    async fn report_wait(&mut self, waiting: EmergencyWaiting) {
        if self.reported_reason == Some(waiting.reason) {
            return;
        }
        self.reported_reason = Some(waiting.reason);
        self.report_fact(Fact::EmergencyWaiting(waiting)).await;
    }

    async fn report_fact(&self, fact: Fact) {
        if let Err(error) = self.bus.report_fact(&self.given.about, fact).await {
            tracing::debug!(%error, "could not report progress");
        }
    }

    fn now(&self) -> MonotonicTime {
        MonotonicTime::new(self.ctx.clock.monotonic())
    }
}

/// A sidecar's consent, and when it arrived.
struct ReceivedConsent {
    site: SiteName,
    consented: Consented,
    received: MonotonicTime,
}

enum RevocationStart {
    Waiter(Box<Waiter>),
    Finished(Fact),
    /// This process cannot tell yet whether the primary is lost.
    Undecided,
}

/// The sites that could take over from the former holder.
fn candidates<'a>(group: &'a Group, waiter: &'a Waiter) -> impl Iterator<Item = &'a SiteSpec> {
    let former = &waiter.former_holder().site;
    group
        .spec
        .sites
        .iter()
        .filter(move |site| site.role == SiteRole::PrimaryCandidate && site.name != *former)
}

/// An identity that the waiter can distinguish from the former holder. The site name is enough: the candidate's server
/// UUID matters only when the lease is granted to it.
fn identity(waiter: &Waiter, site: &SiteSpec) -> HolderIdentity {
    HolderIdentity::new(site.name.clone(), waiter.former_holder().server_uuid)
}

fn lease_unreachable_wait(error: LeaseError) -> EmergencyWaiting {
    EmergencyWaiting {
        reason: EmergencyWaitReason::LeaseUnreachable,
        detail: error.to_string(),
    }
}
