//! Promotes the target of an emergency failover: detaches it, checks the gate, grants the lease, makes it writable and
//! confirms the result.
//!
//! The old primary may be unreachable here, because the record proves that it has stopped writing. Any site that
//! responds must be read-only, and must not have more transactions than the survey found.

use std::time::Duration;

use bloodraven_failover::checks::gtids::{executed_or_received, retrieved_gtid_set};
use bloodraven_failover::checks::judge::ProbeResults;
use bloodraven_failover::health::detection::ProbeOutcome;

use bloodraven_failover::checks::judge;
use bloodraven_failover::repair::reclone;
use bloodraven_failover::{durability, emergency, fitness};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, LeaseError, ServerObservation};
use bloodraven_types::emergency::{CandidateNotPromoted, CandidatePromoted, CandidateStatus, PromoteCandidate};
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::{Fact, Group, HolderIdentity, LeaseState, SiteName, SiteRole};

use crate::common::lease::{self, MakeWritableWindow};
use crate::common::probe;
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::common::stop_receiver::OPTIONAL_PROBE_TIMEOUT;
use crate::common::{partial_transaction, role};
use crate::promoter::receivers;
use crate::promoter::table_locks::ReplicaReaders;

/// Delay between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for one attempt to take the role lock.
const ROLE_LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long granting the lease may fail before the error is reported.
const LEASE_GRANT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a target that is certainly still read-only may be unresponsive. Giving up on it is safe, and another site
/// may be just as good.
const READ_ONLY_TARGET_TIMEOUT: Duration = Duration::from_secs(3);

struct Promotion<'a, D: Database, S: GroupStore, C: Clock> {
    ctx: &'a StepContext<D, S, C>,
    readers: &'a ReplicaReaders,
    given: &'a ReceivedCommand<PromoteCandidate>,
    cancel: &'a CancelFlag,
    goal: GtidSet,
    left_behind: GtidSet,
    loss: LossWindow,
    lease_refused_since: Option<Duration>,
    /// Whether this process or an earlier one may have set `super_read_only=OFF` on the target.
    may_be_writable: bool,
}

/// Promotes the target of an emergency failover (PF-TOP-01, X-LEASE-01).
///
/// # Errors
/// [`Refused`] if the record no longer requests the promotion.
pub(super) async fn promote_candidate<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    readers: &ReplicaReaders,
    given: &ReceivedCommand<PromoteCandidate>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let (Ok(goal), Ok(left_behind)) = (given.command.gtid_set.parse(), given.command.left_behind.parse()) else {
        let detail = "cannot parse the GTID sets in the emergency failover's record".to_owned();
        return Ok(not_promoted(
            EmergencyWaitReason::InvalidGTID,
            detail,
            !given.first_hand,
        ));
    };
    let mut promotion = Promotion {
        ctx,
        readers,
        given,
        cancel,
        goal,
        left_behind,
        loss: LossWindow::default(),
        lease_refused_since: None,
        may_be_writable: !given.first_hand,
    };
    loop {
        let began = ctx.clock.monotonic();
        let detail = match promotion.attempt().await {
            Ok(fact) => return Ok(fact),
            Err(StepError::Final(fact)) => return Ok(*fact),
            Err(StepError::Refused(refused)) => return Err(refused),
            Err(StepError::SiteRemoved) => {
                return Ok(promotion.failed(EmergencyWaitReason::TargetChanged, "the site is not in spec.sites"));
            }
            Err(StepError::Retry(detail)) => detail,
            Err(StepError::Server(error)) => {
                if promotion.is_target_lost(&error, began) {
                    return Ok(promotion.failed(EmergencyWaitReason::TargetUnreachable, error.to_string()));
                }
                error.to_string()
            }
        };
        tracing::warn!(run = %given.about.run_id, detail, "emergency promotion not complete yet; retrying");
        ctx.sleep_unless_cancelled(RETRY_INTERVAL, cancel).await?;
    }
}

