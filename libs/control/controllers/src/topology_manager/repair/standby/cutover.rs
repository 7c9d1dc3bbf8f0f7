//! The cutover of a standby.
//!
//! ```text
//! poll the source ─► claim ─► role lock ─► detach ─► judge again ─► lineage ═► annotation ═► sidecar ─► make writable ─► release
//! ```
//!
//! Before the annotation, the next pass connects the head again. After it, the group is an ordinary one without a writer, which
//! a re-assert or an emergency failover repairs.

use std::time::Duration;

use bloodraven_group::lineage::record_promotion;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_group::standby::{self, Mark};
use bloodraven_group::view::ServerView;
use bloodraven_group::{primary, succession};
use bloodraven_ports::{
    Clock, DatabaseSession, GroupStore, Ports, ServerAddress, ServerObservation, Sidecars, SourceRead, StoreError,
};
use bloodraven_reconcile::repair::check_claim_available;
use bloodraven_reconcile::standby::cutover::{Outcome, Verdict};
use bloodraven_reconcile::standby::{SourceView, cutover as rule, record};
use bloodraven_types::annotation::{CUTOVER, CUTOVER_DRY_RUN, STANDBY};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::source::{Cutover, CutoverRequest, CutoverState};
use bloodraven_types::{EventReason, Group, SiteSpec, Timestamp};

use super::{MAX_WRITE_ATTEMPTS, Standby};
use crate::common::applier_locks::{self, ApplierChange};
use crate::common::partial_transaction::sources_without_new_transactions;
use crate::common::role_lock::LockedSession;
use crate::common::writable::{MakeWritable, NotWritable, Progress};
use crate::common::{lease, role};
use crate::replica;
use crate::topology_manager::repair::{Blocked, HeldClaim, take_claim};

/// How often the source is read while it accepts writes. The write outage begins when it stops.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The same while some accounts ignore `read_only`. Each read is a new login then, and lists all accounts.
const ACCOUNTS_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long one pass waits for the source or the head, before it checks everything else again.
const ATTEMPT_DURATION: Duration = Duration::from_secs(2);
/// How long the head's sidecar may take to learn of the cutover. Until then it would fence the head.
const SIDECAR_TIMEOUT: Duration = Duration::from_secs(20);
const SIDECAR_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A verdict, and the head and the source that it rests on.
struct Judged {
    verdict: Verdict,
    server: ServerView,
    source: Option<SourceView>,
}

