//! Promotes the target of an emergency failover: detaches it, checks the gate, grants the lease, makes it writable and
//! confirms the result.
//!
//! The old primary may be unreachable here, because the record proves that it has stopped writing. Any site that
//! responds must be read-only, and must not have more transactions than the survey found.

use std::time::Duration;

use bloodraven_failover::checks::{emergency_gate, judge};
use bloodraven_group::gtids::retrieved_gtid_set;
use bloodraven_group::ownership::claim;
use bloodraven_group::probe_results;
use bloodraven_gtid::{GtidSet, ParseGtidError};
use bloodraven_ports::{
    Clock, DatabaseError, DatabaseSession, GroupStore, LeaseError, Locked, Ports, ServerObservation,
};
use bloodraven_types::emergency::{CandidateNotPromoted, CandidatePromoted, PromoteCandidate};
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::{Fact, Group};

use crate::common::lease::GrantError;
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::common::writable::{FormerWriter, MakeWritable, NotWritable, Progress};
use crate::common::{partial_transaction, role};
use crate::promoter::receivers;

/// Delay between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for one attempt to take the role lock.
const ROLE_LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long granting the lease may fail before the error is reported.
const LEASE_GRANT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a target that is certainly still read-only may be unresponsive. Giving up on it is safe, and another site
/// may be just as good.
const READ_ONLY_TARGET_TIMEOUT: Duration = Duration::from_secs(3);

