//! Promotion: what an earlier attempt reached, detach, gate, open, confirm. The only place that opens a target.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_failover::claim::NotLive;
use bloodraven_failover::judge::{self, Answers, Bound, GateRefusal, TargetState};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerObservation};
use bloodraven_types::command::PromoteTarget;
use bloodraven_types::fact::{Fact, Promoted, PromotionFailed, PromotionReach};
use bloodraven_types::{Group, HolderIdentity, Reason, SiteName};

use crate::common::authority::{Authority, StepError};
use crate::common::lease;
use crate::common::probe;
use crate::common::role;
use crate::common::step_context::{CLAIM_HOLDS_FOR, CancelFlag, GivenCommand, LossWindow, Refused, StepContext};

/// Before an attempt that failed with a reachable target is repeated.
const RETRY: Duration = Duration::from_millis(200);
/// How long a peer may be silent at the gate before the run goes back: one repeat of a probe, not a loss window.
const PEER_PATIENCE: Duration = Duration::from_secs(2);

/// How long a last look may take, past the deadline.
const LAST_LOOK: Duration = Duration::from_secs(2);

/// How long the other sites may take to answer once the target is open: clients wait for its publication meanwhile.
const CONFIRM_PATIENCE: Duration = Duration::from_millis(500);

struct Promotion<'a, D: Database, S: GroupStore, C: Clock> {
    ctx: &'a StepContext<D, S, C>,
    given: &'a GivenCommand<PromoteTarget>,
    cancel: &'a CancelFlag,
    fenced: GtidSet,
    target_loss: LossWindow,
    source_loss: LossWindow,
    peer_silent_since: Option<Duration>,
    /// How far this process, or an earlier one, may have changed the target. An earlier process may have sent anything
    /// until a look under the lock shows how far it got (PF-PRO-06).
    reached: PromotionReach,
    /// Whether this process has sent the write.
    sent: bool,
}

/// Promotes the target (PF-PRO-01 to PF-PRO-09).
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub async fn promote<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    given: &GivenCommand<PromoteTarget>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let reached = if given.first_hand {
        PromotionReach::NothingWritten
    } else {
        PromotionReach::MayBeWritable
    };
    let Ok(fenced) = given.command.gtid_set.parse::<GtidSet>() else {
        let detail = format!("the fenced set cannot be parsed: {:?}", given.command.gtid_set);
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
            Err(StepError::Ended(fact)) => return Ok(*fact),
            Err(StepError::NotYet(detail)) => detail,
            Err(StepError::Server(error)) => {
                if promotion.target_loss.failed(&error, began, ctx.clock.monotonic()) {
                    return Ok(promotion.failed(Reason::TargetLost, error.to_string()));
                }
                error.to_string()
            }
            Err(StepError::SiteGone) => {
                let detail = format!("site \"{}\" is not in spec.sites", given.command.target);
                return Ok(promotion.failed(Reason::UnknownSite, detail));
            }
            // The deadline may pass in the middle of an attempt: what kept the earlier ones from ending well is still to be told.
            Err(StepError::Refused(Refused::NotLive(passed @ NotLive::DeadlinePassed { .. }))) => {
                return promotion.out_of_time(last.unwrap_or_else(|| passed.to_string())).await;
            }
            Err(StepError::Refused(refused)) => return Err(refused),
        };
        tracing::warn!(run = %given.about.run_id, detail, "the promotion is not through yet; trying again");
        if ctx.clock.now().after(RETRY) >= given.command.deadline {
            return promotion.out_of_time(detail).await;
        }
        last = Some(detail);
        ctx.pause(RETRY, cancel).await?;
    }
}

