//! Fences the source: verifies its identity and that it is writable, waits for its proxies, sets `super_read_only=ON`,
//! reads the setting back, captures the GTID set, and confirms that no peer is writable.
//!
//! # Why a planned failover loses nothing
//!
//! The failover needs one GTID set that contains every transaction that the source will ever commit. `super_read_only` provides it:
//! the statement waits for the commits in progress, and later ones fail, also those of administrators. The set that is read back
//! afterwards is the fenced set, and the target is promoted only if it has exactly that.
//!
//! ```text
//! client 1   COMMIT (iad:41) is in progress
//! fencer     SET GLOBAL super_read_only = ON waits for it
//! client 1   is told that it has succeeded
//! fencer     reads back read-only and iad:1-41, and sees that no other site is writable
//! client 2   COMMIT of an open transaction fails with error 1290, so nobody counts on it
//! ```
//!
//! Each further step closes one hole in that argument:
//!
//! - The response to the statement can be lost, and the server can have been replaced. Only the read-back counts, and only with the
//!   `server_uuid` that admission saw.
//! - A prepared XA transaction can commit on a read-only server. The set is read again once none is left.
//! - Another writable site would have transactions outside the set, so every peer is probed after the fence. Only readers and
//!   paused sites need not respond.
//! - An administrator can lift the fence. The gate reads the source once more, just before the target becomes writable.
//!
//! A rollback may undo only the run's own fence. The run therefore ends if the source is read-only before its first attempt,
//! unless a restart or the guard explains that.

use std::time::Duration;

use bloodraven_failover::checks::judge::{self, Grant};
use bloodraven_group::deadlines;
use bloodraven_group::names::format_name_list;
use bloodraven_group::ownership::claim::NotLive;
use bloodraven_group::probe_results::{self, Peers};
use bloodraven_ports::{
    Clock, DatabaseError, DatabaseSession, FenceReadBack, GroupStore, Locked, Ports, ServerObservation,
};
use bloodraven_types::command::FenceSource;
use bloodraven_types::fact::{CaughtUp, Fact, Fenced, StepFailed};
use bloodraven_types::{Group, Reason, SiteName};

use crate::common::fence_blockers::ClearedBlockers;
use crate::common::role_lock::{LockedSession, StepError};
use crate::common::step_context::{CLAIM_READ_MAX_AGE, CancelFlag, LossWindow, ReceivedCommand, Refused, StepContext};
use crate::common::{probe, proxies};

/// Delay before retrying a fence that could not be applied or proven.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Poll interval for prepared XA transactions, which their coordinator normally commits within moments.
const XA_POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Fencing<'a, P: Ports> {
    ctx: &'a StepContext<P>,
    given: &'a ReceivedCommand<FenceSource>,
    cancel: &'a CancelFlag,
    loss: LossWindow,
    /// Whether this process has sent the fence (PF-FEN-05, PF-RBK-06).
    sent: bool,
    /// Required peers that did not respond to at least one probe after the fence.
    unresponsive_peers: Vec<SiteName>,
    blockers: ClearedBlockers,
    has_waited_for_proxies: bool,
}