struct Promotion<'a, P: Ports> {
    ctx: &'a StepContext<P>,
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
pub(super) async fn promote_candidate<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<PromoteCandidate>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let may_be_writable = !given.first_hand || given.command.may_be_writable;
    let (Ok(goal), Ok(left_behind)) = (given.command.gtid_set.parse(), given.command.left_behind.parse()) else {
        let detail = "cannot parse the GTID sets in the emergency failover's record".to_owned();
        return Ok(not_promoted(EmergencyWaitReason::InvalidGTID, detail, may_be_writable));
    };
    let mut promotion = Promotion {
        ctx,
        given,
        cancel,
        goal,
        left_behind,
        loss: LossWindow::default(),
        lease_refused_since: None,
        may_be_writable,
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

impl<P: Ports> Promotion<'_, P> {
    async fn attempt(&mut self) -> Result<Fact, StepError> {
        let deadline = self.ctx.clock.now().after(ROLE_LOCK_TIMEOUT);
        let (target, about) = (&self.given.command.target, &self.given.about);
        let mut locked = self.ctx.acquire_role_lock(target, about, deadline, self.cancel).await?;
        let outcome = self.detach_and_make_writable(&mut locked).await;
        self.ctx.release_role_lock_after(locked.session, outcome).await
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

    async fn detach_and_make_writable(&mut self, locked: &mut LockedSession<P>) -> Result<Fact, StepError> {
        let (session, group) = (&mut locked.session, &locked.group);
        let mut target = session.observe().await?;
        self.loss.record_response();
        self.check_target_unchanged(&target)?;
        if !target.is_writable() && self.has_committed(&target) {
            // Like an unreachable target, it must count as the lost primary. Another survey would take its writes for errant ones.
            let detail = "the target has accepted writes, and has been fenced or restarted since".to_owned();
            return Ok(not_promoted(EmergencyWaitReason::TargetUnreachable, detail, true));
        }
        self.may_be_writable = target.is_writable();
        if let Err(refusal) = judge::check_promotable(group, &self.given.command.target) {
            return Ok(self.failed(EmergencyWaitReason::TargetChanged, refusal.detail));
        }
        let stop_others = || receivers::stop_all(self.ctx, group, self.given, self.cancel);
        // An earlier attempt removes the channel first, but an administrator who made the target writable may have left it.
        // The former primary's last writes would then be applied over newer rows when it returns.
        if !target.channels.is_empty() {
            let (detached, ()) = futures::join!(detach(self.ctx, group, session, &target), stop_others());
            match detached? {
                DetachResult::Detached(detached) => target = *detached,
                DetachResult::InvalidSet(error) => {
                    return Ok(self.failed(EmergencyWaitReason::InvalidGTID, error.to_string()));
                }
                DetachResult::Unapplied(set) => {
                    let detail = format!("the target received {set} after the survey and has not applied it");
                    return Ok(self.failed(EmergencyWaitReason::TargetChanged, detail));
                }
            }
            self.check_target_unchanged(&target)?;
        } else if !self.may_be_writable {
            stop_others().await;
        }
        self.make_writable(locked, &target).await
    }

    /// Whether the detached target has committed transactions since the survey, which an earlier attempt has allowed.
    fn has_committed(&self, target: &ServerObservation) -> bool {
        let executed = target.gtid_executed.parse::<GtidSet>();
        target.channels.is_empty() && executed.is_ok_and(|executed| !self.goal.contains(&executed))
    }

    /// Verifies that the target is the server that the survey saw, and has the required transactions.
    fn check_target_unchanged(&self, target: &ServerObservation) -> Result<(), StepError> {
        let expected = self.given.command.target_server_uuid;
        if target.server_uuid != expected {
            let detail = format!(
                "the target's server_uuid is {}, expected {expected}",
                target.server_uuid
            );
            return Err(self.target_changed(detail));
        }
        match target.gtid_executed.parse::<GtidSet>() {
            Ok(executed) if executed.contains(&self.goal) => Ok(()),
            Ok(executed) => {
                let missing = self.goal.subtract(&executed);
                Err(self.target_changed(format!("the target lacks {missing}")))
            }
            Err(error) => Err(self.failed(EmergencyWaitReason::InvalidGTID, error.to_string()).into()),
        }
    }

    /// The failure for a target that was replaced or has lost transactions. If an earlier attempt may have made it writable, its
    /// writes are gone with it, so it counts as the lost primary.
    fn target_changed(&self, detail: String) -> StepError {
        let reason = if self.may_be_writable {
            EmergencyWaitReason::TargetUnreachable
        } else {
            EmergencyWaitReason::TargetChanged
        };
        self.failed(reason, detail).into()
    }

    async fn make_writable(
        &mut self,
        locked: &mut LockedSession<P>,
        target: &ServerObservation,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let request = MakeWritable {
            former_writer: FormerWriter::Revoked {
                site: command.source.as_ref(),
                epoch: command.lease_epoch,
            },
            server: Some(target.clone()),
            ..MakeWritable::default()
        };
        let gate = |group: &_, target: &ServerObservation, answers: &probe_results::ProbeResults| {
            // Once the target is writable, the history continues there, whatever a fenced site has. Only a second writer matters.
            let mut answers = answers.clone();
            answers
                .retain(|_, answer| !target.is_writable() || answer.as_ref().is_ok_and(ServerObservation::is_writable));
            emergency_gate::check(group, &command.target, target, &self.left_behind, &answers)
        };
        let mut progress = Progress::default();
        let outcome = request
            .run(self.ctx, locked, &mut progress, || self.read_claim(), gate)
            .await;
        self.may_be_writable |= progress.may_be_writable;
        if progress.is_sent {
            self.lease_refused_since = None;
        }
        match outcome {
            Ok(writable) => Ok(self.promoted(target, writable.last_replica_session)),
            Err(NotWritable::Claim(error)) => Err(error),
            Err(NotWritable::Gate((reason, detail))) => Ok(self.failed(reason, detail)),
            Err(NotWritable::Guard(detail)) => Ok(self.failed(EmergencyWaitReason::TargetChanged, detail)),
            Err(NotWritable::Lease(GrantError::Lease(error))) => Err(self.handle_lease_error(&error)),
            Err(NotWritable::Lease(error @ GrantError::WindowExpired)) => Err(error.into()),
            Err(NotWritable::Lease(error)) => Err(self.lease_not_granted(&error.to_string())),
            Err(NotWritable::Server(error)) => Err(error.into()),
            Err(NotWritable::Changed(detail)) => Err(StepError::Retry(detail)),
        }
    }

    async fn read_claim(&self) -> Result<Group, StepError> {
        let Ok(group) = self.ctx.store.get(&self.given.about.group).await else {
            return Err(StepError::Retry("cannot read the claim".to_owned()));
        };
        claim::check_claimed_emergency(&group, &self.given.about)?;
        if self.cancel.is_set() {
            return Err(Refused::Cancelled.into());
        }
        Ok(group)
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

    fn promoted(&self, gated: &ServerObservation, last_replica_session: Option<u64>) -> Fact {
        Fact::CandidatePromoted(CandidatePromoted {
            target_server_uuid: gated.server_uuid,
            gtid_executed: gated.gtid_executed.clone(),
            confirmation_time: self.ctx.clock.now(),
            last_replica_session,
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
    /// The channel is stopped but kept, because its relay log may have such transactions.
    InvalidSet(ParseGtidError),
}

/// Stops and removes the replication channel, so that no more transactions reach the target.
async fn detach<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    session: &mut Locked<P::Session>,
    target: &ServerObservation,
) -> Result<DetachResult, DatabaseError> {
    role::stop_for_emergency(
        ctx,
        group,
        session,
        partial_transaction::sources_without_new_transactions(ctx, group, target),
    )
    .await?;
    let stopped = session.observe().await?;
    let sets = (
        retrieved_gtid_set(&stopped).parse::<GtidSet>(),
        stopped.gtid_executed.parse::<GtidSet>(),
    );
    let unapplied = match sets {
        (Ok(received), Ok(executed)) => received.subtract(&executed),
        (Err(error), _) | (_, Err(error)) => return Ok(DetachResult::InvalidSet(error)),
    };
    if !unapplied.is_empty() {
        return Ok(DetachResult::Unapplied(unapplied));
    }
    session.reset_replica_all().await?;
    Ok(DetachResult::Detached(Box::new(session.observe().await?)))
}

fn not_promoted(reason: EmergencyWaitReason, detail: String, may_be_writable: bool) -> Fact {
    Fact::CandidateNotPromoted(CandidateNotPromoted {
        reason,
        detail,
        may_be_writable,
    })
}