impl<D: Database, S: GroupStore, C: Clock> Promotion<'_, D, S, C> {
    async fn attempt(&mut self) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let taken = self
            .ctx
            .authority(&command.target, &self.given.about, command.deadline, self.cancel);
        let Authority { mut session, group } = taken.await?;
        let outcome = self.detach_and_open(&mut session, &group).await;
        self.ctx.give_back_after(session, outcome).await
    }

    async fn detach_and_open(&mut self, session: &mut D::Session, group: &Group) -> Result<Fact, StepError> {
        let mut target = session.observe().await?;
        self.target_loss.answered();
        match judge::target_state(&target, self.bound()) {
            TargetState::Changed { reason, detail } => return self.changed(group, reason, detail).await,
            TargetState::Unexplained { detail } => return Ok(self.unexplained(detail)),
            TargetState::Opened => self.reached = PromotionReach::Writable,
            TargetState::Detached | TargetState::Replica => self.reached = PromotionReach::NothingWritten,
        }
        if let Err(shut) = judge::promotable(group, &self.given.command.target) {
            return Ok(self.shut(shut));
        }
        if !target.channels.is_empty() {
            target = self.detach(session).await?;
            if target.is_writable() {
                // The target was a read-only replica at the look before its channel went, and this run has not opened it. From now on what
                // it holds could not be told from what a promotion of ours would have left.
                let site = &self.given.command.target;
                return Ok(self.unexplained(format!(
                    "another program or an administrator opened \"{site}\" for writes before it was promoted"
                )));
            }
        }
        self.gate_and_open(session, group, &target).await
    }

    /// The target is not what the intent recorded. A process that has not seen it before may find a server in place of one that an earlier
    /// process had opened: whatever only that one held was written after the fence, so the run goes back while the source still has all of
    /// the fenced set under its fence and no other site takes writes (PF-PRO-10).
    async fn changed(&mut self, group: &Group, reason: Reason, detail: String) -> Result<Fact, StepError> {
        let command = &self.given.command;
        if self.reached == PromotionReach::MayBeWritable && !self.sent && reason == Reason::TargetChanged {
            let answers = probe::sites(self.ctx, group, &[&command.target]).await;
            let peers = judge::peers(group, &[&command.source, &command.target], &answers);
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
            if silent && !self.source_silent() {
                return Err(StepError::NotYet(detail));
            }
        }
        Ok(self.failed(reason, detail))
    }

    /// The target takes writes, and nothing says who has opened it.
    fn unexplained(&self, detail: String) -> Fact {
        let ambiguous = vec![self.given.command.target.clone()];
        failed(Reason::ExecuteFailed, detail, PromotionReach::Writable, ambiguous)
    }

    /// Stops and forgets the channel: from here on nothing reaches the target but what the gate lets through.
    async fn detach(&self, session: &mut D::Session) -> Result<ServerObservation, DatabaseError> {
        session.stop_replica().await?;
        session.reset_replica_all().await?;
        session.observe().await
    }

    /// The gate is read in one go with the claim, all in parallel, and the write follows it at once (PF-PRO-02).
    async fn gate_and_open(
        &mut self,
        session: &mut D::Session,
        known: &Group,
        target: &ServerObservation,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let claimed = self.ctx.claimed(&self.given.about, command.deadline, self.cancel);
        let except = [&command.target];
        let probed = probe::sites(self.ctx, known, &except);
        // A site that was added since `known` was read has no answer here, so the gate takes it for unreadable.
        let began = self.ctx.clock.monotonic();
        let lease = lease::known(&self.ctx.store, known);
        let (group, answers, lease) = futures::join!(claimed, probed, lease);
        let mut group = group?;
        if self.ctx.clock.monotonic().saturating_sub(began) > CLAIM_HOLDS_FOR {
            group = self
                .ctx
                .claimed(&self.given.about, command.deadline, self.cancel)
                .await?;
        }
        let bound = Bound {
            fenced: &self.fenced.clone(),
            ..self.bound()
        };
        let gate = |answers: &Answers| judge::gate(&group, (&command.source, &command.target), bound, target, answers);
        let peers = match gate(&answers) {
            Ok(peers) => peers,
            Err(shut) => return self.refused_by_gate(shut),
        };
        self.source_loss.answered();
        self.peer_silent_since = None;
        if self.reached != PromotionReach::Writable || !target.serves_writes() {
            let holder = HolderIdentity::new(command.target.clone(), target.server_uuid);
            let ports = (&self.ctx.store, &self.ctx.clock);
            let lease_given = lease::give(ports, &group, lease, &holder).await;
            let window = lease_given.map_err(StepError::NotYet)?;
            if let Some(answers) = probe::refreshed(self.ctx, &group, &except, began).await
                && let Err(shut) = gate(&answers)
            {
                return self.refused_by_gate(shut);
            }
            window.check(&self.ctx.clock).map_err(StepError::NotYet)?;
            let before = std::mem::replace(&mut self.reached, PromotionReach::MayBeWritable);
            self.sent = true;
            if let Err(error) = role::open_for_writes(session, &group.spec).await {
                if !error.may_have_happened() && !error.is_no_answer() {
                    // A refusal changes nothing, also not that an earlier process had opened it.
                    self.reached = before;
                }
                return Err(error.into());
            }
        }
        self.confirm(session, &group, peers.silent_readers).await
    }

    /// Read back on the same session, the same server that takes writes; and every other site once more, since one that was opened
    /// after the gate had seen it read-only is a second writer (PF-PRO-11).
    async fn confirm(
        &mut self,
        session: &mut D::Session,
        group: &Group,
        silent_at_the_gate: Vec<SiteName>,
    ) -> Result<Fact, StepError> {
        let command = &self.given.command;
        let except = [&command.target];
        let (opened, answers) = futures::join!(
            session.observe(),
            probe::sites_within(self.ctx, group, &except, CONFIRM_PATIENCE)
        );
        let opened = opened?;
        match judge::target_state(&opened, self.bound()) {
            TargetState::Opened if opened.serves_writes() => {
                let sites = (&command.source, &command.target);
                match judge::alone(group, sites, self.bound(), &answers) {
                    Ok(silent) => {
                        let unreachable_peers: BTreeSet<SiteName> =
                            silent_at_the_gate.into_iter().chain(silent).collect();
                        Ok(Fact::Promoted(Promoted {
                            target_server_uuid: opened.server_uuid,
                            confirmation_time: self.ctx.clock.now(),
                            unreachable_peers: unreachable_peers.into_iter().collect(),
                        }))
                    }
                    Err(shut) => {
                        self.reached = PromotionReach::Writable;
                        Ok(self.shut(shut))
                    }
                }
            }
            TargetState::Opened | TargetState::Detached | TargetState::Replica => {
                self.reached = PromotionReach::MayBeWritable;
                let detail = "the target does not read writable right after it was opened";
                Err(StepError::NotYet(detail.to_owned()))
            }
            TargetState::Changed { reason, detail } => {
                Ok(failed(reason, detail, PromotionReach::MayBeWritable, Vec::new()))
            }
            TargetState::Unexplained { detail } => Ok(self.unexplained(detail)),
        }
    }

    /// A silent source has its loss window, a silent peer a moment; everything else is final (PF-PRO-03, PF-PRO-04).
    fn refused_by_gate(&mut self, shut: GateRefusal) -> Result<Fact, StepError> {
        if !shut.transient || self.reached != PromotionReach::NothingWritten {
            return Ok(self.shut(shut));
        }
        let now = self.ctx.clock.monotonic();
        let over = if shut.reason == Reason::SourceLost {
            self.source_silent()
        } else {
            now.saturating_sub(*self.peer_silent_since.get_or_insert(now)) >= PEER_PATIENCE
        };
        if over {
            Ok(self.shut(shut))
        } else {
            Err(StepError::NotYet(shut.detail))
        }
    }

    /// The source did not answer a look, which is bounded itself. Whether its loss window is over.
    fn source_silent(&mut self) -> bool {
        let now = self.ctx.clock.monotonic();
        self.source_loss.silent(now, now)
    }

    fn failed(&self, reason: Reason, detail: String) -> Fact {
        failed(reason, detail, self.reached, Vec::new())
    }

    fn shut(&self, shut: GateRefusal) -> Fact {
        let reason = shut.reason_when(self.reached != PromotionReach::NothingWritten);
        failed(reason, shut.detail, self.reached, shut.ambiguous_sites)
    }

    /// A write that was sent may have been taken, also while this process stood still past its deadline: one more look says so,
    /// before the run ends without knowing what it has done. A target that is still a replica, or reads read-only with nothing but
    /// the fenced set, was not written to, whichever process has tried (PF-PRO-07).
    async fn out_of_time(&mut self, detail: String) -> Result<Fact, Refused> {
        if self.reached != PromotionReach::NothingWritten {
            let until = self.ctx.clock.now().after(LAST_LOOK);
            let (target, about) = (&self.given.command.target, &self.given.about);
            match self.ctx.authority(target, about, until, self.cancel).await {
                Ok(Authority { mut session, group }) => {
                    let looked = self.last_look(&mut session, &group).await;
                    match self.ctx.give_back_after(session, looked).await {
                        Ok(fact) => return Ok(fact),
                        Err(StepError::Ended(fact)) => return Ok(*fact),
                        Err(StepError::Refused(refused)) => return Err(refused),
                        Err(StepError::SiteGone | StepError::Server(_) | StepError::NotYet(_)) => {}
                    }
                }
                Err(StepError::Refused(refused)) => return Err(refused),
                Err(StepError::SiteGone | StepError::Server(_) | StepError::NotYet(_) | StepError::Ended(_)) => {}
            }
        }
        let reason = match self.reached {
            PromotionReach::NothingWritten => Reason::PromotionAborted,
            PromotionReach::MayBeWritable | PromotionReach::Writable => Reason::PromotionUnconfirmed,
        };
        Ok(self.failed(reason, detail))
    }

    /// What the target shows under the lock, which no earlier session's statement outlives.
    async fn last_look(&mut self, session: &mut D::Session, group: &Group) -> Result<Fact, StepError> {
        match judge::target_state(&session.observe().await?, self.bound()) {
            TargetState::Replica | TargetState::Detached => {
                self.reached = PromotionReach::NothingWritten;
                Err(StepError::NotYet("the target was not opened".to_owned()))
            }
            TargetState::Opened | TargetState::Changed { .. } | TargetState::Unexplained { .. } => {
                self.confirm(session, group, Vec::new()).await
            }
        }
    }

    fn bound(&self) -> Bound<'_> {
        Bound {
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