impl<P: Ports, K: Sidecars> Standby<P, K> {
    /// Answers a dry run, and attempts a cutover. Returns whether that waits only for the source or the head.
    pub(super) async fn serve_requests(&self, group: &Group, head: &SiteSpec) -> Result<bool, Blocked> {
        let Some(status) = standby::status(group) else {
            return Ok(false);
        };
        let now = self.ctx.clock.now().whole_seconds();
        if let Some(request) = rule::pending(group, CUTOVER_DRY_RUN, status.cutover_dry_run.as_ref()) {
            let (id, verdict) = match request {
                Ok(request) => (
                    request.id.clone(),
                    self.assess(group, head, &request, Duration::ZERO).await,
                ),
                Err((id, error)) => (id, Verdict::Refuse(error)),
            };
            let result = to_status(id, verdict, now);
            let record = |group: &mut Group| {
                group
                    .status
                    .source
                    .iter_mut()
                    .for_each(|status| status.cutover_dry_run = Some(result.clone()))
            };
            self.update(group, record).await?;
        }
        let waiting = status
            .cutover
            .as_ref()
            .filter(|cutover| cutover.state == CutoverState::Waiting);
        let request = match (rule::pending(group, CUTOVER, status.cutover.as_ref()), waiting) {
            (Some(Ok(request)), _) => request,
            (Some(Err((id, error))), _) => {
                return self
                    .record_attempt(group, to_status(id, Verdict::Refuse(error), now))
                    .await
                    .map(|()| false);
            }
            (None, Some(waiting)) => {
                let withdrawn = Verdict::Refuse("the request was withdrawn".to_owned());
                return self
                    .record_attempt(group, to_status(waiting.id.clone(), withdrawn, waiting.start_time))
                    .await
                    .map(|()| false);
            }
            (None, None) => return Ok(false),
        };
        let waiting = waiting.filter(|waiting| waiting.id == request.id);
        let start = waiting.map_or(now, |waiting| waiting.start_time);
        let mut verdict = match rule::is_overdue(&request, start, now).then_some(waiting) {
            Some(Some(waiting)) => Verdict::Refuse(format!("timed out: {}", waiting.message)),
            Some(None) => Verdict::Refuse(
                "the request timed out before it was seen, unless its machine's clock is wrong".to_owned(),
            ),
            // The first pass only reports what the request waits for, unless the source has stopped already.
            None => {
                self.assess(
                    group,
                    head,
                    &request,
                    if waiting.is_some() {
                        ATTEMPT_DURATION
                    } else {
                        ATTEMPT_DURATION / 8
                    },
                )
                .await
            }
        };
        if let Verdict::Proceed(Outcome { is_forced, .. }) = verdict {
            verdict = match Box::pin(self.cut_over(group, head, &request, is_forced, start)).await {
                Ok(Verdict::Proceed(_)) => return Ok(false),
                Ok(verdict) => verdict,
                Err(Blocked::Store(StoreError::Conflict { .. })) => return Ok(true),
                Err(blocked) => Verdict::Wait(blocked.to_string()),
            };
        }
        let is_close =
            matches!(verdict, Verdict::AwaitSource(_) | Verdict::CatchUp(_)) || request.source_gtid_set.is_some();
        self.record_attempt(group, to_status(request.id, verdict, start))
            .await?;
        Ok(is_close)
    }

    async fn record_attempt(&self, group: &Group, cutover: Cutover) -> Result<(), Blocked> {
        if standby::status(group).is_some_and(|status| status.cutover.as_ref() == Some(&cutover)) {
            return Ok(());
        }
        let record = |group: &mut Group| {
            group
                .status
                .source
                .iter_mut()
                .for_each(|status| status.cutover = Some(cutover.clone()))
        };
        self.update(group, record).await?;
        if cutover.state == CutoverState::Failed {
            tracing::warn!(group = %group.key, detail = cutover.message, "cutover failed");
            self.ctx
                .store
                .emit_event(group, EventReason::CutoverFailed, &cutover.message)
                .await;
        }
        Ok(())
    }

    /// Judges the request, and waits up to `patience` for the source to stop and the head to catch up.
    async fn assess(&self, group: &Group, head: &SiteSpec, request: &CutoverRequest, patience: Duration) -> Verdict {
        let ctx = &self.ctx;
        let mut obstacle = rule::find_obstacle(group, &head.name);
        obstacle = obstacle.or_else(|| Some(check_claim_available(group, &self.owner).err()?.to_string()));
        if obstacle.is_none() {
            obstacle = lease::check_lease_readiness(ctx, &self.sidecars, group, head).await;
        }
        let end = ctx.clock.monotonic() + patience;
        let judged = async {
            let mut session = ctx
                .sessions
                .take_verified(&ServerAddress::administrative(group, head))
                .await?;
            let verdict = loop {
                let Judged {
                    verdict,
                    server,
                    source,
                } = self.judge(group, request, &mut session, SourceRead::State).await?;
                let left = end.saturating_sub(ctx.clock.monotonic());
                match (&verdict, &obstacle) {
                    (Verdict::Refuse(_), _) => break verdict,
                    (_, Some(obstacle)) => break Verdict::Wait(obstacle.clone()),
                    // An applier that has reached its limit needs the next pass.
                    _ if left.is_zero() || !server.is_applying() => break verdict,
                    (Verdict::AwaitSource(_), None) if source.is_some_and(|source| source.read_only) => {
                        ctx.clock.sleep(ACCOUNTS_POLL_INTERVAL).await;
                    }
                    (Verdict::AwaitSource(_), None) => ctx.clock.sleep(SOURCE_POLL_INTERVAL).await,
                    // In short steps, because the source's fence may have disconnected the receiver.
                    (Verdict::CatchUp(goal), None)
                        if session
                            .wait_for_executed(&goal.to_string(), left.min(ATTEMPT_DURATION / 8))
                            .await? => {}
                    (Verdict::CatchUp(_) | Verdict::Proceed(_) | Verdict::Wait(_), None) => break verdict,
                }
            };
            let verdict = match verdict {
                Verdict::AwaitSource(_) if patience.is_zero() => {
                    self.find_lasting_xa(&mut session).await?.map_or(verdict, Verdict::Wait)
                }
                Verdict::AwaitSource(_)
                | Verdict::Proceed(_)
                | Verdict::CatchUp(_)
                | Verdict::Wait(_)
                | Verdict::Refuse(_) => verdict,
            };
            ctx.sessions.put(session);
            Ok(verdict)
        };
        judged
            .await
            .unwrap_or_else(|error: Blocked| Verdict::Wait(error.to_string()))
    }

