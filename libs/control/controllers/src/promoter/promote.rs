//! Promotes the target of a planned failover: determines how far an earlier attempt got, detaches the target, checks
//! the gate, makes the target writable and confirms the result.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_failover::checks::judge::{self, GateRefusal, PromotionBinding, TargetState};
use bloodraven_failover::checks::promotion_writes;
use bloodraven_group::gtids::executed_or_received;
use bloodraven_group::ownership::claim::NotLive;
use bloodraven_group::probe_results::{self, ProbeResults};
use bloodraven_group::run::sites::SitePair;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, DatabaseSession, GuardObservation, Locked, Ports, ServerAddress, ServerObservation};
use bloodraven_types::command::PromoteTarget;
use bloodraven_types::fact::{Fact, Promoted, PromotionFailed, PromotionReach};
use bloodraven_types::{Group, Reason, SiteName};

use crate::common::probe;
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::common::time::timeout;
use crate::common::writable::{MakeWritable, NotWritable, Progress};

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

/// How long the source's binary log may be searched for the transactions that it logged after its fence.
const PROOF_TIMEOUT: Duration = Duration::from_secs(15);

struct Promotion<'a, P: Ports> {
    ctx: &'a StepContext<P>,
    given: &'a ReceivedCommand<PromoteTarget>,
    cancel: &'a CancelFlag,
    fenced: GtidSet,
    /// See [`PromotionBinding::harmless`].
    harmless: Option<GtidSet>,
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
pub(super) async fn promote<P: Ports>(
    ctx: &StepContext<P>,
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
        harmless: None,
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

impl<P: Ports> Promotion<'_, P> {
    async fn attempt(&mut self) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let taken =
            self.ctx
                .acquire_role_lock_and_observe(&command.target, &self.given.about, command.deadline, self.cancel);
        let (mut locked, target) = taken.await?;
        let outcome = self.detach_and_make_writable(&mut locked, target).await;
        self.ctx.release_role_lock_after(locked.session, outcome).await
    }

    async fn detach_and_make_writable(
        &mut self,
        locked: &mut LockedSession<P>,
        target: ServerObservation,
    ) -> Result<Fact, StepError> {
        let group = &locked.group;
        self.target_loss.record_response();
        let state = judge::classify_target(&target, self.binding());
        let mut answers = ProbeResults::new();
        if self.reached != PromotionReach::NothingWritten
            && matches!(state, TargetState::Changed { .. } | TargetState::Detached)
        {
            answers = probe::probe_sites(self.ctx, group, &[&self.given.command.target]).await;
            if let Some(fact) = self.check_earlier_writes(&target, &answers) {
                return Ok(fact);
            }
        }
        match state {
            TargetState::Changed { reason, detail } => {
                return self.handle_changed_target(group, reason, detail, &answers);
            }
            TargetState::UnexpectedlyWritable { detail } => return Ok(self.unexplained_writable(detail)),
            TargetState::Writable => self.reached = PromotionReach::Writable,
            TargetState::Detached | TargetState::Replica => self.reached = PromotionReach::NothingWritten,
        }
        if let Err(refusal) = judge::check_promotable(group, &self.given.command.target) {
            return Ok(self.gate_failure(refusal));
        }
        if target.channels.is_empty() {
            return self.make_writable(locked, target, None).await;
        }
        // A fence stops neither `XA PREPARE` nor `FLUSH LOGS`. The reset refuses to discard them from the relay log, and
        // would be retried until the deadline.
        if let Some(past) = executed_or_received(&target).map(|all| all.subtract(&self.fenced))
            && !past.is_empty()
        {
            let detail = format!("the target has received transactions outside the fenced GTID set: {past}");
            return Ok(self.failed(Reason::DivergentTarget, detail));
        }
        // Without its channel, the target changes only through writes that the gate allows.
        let (target, guard) = locked.session.detach_and_observe().await?;
        if target.is_writable() {
            // The target was a read-only replica before its channel was removed, and this run has not made it
            // writable. Stop now: later, its state would be indistinguishable from the result of our own promotion.
            let site = &self.given.command.target;
            return Ok(self.unexplained_writable(format!(
                "another process or an administrator made \"{site}\" writable before it was promoted"
            )));
        }
        self.make_writable(locked, target, Some(guard)).await
    }

    /// The failure for a target that accepted writes after an earlier attempt, and no longer does.
    fn check_earlier_writes(&self, target: &ServerObservation, others: &ProbeResults) -> Option<Fact> {
        let detail = promotion_writes::describe(target, others, self.binding())?;
        Some(failed(
            Reason::PromotionUnconfirmed,
            detail,
            PromotionReach::MayBeWritable,
            Vec::new(),
        ))
    }

    /// Handles a target that differs from the recorded intent. A restarted promoter may find a replacement for a server
    /// that its predecessor made writable. No other site has a write of that server, so the run rolls back if the source
    /// is still fenced, has the whole fenced set, and no other site is writable (PF-PRO-10).
    fn handle_changed_target(
        &mut self,
        group: &Group,
        reason: Reason,
        detail: String,
        answers: &ProbeResults,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        if self.reached == PromotionReach::MayBeWritable && !self.sent && reason == Reason::TargetChanged {
            let peers = probe_results::classify_peers(group, &[&command.source, &command.target], answers);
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

    /// Makes the detached target writable if the pre-write gate passes (PF-PRO-02).
    async fn make_writable(
        &mut self,
        locked: &mut LockedSession<P>,
        target: ServerObservation,
        guard: Option<GuardObservation>,
    ) -> Result<Fact, StepError> {
        let ReceivedCommand { about, command, .. } = self.given;
        let request = MakeWritable {
            server: Some(target),
            guard,
            trusts_concurrent_claim: true,
            recheck_peers: Some(CONFIRM_PROBE_TIMEOUT),
            ..MakeWritable::default()
        };
        let (sites, bound) = (SitePair::new(&command.source, &command.target), self.binding());
        let read_claim = || self.ctx.read_claimed_group(about, command.deadline, self.cancel);
        let gate =
            |group: &_, target: &_, answers: &_| judge::check_pre_write_gate(group, sites, bound, target, answers);
        let mut progress = Progress::default();
        let outcome = request.run(self.ctx, locked, &mut progress, read_claim, gate).await;
        if progress.has_passed_gate {
            self.source_loss.record_response();
            self.peer_silent_since = None;
        }
        if progress.may_be_writable {
            self.reached = PromotionReach::MayBeWritable;
        }
        self.sent |= progress.is_sent;
        match outcome {
            Ok(writable) => {
                let silent = writable.passed.unresponsive_readers;
                self.confirm(
                    &locked.group,
                    &writable.confirmed,
                    &writable.peers,
                    silent,
                    writable.last_replica_session,
                )
                .await
            }
            Err(NotWritable::Gate(refusal)) => {
                if self.prove_harmless(&locked.group, &refusal).await {
                    return Err(StepError::Retry(refusal.detail));
                }
                self.handle_gate_refusal(refusal)
            }
            Err(NotWritable::Claim(refused)) => Err(refused.into()),
            Err(NotWritable::Guard(detail)) => Ok(self.failed(Reason::TargetChanged, detail)),
            Err(NotWritable::Lease(error)) => Err(error.into()),
            Err(NotWritable::Server(error)) => Err(error.into()),
            Err(NotWritable::Changed(detail)) => Err(StepError::Retry(detail)),
        }
    }

    /// Whether the refusal is about transactions on the source that change no data, which the gate then ignores. A fence
    /// does not keep log rotation from running `FLUSH LOGS`, and that statement gets a GTID.
    async fn prove_harmless(&mut self, group: &Group, refusal: &GateRefusal) -> bool {
        let (ctx, command) = (self.ctx, &self.given.command);
        let (Some(past), Some(source)) = (&refusal.past_fence, group.site(&command.source)) else {
            return false;
        };
        let proof = async {
            let mut session = ctx
                .sessions
                .take_verified(&ServerAddress::administrative(group, source))
                .await?;
            ctx.errant_proofs
                .has_no_data_changes(group, &mut session, command.source_server_uuid, past)
                .await
        };
        // A real second writer must be reported before the run times out.
        let limit = command
            .deadline
            .since(ctx.clock.now())
            .clamp(CONFIRM_PROBE_TIMEOUT, PROOF_TIMEOUT);
        let is_proven = timeout(&ctx.clock, limit, proof).await == Some(Ok(true));
        if is_proven {
            tracing::info!(group = %group.key, site = %source.name, gtids = %past, "the fenced source logged transactions that change no data");
            self.harmless = Some(past.clone());
        }
        is_proven
    }

    /// Evaluates the target and the other sites after the write. A site that became writable after the gate saw it
    /// read-only is a second writer (PF-PRO-11).
    async fn confirm(
        &mut self,
        group: &Group,
        opened: &ServerObservation,
        answers: &ProbeResults,
        silent_at_the_gate: Vec<SiteName>,
        last_replica_session: Option<u64>,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        match judge::classify_target(opened, self.binding()) {
            TargetState::Writable if opened.serves_writes() => {
                let sites = SitePair::new(&command.source, &command.target);
                let mut verdict = judge::check_sole_writer(group, sites, self.binding(), answers);
                if let Err(refusal) = &verdict
                    && self.prove_harmless(group, refusal).await
                {
                    verdict = judge::check_sole_writer(group, sites, self.binding(), answers);
                }
                match verdict {
                    Ok(silent) => {
                        let unreachable_peers: BTreeSet<SiteName> =
                            silent_at_the_gate.into_iter().chain(silent).collect();
                        Ok(Fact::Promoted(Promoted {
                            target_server_uuid: opened.server_uuid,
                            confirmation_time: self.ctx.clock.now(),
                            unreachable_peers: unreachable_peers.into_iter().collect(),
                            last_replica_session,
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
                let unexplained = || failed(reason, detail, PromotionReach::MayBeWritable, Vec::new());
                Ok(self.check_earlier_writes(opened, answers).unwrap_or_else(unexplained))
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
    async fn check_final_state(&mut self, session: &mut Locked<P::Session>, group: &Group) -> Result<Fact, StepError> {
        match judge::classify_target(&session.observe().await?, self.binding()) {
            TargetState::Replica | TargetState::Detached => {
                self.reached = PromotionReach::NothingWritten;
                Err(StepError::Retry("the target was not made writable".to_owned()))
            }
            TargetState::Writable | TargetState::Changed { .. } | TargetState::UnexpectedlyWritable { .. } => {
                let except = [&self.given.command.target];
                let last_session = session.application_sessions().await?.iter().map(|one| one.id).max();
                let (opened, answers) = futures::join!(
                    session.observe_and_release_role_lock(),
                    probe::probe_sites_within(self.ctx, group, &except, CONFIRM_PROBE_TIMEOUT)
                );
                self.confirm(group, &opened?, &answers, Vec::new(), last_session).await
            }
        }
    }

    fn binding(&self) -> PromotionBinding<'_> {
        PromotionBinding {
            source_server_uuid: self.given.command.source_server_uuid,
            target_server_uuid: self.given.command.target_server_uuid,
            fenced: &self.fenced,
            harmless: self.harmless.as_ref(),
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
