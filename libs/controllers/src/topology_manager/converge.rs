//! Follower convergence: every follower replicates straight from the primary, and none loses a transaction for it.

mod divergence;
mod judge;

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_failover::claim::{self, Claim};
use bloodraven_failover::gtids::applied_all;
use bloodraven_failover::{channel_tls, durability, fitness, history, reclone, recovery};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Channel, Clock, Database, DatabaseError, DatabaseSession, GroupStore, ServerAddress, ServerObservation,
};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::words::{ConvergenceReason, ConvergenceState};
use bloodraven_types::{Group, GroupKey, RunRef, SiteName};

pub use self::judge::Converged;
use self::judge::judge;
use crate::common::partial_transaction::{self, Forgotten};
use crate::common::step_context::StepContext;
use crate::common::{prepared, role};

/// The longest pause between two starts of a receiver that was stopped without an error: commits may wait for its acknowledgements.
const STOPPED_RECEIVER_PAUSE: Duration = Duration::from_secs(16);

/// Between two looks at the sessions that are being ended.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Looks at one follower and re-points it when it should and may be (PF-TOP-04).
///
/// Containment is checked before and after `STOP REPLICA`, which closes the race with the applier; replication metadata is not reset.
/// The claim must be free and the primary unchanged, read uncached under the follower's authority lock.
/// `None` means that another program or run holds the sites, or that the primary is another one by now.
pub async fn converge<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    primary: &SiteSpec,
    follower: &SiteSpec,
) -> Option<Converged> {
    let is_free = |group: &Group| claim::holder(group) == Claim::Free && is_present_primary(group, &primary.name);
    match try_converge(ctx, key, (primary, follower), &is_free).await {
        Ok(converged) => converged,
        Err(error) => {
            let reason = if error.is_no_answer() {
                ConvergenceReason::ProbeFailed
            } else {
                ConvergenceReason::MutationFailed
            };
            Some(Converged {
                state: ConvergenceState::Pending,
                reason,
                divergent: None,
                detail: Some(error.to_string()),
            })
        }
    }
}

/// Whether the record names this site as the primary, and not only because no look at the sites was written since a failover: a lost primary that is
/// back would send the follower what the present one has not.
fn is_present_primary(group: &Group, site: &SiteName) -> bool {
    let seen = fitness::status_of(group, site);
    let moved_since = group.status.last_failover.as_ref().is_some_and(|failover| {
        failover.target != *site && !seen.is_some_and(|seen| history::was_probed_after(group, seen, failover.time))
    });
    group.status.active_site.as_ref() == Some(site) && !moved_since
}

/// Brings sites to the primary that this run has just promoted, without waiting for the next pass.
///
/// After an emergency that is every site: one that still is at the lost primary would receive from it, once its link is back, what no other site
/// has, and could follow no other any more. After a planned failover the old primary is fenced and gives nothing new; but with `spec.durability:
/// SemiSync` the new primary's clients wait until a site that acknowledges is there. What does not come to pass is left to the next pass.
pub async fn bring_followers<D: Database, S: GroupStore, C: Clock>(ctx: &StepContext<D, S, C>, about: &RunRef) {
    let Ok(group) = ctx.store.get(&about.group).await else {
        return;
    };
    let Some(site) = durability::promoted_by(&group, about).and_then(|name| group.site(name)) else {
        return;
    };
    let may_follow = |group: &Group| durability::promoted_by(group, about) == Some(&site.name);
    let emergency = group.status.emergency.as_deref();
    let is_emergency = emergency.is_some_and(|run| run.run_id == about.run_id);
    let others = group.spec.sites.iter().filter(|other| other.name != site.name);
    let others = others.filter(|other| is_emergency || durability::is_acker(&group.spec, other));
    let others = others.filter(|other| reclone::standing(&group, &other.name).is_none());
    let brought = others.map(|follower| async {
        match try_converge(ctx, &about.group, (site, follower), &may_follow).await {
            Ok(_) => {}
            Err(error) => tracing::debug!(site = %follower.name, %error, "a follower is not at the new primary yet"),
        }
    });
    futures::future::join_all(brought).await;
}

/// How many transactions a set holds, as the status counts them.
pub fn transactions(set: &GtidSet) -> u64 {
    u64::try_from(set.count()).unwrap_or(u64::MAX)
}