    /// Lets a dry run warn of a prepared transaction that the application does not complete.
    async fn find_lasting_xa(&self, head: &mut P::Session) -> Result<Option<String>, Blocked> {
        let before = head.list_prepared_xa().await?.unwrap_or_default();
        if before.is_empty() {
            return Ok(None);
        }
        self.ctx.clock.sleep(ATTEMPT_DURATION).await;
        let now = head.list_prepared_xa().await?.unwrap_or_default();
        Ok(now
            .iter()
            .find(|xid| before.contains(xid))
            .map(|xid| describe_prepared(xid)))
    }

    /// Reads the head and then the source.
    async fn judge(
        &self,
        group: &Group,
        request: &CutoverRequest,
        head: &mut P::Session,
        read: SourceRead,
    ) -> Result<Judged, Blocked> {
        let server = replica::observe(head).await?;
        let mut source = self.ctx.sessions.read_source(group, read).await;
        let mut verdict = rule::judge(group, request, &server, source.as_ref());
        if let Some((source, spec)) = source.as_mut().ok().zip(standby::source_spec(group))
            && let Some(missing) = rule::find_possible_heartbeats(&verdict, &server, source)
            && let Ok(writes) = self.ctx.sessions.find_source_writes(group, spec, &missing).await
        {
            source.dispensable = missing.subtract(&writes);
            verdict = rule::judge(group, request, &server, Ok(source));
        }
        // A former primary that takes over again is the one place where its own are resolved.
        let is_former_primary =
            succession::own_history(group).is_some_and(|own| own.former_primary.as_ref() == primary::head(group));
        if matches!(&verdict, Verdict::Proceed(outcome) if !outcome.is_forced)
            && !is_former_primary
            && let Some(xid) = head.list_prepared_xa().await?.unwrap_or_default().first()
        {
            verdict = Verdict::Wait(describe_prepared(xid));
        }
        Ok(Judged {
            verdict,
            server,
            source: source.ok(),
        })
    }

    /// Returns [`Verdict::Proceed`] once the group is no longer a standby.
    async fn cut_over(
        &self,
        known: &Group,
        head: &SiteSpec,
        request: &CutoverRequest,
        is_forced: bool,
        start: Timestamp,
    ) -> Result<Verdict, Blocked> {
        let ctx = &self.ctx;
        let group = ctx.store.get(&known.key).await?;
        check_request(&group, known, head)?;
        let taken = take_claim(ctx, &group, &self.owner, &head.name, |status| status).await?;
        let committed = async {
            let mut locked = taken.lock(ctx, &head.name).await?;
            let judged = self.detach(&mut locked, request, is_forced).await?;
            if let Verdict::Proceed(outcome) = &judged.verdict {
                self.commit(&taken, known, head, &judged, &succeeded(request, outcome, head, start))
                    .await?;
            }
            Ok::<_, Blocked>((judged, locked))
        };
        let (Judged { verdict, server, .. }, mut locked) = match committed.await {
            Ok(committed) if matches!(committed.0.verdict, Verdict::Proceed(_)) => committed,
            other => {
                taken.release(ctx, |_| {}).await;
                return other.map(|(judged, _)| judged.verdict);
            }
        };
        match self.make_writable(&taken, &mut locked, head, &server).await {
            Ok(()) => ctx.release_role_lock(locked.session).await,
            Err(error) => {
                drop(locked);
                tracing::warn!(group = %group.key, %error, "the head is still read-only after the cutover; a repair follows");
            }
        }
        let (now, executed) = (ctx.clock.now(), server.executed.to_string());
        taken
            .release(ctx, |status| {
                succession::record(&group, status, &head.name, Some(&executed), now)
            })
            .await;
        self.complete_cutover(&ctx.store.get(&group.key).await?).await?;
        Ok(verdict)
    }

