//! Ending the old primary's write lease: the revocation, the candidates' consent, and the wait for a proof.
//!
//! The wait lives in the memory of one process and begins anew in another: a moment on a monotonic clock means nothing to another process.
//! What was waited for and what proves the end is the record's.

mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bloodraven_failover::detection::Look;
use bloodraven_failover::lease::{AckersStopped, Proof, Verdict, Waiter, change};
use bloodraven_failover::{emergency, fitness, healing};
use bloodraven_ports::{Bus, Clock, Database, DatabaseSession, GroupStore, LeaseError, Sidecars};
use bloodraven_types::emergency::{EmergencyWaiting, EndLease, LeaseRevoked, PrimaryBack, StopProof, WriterStopped};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::Consented;
use bloodraven_types::words::{EmergencyCause, EmergencyWaitReason};
use bloodraven_types::{
    ConfigDuration, Fact, Group, HolderIdentity, LeaseDuration, LeaseEpoch, LeaseState, MonotonicTime, ServerUuid,
    SiteName, SiteRole, WriteLease,
};

pub use self::waits::Waits;
use super::ackers;
use super::latest_probes::LossEvidence;
use crate::common::step_context::{CancelFlag, GivenCommand, Refused, StepContext};
use crate::common::{prepared, probe};

/// Between two looks at what could prove the end sooner.
const PAUSE: Duration = Duration::from_millis(200);
/// After a lease that could not be read or written.
const RETRY: Duration = Duration::from_millis(300);
/// How long a look at the old primary may take: it is most likely dead.
const LOOK: Duration = Duration::from_millis(300);
/// How long a process that has just begun to look may take to see for itself whether the primary is lost.
const SEE_FOR_ITSELF: Duration = Duration::from_secs(12);
/// An authority that takes longer to take is taken anew.
const AUTHORITY: Duration = Duration::from_secs(5);

struct Ending<'a, D: Database, S: GroupStore, C: Clock, X: Sidecars, B: Bus> {
    ctx: &'a StepContext<D, S, C>,
    sidecars: &'a X,
    bus: &'a B,
    waits: &'a Waits,
    given: &'a GivenCommand<EndLease>,
    cancel: &'a CancelFlag,
    told: Option<EmergencyWaitReason>,
    /// When this command was taken up, on the monotonic clock.
    began: Duration,
    /// XA transactions that are prepared on the old primary, as far as it answers.
    prepared: Vec<String>,
    /// Since when nothing but those is waited for.
    prepared_since: Option<Duration>,
}

/// Revokes the old primary's lease and waits until it has provably stopped (X-LEASE-01).
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub async fn end_lease<D: Database, S: GroupStore, C: Clock, X: Sidecars, B: Bus>(
    ctx: &StepContext<D, S, C>,
    (bus, sidecars): (&B, &X),
    waits: &Waits,
    given: &GivenCommand<EndLease>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut ending = Ending {
        ctx,
        sidecars,
        bus,
        waits,
        given,
        cancel,
        told: None,
        began: ctx.clock.monotonic(),
        prepared: Vec::new(),
        prepared_since: None,
    };
    waits.leave_former(given);
    loop {
        let group = ending.ctx.store.get(&given.about.group).await;
        let pause = match group {
            Ok(group) => {
                bloodraven_failover::emergency::check_claimed(&group, &given.about)?;
                match ending.turn(&group).await {
                    Ok(Some(fact)) => return Ok(fact),
                    Ok(None) => PAUSE,
                    Err(waiting) => {
                        ending.tell(waiting).await;
                        RETRY
                    }
                }
            }
            Err(error @ bloodraven_ports::StoreError::NotFound { .. }) => return Err(Refused::Gone(error)),
            Err(_) => RETRY,
        };
        ctx.pause(pause, cancel).await?;
    }
}

