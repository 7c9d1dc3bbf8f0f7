//! Drains the relay log of an emergency failover's target: everything it has received is applied before anything is
//! reset.

use std::time::Duration;

use bloodraven_failover::emergency;
use bloodraven_group::gtids::has_applied_all;
use bloodraven_gtid::GtidSet;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Locked, Ports, ServerObservation};
use bloodraven_types::emergency::{DrainRelay, RelayDrained, RelayNotDrained};
use bloodraven_types::{Fact, Group, SiteName};

use crate::common::applier_locks::{self, ApplierLocks};
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::common::{partial_transaction, probe, role};

/// The longest single wait on the server.
const MAX_WAIT_PER_POLL: Duration = Duration::from_secs(1);
/// Delay before retrying after the target did not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A running applier that makes no progress for this long is stuck.
const APPLIER_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The stall timeout while fetching from another site without semi-synchronous replication. No client was promised
/// those transactions, and waiting extends the write outage.
const ASYNC_FETCH_STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the target may refuse the donor as its source before the fetch counts as failed.
const FETCH_REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for one attempt to take the role lock.
const ROLE_LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// How long another candidate may take to respond while the target applies its relay log. That candidate is most likely
/// still down.
const OTHER_CANDIDATE_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

struct Drain<'a, P: Ports> {
    ctx: &'a StepContext<P>,
    given: &'a ReceivedCommand<DrainRelay>,
    cancel: &'a CancelFlag,
    goal: GtidSet,
    loss: LossWindow,
    /// Whether this process has started the applier. Starting it again would not fix a later error.
    started: bool,
    /// Whether this process has pointed the target at the supplier, the site that has the missing transactions.
    fetching: bool,
    /// The executed GTID set at the last progress, and the time of that progress.
    progress: (GtidSet, Duration),
    /// When this drain began, monotonic.
    began: Duration,
    locks: ApplierLocks,
    /// Whether the supplier is known to have applied the missing transactions. It cannot send them before that.
    is_supplier_ready: bool,
    /// Since when the target has refused the donor as its source, and its latest error.
    refusal: Option<(Duration, String)>,
    /// Since when every attempt has failed while the target executed nothing new, monotonic.
    failing_since: Option<Duration>,
    /// The executed GTID set that was read last, even by an attempt that then failed.
    last_executed: GtidSet,
}

/// Waits until the target has executed everything it received. Starts a stopped applier and disables a replication
/// delay. If the applier fails again, reports the transactions that would be lost.
///
/// # Errors
/// [`Refused`] if the record no longer requests the drain.
pub async fn drain_relay<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<DrainRelay>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let Ok(goal) = given.command.gtid_set.parse::<GtidSet>() else {
        let detail = format!("cannot parse the GTID set: {:?}", given.command.gtid_set);
        return Ok(not_drained(detail, &GtidSet::new()));
    };
    let mut drain = Drain {
        ctx,
        given,
        cancel,
        goal,
        loss: LossWindow::default(),
        started: false,
        fetching: false,
        progress: (GtidSet::new(), ctx.clock.monotonic()),
        began: ctx.clock.monotonic(),
        locks: ApplierLocks::default(),
        is_supplier_ready: false,
        refusal: None,
        failing_since: None,
        last_executed: GtidSet::new(),
    };
    loop {
        if let Some(fact) = drain.attempt().await? {
            return Ok(fact);
        }
        if cancel.is_set() {
            return Err(Refused::Cancelled);
        }
    }
}

