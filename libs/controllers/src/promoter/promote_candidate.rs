//! The promotion of an emergency: detach, gate, lease, open, confirm.
//!
//! The old primary may be silent here, since the record proves that it has stopped. A site that does answer must not take writes, and must
//! not turn out to have more than the survey knew.

use std::time::Duration;

use bloodraven_failover::detection::Look;
use bloodraven_failover::gtids::{executed_or_received, received};
use bloodraven_failover::judge::Answers;

use bloodraven_failover::{durability, emergency, fitness, judge, reclone};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, LeaseError, ServerObservation};
use bloodraven_types::emergency::{CandidateNotPromoted, CandidatePromoted, CandidateStatus, PromoteCandidate};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::words::EmergencyWaitReason;
use bloodraven_types::{Fact, Group, HolderIdentity, LeaseState, SiteName, SiteRole};

use crate::common::authority::{Authority, StepError};
use crate::common::lease::{self, OpeningWindow};
use crate::common::probe;
use crate::common::step_context::{CancelFlag, GivenCommand, LossWindow, Refused, StepContext};
use crate::common::stop_receiver::STOPPED;
use crate::common::{partial_transaction, role};
use crate::promoter::receivers;
use crate::promoter::table_locks::ReplicaReaders;

/// Before an attempt is repeated.
const RETRY: Duration = Duration::from_millis(200);
/// An authority that takes longer to take is taken anew.
const AUTHORITY: Duration = Duration::from_secs(10);
/// How long the API server may leave the lease ungranted before the reason is told.
const LEASE_PATIENCE: Duration = Duration::from_secs(5);
/// How long a target may be silent that has certainly not been opened: nothing is at stake there, and another site may be as good.
const UNOPENED_PATIENCE: Duration = Duration::from_secs(3);

struct Promotion<'a, D: Database, S: GroupStore, C: Clock> {
    ctx: &'a StepContext<D, S, C>,
    readers: &'a ReplicaReaders,
    given: &'a GivenCommand<PromoteCandidate>,
    cancel: &'a CancelFlag,
    goal: GtidSet,
    left_behind: GtidSet,
    loss: LossWindow,
    lease_refused_since: Option<Duration>,
    /// Whether `super_read_only=OFF` may have reached the target, by this process or an earlier one.
    may_be_writable: bool,
}

/// Promotes the target of an emergency (PF-TOP-01, X-LEASE-01).
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub(super) async fn promote_candidate<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    readers: &ReplicaReaders,
    given: &GivenCommand<PromoteCandidate>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let (Ok(goal), Ok(left_behind)) = (given.command.gtid_set.parse(), given.command.left_behind.parse()) else {
        let detail = "the record's sets cannot be parsed".to_owned();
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
            Err(StepError::Ended(fact)) => return Ok(*fact),
            Err(StepError::Refused(refused)) => return Err(refused),
            Err(StepError::SiteGone) => {
                return Ok(promotion.told(EmergencyWaitReason::TargetChanged, "the site is not in spec.sites"));
            }
            Err(StepError::NotYet(detail)) => detail,
            Err(StepError::Server(error)) => {
                if promotion.is_target_lost(&error, began) {
                    return Ok(promotion.told(EmergencyWaitReason::TargetUnreachable, error.to_string()));
                }
                error.to_string()
            }
        };
        tracing::warn!(run = %given.about.run_id, detail, "the emergency's promotion is not through yet; trying again");
        ctx.pause(RETRY, cancel).await?;
    }
}