/// What a look at a follower came to, before its lock is taken.
enum Looked {
    /// Nothing is to be changed, or not yet.
    Done(Converged),
    /// It is to be re-pointed.
    Repoint(Repoint),
}

/// A follower that is to be re-pointed.
struct Repoint {
    /// What keeps it from replicating, if it is at the primary already.
    stopped: Option<Converged>,
    /// Its divergence from the primary, if that needs no reclone.
    harmless: GtidSet,
}

async fn try_converge<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    (primary, follower): (&SiteSpec, &SiteSpec),
    may_act: &(impl Fn(&Group) -> bool + Sync),
) -> Result<Option<Converged>, DatabaseError> {
    let mut session = ctx.sessions.checked(&ServerAddress::administrative(follower)).await?;
    let work = match look(ctx, key, primary, may_act, &mut session).await? {
        Looked::Done(converged) => {
            ctx.sessions.put(session);
            // Beside a move of the role the follower may have begun to receive what the former primary does not have.
            let is_moot = converged.divergent.is_some() && allowed(ctx, key, may_act).await.is_none();
            return Ok(Some(converged).filter(|_| !is_moot));
        }
        Looked::Repoint(work) => work,
    };
    // Taking the lock ends the session that holds it: that must not be a run's whose claim this process has not heard of yet.
    if allowed(ctx, key, may_act).await.is_none() {
        ctx.sessions.put(session);
        return Ok(None);
    }
    session.take_authority().await?;
    let Some(group) = allowed(ctx, key, may_act).await else {
        return Ok(None);
    };
    if let Some(detail) = left_alone(&group, &mut session).await? {
        ctx.give_back(session).await;
        return Ok(Some(Converged {
            state: ConvergenceState::Blocked,
            reason: ConvergenceReason::SourceMismatch,
            divergent: None,
            detail: Some(detail),
        }));
    }
    repoint(ctx, &group, primary, session, work).await.map(Some)
}

/// Why the follower's replication must not be touched. Read under its lock: starting an applier that an administrator has stopped before a
/// `DROP TABLE` would destroy the last copy of that table.
async fn left_alone(group: &Group, session: &mut impl DatabaseSession) -> Result<Option<String>, DatabaseError> {
    let problems = fitness::recorded(group, &session.address().site);
    if let Some(pause) = fitness::find(&problems, fitness::code::PAUSED) {
        return Ok(Some(pause.message.clone()));
    }
    Ok(fitness::settings::keeps_channel_untouched(
        &session.channel_settings().await?,
    ))
}

async fn look<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    primary: &SiteSpec,
    may_act: &(impl Fn(&Group) -> bool + Sync),
    session: &mut D::Session,
) -> Result<Looked, DatabaseError> {
    let mut harmless = GtidSet::new();
    let mut judged = judge(ctx, primary, session, &harmless).await?;
    if let Some(divergent) = judged.as_ref().and_then(|done| done.divergent.clone())
        && let Some(group) = allowed(ctx, key, may_act).await
        && let Some(errant) = divergence::harmless(ctx, &group, session, &divergent).await?
    {
        harmless = divergent;
        judged = judge(ctx, primary, session, &harmless).await?;
        let follows = judged
            .as_ref()
            .is_some_and(|done| done.state == ConvergenceState::Converged);
        let site = session.address().site.clone();
        // Reading the binary log may have taken long, so the claim is read again.
        if follows
            && !errant.is_empty()
            && allowed(ctx, key, may_act)
                .await
                .is_some_and(|group| claim::holder(&group) == Claim::Free)
        {
            divergence::reconcile(ctx, &group, primary, &site, &errant).await?;
        }
    }
    if let Some(done) = judged {
        if done.reason == ConvergenceReason::GTIDDiverged {
            keep_received(ctx, key, may_act, session).await?;
        }
        let remark = if done.state == ConvergenceState::Converged && done.detail.is_none() {
            let (tls, configured) = (session.channel_tls().await?, ctx.sessions.configured_tls());
            tls.and_then(|tls| channel_tls::remark(&tls, &configured))
        } else {
            None
        };
        return Ok(Looked::Done(Converged {
            detail: remark.or(done.detail),
            ..done
        }));
    }
    let Some(stopped) = stopped_by(&session.observe().await?, primary) else {
        return Ok(Looked::Repoint(Repoint {
            stopped: None,
            harmless,
        }));
    };
    let has_no_error = stopped.reason == ConvergenceReason::SourceMismatch;
    // A restart would begin the handshake again. MySQL ends one that takes too long with an error.
    if has_no_error
        && session
            .channel_settings()
            .await?
            .iter()
            .any(|channel| channel.connecting)
    {
        return Ok(Looked::Done(stopped));
    }
    let (site, now) = (&session.address().site, ctx.clock.monotonic());
    let begins = if has_no_error {
        ctx.restarts.begin_within(STOPPED_RECEIVER_PAUSE, key, site, now)
    } else {
        ctx.restarts.begin(key, site, now)
    };
    Ok(if begins {
        Looked::Repoint(Repoint {
            stopped: Some(stopped),
            harmless,
        })
    } else {
        Looked::Done(stopped)
    })
}