/// Fences the source (PF-FEN-02 to PF-FEN-05).
///
/// # Errors
/// [`Refused`] if the record no longer requests the fence. Either nothing was sent, or the record's next state deals
/// with the result.
pub async fn fence<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<FenceSource>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut fencing = Fencing {
        ctx,
        given,
        cancel,
        loss: LossWindow::default(),
        sent: false,
        unresponsive_peers: Vec::new(),
        blockers: ClearedBlockers::begin(ctx.clock.monotonic(), given.command.grace.get()),
        has_waited_for_proxies: false,
    };
    if let Some(failed) = fencing.recheck_stale_grant().await {
        return Ok(failed);
    }
    let mut last = None;
    loop {
        let began = ctx.clock.monotonic();
        let detail = match (fencing.attempt().await, last.take()) {
            (Ok(fact), _) => return Ok(fact),
            (Err(StepError::Final(fact)), _) => return Ok(*fact),
            (Err(StepError::Retry(detail)), _) => detail,
            (Err(StepError::Server(error)), _) => {
                if fencing.loss.record_error(&error, began, ctx.clock.monotonic()) {
                    return Ok(fencing.failed(Reason::SourceLost, error.to_string()));
                }
                error.to_string()
            }
            (Err(StepError::SiteRemoved), _) => {
                let detail = format!("site \"{}\" is not in spec.sites", given.command.source);
                return Ok(fencing.failed(Reason::UnknownSite, detail));
            }
            // The error that delayed the fence is more useful than "deadline passed".
            (Err(StepError::Refused(Refused::NotLive(NotLive::DeadlinePassed { .. }))), Some(detail)) => {
                return Ok(fencing.failed(Reason::FenceFailed, detail));
            }
            (Err(StepError::Refused(refused)), _) => return Err(refused),
        };
        tracing::warn!(run = %given.about.run_id, reason = %Reason::FenceFailed, detail, "fence not confirmed yet; retrying");
        if ctx.clock.now().after(RETRY_INTERVAL) >= given.command.deadline {
            return Ok(fencing.failed(Reason::FenceFailed, detail));
        }
        last = Some(detail);
        ctx.sleep_unless_cancelled(RETRY_INTERVAL, cancel).await?;
    }
}