impl<D: Database, S: GroupStore, C: Clock> Promotion<'_, D, S, C> {
    async fn attempt(&mut self) -> Result<Fact, StepError> {
        let deadline = self.ctx.clock.now().after(AUTHORITY);
        let (target, about) = (&self.given.command.target, &self.given.about);
        let taken = self.ctx.authority(target, about, deadline, self.cancel).await?;
        let Authority { mut session, group } = taken;
        let outcome = self.detach_and_open(&mut session, &group).await;
        self.ctx.give_back_after(session, outcome).await
    }

    fn is_target_lost(&mut self, error: &DatabaseError, began: Duration) -> bool {
        let now = self.ctx.clock.monotonic();
        let lost = if error.is_refused_login() && !self.may_be_writable {
            self.loss.silent(began, now)
        } else {
            self.loss.failed(error, began, now)
        };
        lost || !self.may_be_writable && self.loss.silence(now) >= UNOPENED_PATIENCE
    }

    async fn detach_and_open(&mut self, session: &mut D::Session, group: &Group) -> Result<Fact, StepError> {
        let mut target = session.observe().await?;
        self.loss.answered();
        self.check_fit(&target)?;
        if let Err(shut) = judge::promotable(group, &self.given.command.target) {
            return Ok(self.told(EmergencyWaitReason::TargetChanged, shut.detail));
        }
        // One that is open was opened by an earlier attempt; the lease was given to it before.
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
        let others = receivers::stop(self.ctx, group, (self.given, self.cancel));
        if !self.may_be_writable && target.channels.is_empty() {
            others.await;
        } else if !self.may_be_writable {
            let (detached, ()) = futures::join!(detach(self.ctx, group, session, &target), others);
            match detached? {
                Detached::Detached(detached) => target = *detached,
                Detached::Unapplied(set) => {
                    let detail = format!("the target has received {set} since and has not applied it");
                    return Ok(self.told(EmergencyWaitReason::TargetChanged, detail));
                }
            }
            self.check_fit(&target)?;
        }
        self.gate_and_open(session, &target).await
    }

    /// A writable server without a running guard would keep accepting writes if its sidecar failed. The guard is an event, which starts as soon
    /// as the server is writable and the event scheduler is on.
    async fn start_guard(&self, session: &mut D::Session, group: &Group) -> Result<(), StepError> {
        if !group.spec.write_lease.enabled {
            return Ok(());
        }
        let guard = session.guard().await?;
        if !guard.event_enabled {
            return Err(changed("the guard's event is not ENABLED on the target".to_owned()));
        }
        if guard.scheduler_on {
            return Ok(());
        }
        tracing::warn!(group = %group.key, site = %self.given.command.target, "starting the event scheduler, which the guard needs");
        match session.start_event_scheduler().await {
            Err(error @ DatabaseError::Refused { .. }) => Err(changed(format!("the guard cannot be started: {error}"))),
            started => Ok(started?),
        }
    }

    /// Whether the target is what the survey saw.
    fn check_fit(&self, target: &ServerObservation) -> Result<(), StepError> {
        let expected = self.given.command.target_server_uuid;
        if target.server_uuid != expected {
            let detail = format!("the target is server {}, not {expected}", target.server_uuid);
            return Err(changed(detail));
        }
        match target.gtid_executed.parse::<GtidSet>() {
            Ok(executed) if executed.contains(&self.goal) => Ok(()),
            Ok(executed) => {
                let missing = self.goal.subtract(&executed);
                Err(changed(format!("the target lacks {missing}")))
            }
            Err(error) => Err(self.told(EmergencyWaitReason::InvalidGTID, error.to_string()).into()),
        }
    }

    /// Every site that answers is read-only and has nothing new, the claim is still ours, the lease is the target's, and then the write
    /// follows at once.
    async fn gate_and_open(&mut self, session: &mut D::Session, target: &ServerObservation) -> Result<Fact, StepError> {
        let Ok(group) = self.ctx.store.get(&self.given.about.group).await else {
            return Err(StepError::NotYet("the claim cannot be read".to_owned()));
        };
        emergency::check_claimed(&group, &self.given.about)?;
        self.gate(&group, target).await?;
        let window = self.lease(&group, target).await?;
        if target.serves_writes() {
            return Ok(self.promoted(target));
        }
        emergency::check_claimed(&group, &self.given.about)?;
        if self.cancel.is_set() {
            return Err(Refused::Cancelled.into());
        }
        window.check(&self.ctx.clock).map_err(StepError::NotYet)?;
        self.may_be_writable = true;
        if let Err(error) = role::open_for_writes(session, &group.spec).await {
            if !error.may_have_happened() && !error.is_no_answer() {
                self.may_be_writable = false;
            }
            return Err(error.into());
        }
        let opened = session.observe().await?;
        if opened.server_uuid == self.given.command.target_server_uuid && opened.serves_writes() {
            return Ok(self.promoted(target));
        }
        let detail = "the target does not read writable right after it was opened";
        Err(StepError::NotYet(detail.to_owned()))
    }

    async fn gate(&self, group: &Group, target: &ServerObservation) -> Result<(), StepError> {
        let answers = self.answers(group).await;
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
                let detail = format!("\"{}\" answers writable", site.name);
                return Err(self.told(EmergencyWaitReason::SiteWritable, detail).into());
            }
            let executed = answer.gtid_executed.parse::<GtidSet>();
            if executed.is_ok_and(|executed| reclone::has_no_data(group, &site.name, &executed)) {
                continue;
            }
            let more = match (site.role, executed_or_received(answer)) {
                (SiteRole::PrimaryCandidate, Some(all)) => all.subtract(&known),
                (SiteRole::PrimaryCandidate, None) => {
                    let detail = format!("the sets of \"{}\" cannot be parsed", site.name);
                    return Err(self.told(EmergencyWaitReason::InvalidGTID, detail).into());
                }
                (SiteRole::DisasterRecovery | SiteRole::ReadOnly, all) => all
                    .and_then(|all| of_lost_primary(group, &site.name, &all))
                    .unwrap_or_default()
                    .subtract(&known),
            };
            if !more.is_empty() {
                let detail = format!("\"{}\" turns out to have {more}", site.name);
                return Err(self.told(EmergencyWaitReason::TargetChanged, detail).into());
            }
        }
        Ok(())
    }

    /// What every other site answers. The old primary is proven to have stopped, and no application can write while it is waited for.
    async fn answers(&self, group: &Group) -> Answers {
        let command = &self.given.command;
        let source = command.source.as_ref().filter(|source| **source != command.target);
        let except: Vec<&SiteName> = source.into_iter().chain([&command.target]).collect();
        let look = async {
            let site = group.site(source?)?;
            match probe::detect(self.ctx, site, STOPPED).await {
                Look::Answered(answer) => Some((site.name.clone(), Ok(*answer))),
                Look::Saturated(_) | Look::Silent(_) => None,
            }
        };
        let (mut answers, source) = futures::join!(probe::sites(self.ctx, group, &except), look);
        answers.extend(source);
        answers
    }

    /// Gives the lease to the target over what the revocation made.
    async fn lease(&mut self, group: &Group, target: &ServerObservation) -> Result<OpeningWindow, StepError> {
        if !group.spec.write_lease.enabled {
            return Ok(OpeningWindow::UNLIMITED);
        }
        let holder = HolderIdentity::new(self.given.command.target.clone(), target.server_uuid);

        let lease = match self.ctx.store.read_lease(&group.key).await {
            Ok(Some(lease)) => lease,
            Ok(None) => return Err(self.ungranted("the write lease is gone")),
            Err(error) => return Err(self.no_lease(&error)),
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
            return Err(self.ungranted(&detail));
        }
        match lease::grant(&self.ctx.store, &self.ctx.clock, group, Some(&lease), &holder).await {
            Ok(window) => {
                tracing::info!(group = %group.key, %holder, epoch = %lease.epoch.next(), "the write lease is the target's");
                self.lease_refused_since = None;
                Ok(window)
            }
            Err(error) => Err(self.no_lease(&error)),
        }
    }

    fn no_lease(&mut self, error: &LeaseError) -> StepError {
        let now = self.ctx.clock.monotonic();
        let since = *self.lease_refused_since.get_or_insert(now);
        if now.saturating_sub(since) < LEASE_PATIENCE {
            return StepError::NotYet(error.to_string());
        }
        self.ungranted(&error.to_string())
    }

    fn ungranted(&self, detail: &str) -> StepError {
        self.told(EmergencyWaitReason::LeaseNotGranted, detail).into()
    }

    fn promoted(&self, gated: &ServerObservation) -> Fact {
        Fact::CandidatePromoted(CandidatePromoted {
            target_server_uuid: gated.server_uuid,
            gtid_executed: gated.gtid_executed.clone(),
            confirmation_time: self.ctx.clock.now(),
        })
    }

    fn told(&self, reason: EmergencyWaitReason, detail: impl Into<String>) -> Fact {
        not_promoted(reason, detail.into(), self.may_be_writable)
    }
}