    /// Stops the head's replication, and removes its channel if the request still passes then.
    async fn detach(
        &self,
        locked: &mut LockedSession<P>,
        request: &CutoverRequest,
        is_forced: bool,
    ) -> Result<Judged, Blocked> {
        let LockedSession { session, group } = locked;
        let before = session.observe().await?;
        if is_forced && !before.channels.is_empty() {
            let others = sources_without_new_transactions(&self.ctx, group, &before);
            role::stop_for_emergency(&self.ctx, group, session, others).await?;
        } else if !before.channels.is_empty() {
            // The head has all of the source's transactions, so it is not in the middle of one.
            applier_locks::force_change(&self.ctx, group, session, ApplierChange::Stop).await?;
        }
        let judged = self.judge(group, request, session, SourceRead::DetailsAnew).await?;
        let Judged { verdict, server, .. } = &judged;
        if matches!(verdict, Verdict::Proceed(_)) && !server.channels.is_empty() {
            // These are a provider's heartbeats or, in a forced cutover, transactions that the applier cannot apply.
            session.reset_replica_discarding(&server.unapplied()).await?;
        }
        Ok(judged)
    }

    /// Records the lineage, and then the annotation, which is conditional on a version that still has the request.
    async fn commit(
        &self,
        taken: &HeldClaim<'_>,
        known: &Group,
        head: &SiteSpec,
        Judged { server, source, .. }: &Judged,
        result: &Cutover,
    ) -> Result<(), Blocked> {
        let store = &self.ctx.store;
        let attempt = async || {
            let mut group = taken.read_claimed_group(&self.ctx).await?;
            check_request(&group, known, head)?;
            let entry = LineageEntry::new(head.name.clone(), server.server_uuid, server.executed.to_string());
            record_promotion(&mut group.status.lineage, entry);
            if let Some(source) = source {
                record::record_events(&mut group, source);
            }
            let status = group.status.source.as_deref_mut().ok_or_else(changed)?;
            status.cutover = Some(result.clone());
            // Whatever the source commits beyond this is a write after the cutover.
            let seen = source.as_ref().map(|source| source.logged.to_string());
            status.gtid_executed = seen.or(status.gtid_executed.take());
            let changes = [(STANDBY.to_owned(), Some(Mark::CutOver(status.generation).to_string()))].into();
            let written = store.write_status(&group, &group.status).await?;
            Ok(store.write_annotations(&written, &changes).await.map(drop)?)
        };
        for _ in 1..MAX_WRITE_ATTEMPTS {
            match attempt().await {
                Err(Blocked::Store(StoreError::Conflict { .. })) => {}
                committed => return committed,
            }
        }
        attempt().await
    }