impl<D: Database, S: GroupStore, C: Clock, X: Sidecars, B: Bus> Ending<'_, D, S, C, X, B> {
    /// One turn: revoke when that is not done, ask, look, and judge.
    async fn turn(&mut self, group: &Group) -> Result<Option<Fact>, EmergencyWaiting> {
        let run = self.given.about.run_id;
        let mut waiter = match self.waits.get(run) {
            Some(waiter) => waiter,
            None => match self.begin(group).await? {
                Begun::Waiter(waiter) => *waiter,
                Begun::Told(fact) => return Ok(Some(fact)),
                Begun::NotYet => return Ok(None),
            },
        };
        let former = waiter.former_holder().clone();
        let (consents, (fence, stopped)) = futures::join!(self.consents(group, &waiter), self.proofs(group, &waiter));
        // Only a server that has just answered is asked: writes stand still, and a dead one would cost its whole deadline.
        self.prepared = match fence {
            Some(_) => self.prepared(group, &waiter).await,
            None => Vec::new(),
        };
        for (site, consented, received) in consents {
            waiter.consented(&site, consented, received);
        }
        if let Some(server) = fence {
            waiter.fence_proven(server);
        }
        if let Some(stopped) = stopped {
            waiter.ackers_stopped(former.server_uuid, stopped);
        }
        let waiter = self.released_meanwhile(group, waiter).await?;
        self.waits.put(self.given, waiter.clone());
        self.judge(group, &waiter).await
    }

    /// The revocation: a write over exactly what was read. Its answer makes the waiter. Before the lease is taken from its holder, the loss
    /// is held against what can be seen now (X-SEC-03).
    async fn begin(&mut self, group: &Group) -> Result<Begun, EmergencyWaiting> {
        let first = self.given.command.revoked.is_none();
        if first {
            match self.waits.latest_probes.of_loss(&group.key) {
                LossEvidence::Credible => {}
                LossEvidence::Alive(site) if self.is_former(group, &site) => {}
                LossEvidence::Alive(site) => return Ok(Begun::Told(Fact::PrimaryBack(PrimaryBack { site }))),
                LossEvidence::NotYet if self.has_time() => return Ok(Begun::NotYet),
                LossEvidence::NotYet => {}
            }
        }
        if !group.spec.write_lease.enabled {
            return Ok(Begun::Told(match self.serving(group, None).await.filter(|_| first) {
                Some(site) => Fact::PrimaryBack(PrimaryBack { site }),
                None => self.without_lease(),
            }));
        }
        let lease = self.ctx.store.read_lease(&group.key).await.map_err(unreachable_lease)?;
        let Some(lease) = lease else {
            return self.begin_without_lease(group).await;
        };
        if first && let Some(site) = self.living(group, &lease).await {
            return Ok(Begun::Told(Fact::PrimaryBack(PrimaryBack { site })));
        }
        // The version that is overwritten has been there since it was read first: no renewal was accepted after that. Only renewals name peers. A
        // grant is followed by the opening of its site, whose sidecar counts from there. It is asked for before the write: a look at the lease
        // right after that remembers only the new version.
        let is_renewal = lease.peers.is_some();
        let read = self.waits.latest_probes.lease_read_at(&group.key, &lease.version);
        let read = read.filter(|_| is_renewal);
        let revoked = self
            .ctx
            .store
            .write_lease(&group.key, Some(&lease), &change::revoked(&lease))
            .await;
        let revoked = revoked.map_err(unreachable_lease)?;
        let renewed_by = read.unwrap_or_else(|| self.now());
        tracing::warn!(group = %group.key, run = %self.given.about.run_id, holder = %lease.holder, epoch = %revoked.epoch, state = %revoked.state, "the write lease is revoked");
        let waiter = Waiter::revoked(revoked, renewed_by);
        self.waits.put(self.given, waiter.clone());
        Ok(Begun::Waiter(Box::new(waiter)))
    }

    /// The group has no Lease. Once an administrator has chosen a site, a revoked one is created and waited out as usual.
    async fn begin_without_lease(&mut self, group: &Group) -> Result<Begun, EmergencyWaiting> {
        let run = group.status.emergency.as_deref();
        let source = self.given.command.source.as_ref();
        let Some(chosen) = run.and_then(|run| emergency::chosen_site(group, run)) else {
            return match self
                .never_opened(group)
                .await
                .filter(|_| self.given.command.revoked.is_none())
            {
                Some(site) => Ok(Begun::Told(Fact::PrimaryBack(PrimaryBack { site }))),
                None => Err(emergency::lease_missing(group, source)),
            };
        };
        if let Some(site) = self.serving(group, None).await {
            return Ok(Begun::Told(Fact::PrimaryBack(PrimaryBack { site })));
        }
        let site = source.cloned().unwrap_or(chosen);
        let known = run
            .and_then(|run| run.source_server_uuid)
            .or_else(|| fitness::status_of(group, &site)?.server_uuid);
        // A former primary that was never probed gets the nil UUID, which no server has.
        let former = HolderIdentity::new(site, known.unwrap_or(ServerUuid::new(Default::default())));
        // A sidecar makes no promise for an epoch older than the one it has consented to, so the new lease has to be newer.
        let candidates = group
            .spec
            .sites
            .iter()
            .filter(|site| site.role == SiteRole::PrimaryCandidate);
        let consents = candidates.map(|site| self.sidecars.consent(&group.key, site, LeaseEpoch::default()));
        let epoch = futures::future::join_all(consents)
            .await
            .into_iter()
            .flatten()
            .map(|consent| consent.epoch)
            .max();
        let duration = LeaseDuration::from_duration(group.spec.sidecar.lease_timeout.get());
        let content = change::first_revoked(&former, duration, epoch.unwrap_or_default());
        let revoked = self
            .ctx
            .store
            .write_lease(&group.key, None, &content)
            .await
            .map_err(unreachable_lease)?;
        tracing::warn!(group = %group.key, run = %self.given.about.run_id, holder = %former, epoch = %revoked.epoch, state = %revoked.state, "the write lease is revoked");
        let waiter = Waiter::revoked(revoked, self.now());
        self.waits.put(self.given, waiter.clone());
        Ok(Begun::Waiter(Box::new(waiter)))
    }

    /// Whether the site is the primary before the one that is lost now. That one was promoted once the site had provably stopped.
    fn is_former(&self, group: &Group, site: &SiteName) -> bool {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.cause == EmergencyCause::PromotedSiteLost)
            && self.given.command.source.as_ref() != Some(site)
    }

    /// Whether the sites may still be looked at before this command counts on what it was told.
    fn has_time(&self) -> bool {
        self.ctx.clock.monotonic().saturating_sub(self.began) < SEE_FOR_ITSELF
    }

    /// A primary that is not lost: it takes writes, or holds the lease although the loss was told because its sidecar had given that back.
    async fn living(&self, group: &Group, lease: &WriteLease) -> Option<SiteName> {
        let run = group.status.emergency.as_deref();
        if run.is_some_and(|run| run.commits_blocked) {
            // It is expected to look writable. `begin` has checked that its commits still hang.
            return None;
        }
        let given_back = run.is_some_and(|run| run.cause == EmergencyCause::PrimaryGone);
        if given_back && lease.state == LeaseState::Held {
            return Some(lease.holder.site.clone());
        }
        self.serving(group, Some(&lease.holder.site)).await
    }

    /// The primary of a group that has never had a lease, when every site but readers answers and none takes writes: no lease has to be ended,
    /// and the topology manager opens that site once this run has given the claim back.
    async fn never_opened(&self, group: &Group) -> Option<SiteName> {
        let sites = group.spec.sites.iter().filter(|site| site.role != SiteRole::ReadOnly);
        let looks = sites.map(|site| probe::detect(self.ctx, site, LOOK));
        let answers = futures::future::join_all(looks).await;
        let is_fenced = |look: &Look| matches!(look, Look::Answered(answer) if answer.is_fenced());
        let known = self
            .given
            .command
            .source
            .clone()
            .or_else(|| healing::last_failover_target(group));
        known.filter(|_| answers.iter().all(is_fenced))
    }

    /// The site that answers as a primary, of those that may be it: the one that the loss names, the one on the record, and the lease's
    /// holder.
    async fn serving(&self, group: &Group, holder: Option<&SiteName>) -> Option<SiteName> {
        let may_be: BTreeSet<&SiteName> = [&self.given.command.source, &group.status.active_site]
            .into_iter()
            .flatten()
            .chain(holder)
            .collect();
        let looks = may_be
            .into_iter()
            .filter_map(|name| group.site(name))
            .map(|site| async {
                match probe::detect(self.ctx, site, LOOK).await {
                    Look::Answered(answer) if answer.serves_writes() => Some(site.name.clone()),
                    Look::Answered(_) | Look::Saturated(_) | Look::Silent(_) => None,
                }
            });
        futures::future::join_all(looks).await.into_iter().flatten().next()
    }

    fn without_lease(&self) -> Fact {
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

    /// What proves that the former holder takes no writes any more. Most likely it is dead or cut off, so it is asked last; but first where
    /// it is only read-only, so that its followers go on to receive what it still has.
    async fn proofs(&self, group: &Group, waiter: &Waiter) -> (Option<ServerUuid>, Option<AckersStopped>) {
        let run = group.status.emergency.as_deref();
        let answers = run.is_some_and(|run| run.cause == EmergencyCause::NoWriter);
        if answers && let Some(fenced) = self.fence(group, waiter).await {
            return (Some(fenced), None);
        }
        let former = waiter.former_holder();
        match ackers::stop(self.ctx, group, (&self.given.about, self.cancel), former).await {
            Some(stopped) => (None, Some(stopped)),
            None if answers => (None, None),
            None => (self.fence(group, waiter).await, None),
        }
    }

    async fn prepared(&self, group: &Group, waiter: &Waiter) -> Vec<String> {
        match group.site(&waiter.former_holder().site) {
            Some(site) => prepared::at(self.ctx, site, LOOK).await,
            None => Vec::new(),
        }
    }

    /// The old primary has stopped, but for what is prepared there. A coordinator that lives commits that within moments, and other sites can
    /// receive it then. A group without a writer waits no longer than a fence's grace for one (X-FEN-04, X-NOW-01).
    fn awaits_coordinator(&mut self, group: &Group) -> bool {
        if self.prepared.is_empty() {
            return false;
        }
        let now = self.ctx.clock.monotonic();
        let since = *self.prepared_since.get_or_insert(now);
        now.saturating_sub(since) < group.spec.planned_failover.fence_grace.get()
    }

    /// Consents that are still missing, asked for all at once.
    async fn consents(&self, group: &Group, waiter: &Waiter) -> Vec<(SiteName, Consented, MonotonicTime)> {
        // A candidate that came since the holder was cut off knows nothing of its promises; those that it asks for them do.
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
            match self.sidecars.consent(&group.key, site, waiter.epoch()).await {
                Ok(consented) => Some((site.name.clone(), consented, self.now())),
                Err(error) => {
                    tracing::debug!(group = %group.key, site = %site.name, %error, "no consent");
                    None
                }
            }
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// A live read of the former holder's server under its authority lock: only there does a fence prove anything.
    async fn fence(&self, group: &Group, waiter: &Waiter) -> Option<ServerUuid> {
        let holder = waiter.former_holder();
        let site = group.site(&holder.site)?;
        match probe::detect(self.ctx, site, LOOK).await {
            Look::Answered(answer) if answer.is_fenced() && answer.server_uuid == holder.server_uuid => {}
            Look::Answered(_) | Look::Saturated(_) | Look::Silent(_) => return None,
        }
        let deadline = self.ctx.clock.now().after(AUTHORITY);
        let taken = self
            .ctx
            .authority(&holder.site, &self.given.about, deadline, self.cancel)
            .await;
        let mut session = taken.ok()?.session;
        let answer = session.observe().await.ok()?;
        let proven = (answer.is_fenced() && answer.server_uuid == holder.server_uuid).then_some(answer.server_uuid);
        if proven.is_some() && answer.offline_mode {
            // Replicas are shut out with all other clients, and it may have what none of them has yet.
            session.let_in().await.ok()?;
        }
        self.ctx.give_back(session).await;
        proven
    }

    /// The holder may have released the lease since, or another program may have written it: then it is revoked over that.
    async fn released_meanwhile(&self, group: &Group, waiter: Waiter) -> Result<Waiter, EmergencyWaiting> {
        let Ok(Some(lease)) = self.ctx.store.read_lease(&group.key).await else {
            return Ok(waiter);
        };
        if lease.version == waiter.lease().version {
            return Ok(waiter);
        }
        let revoked = self
            .ctx
            .store
            .write_lease(&group.key, Some(&lease), &change::revoked(&lease))
            .await;
        let revoked = revoked.map_err(unreachable_lease)?;
        Ok(waiter.revoked_again(revoked, self.now()))
    }

    async fn judge(&mut self, group: &Group, waiter: &Waiter) -> Result<Option<Fact>, EmergencyWaiting> {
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
            Verdict::Open(proof) => Some(proof),
            Verdict::Wait { .. } | Verdict::NoConsent { .. } => None,
        });
        // What stops the former holder for good needs no candidate's consent: it may be the one to open again.
        if let Some(proof) = waiter.stopped().or_else(|| open.cloned()) {
            if self.awaits_coordinator(group) {
                return Ok(None);
            }
            let former = &waiter.former_holder().site;
            prepared::tell(self.ctx, group, former, &self.prepared).await;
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
                Proof::RanOut => StopProof::LeaseEnded {
                    waited: ConfigDuration::new(lease.duration.for_waiter()),
                },
            };
            return Ok(Some(Fact::WriterStopped(WriterStopped { revoked, proof })));
        }
        let waits = verdicts.iter().find_map(|(_, verdict)| match verdict {
            Verdict::Wait { what, .. } => Some(what.clone()),
            Verdict::Open(_) | Verdict::NoConsent { .. } => None,
        });
        match waits {
            Some(_) if self.given.command.revoked.is_none() => {
                if self.told != Some(EmergencyWaitReason::LeaseNotEnded) {
                    self.told = Some(EmergencyWaitReason::LeaseNotEnded);
                    self.say(Fact::LeaseRevoked(revoked)).await;
                }
                Ok(None)
            }
            Some(_) => Ok(None),
            None => Err(EmergencyWaiting {
                reason: EmergencyWaitReason::ConsentMissing,
                // Without the epoch: a detail that changes with each revocation would make a record each time.
                detail: "no candidate's sidecar has consented to the end of the write lease".to_owned(),
            }),
        }
    }

    /// Each reason is told once in a row; what is told again would only be a write.
    async fn tell(&mut self, waiting: EmergencyWaiting) {
        if self.told == Some(waiting.reason) {
            return;
        }
        self.told = Some(waiting.reason);
        self.say(Fact::EmergencyWaiting(waiting)).await;
    }

    async fn say(&self, fact: Fact) {
        if let Err(error) = self.bus.tell(&self.given.about, fact).await {
            tracing::debug!(%error, "progress was not told");
        }
    }

    fn now(&self) -> MonotonicTime {
        MonotonicTime::new(self.ctx.clock.monotonic())
    }
}

enum Begun {
    Waiter(Box<Waiter>),
    Told(Fact),
    /// This process does not see yet whether the primary is lost.
    NotYet,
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

/// A candidate as the waiter tells it from the former holder, which is another site. Its server counts when the lease is given
/// to it, not here.
fn identity(waiter: &Waiter, site: &SiteSpec) -> HolderIdentity {
    HolderIdentity::new(site.name.clone(), waiter.former_holder().server_uuid)
}

fn unreachable_lease(error: LeaseError) -> EmergencyWaiting {
    EmergencyWaiting {
        reason: EmergencyWaitReason::LeaseUnreachable,
        detail: error.to_string(),
    }
}