impl<P: Ports> Fencing<'_, P> {
    async fn attempt(&mut self) -> Result<Fact, StepError> {
        let (LockedSession { mut session, group }, before) = self.lock_source().await?;
        match self.apply_and_verify(&group, &mut session, &before).await {
            Ok(fenced) => {
                // Release the role lock while the peers are probed: nothing changes the source from here on.
                let ((), proven) = futures::join!(
                    self.ctx.release_role_lock(session),
                    self.verify_peers_read_only(&group, fenced)
                );
                proven
            }
            Err(error) => self.ctx.release_role_lock_after(session, Err(error)).await,
        }
    }

    /// Acquires the source's role lock, and lets its proxies pause their sessions. That must precede the fence, which
    /// does not wait for an open transaction but makes its `COMMIT` fail.
    async fn lock_source(&mut self) -> Result<(LockedSession<P>, ServerObservation), StepError> {
        let (ctx, given) = (self.ctx, self.given);
        loop {
            let (mut locked, before) = ctx
                .acquire_role_lock_and_observe(&given.command.source, &given.about, given.command.deadline, self.cancel)
                .await?;
            if self.has_waited_for_proxies || !before.serves_writes() || !locked.session.had_proxies_at_role_lock() {
                return Ok((locked, before));
            }
            let began = ctx.clock.monotonic();
            if let Err(error) = self.wait_for_proxies(&mut locked).await {
                return ctx.release_role_lock_after(locked.session, Err(error)).await;
            }
            if ctx.clock.monotonic().saturating_sub(began) <= CLAIM_READ_MAX_AGE {
                return Ok((locked, before));
            }
            // The claim and the server may have changed during the wait.
            ctx.release_role_lock(locked.session).await;
        }
    }

    async fn wait_for_proxies(&mut self, locked: &mut LockedSession<P>) -> Result<(), StepError> {
        let clock = &self.ctx.clock;
        // A fencer that takes over late must keep enough of the phase for the fence itself.
        let latest = clock.monotonic() + self.given.command.deadline.since(clock.now()) * 3 / 4;
        let pinned = proxies::wait_for_hold(&mut *locked.session, clock, self.blockers.grace_end(), latest).await?;
        self.has_waited_for_proxies = true;
        if pinned.is_empty() || locked.group.run().is_some_and(|run| run.settings.end_blockers) {
            self.blockers.record_abandoned(pinned);
            return Ok(());
        }
        let names: Vec<String> = pinned.iter().map(ToString::to_string).collect();
        let detail = format!(
            "proxied sessions did not pause within fenceGrace ({}): {}; retry, raise spec.plannedFailover.fenceGrace, or use --end-blockers",
            self.given.command.grace,
            format_name_list(&names)
        );
        Err(self.failed(Reason::FenceFailed, detail).into())
    }

    /// Repeats the admission probes before anything is sent, if they are stale. A hung API server may commit the fence
    /// intent long after the probes passed, and a target that was lost in the meantime would cost the write outage of a
    /// full rollback.
    async fn recheck_stale_grant(&self) -> Option<Fact> {
        let left = self.given.command.deadline.since(self.ctx.clock.now());
        if !self.given.first_hand || left + deadlines::GRANT_MAX_AGE >= deadlines::FENCE_TIMEOUT {
            return None;
        }
        // If the group cannot be read, `attempt` reports the error when it takes the role lock.
        let group = self.ctx.store.get(&self.given.about.group).await.ok()?;
        let target = &group.run()?.target_site;
        let answers = probe::probe_sites(self.ctx, &group, &[]).await;
        let source = answers.get(&self.given.command.source);
        if source.is_some_and(|answer| answer.as_ref().is_ok_and(ServerObservation::is_fenced)) {
            // The source is already read-only. `attempt` checks under the role lock whether this run fenced it.
            return None;
        }
        let Grant::Waiting(waiting) = judge::evaluate_admission(&group, target, &answers) else {
            return None;
        };
        let detail = format!(
            "the claim was written long after the admission probes passed, and they now fail ({}: {})",
            waiting.reason, waiting.detail
        );
        Some(self.failed(Reason::FenceFailed, detail))
    }

    async fn apply_and_verify(
        &mut self,
        group: &Group,
        session: &mut Locked<P::Session>,
        before: &ServerObservation,
    ) -> Result<ServerObservation, StepError> {
        self.loss.record_response();
        let expected = self.given.command.source_server_uuid;
        if before.server_uuid != expected {
            let detail = format!(
                "the source's server_uuid is {}, expected {expected}",
                before.server_uuid
            );
            return Err(self.failed(Reason::AuthorityChanged, detail).into());
        }
        let is_unsent = before.is_fenced() && !self.sent && self.given.first_hand;
        if is_unsent && !self.was_restarted(session).await? && !self.is_fenced_by_guard(group, session).await {
            let detail = "the source became read-only before the fence was sent".to_owned();
            return Err(self.failed(Reason::AuthorityChanged, detail).into());
        }
        let mut read_back = if !before.is_fenced() || is_unsent {
            self.send_fence(group, session).await?
        } else {
            read_back_fence(session).await?
        };
        // The GTID set covers everything committed so far. A transaction that is prepared now may belong in it, so read
        // the set again once the transaction has finished. A transaction prepared later is not in the set, and the gate
        // then finds the source ahead.
        while read_back
            .prepared_xa
            .as_ref()
            .is_some_and(|prepared| !prepared.is_empty())
        {
            if let Some(left) = self.wait_for_prepared_xa(session).await? {
                return Err(self.failed(Reason::FenceFailed, left).into());
            }
            read_back = read_back_fence(session).await?;
        }
        let after = read_back.observed;
        if after.server_uuid != expected {
            let detail = format!(
                "the source's server_uuid changed to {} during the fence",
                after.server_uuid
            );
            return Err(self.failed(Reason::AuthorityChanged, detail).into());
        }
        if after.is_fenced() {
            if after.offline_mode {
                // An earlier process set `offline_mode` for a fence that was refused, and exited before clearing it.
                // Clients are allowed to read.
                session.disable_offline_mode().await?;
            }
            return Ok(after);
        }
        Err(StepError::Server(DatabaseError::Malformed {
            site: session.address().site.clone(),
            statement: "SELECT @@GLOBAL.read_only, @@GLOBAL.super_read_only".to_owned(),
            detail: "read_only and super_read_only are not both ON immediately after setting super_read_only"
                .to_owned(),
        }))
    }

    async fn send_fence(
        &mut self,
        group: &Group,
        session: &mut Locked<P::Session>,
    ) -> Result<FenceReadBack, DatabaseError> {
        self.sent = true;
        match session.fence_and_read_back().await {
            Err(refused @ DatabaseError::Refused { .. }) => {
                self.blockers
                    .retry_refused_fence(self.ctx, group, session, refused)
                    .await?;
                read_back_fence(session).await
            }
            outcome => outcome,
        }
    }

    /// Whether the source restarted after the claim was granted. It is then read-only because servers boot read-only,
    /// not because another controller or an administrator fenced it. The run fences it as usual and continues, since no
    /// site accepts writes until the run completes.
    async fn was_restarted(&self, session: &mut P::Session) -> Result<bool, DatabaseError> {
        let left = self.given.command.deadline.since(self.ctx.clock.now());
        let since_granted = deadlines::FENCE_TIMEOUT.saturating_sub(left) + deadlines::GRANT_MAX_AGE;
        match session.examine().await {
            Ok(examined) => Ok(Duration::from_secs(examined.uptime_seconds) <= since_granted),
            // Without the uptime, the fence is attributed to someone else.
            Err(DatabaseError::Refused { .. } | DatabaseError::Malformed { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether the source's guard has fenced it, which happens when the sidecar is gone and the lease has expired.
    async fn is_fenced_by_guard(&self, group: &Group, session: &mut P::Session) -> bool {
        group.spec.write_lease.enabled && session.read_guard_state().await.is_ok_and(|guard| !guard.lock_held)
    }

    /// Waits up to the grace period for prepared XA transactions to finish, and returns an error message if any remain.
    /// `super_read_only` blocks neither `XA PREPARE` nor `XA COMMIT` of earlier changes, so both write past the fence.
    /// Admission checks for such transactions, but one may have been prepared since. The fencer must not resolve them,
    /// so the run rolls back and lists them (X-FEN-04).
    async fn wait_for_prepared_xa(&self, session: &mut P::Session) -> Result<Option<String>, DatabaseError> {
        let command = &self.given.command;
        let end = self.ctx.clock.monotonic() + command.grace.get();
        loop {
            let prepared = session.list_prepared_xa().await?.unwrap_or_default();
            if prepared.is_empty() {
                return Ok(None);
            }
            if self.ctx.clock.monotonic() >= end {
                return Ok(Some(format!(
                    "XA transactions are prepared on \"{}\", and a fence cannot block their XA COMMIT; commit or roll them back first: {}",
                    command.source,
                    format_name_list(&prepared)
                )));
            }
            self.ctx.clock.sleep(XA_POLL_INTERVAL).await;
        }
    }

    /// Proves an applied fence by confirming that every peer is read-only.
    async fn verify_peers_read_only(&mut self, group: &Group, fenced: ServerObservation) -> Result<Fact, StepError> {
        let source = &self.given.command.source;
        let answers = probe::probe_sites(self.ctx, group, &[source]).await;
        let Peers {
            writable,
            unreadable,
            unresponsive_readers: silent_readers,
        } = probe_results::classify_peers(group, &[source], &answers);
        if let Some(site) = writable.first() {
            let detail = format!("site \"{site}\" is writable while the source is fenced");
            return Ok(self.failed(Reason::ForeignWritable, detail));
        }
        if let Some((site, error)) = unreadable.first() {
            if !self.unresponsive_peers.contains(site) {
                self.unresponsive_peers.push(site.clone());
            }
            return Err(StepError::Retry(format!(
                "site \"{site}\" is not responding after the fence: {error}"
            )));
        }
        let unreachable_peers = self.unresponsive_peers.iter().cloned().chain(silent_readers).collect();
        let target = answers
            .get(&self.given.command.target)
            .and_then(|answer| answer.as_ref().ok());
        let target = target.filter(|target| target.gtid_executed == fenced.gtid_executed);
        Ok(Fact::Fenced(Fenced {
            target_caught_up: target.map(|target| CaughtUp {
                target_server_uuid: target.server_uuid,
                gtid_executed: target.gtid_executed.clone(),
            }),
            source_server_uuid: fenced.server_uuid,
            gtid_set: fenced.gtid_executed,
            apply_time: self.ctx.clock.now(),
            unreachable_peers,
            ended_sessions: self.blockers.killed_sessions().to_vec(),
        }))
    }

    fn failed(&self, reason: Reason, detail: String) -> Fact {
        let detail = format!("{detail}{}", self.blockers.error_suffix());
        Fact::FenceFailed(StepFailed {
            reason,
            detail,
            sent: self.sent || !self.given.first_hand,
        })
    }
}

async fn read_back_fence(session: &mut Locked<impl DatabaseSession>) -> Result<FenceReadBack, DatabaseError> {
    Ok(FenceReadBack {
        observed: session.observe().await?,
        prepared_xa: session.list_prepared_xa().await?,
    })
}