/// Re-points a follower whose lock the session holds. One that may not follow the primary is left as it was found.
async fn repoint<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    primary: &SiteSpec,
    mut session: D::Session,
    work: Repoint,
) -> Result<Converged, DatabaseError> {
    let site = session.address().site.clone();
    let channels = session.observe().await?.channels;
    let was_primary = channels.is_empty();
    if !was_primary && session.blocked_applier().await?.is_some() {
        return repoint_receiver(ctx, group, primary, session, work).await;
    }
    let forgotten = if partial_transaction::has_source(group, &channels) {
        Forgotten::Nothing
    } else {
        // It is about to follow the primary anyway.
        let others = async { vec![partial_transaction::source(primary)] };
        partial_transaction::drop_partial_transaction(&mut session, &ctx.clock, others).await?
    };
    match session.stop_replica().await {
        Err(error) if error.is_locked_for_backup() && !was_primary => {
            return repoint_receiver(ctx, group, primary, session, work).await;
        }
        stopped => stopped?,
    }
    let judged = judge(ctx, primary, &mut session, &work.harmless).await?;
    if let Some(done) = judged.filter(|done| done.state == ConvergenceState::Blocked) {
        // What it has received it goes on applying: no other site may have that.
        if forgotten == Forgotten::AtAnother {
            session.apply_relay_log(false).await?;
        } else if channels.iter().any(|channel| channel.io_running || channel.sql_running) {
            session.start_replica().await?;
        }
        session.release_authority().await?;
        ctx.sessions.put(session);
        return Ok(done);
    }
    tracing::info!(group = %group.key, %site, primary = %primary.name, "replication source convergence started");
    if work.stopped.is_none() {
        // It counts as a start: over a long way a receiver needs many seconds to connect, and would begin anew at every pass.
        ctx.restarts.begin(&group.key, &site, ctx.clock.monotonic());
    }
    session.change_source(&partial_transaction::source(primary)).await?;
    let has_no_delay = channels.first().is_some_and(|channel| channel.delay_seconds == 0);
    if let Some(delay) = recovery::suspended_delay(group, &site, ctx.clock.now()).filter(|_| has_no_delay) {
        session.set_source_delay(delay).await?;
    }
    role::start_replica(&mut session, group).await?;
    session.release_authority().await?;
    if was_primary {
        let left = session.prepared().await?.unwrap_or_default();
        prepared::tell(ctx, group, &site, &left).await;
        end_sessions(&ctx.clock, &mut session, group.spec.connection_drain_timeout.get()).await?;
    }
    ctx.sessions.put(session);
    Ok(work.stopped.unwrap_or_else(starting))
}

/// Re-points only the receiver of a follower whose applier cannot be stopped, because a dump or a backup holds a lock. The relay log is
/// kept, the backup continues, and the new primary gets its acknowledgements.
async fn repoint_receiver<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    primary: &SiteSpec,
    mut session: D::Session,
    work: Repoint,
) -> Result<Converged, DatabaseError> {
    session.stop_receiver().await?;
    let judged = judge(ctx, primary, &mut session, &work.harmless).await?;
    let converged = match judged.filter(|done| done.state == ConvergenceState::Blocked) {
        Some(blocked) => blocked,
        None => {
            ctx.restarts
                .begin(&group.key, &session.address().site, ctx.clock.monotonic());
            role::enable_acknowledgements(&mut session, group).await?;
            session.receive_from(&partial_transaction::source(primary)).await?;
            work.stopped.unwrap_or_else(starting)
        }
    };
    ctx.give_back(session).await;
    Ok(converged)
}