/// What became of the target's channel.
enum Detached {
    /// It is gone.
    Detached(Box<ServerObservation>),
    /// It is stopped and stays: a source that came back has sent more than the survey knew, and forgetting the channel would
    /// throw that away.
    Unapplied(GtidSet),
}

/// Stops and forgets the channel: from here on nothing reaches the target.
async fn detach<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    session: &mut D::Session,
    target: &ServerObservation,
) -> Result<Detached, DatabaseError> {
    role::stop_for_emergency(
        session,
        &ctx.clock,
        partial_transaction::without_news(ctx, group, target),
    )
    .await?;
    let stopped = session.observe().await?;
    let sets = (
        received(&stopped).parse::<GtidSet>(),
        stopped.gtid_executed.parse::<GtidSet>(),
    );
    if let (Ok(received), Ok(executed)) = sets {
        let unapplied = received.subtract(&executed);
        if !unapplied.is_empty() {
            return Ok(Detached::Unapplied(unapplied));
        }
    }
    session.reset_replica_all().await?;
    Ok(Detached::Detached(Box::new(session.observe().await?)))
}

/// What a site that is never promoted has of the lost primary's own transactions, where another survey would have them fetched from there.
/// What else it has may come from elsewhere, and never ends.
fn of_lost_primary(group: &Group, site: &SiteName, all: &GtidSet) -> Option<GtidSet> {
    let run = group.status.emergency.as_deref()?;
    let is_seen = |candidate: &CandidateStatus| candidate.name == *site && candidate.server_uuid.is_some();
    let fetched = durability::wait_count(&group.spec).is_none() && run.candidates.iter().any(is_seen);
    let is_donor = !emergency::has_parted(group, site) && fitness::is_fit(group, site, SiteJob::Donor);
    let lost = run.source_server_uuid.filter(|_| fetched && is_donor)?;
    Some(all.only_from(lost.as_uuid()))
}

/// Another server in the target's place, or one that has lost what it had: whatever an earlier attempt opened is not this one.
fn changed(detail: String) -> StepError {
    not_promoted(EmergencyWaitReason::TargetChanged, detail, false).into()
}

fn not_promoted(reason: EmergencyWaitReason, detail: String, may_be_writable: bool) -> Fact {
    Fact::CandidateNotPromoted(CandidateNotPromoted {
        reason,
        detail,
        may_be_writable,
    })
}