    async fn make_writable(
        &self,
        taken: &HeldClaim<'_>,
        locked: &mut LockedSession<P>,
        head: &SiteSpec,
        server: &ServerView,
    ) -> Result<(), Blocked> {
        let (ctx, end) = (&self.ctx, self.ctx.clock.monotonic() + SIDECAR_TIMEOUT);
        while self.knows_of_standby(&locked.group, head).await != Some(false) {
            if ctx.clock.monotonic() >= end {
                return Err(Blocked::Other(
                    "the head's sidecar has not learned of the cutover".to_owned(),
                ));
            }
            ctx.clock.sleep(SIDECAR_POLL_INTERVAL).await;
        }
        let gate = |_: &Group, own: &ServerObservation, others: &ProbeResults| {
            let is_same = own.server_uuid == server.server_uuid && own.channels.is_empty();
            match others
                .iter()
                .find(|(_, other)| other.as_ref().is_ok_and(ServerObservation::is_writable))
            {
                Some((site, _)) => Err(Blocked::Other(format!("site \"{site}\" is not read-only"))),
                None => is_same.then_some(()).ok_or_else(changed),
            }
        };
        let request = MakeWritable {
            trusts_concurrent_claim: true,
            ..MakeWritable::default()
        };
        let mut progress = Progress::default();
        let outcome = request
            .run(ctx, locked, &mut progress, || taken.read_claimed_group(ctx), gate)
            .await;
        outcome.map(drop).map_err(NotWritable::into)
    }

    /// Brings the status in line with the annotation, also after a restart. The group is an ordinary one by now, so this waits
    /// for any operation other than a repair. After a conflict, the next pass repeats it.
    pub(super) async fn complete_cutover(&self, group: &Group) -> Result<(), Blocked> {
        let mut next = group.clone();
        let may_write = matches!(
            claim::holder(group),
            Claim::Free
                | Claim::Other {
                    kind: ClaimKind::Recovery,
                    ..
                }
        );
        let Some(message) = record::end(&mut next).filter(|_| may_write) else {
            return Ok(());
        };
        self.ctx.store.write_status(&next, &next.status).await?;
        tracing::info!(group = %group.key, detail = message, "cutover succeeded");
        self.ctx
            .store
            .emit_event(group, EventReason::CutoverSucceeded, &message)
            .await;
        Ok(())
    }
}

/// Fails unless the request, the source and the head are those that were judged.
fn check_request(group: &Group, known: &Group, head: &SiteSpec) -> Result<(), Blocked> {
    let is_same = group.uid == known.uid
        && group.annotation(CUTOVER) == known.annotation(CUTOVER)
        && group.spec.source == known.spec.source
        && standby::status(group).is_some()
        && primary::is_head(group, &head.name);
    is_same.then_some(()).ok_or_else(changed)
}

fn describe_prepared(xid: &str) -> String {
    format!("the XA transaction {xid} is prepared; commit it or roll it back on the source, also if that is read-only")
}

fn changed() -> Blocked {
    Blocked::Other("the group has changed during the cutover".to_owned())
}

/// The status of a cutover that is about to be committed. It counts as waiting until the annotation is written.
fn succeeded(request: &CutoverRequest, outcome: &Outcome, head: &SiteSpec, start: Timestamp) -> Cutover {
    let mut cutover = to_status(request.id.clone(), Verdict::Proceed(outcome.clone()), start);
    cutover.message = format!("\"{}\" becomes the primary: {}", head.name, cutover.message);
    cutover.state = CutoverState::Waiting;
    cutover
}

fn to_status(id: String, verdict: Verdict, start: Timestamp) -> Cutover {
    match verdict {
        Verdict::Proceed(outcome) => {
            let mut cutover = Cutover::new(id, CutoverState::Succeeded, outcome.message, start);
            cutover.forced = outcome.is_forced;
            cutover.lost_gtid = (!outcome.lost.is_empty()).then(|| outcome.lost.to_string());
            cutover
        }
        Verdict::CatchUp(_) => Cutover::new(
            id,
            CutoverState::Waiting,
            "the head has not applied all transactions yet".to_owned(),
            start,
        ),
        Verdict::AwaitSource(message) => {
            let mut cutover = Cutover::new(id, CutoverState::Waiting, message, start);
            cutover.awaits_source = true;
            cutover
        }
        Verdict::Wait(message) => Cutover::new(id, CutoverState::Waiting, message, start),
        Verdict::Refuse(message) => Cutover::new(id, CutoverState::Failed, message, start),
    }
}