fn starting() -> Converged {
    Converged {
        state: ConvergenceState::Pending,
        reason: ConvergenceReason::SourceMismatch,
        divergent: None,
        detail: Some("re-pointed to the primary; the threads are starting".to_owned()),
    }
}

/// What keeps a follower of this very primary from replicating, other than that its threads were not started. It is told for as long as it comes back,
/// whether or not the threads are being started again: a start forgets an error, and a receiver that connects begins anew.
fn stopped_by(follower: &ServerObservation, primary: &SiteSpec) -> Option<Converged> {
    let channel = follower.channels.first()?;
    let follows = channel.source_host == primary.host && channel.source_port == primary.port;
    let (reason, detail) = match channel.sql_error.as_ref().or(channel.io_error.as_ref()) {
        Some(error) => (
            ConvergenceReason::MutationFailed,
            format!("replication has stopped with an error, and is started again less and less often: {error}"),
        ),
        None if channel.sql_running && !channel.io_running => (
            ConvergenceReason::SourceMismatch,
            "re-pointed to the primary; the receiver has not reached it yet".to_owned(),
        ),
        None => return None,
    };
    follows.then_some(Converged {
        state: ConvergenceState::Pending,
        reason,
        divergent: None,
        detail: Some(detail),
    })
}

/// Lets a follower that is left alone apply what it has received: its relay log does not outlive a restart of the server, and no other site
/// may have that (X-LAST-01).
async fn keep_received<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    may_act: &(impl Fn(&Group) -> bool + Sync),
    session: &mut D::Session,
) -> Result<(), DatabaseError> {
    let waits = |seen: &ServerObservation| {
        let stands = |channel: &Channel| !channel.sql_running && channel.sql_error.is_none();
        !applied_all(seen) && seen.channels.iter().any(stands)
    };
    if !waits(&session.observe().await?) || allowed(ctx, key, may_act).await.is_none() {
        return Ok(());
    }
    session.take_authority().await?;
    if let Some(group) = allowed(ctx, key, may_act).await
        && left_alone(&group, session).await?.is_none()
        && waits(&session.observe().await?)
    {
        tracing::warn!(group = %key, site = %session.address().site, "what the site alone has received is applied, so that a restart does not cost it");
        session.apply_relay_log(false).await?;
    }
    session.release_authority().await
}

/// The group as it is now, if it lets us act.
async fn allowed<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    may_act: &(impl Fn(&Group) -> bool + Sync),
) -> Option<Group> {
    match ctx.store.get(key).await {
        Ok(group) => may_act(&group).then_some(group),
        Err(error) => {
            tracing::debug!(group = %key, %error, "the claim cannot be read; the follower is left as it is");
            None
        }
    }
}

/// Ends the sessions that applications have at a former primary: a pool that keeps them goes on trying to write there (report B68). A
/// session that is opened after this is a reader's, and stays.
async fn end_sessions<S: DatabaseSession>(
    clock: &impl Clock,
    session: &mut S,
    limit: Duration,
) -> Result<(), DatabaseError> {
    let began = clock.monotonic();
    let mut left = session.application_sessions().await?;
    let count = left.len();
    while !left.is_empty() && clock.monotonic().saturating_sub(began) < limit {
        // A session that the account may not kill would only keep the next planned failover waiting.
        let denied = session.kill_all(&left).await?;
        clock.sleep(LOOK_AGAIN).await;
        let there: BTreeSet<u64> = session
            .application_sessions()
            .await?
            .iter()
            .map(|session| session.id)
            .collect();
        left.retain(|session| there.contains(&session.id) && !denied.contains(&session.id));
    }
    let site = &session.address().site;
    if !left.is_empty() {
        tracing::warn!(%site, left = left.len(), "post-fence application connection drain timed out");
    } else if count > 0 {
        tracing::info!(%site, count, "post-fence application connection drain complete");
    }
    Ok(())
}