impl<P: Ports> Drain<'_, P> {
    async fn attempt(&mut self) -> Result<Option<Fact>, Refused> {
        let began = self.ctx.clock.monotonic();
        let deadline = self.ctx.clock.now().after(ROLE_LOCK_TIMEOUT);
        let target = &self.given.command.target;
        let taken = self
            .ctx
            .acquire_role_lock(target, &self.given.about, deadline, self.cancel)
            .await;
        let error = match taken {
            Ok(LockedSession { mut session, group }) => match self.poll_target(&group, &mut session).await {
                Ok(fact) => {
                    self.loss.record_response();
                    self.failing_since = None;
                    self.ctx.release_role_lock(session).await;
                    return Ok(fact);
                }
                Err(error) => error,
            },
            Err(StepError::Refused(refused)) => return Err(refused),
            Err(StepError::SiteRemoved) => {
                let detail = "the site is not in spec.sites".to_owned();
                return Ok(Some(not_drained(detail, &self.goal)));
            }
            Err(StepError::Server(error)) => error,
            Err(StepError::Retry(_)) => return Ok(None),
            Err(StepError::Final(fact)) => return Ok(Some(*fact)),
        };
        Ok(self.handle_target_error(&error, began).await)
    }

    async fn handle_target_error(&mut self, error: &DatabaseError, began: Duration) -> Option<Fact> {
        let now = self.ctx.clock.monotonic();
        // A refusal resets the loss window, and may end every attempt before its stall check.
        let failing_for = now.saturating_sub(*self.failing_since.get_or_insert(now));
        if self.loss.record_error(error, began, now) || failing_for >= APPLIER_STALL_TIMEOUT {
            return Some(not_drained(error.to_string(), &GtidSet::new()));
        }
        tracing::warn!(run = %self.given.about.run_id, %error, "relay log not applied yet; retrying");
        self.ctx.clock.sleep(RETRY_INTERVAL).await;
        None
    }

    async fn poll_target(
        &mut self,
        group: &Group,
        session: &mut Locked<P::Session>,
    ) -> Result<Option<Fact>, DatabaseError> {
        let target = session.observe().await?;
        if target.server_uuid != self.given.command.target_server_uuid {
            let detail = format!("the target's server_uuid changed to {}", target.server_uuid);
            return Ok(Some(not_drained(detail, &GtidSet::new())));
        }
        let Ok(executed) = target.gtid_executed.parse::<GtidSet>() else {
            let detail = format!("cannot parse the target's GTID set: {:?}", target.gtid_executed);
            return Ok(Some(not_drained(detail, &GtidSet::new())));
        };
        if executed.contains(&self.goal) {
            return Ok(Some(Fact::RelayDrained(RelayDrained {
                target_server_uuid: target.server_uuid,
                killed_sessions: self.locks.killed_sessions(),
            })));
        }
        if executed != self.last_executed {
            self.last_executed.clone_from(&executed);
            self.failing_since = None;
        }
        let missing = self.goal.subtract(&executed);
        role::let_applier_commit(session, group, &target).await?;
        let fetch = self.fetch_from_donor(group, session, &target).await;
        if let (Err(_), Some((since, error))) = (&fetch, &self.refusal)
            && self.ctx.clock.monotonic().saturating_sub(*since) >= FETCH_REFUSAL_TIMEOUT
        {
            return Ok(Some(not_drained(error.clone(), &missing)));
        }
        if fetch? {
            return Ok(None);
        }
        if let Some(detail) = self.remove_obstacles(group, session, &missing).await? {
            return Ok(Some(not_drained(detail, &missing)));
        }
        if let Some(detail) = self.check_progress(group, &target, &executed) {
            return Ok(Some(not_drained(detail, &missing)));
        }
        let delays = target.channels.iter().any(|channel| channel.delay_seconds > 0);
        let stopped = target.channels.iter().any(|channel| !channel.sql_running);
        if (stopped || delays) && !self.started {
            tracing::info!(run = %self.given.about.run_id, site = %self.given.command.target, delays, "starting the applier to apply the relay log");
            applier_locks::apply_relay_log(self.ctx, group, session, delays).await?;
            self.started = true;
            self.progress.1 = self.ctx.clock.monotonic();
        }
        if session
            .wait_for_executed(&self.given.command.gtid_set, MAX_WAIT_PER_POLL)
            .await?
        {
            return Ok(None);
        }
        Ok(self.find_faster_candidate(group).await.map(|site| {
            Fact::RelayNotDrained(RelayNotDrained {
                detail: format!(
                    "\"{site}\" responds and may be promoted before \"{}\" has applied its relay log",
                    self.given.command.target
                ),
                missing: String::new(),
                superseded: true,
            })
        }))
    }

    /// Unblocks the appliers of the target and the supplier. Returns a description of any obstacle that cannot be
    /// removed.
    async fn remove_obstacles(
        &mut self,
        group: &Group,
        target: &mut P::Session,
        missing: &GtidSet,
    ) -> Result<Option<String>, DatabaseError> {
        if let Some(obstacle) = self.locks.kill_blockers(self.ctx, group, target).await? {
            return Ok(Some(obstacle));
        }
        let Some(from) = self.given.command.from.as_ref().filter(|_| !self.is_supplier_ready) else {
            return Ok(None);
        };
        // A supplier's errors do not count against the target. If they persist, the target makes no progress and the
        // sites are surveyed again.
        Ok(self.prepare_donor(group, from, missing).await.unwrap_or_else(|error| {
            tracing::debug!(site = %from, ?error, "the site that has the missing transactions is not ready yet");
            None
        }))
    }

    /// Makes the supplier apply the acknowledged transactions in its relay log, because a replica can only send
    /// transactions that it has applied. A replication delay is overridden, and restored when the site is re-pointed.
    async fn prepare_donor(
        &mut self,
        group: &Group,
        from: &SiteName,
        missing: &GtidSet,
    ) -> Result<Option<String>, StepError> {
        let Some(site) = group.site(from) else {
            return Ok(None);
        };
        let seen = probe::probe_site(self.ctx, group, site).await;
        let seen = seen.map_err(|error| StepError::Retry(error.to_string()))?;
        self.is_supplier_ready = has_applied_all(&seen)
            || seen
                .gtid_executed
                .parse::<GtidSet>()
                .is_ok_and(|executed| executed.contains(missing));
        if self.is_supplier_ready {
            return Ok(None);
        }
        if let Some(error) = seen.channels.iter().find_map(|channel| channel.sql_error.as_ref()) {
            return Ok(Some(format!(
                "only \"{from}\" has the missing transactions, and its applier is failing: {error}"
            )));
        }
        let deadline = self.ctx.clock.now().after(ROLE_LOCK_TIMEOUT);
        let LockedSession { mut session, .. } = self
            .ctx
            .acquire_role_lock(from, &self.given.about, deadline, self.cancel)
            .await?;
        role::let_applier_commit(&mut session, group, &seen).await?;
        let delays = seen.channels.iter().any(|channel| channel.delay_seconds > 0);
        if delays || seen.channels.iter().any(|channel| !channel.sql_running) {
            tracing::warn!(run = %self.given.about.run_id, site = %from, delays, "starting the applier to apply the relay log");
            applier_locks::apply_relay_log(self.ctx, group, &mut session, delays).await?;
        }
        let obstacle = self.locks.kill_blockers(self.ctx, group, &mut session).await?;
        self.ctx.release_role_lock(session).await;
        Ok(obstacle)
    }

    /// Finds a candidate that could be promoted without waiting for the target, and so justifies another survey. This
    /// is typically the former primary, back after a crash.
    async fn find_faster_candidate(&self, group: &Group) -> Option<SiteName> {
        let waited = self.ctx.clock.monotonic().saturating_sub(self.began);
        let probes = emergency::alternative_candidates(group, waited)
            .into_iter()
            .map(|(site, is_chosen)| async move {
                let ProbeOutcome::Responded(answer) =
                    probe::probe_for_detector(self.ctx, group, site, OTHER_CANDIDATE_PROBE_TIMEOUT).await
                else {
                    return None;
                };
                let has_all = answer
                    .gtid_executed
                    .parse::<GtidSet>()
                    .is_ok_and(|executed| executed.contains(&self.goal));
                (answer.is_fenced() && has_applied_all(&answer) && has_all || is_chosen).then(|| site.name.clone())
            });
        futures::future::join_all(probes).await.into_iter().flatten().next()
    }

    /// Points the target at the supplier, once the target has applied its own relay log: changing the source discards
    /// the relay log. Returns whether this call changed the source.
    async fn fetch_from_donor(
        &mut self,
        group: &Group,
        session: &mut Locked<P::Session>,
        target: &ServerObservation,
    ) -> Result<bool, DatabaseError> {
        let Some(from) = &self.given.command.from else {
            return Ok(false);
        };
        if self.fetching || !has_applied_all(target) {
            return Ok(false);
        }
        let Some(source) = group.site(from) else {
            return Ok(false);
        };
        let source = partial_transaction::replication_source(source);
        // An earlier drain began the fetch. A large transaction on a slow link would never arrive if each one started over.
        self.fetching = target.channels.iter().any(|channel| {
            channel.is_running() && channel.source_host == source.host && channel.source_port == source.port
        });
        if self.fetching {
            self.progress.1 = self.ctx.clock.monotonic();
            return Ok(false);
        }
        role::stop_for_emergency(self.ctx, group, session, async { vec![source.clone()] }).await?;
        // Transactions received before the stop may exist only on the target, and changing the source would discard
        // them.
        let stopped = session.observe().await?;
        if !has_applied_all(&stopped) {
            session.start_replica().await?;
            return Ok(false);
        }
        tracing::info!(run = %self.given.about.run_id, site = %self.given.command.target, %from, "fetching the lost primary's missing transactions from another site");
        let changed = session.change_source(&source).await;
        let since = self
            .refusal
            .take()
            .map_or_else(|| self.ctx.clock.monotonic(), |(since, _)| since);
        if let Err(error @ (DatabaseError::Refused { .. } | DatabaseError::Unsupported { .. })) = &changed {
            self.refusal = Some((since, error.to_string()));
        }
        changed?;
        session.start_replica().await?;
        self.fetching = true;
        self.started = true;
        self.progress.1 = self.ctx.clock.monotonic();
        Ok(true)
    }

    /// Records the applier's progress. Returns the reason if waiting longer cannot help.
    fn check_progress(&mut self, group: &Group, target: &ServerObservation, executed: &GtidSet) -> Option<String> {
        let now = self.ctx.clock.monotonic();
        if self.progress.0 != *executed || self.locks.is_removal_pending(now) {
            self.progress = (executed.clone(), now);
        }
        if target.channels.is_empty() {
            return Some("it no longer has a replication channel".to_owned());
        }
        let error = target.channels.iter().find_map(|channel| channel.sql_error.clone());
        if let Some(error) = error.filter(|_| self.started) {
            return Some(format!("its applier is failing: {error}"));
        }
        let stall_timeout = self.stall_timeout(group);
        (now.saturating_sub(self.progress.1) >= stall_timeout)
            .then(|| format!("its applier has made no progress for {stall_timeout:?}"))
    }

    fn stall_timeout(&self, group: &Group) -> Duration {
        let in_force = group.status.semi_sync.as_ref().and_then(|status| status.in_force);
        let promised_nothing = group.spec.wait_count().is_none() && in_force.is_none();
        if self.fetching && promised_nothing {
            ASYNC_FETCH_STALL_TIMEOUT
        } else {
            APPLIER_STALL_TIMEOUT
        }
    }
}

fn not_drained(detail: String, missing: &GtidSet) -> Fact {
    Fact::RelayNotDrained(RelayNotDrained {
        detail,
        missing: missing.to_string(),
        superseded: false,
    })
}