impl<D: Database, S: GroupStore, C: Clock> Promotion<'_, D, S, C> {
    async fn attempt(&mut self) -> Result<Fact, StepError> {
        let deadline = self.ctx.clock.now().after(ROLE_LOCK_TIMEOUT);
        let (target, about) = (&self.given.command.target, &self.given.about);
        let taken = self.ctx.acquire_role_lock(target, about, deadline, self.cancel).await?;
        let LockedSession { mut session, group } = taken;
        let outcome = self.detach_and_make_writable(&mut session, &group).await;
        self.ctx.release_role_lock_after(session, outcome).await
    }

    fn is_target_lost(&mut self, error: &DatabaseError, began: Duration) -> bool {
        let now = self.ctx.clock.monotonic();
        let lost = if error.is_login_rejected() && !self.may_be_writable {
            self.loss.record_no_response(began, now)
        } else {
            self.loss.record_error(error, began, now)
        };
        lost || !self.may_be_writable && self.loss.unresponsive_for(now) >= READ_ONLY_TARGET_TIMEOUT
    }

    async fn detach_and_make_writable(&mut self, session: &mut D::Session, group: &Group) -> Result<Fact, StepError> {
        let mut target = session.observe().await?;
        self.loss.record_response();
        self.check_target_unchanged(&target)?;
        if let Err(refusal) = judge::check_promotable(group, &self.given.command.target) {
            return Ok(self.failed(EmergencyWaitReason::TargetChanged, refusal.detail));
        }
        // A writable target is the result of an earlier attempt, which granted it the lease first.
        self.may_be_writable = target.is_writable();
        if !self.may_be_writable {
            self.start_guard(session, group).await?;
            match session.application_sessions().await {
                Ok(readers) => self.readers.record(&self.given.about, readers),
                // The promotion does not depend on the list.
                Err(DatabaseError::Refused { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let others = receivers::stop_all(self.ctx, group, self.given, self.cancel);
        if !self.may_be_writable && target.channels.is_empty() {
            others.await;
        } else if !self.may_be_writable {
            let (detached, ()) = futures::join!(detach(self.ctx, group, session, &target), others);
            match detached? {
                DetachResult::Detached(detached) => target = *detached,
                DetachResult::Unapplied(set) => {
                    let detail = format!("the target received {set} after the survey and has not applied it");
                    return Ok(self.failed(EmergencyWaitReason::TargetChanged, detail));
                }
            }
            self.check_target_unchanged(&target)?;
        }
        self.check_gate_and_make_writable(session, &target).await
    }

    /// A writable server without a running guard would keep accepting writes if its sidecar failed. The guard is an event, which starts as soon
    /// as the server is writable and the event scheduler is on.
    async fn start_guard(&self, session: &mut D::Session, group: &Group) -> Result<(), StepError> {
        if !group.spec.write_lease.enabled {
            return Ok(());
        }
        let guard = session.read_guard_state().await?;
        if !guard.event_enabled {
            return Err(target_changed(
                "the guard's event is not ENABLED on the target".to_owned(),
            ));
        }
        if guard.scheduler_on {
            return Ok(());
        }
        tracing::warn!(group = %group.key, site = %self.given.command.target, "starting the event scheduler, which the guard needs");
        match session.start_event_scheduler().await {
            Err(error @ DatabaseError::Refused { .. }) => {
                Err(target_changed(format!("the guard cannot be started: {error}")))
            }
            started => Ok(started?),
        }
    }

    /// Verifies that the target is the server that the survey saw, and has the required transactions.
    fn check_target_unchanged(&self, target: &ServerObservation) -> Result<(), StepError> {
        let expected = self.given.command.target_server_uuid;
        if target.server_uuid != expected {
            let detail = format!(
                "the target's server_uuid is {}, expected {expected}",
                target.server_uuid
            );
            return Err(target_changed(detail));
        }
        match target.gtid_executed.parse::<GtidSet>() {
            Ok(executed) if executed.contains(&self.goal) => Ok(()),
            Ok(executed) => {
                let missing = self.goal.subtract(&executed);
                Err(target_changed(format!("the target lacks {missing}")))
            }
            Err(error) => Err(self.failed(EmergencyWaitReason::InvalidGTID, error.to_string()).into()),
        }
    }

    /// Verifies that the claim is still ours and that every responding site is read-only without new transactions,
    /// grants the lease to the target, then makes it writable immediately.
    async fn check_gate_and_make_writable(
        &mut self,
        session: &mut D::Session,
        target: &ServerObservation,
    ) -> Result<Fact, StepError> {
        let Ok(group) = self.ctx.store.get(&self.given.about.group).await else {
            return Err(StepError::Retry("cannot read the claim".to_owned()));
        };
        emergency::check_claimed(&group, &self.given.about)?;
        self.check_gate(&group, target).await?;
        let window = self.grant_lease(&group, target).await?;
        if target.serves_writes() {
            return Ok(self.promoted(target));
        }
        emergency::check_claimed(&group, &self.given.about)?;
        if self.cancel.is_set() {
            return Err(Refused::Cancelled.into());
        }
        window.check(&self.ctx.clock)?;
        self.may_be_writable = true;
        if let Err(error) = role::make_writable(session, &group.spec).await {
            if !error.may_have_taken_effect() && !error.is_unresponsive() {
                self.may_be_writable = false;
            }
            return Err(error.into());
        }
        let opened = session.observe().await?;
        if opened.server_uuid == self.given.command.target_server_uuid && opened.serves_writes() {
            return Ok(self.promoted(target));
        }
        let detail = "the target is not writable immediately after its promotion";
        Err(StepError::Retry(detail.to_owned()))
    }

    async fn check_gate(&self, group: &Group, target: &ServerObservation) -> Result<(), StepError> {
        let answers = self.probe_other_sites(group).await;
        let known = target
            .gtid_executed
            .parse::<GtidSet>()
            .unwrap_or_default()
            .union(&self.left_behind);
        for site in &group.spec.sites {
            let Some(Ok(answer)) = answers.get(&site.name) else {
                continue;
            };
            if answer.is_writable() {
                let detail = format!("\"{}\" is writable", site.name);
                return Err(self.failed(EmergencyWaitReason::SiteWritable, detail).into());
            }
            let executed = answer.gtid_executed.parse::<GtidSet>();
            if executed.is_ok_and(|executed| reclone::has_no_data(group, &site.name, &executed)) {
                continue;
            }
            let more = match (site.role, executed_or_received(answer)) {
                (SiteRole::PrimaryCandidate, Some(all)) => all.subtract(&known),
                (SiteRole::PrimaryCandidate, None) => {
                    let detail = format!("cannot parse the GTID sets of \"{}\"", site.name);
                    return Err(self.failed(EmergencyWaitReason::InvalidGTID, detail).into());
                }
                (SiteRole::DisasterRecovery | SiteRole::ReadOnly, all) => all
                    .and_then(|all| lost_primary_transactions(group, &site.name, &all))
                    .unwrap_or_default()
                    .subtract(&known),
            };
            if !more.is_empty() {
                let detail = format!(
                    "\"{}\" has transactions that the survey did not find: {more}",
                    site.name
                );
                return Err(self.failed(EmergencyWaitReason::TargetChanged, detail).into());
            }
        }
        Ok(())
    }

    /// Probes every other site. The old primary gets a short timeout: it is proven to have stopped writing, and waiting
    /// for it extends the write outage.
    async fn probe_other_sites(&self, group: &Group) -> ProbeResults {
        let command = &self.given.command;
        let source = command.source.as_ref().filter(|source| **source != command.target);
        let except: Vec<&SiteName> = source.into_iter().chain([&command.target]).collect();
        let probe_source = async {
            let site = group.site(source?)?;
            match probe::probe_for_detector(self.ctx, group, site, OPTIONAL_PROBE_TIMEOUT).await {
                ProbeOutcome::Responded(answer) => Some((site.name.clone(), Ok(*answer))),
                ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) => None,
            }
        };
        let (mut answers, source) = futures::join!(probe::probe_sites(self.ctx, group, &except), probe_source);
        answers.extend(source);
        answers
    }

    /// Grants the lease to the target, conditional on the version that the revocation left.
    async fn grant_lease(
        &mut self,
        group: &Group,
        target: &ServerObservation,
    ) -> Result<MakeWritableWindow, StepError> {
        if !group.spec.write_lease.enabled {
            return Ok(MakeWritableWindow::UNLIMITED);
        }
        let holder = HolderIdentity::new(self.given.command.target.clone(), target.server_uuid);

        let lease = match self.ctx.store.read_lease(&group.key).await {
            Ok(Some(lease)) => lease,
            Ok(None) => return Err(self.lease_not_granted("the write lease no longer exists")),
            Err(error) => return Err(self.handle_lease_error(&error)),
        };
        let ours = match lease.state {
            LeaseState::Revoked | LeaseState::Released => lease.epoch == self.given.command.lease_epoch,
            LeaseState::Held => lease.holder == holder && lease.epoch > self.given.command.lease_epoch,
        };
        if !ours {
            let detail = format!(
                "the write lease is {} by {} in epoch {}, and was revoked in epoch {}",
                lease.state, lease.holder, lease.epoch, self.given.command.lease_epoch
            );
            return Err(self.lease_not_granted(&detail));
        }
        match lease::write_grant(&self.ctx.store, &self.ctx.clock, group, Some(&lease), &holder).await {
            Ok(window) => {
                tracing::info!(group = %group.key, %holder, epoch = %lease.epoch.next(), "granted the write lease to the target");
                self.lease_refused_since = None;
                Ok(window)
            }
            Err(error) => Err(self.handle_lease_error(&error)),
        }
    }

    fn handle_lease_error(&mut self, error: &LeaseError) -> StepError {
        let now = self.ctx.clock.monotonic();
        let since = *self.lease_refused_since.get_or_insert(now);
        if now.saturating_sub(since) < LEASE_GRANT_TIMEOUT {
            return StepError::Retry(error.to_string());
        }
        self.lease_not_granted(&error.to_string())
    }

    fn lease_not_granted(&self, detail: &str) -> StepError {
        self.failed(EmergencyWaitReason::LeaseNotGranted, detail).into()
    }

    fn promoted(&self, gated: &ServerObservation) -> Fact {
        Fact::CandidatePromoted(CandidatePromoted {
            target_server_uuid: gated.server_uuid,
            gtid_executed: gated.gtid_executed.clone(),
            confirmation_time: self.ctx.clock.now(),
        })
    }

    fn failed(&self, reason: EmergencyWaitReason, detail: impl Into<String>) -> Fact {
        not_promoted(reason, detail.into(), self.may_be_writable)
    }
}

/// The result of detaching the target's replication channel.
enum DetachResult {
    /// The channel was removed.
    Detached(Box<ServerObservation>),
    /// The channel is stopped but kept: the source came back and sent more than the survey found, and removing the
    /// channel would discard those transactions.
    Unapplied(GtidSet),
}

/// Stops and removes the replication channel, so that no more transactions reach the target.
async fn detach<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    session: &mut D::Session,
    target: &ServerObservation,
) -> Result<DetachResult, DatabaseError> {
    role::stop_for_emergency(
        session,
        &ctx.clock,
        partial_transaction::sources_without_new_transactions(ctx, group, target),
    )
    .await?;
    let stopped = session.observe().await?;
    let sets = (
        retrieved_gtid_set(&stopped).parse::<GtidSet>(),
        stopped.gtid_executed.parse::<GtidSet>(),
    );
    if let (Ok(received), Ok(executed)) = sets {
        let unapplied = received.subtract(&executed);
        if !unapplied.is_empty() {
            return Ok(DetachResult::Unapplied(unapplied));
        }
    }
    session.reset_replica_all().await?;
    Ok(DetachResult::Detached(Box::new(session.observe().await?)))
}

/// The lost primary's own transactions on a site that is never promoted, if another survey would fetch them from there.
/// The site's other transactions are ignored: they may come from another source that never stops.
fn lost_primary_transactions(group: &Group, site: &SiteName, all: &GtidSet) -> Option<GtidSet> {
    let run = group.status.emergency.as_deref()?;
    let is_seen = |candidate: &CandidateStatus| candidate.name == *site && candidate.server_uuid.is_some();
    let fetched = durability::wait_count(&group.spec).is_none() && run.candidates.iter().any(is_seen);
    let is_donor = !emergency::has_errant_transactions(group, site) && fitness::is_fit(group, site, SiteJob::Donor);
    let lost = run.source_server_uuid.filter(|_| fetched && is_donor)?;
    Some(all.only_from(lost.as_uuid()))
}

/// The failure for a target that was replaced or has lost transactions. It is not the server that an earlier attempt
/// may have made writable.
fn target_changed(detail: String) -> StepError {
    not_promoted(EmergencyWaitReason::TargetChanged, detail, false).into()
}

fn not_promoted(reason: EmergencyWaitReason, detail: String, may_be_writable: bool) -> Fact {
    Fact::CandidateNotPromoted(CandidateNotPromoted {
        reason,
        detail,
        may_be_writable,
    })
}
