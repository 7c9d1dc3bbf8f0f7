//! Promotes the target of a planned failover: determines how far an earlier attempt got, detaches the target, checks
//! the gate, makes the target writable and confirms the result. No other code makes a run's target writable.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_failover::checks::SitePair;
use bloodraven_failover::checks::judge::{self, GateRefusal, ProbeResults, PromotionBinding, TargetState};
use bloodraven_failover::ownership::claim::NotLive;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, ServerObservation};
use bloodraven_types::command::PromoteTarget;
use bloodraven_types::fact::{Fact, Promoted, PromotionFailed, PromotionReach};
use bloodraven_types::{Group, HolderIdentity, Reason, SiteName};

use crate::common::lease;
use crate::common::probe;
use crate::common::role;
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CLAIM_READ_MAX_AGE, CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};

/// Delay before retrying an attempt that failed while the target was reachable.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a peer may be unresponsive at the gate before the run rolls back: enough for one more probe, not a full
/// loss window.
const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the final check of the target may take after the deadline.
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the other sites may take to respond once the target is writable. Clients are waiting for its publication in
/// the meantime.
const CONFIRM_PROBE_TIMEOUT: Duration = Duration::from_millis(500);

struct Promotion<'a, D: Database, S: GroupStore, C: Clock> {
    ctx: &'a StepContext<D, S, C>,
    given: &'a ReceivedCommand<PromoteTarget>,
    cancel: &'a CancelFlag,
    fenced: GtidSet,
    target_loss: LossWindow,
    source_loss: LossWindow,
    peer_silent_since: Option<Duration>,
    /// How far this process or an earlier one may have changed the target. An earlier process is assumed to have sent
    /// everything until a check under the role lock shows how far it got (PF-PRO-06).
    reached: PromotionReach,
    /// Whether this process has sent the statement that makes the target writable.
    sent: bool,
}

/// Promotes the target (PF-PRO-01 to PF-PRO-09).
///
/// # Errors
/// [`Refused`] if the record no longer requests the promotion.
pub async fn promote<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &ReceivedCommand<PromoteTarget>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let reached = if given.first_hand {
        PromotionReach::NothingWritten
    } else {
        PromotionReach::MayBeWritable
    };
    let Ok(fenced) = given.command.gtid_set.parse::<GtidSet>() else {
        let detail = format!("cannot parse the fenced GTID set: {:?}", given.command.gtid_set);
        return Ok(failed(Reason::InvalidGTID, detail, reached, Vec::new()));
    };
    let mut promotion = Promotion {
        ctx,
        given,
        cancel,
        fenced,
        target_loss: LossWindow::default(),
        source_loss: LossWindow::default(),
        peer_silent_since: None,
        reached,
        sent: false,
    };
    let mut last = None;
    loop {
        let began = ctx.clock.monotonic();
        let detail = match promotion.attempt().await {
            Ok(fact) => return Ok(fact),
            Err(StepError::Final(fact)) => return Ok(*fact),
            Err(StepError::Retry(detail)) => detail,
            Err(StepError::Server(error)) => {
                if promotion.target_loss.record_error(&error, began, ctx.clock.monotonic()) {
                    return Ok(promotion.failed(Reason::TargetLost, error.to_string()));
                }
                error.to_string()
            }
            Err(StepError::SiteRemoved) => {
                let detail = format!("site \"{}\" is not in spec.sites", given.command.target);
                return Ok(promotion.failed(Reason::UnknownSite, detail));
            }
            // The deadline may pass during an attempt. Report the error of the previous attempt, which explains the
            // delay.
            Err(StepError::Refused(Refused::NotLive(passed @ NotLive::DeadlinePassed { .. }))) => {
                return promotion
                    .handle_timeout(last.unwrap_or_else(|| passed.to_string()))
                    .await;
            }
            Err(StepError::Refused(refused)) => return Err(refused),
        };
        tracing::warn!(run = %given.about.run_id, detail, "promotion not complete yet; retrying");
        if ctx.clock.now().after(RETRY_INTERVAL) >= given.command.deadline {
            return promotion.handle_timeout(detail).await;
        }
        last = Some(detail);
        ctx.sleep_unless_cancelled(RETRY_INTERVAL, cancel).await?;
    }
}

impl<D: Database, S: GroupStore, C: Clock> Promotion<'_, D, S, C> {
    async fn attempt(&mut self) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let taken =
            self.ctx
                .acquire_role_lock_and_observe(&command.target, &self.given.about, command.deadline, self.cancel);
        let (LockedSession { mut session, group }, target) = taken.await?;
        let outcome = self.detach_and_make_writable(&mut session, &group, target).await;
        self.ctx.release_role_lock_after(session, outcome).await
    }

    async fn detach_and_make_writable(
        &mut self,
        session: &mut D::Session,
        group: &Group,
        mut target: ServerObservation,
    ) -> Result<Fact, StepError> {
        self.target_loss.record_response();
        match judge::classify_target(&target, self.binding()) {
            TargetState::Changed { reason, detail } => return self.handle_changed_target(group, reason, detail).await,
            TargetState::UnexpectedlyWritable { detail } => return Ok(self.unexplained_writable(detail)),
            TargetState::Writable => self.reached = PromotionReach::Writable,
            TargetState::Detached | TargetState::Replica => self.reached = PromotionReach::NothingWritten,
        }
        if let Err(refusal) = judge::check_promotable(group, &self.given.command.target) {
            return Ok(self.gate_failure(refusal));
        }
        if !target.channels.is_empty() {
            // Without its channel, the target changes only through writes that the gate allows.
            target = session.detach_and_observe().await?;
            if target.is_writable() {
                // The target was a read-only replica before its channel was removed, and this run has not made it
                // writable. Stop now: later, its state would be indistinguishable from the result of our own promotion.
                let site = &self.given.command.target;
                return Ok(self.unexplained_writable(format!(
                    "another process or an administrator made \"{site}\" writable before it was promoted"
                )));
            }
        }
        self.check_gate_and_make_writable(session, group, &target).await
    }

    /// Handles a target that differs from the recorded intent. A restarted promoter may find a replacement for a server
    /// that its predecessor made writable. Any data that only that server had was written after the fence, so the run
    /// rolls back if the source is still fenced, has the whole fenced set, and no other site is writable (PF-PRO-10).
    async fn handle_changed_target(
        &mut self,
        group: &Group,
        reason: Reason,
        detail: String,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        if self.reached == PromotionReach::MayBeWritable && !self.sent && reason == Reason::TargetChanged {
            let answers = probe::probe_sites(self.ctx, group, &[&command.target]).await;
            let peers = judge::classify_peers(group, &[&command.source, &command.target], &answers);
            let intact = answers.get(&command.source).is_some_and(|answer| {
                answer.as_ref().is_ok_and(|source| {
                    let executed = source.gtid_executed.parse::<GtidSet>();
                    source.server_uuid == command.source_server_uuid
                        && source.is_fenced()
                        && executed.is_ok_and(|executed| executed.contains(&self.fenced))
                })
            });
            if intact && peers.writable.is_empty() && peers.unreadable.is_empty() {
                self.reached = PromotionReach::NothingWritten;
                return Ok(self.failed(reason, detail));
            }
            let silent = !peers.unreadable.is_empty() || answers.get(&command.source).is_none_or(Result::is_err);
            if silent && !self.record_source_timeout() {
                return Err(StepError::Retry(detail));
            }
        }
        Ok(self.failed(reason, detail))
    }

    /// The failure for a target that is writable for an unknown reason.
    fn unexplained_writable(&self, detail: String) -> Fact {
        let ambiguous = vec![self.given.command.target.clone()];
        failed(Reason::ExecuteFailed, detail, PromotionReach::Writable, ambiguous)
    }

    /// Reads the gate's evidence and the claim in parallel, then makes the target writable immediately (PF-PRO-02).
    async fn check_gate_and_make_writable(
        &mut self,
        session: &mut D::Session,
        known: &Group,
        target: &ServerObservation,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let claimed = self
            .ctx
            .read_claimed_group(&self.given.about, command.deadline, self.cancel);
        let except = [&command.target];
        let probed = probe::probe_sites(self.ctx, known, &except);
        // A site added since `known` was read is not probed here, so the gate treats it as unreadable.
        let began = self.ctx.clock.monotonic();
        let lease = lease::read_current(&self.ctx.store, known);
        let (group, answers, lease) = futures::join!(claimed, probed, lease);
        let mut group = group?;
        if self.ctx.clock.monotonic().saturating_sub(began) > CLAIM_READ_MAX_AGE {
            group = self
                .ctx
                .read_claimed_group(&self.given.about, command.deadline, self.cancel)
                .await?;
        }
        let bound = PromotionBinding {
            fenced: &self.fenced.clone(),
            ..self.binding()
        };
        let sites = SitePair::new(&command.source, &command.target);
        let gate = |answers: &ProbeResults| judge::check_pre_write_gate(&group, sites, bound, target, answers);
        let peers = match gate(&answers) {
            Ok(peers) => peers,
            Err(refusal) => return self.handle_gate_refusal(refusal),
        };
        self.source_loss.record_response();
        self.peer_silent_since = None;
        if self.reached != PromotionReach::Writable || !target.serves_writes() {
            let holder = HolderIdentity::new(command.target.clone(), target.server_uuid);
            let lease_given = lease::grant_to_server(&self.ctx.store, &self.ctx.clock, &group, lease, &holder).await;
            let window = lease_given?;
            if let Some(answers) = probe::refresh_if_stale(self.ctx, &group, &except, began).await
                && let Err(refusal) = gate(&answers)
            {
                return self.handle_gate_refusal(refusal);
            }
            window.check(&self.ctx.clock)?;
            let before = std::mem::replace(&mut self.reached, PromotionReach::MayBeWritable);
            self.sent = true;
            if let Err(error) = role::make_writable(session, &group.spec).await {
                if !error.may_have_taken_effect() && !error.is_unresponsive() {
                    // A refused statement changes nothing. An earlier process may still have made the target writable.
                    self.reached = before;
                }
                return Err(error.into());
            }
        }
        self.confirm(session, &group, peers.unresponsive_readers).await
    }

    /// Confirms on the same session that the same server is writable, and releases the role lock. Also probes every
    /// other site again: a site that became writable after the gate saw it read-only is a second writer (PF-PRO-11).
    async fn confirm(
        &mut self,
        session: &mut D::Session,
        group: &Group,
        silent_at_the_gate: Vec<SiteName>,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let except = [&command.target];
        let (opened, answers) = futures::join!(
            session.observe_and_release_role_lock(),
            probe::probe_sites_within(self.ctx, group, &except, CONFIRM_PROBE_TIMEOUT)
        );
        let opened = opened?;
        match judge::classify_target(&opened, self.binding()) {
            TargetState::Writable if opened.serves_writes() => {
                let sites = SitePair::new(&command.source, &command.target);
                match judge::check_sole_writer(group, sites, self.binding(), &answers) {
                    Ok(silent) => {
                        let unreachable_peers: BTreeSet<SiteName> =
                            silent_at_the_gate.into_iter().chain(silent).collect();
                        Ok(Fact::Promoted(Promoted {
                            target_server_uuid: opened.server_uuid,
                            confirmation_time: self.ctx.clock.now(),
                            unreachable_peers: unreachable_peers.into_iter().collect(),
                        }))
                    }
                    Err(refusal) => {
                        self.reached = PromotionReach::Writable;
                        Ok(self.gate_failure(refusal))
                    }
                }
            }
            TargetState::Writable | TargetState::Detached | TargetState::Replica => {
                self.reached = PromotionReach::MayBeWritable;
                let detail = "the target is not writable immediately after its promotion";
                Err(StepError::Retry(detail.to_owned()))
            }
            TargetState::Changed { reason, detail } => {
                Ok(failed(reason, detail, PromotionReach::MayBeWritable, Vec::new()))
            }
            TargetState::UnexpectedlyWritable { detail } => Ok(self.unexplained_writable(detail)),
        }
    }

    /// Retries an unresponsive source for its loss window, and an unresponsive peer briefly. Every other refusal is
    /// final (PF-PRO-03, PF-PRO-04).
    fn handle_gate_refusal(&mut self, refusal: GateRefusal) -> Result<Fact, StepError> {
        if !refusal.transient || self.reached != PromotionReach::NothingWritten {
            return Ok(self.gate_failure(refusal));
        }
        let now = self.ctx.clock.monotonic();
        let over = if refusal.reason == Reason::SourceLost {
            self.record_source_timeout()
        } else {
            now.saturating_sub(*self.peer_silent_since.get_or_insert(now)) >= PEER_RESPONSE_TIMEOUT
        };
        if over {
            Ok(self.gate_failure(refusal))
        } else {
            Err(StepError::Retry(refusal.detail))
        }
    }

    /// Records that a probe of the source, which has its own timeout, got no response. Returns whether the loss window
    /// has expired.
    fn record_source_timeout(&mut self) -> bool {
        let now = self.ctx.clock.monotonic();
        self.source_loss.record_no_response(now, now)
    }

    fn failed(&self, reason: Reason, detail: String) -> Fact {
        failed(reason, detail, self.reached, Vec::new())
    }

    fn gate_failure(&self, refusal: GateRefusal) -> Fact {
        let reason = refusal.effective_reason(self.reached != PromotionReach::NothingWritten);
        failed(reason, refusal.detail, self.reached, refusal.ambiguous_sites)
    }

    /// Checks the target once more after the deadline, so that the run does not end with an unknown outcome: a
    /// statement that was sent may have taken effect, even if this process was frozen past its deadline. A target that
    /// is still a replica, or is read-only with exactly the fenced set, was not written to by any process (PF-PRO-07).
    async fn handle_timeout(&mut self, detail: String) -> Result<Fact, Refused> {
        if self.reached != PromotionReach::NothingWritten {
            let until = self.ctx.clock.now().after(FINAL_CHECK_TIMEOUT);
            let (target, about) = (&self.given.command.target, &self.given.about);
            match self.ctx.acquire_role_lock(target, about, until, self.cancel).await {
                Ok(LockedSession { mut session, group }) => {
                    let checked = self.check_final_state(&mut session, &group).await;
                    match self.ctx.release_role_lock_after(session, checked).await {
                        Ok(fact) => return Ok(fact),
                        Err(StepError::Final(fact)) => return Ok(*fact),
                        Err(StepError::Refused(refused)) => return Err(refused),
                        Err(StepError::SiteRemoved | StepError::Server(_) | StepError::Retry(_)) => {}
                    }
                }
                Err(StepError::Refused(refused)) => return Err(refused),
                Err(StepError::SiteRemoved | StepError::Server(_) | StepError::Retry(_) | StepError::Final(_)) => {}
            }
        }
        let reason = match self.reached {
            PromotionReach::NothingWritten => Reason::PromotionAborted,
            PromotionReach::MayBeWritable | PromotionReach::Writable => Reason::PromotionUnconfirmed,
        };
        Ok(self.failed(reason, detail))
    }

    /// Reads the target's state under the role lock, which guarantees that no statement of an earlier session is still
    /// running.
    async fn check_final_state(&mut self, session: &mut D::Session, group: &Group) -> Result<Fact, StepError> {
        match judge::classify_target(&session.observe().await?, self.binding()) {
            TargetState::Replica | TargetState::Detached => {
                self.reached = PromotionReach::NothingWritten;
                Err(StepError::Retry("the target was not made writable".to_owned()))
            }
            TargetState::Writable | TargetState::Changed { .. } | TargetState::UnexpectedlyWritable { .. } => {
                self.confirm(session, group, Vec::new()).await
            }
        }
    }

    fn binding(&self) -> PromotionBinding<'_> {
        PromotionBinding {
            source_server_uuid: self.given.command.source_server_uuid,
            target_server_uuid: self.given.command.target_server_uuid,
            fenced: &self.fenced,
        }
    }
}

fn failed(reason: Reason, detail: String, reached: PromotionReach, ambiguous_sites: Vec<SiteName>) -> Fact {
    Fact::PromotionFailed(PromotionFailed {
        reason,
        detail,
        reached,
        ambiguous_sites,
    })
}
