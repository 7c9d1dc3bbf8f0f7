//! Restarts a replica's threads or changes its source, with the smallest change that works.
//!
//! Under `SemiSync`, a relay log may hold the only copy of acknowledged transactions outside the primary. MySQL keeps it
//! across `CHANGE REPLICATION SOURCE TO` only while a thread runs, so the applier is left running and only the receiver
//! is changed. That also works under a backup lock, and with a partly received transaction.

use std::time::Duration;

use bloodraven_failover::checks::gtids::retrieved_gtid_set;
use bloodraven_failover::durability;
use bloodraven_failover::repair::evidence::{self, DiscardReason, RelayLog};
use bloodraven_failover::repair::receiver::ReceiverFault;
use bloodraven_failover::repair::rejoin;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Channel, Clock, DatabaseError, DatabaseSession, Ports, ServerAddress, ServerObservation};
use bloodraven_types::SiteName;
use bloodraven_types::enums::ConvergenceState;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::latest::Group;
use bloodraven_types::text::counted;

use super::judge::{compare_with_primary, parse_gtid_set, points_to};
use super::{ConvergenceResult, Repoint, starting};
use crate::common::partial_transaction::{drop_partial_transaction, replication_source};
use crate::common::step_context::StepContext;
use crate::common::{kills, prepared, probe, role};

/// How long a restarted applier gets to fail again.
const APPLIER_START_PERIOD: Duration = Duration::from_millis(200);
/// How long the other sites may take to show that they have a relay log's transactions.
const WITNESS_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a full primary accepts more connections. A receiver tries to connect once a second.
const RAISED_LIMIT_PERIOD: Duration = Duration::from_millis(1_500);
/// How long the receiver waits for the limit to be raised. Any longer, and applications would take the new slots.
const RAISED_LIMIT_LEAD: Duration = Duration::from_millis(10);

/// One attempt to repoint a replica whose role lock the session holds.
struct Attempt<'a, P: Ports> {
    ctx: &'a StepContext<P>,
    group: &'a Group,
    primary: &'a SiteSpec,
    site: SiteName,
    /// The replica's channel before the attempt.
    channel: &'a Channel,
    harmless: &'a GtidSet,
}

/// Repoints a replica whose role lock the session holds. A replica that cannot safely replicate from the primary keeps
/// its source.
pub(super) async fn repoint<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    mut session: P::Session,
    observed: ServerObservation,
    work: Repoint,
) -> Result<ConvergenceResult, DatabaseError> {
    let obstacle = if let Some(channel) = observed.channels.first() {
        let attempt = Attempt {
            ctx,
            group,
            primary,
            site: session.address().site.clone(),
            channel,
            harmless: &work.harmless,
        };
        record_start(ctx, group, primary, &attempt.site);
        attempt.run(&mut session).await?
    } else {
        let judged = compare_with_primary(ctx, group, primary, &mut session, &observed, &work.harmless).await?;
        if !judged.as_ref().is_some_and(is_blocked) {
            return attach(ctx, group, primary, session).await.map(|()| starting());
        }
        judged
    };
    ctx.release_role_lock(session).await;
    Ok(obstacle.or(work.problem).unwrap_or_else(starting))
}

/// Makes a server without a channel a replica. The session holds the role lock, and the primary has all of the server's
/// transactions.
pub(super) async fn attach<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    mut session: P::Session,
) -> Result<(), DatabaseError> {
    let site = session.address().site.clone();
    record_start(ctx, group, primary, &site);
    // A former primary may have kept this setting from its time as a replica.
    if (group.status.semi_sync.as_ref()).is_some_and(|status| status.excluded.contains(&site)) {
        session.set_semi_sync_replica(false).await?;
    }
    session.change_source(&replication_source(primary)).await?;
    role::start_replica(&mut session, group).await?;
    session.release_role_lock().await?;
    let left = session.list_prepared_xa().await?.unwrap_or_default();
    prepared::report_left_behind(ctx, group, &site, &left).await;
    kills::drain_current_sessions(&ctx.clock, &mut session, group.spec.connection_drain_timeout.get()).await?;
    ctx.sessions.put(session);
    Ok(())
}

/// Counts the attempt as a restart. Over a slow link a receiver needs many seconds to connect, and would otherwise be
/// restarted on every pass.
fn record_start<P: Ports>(ctx: &StepContext<P>, group: &Group, primary: &SiteSpec, site: &SiteName) {
    tracing::info!(group = %group.key, %site, primary = %primary.name, "replication source convergence started");
    ctx.restarts.try_restart(&group.key, site, ctx.clock.monotonic());
}

impl<P: Ports> Attempt<'_, P> {
    /// Returns the obstacle if the replica cannot be repointed.
    async fn run(&self, session: &mut P::Session) -> Result<Option<ConvergenceResult>, DatabaseError> {
        let is_new_source = !points_to(self.channel, self.primary);
        let is_only_applier_stopped = !is_new_source && self.channel.io_running && !self.channel.sql_running;
        if is_only_applier_stopped && !evidence::is_relay_log_unreadable(self.channel) && self.harmless.is_empty() {
            // The receiver may be acknowledging commits.
            return role::start_replica(session, self.group).await.map(|()| None);
        }
        session.stop_receiver().await?;
        let observed = session.observe().await?;
        if let Some(blocked) = self.find_obstacle(session, &observed).await? {
            if self.channel.io_running {
                session.start_receiver().await?;
            }
            return Ok(Some(blocked));
        }
        let needs_settings = is_new_source || ReceiverFault::of(self.channel) == ReceiverFault::Settings;
        let unapplied = self.unapplied(&observed)?;
        match self.find_discard_reason(session, &unapplied, needs_settings).await? {
            Some(reason) if self.may_discard(&unapplied, &reason).await => return self.recreate_channel(session).await,
            Some(_) if is_new_source => return Ok(Some(waiting_for_relay_log(self.channel, &unapplied))),
            None if needs_settings => {
                role::enable_acknowledgements(session, self.group).await?;
                session.repoint_receiver(&replication_source(self.primary)).await?;
            }
            Some(_) | None => self.restart_receiver(session).await?,
        }
        self.start(session).await.map(|()| None)
    }

    async fn find_obstacle(
        &self,
        session: &mut P::Session,
        observed: &ServerObservation,
    ) -> Result<Option<ConvergenceResult>, DatabaseError> {
        let judged = compare_with_primary(self.ctx, self.group, self.primary, session, observed, self.harmless).await?;
        Ok(judged.filter(is_blocked))
    }

    fn unapplied(&self, observed: &ServerObservation) -> Result<GtidSet, DatabaseError> {
        let received = parse_gtid_set(&self.site, &retrieved_gtid_set(observed))?;
        Ok(received.subtract(&parse_gtid_set(&self.site, &observed.gtid_executed)?))
    }

    /// Why the relay log cannot be kept. Starts a stopped applier if keeping the relay log requires that.
    async fn find_discard_reason(
        &self,
        session: &mut P::Session,
        unapplied: &GtidSet,
        needs_settings: bool,
    ) -> Result<Option<DiscardReason>, DatabaseError> {
        let divergent = unapplied.intersect(self.harmless);
        if !divergent.is_empty() {
            return Ok(Some(DiscardReason::Divergent(divergent)));
        }
        if evidence::is_relay_log_unreadable(self.channel) {
            return Ok(Some(DiscardReason::Unreadable));
        }
        if !needs_settings {
            return Ok(None);
        }
        if !self.channel.sql_running {
            session.apply_relay_log(false).await?;
            self.ctx.clock.sleep(APPLIER_START_PERIOD).await;
            if !session
                .observe()
                .await?
                .channels
                .iter()
                .all(|channel| channel.sql_running)
            {
                return Ok(Some(if points_to(self.channel, self.primary) {
                    DiscardReason::Reconfiguration
                } else {
                    DiscardReason::CannotChangeSource
                }));
            }
        }
        let uses_positions = session
            .channel_settings()
            .await?
            .iter()
            .any(|channel| !channel.auto_position);
        Ok(uses_positions.then_some(DiscardReason::Reconfiguration))
    }

    async fn may_discard(&self, unapplied: &GtidSet, reason: &DiscardReason) -> bool {
        let log = RelayLog {
            site: &self.site,
            primary: &self.primary.name,
            unapplied,
        };
        if evidence::may_discard_relay_log(self.group, log, reason, &[].into()) {
            return true;
        }
        let answers = probe::probe_sites_within(self.ctx, self.group, &[], WITNESS_PROBE_TIMEOUT).await;
        let executed = answers
            .iter()
            .filter_map(|(site, answer)| Some((site.clone(), answer.as_ref().ok()?.gtid_executed.parse().ok()?)));
        evidence::may_discard_relay_log(self.group, log, reason, &executed.collect())
    }

    /// Deletes the relay log and fetches its transactions from the primary again.
    async fn recreate_channel(&self, session: &mut P::Session) -> Result<Option<ConvergenceResult>, DatabaseError> {
        let source = replication_source(self.primary);
        // Dropping a partial transaction connects the receiver to the primary. It must not acknowledge commits into a
        // relay log that is about to be deleted.
        if durability::wait_count(&self.group.spec).is_some() {
            session.set_semi_sync_replica(false).await?;
        }
        drop_partial_transaction(session, &self.ctx.clock, async { vec![source.clone()] }).await?;
        session.stop_replica().await?;
        let observed = session.observe().await?;
        if let Some(blocked) = self.find_obstacle(session, &observed).await? {
            // Keep applying the relay log: no other site may have those transactions.
            session.apply_relay_log(false).await?;
            return Ok(Some(blocked));
        }
        let unapplied = self.unapplied(&observed)?;
        if !unapplied.is_empty() {
            tracing::warn!(group = %self.group.key, site = %self.site, gtids = %unapplied, "discarding a relay log that the replica cannot continue with");
        }
        session.change_source_discarding(&source, &unapplied).await?;
        self.start(session).await.map(|()| None)
    }

    /// Starts the receiver with its current settings. Commits that wait for its acknowledgement can fill the primary's
    /// `max_connections`, and then they keep it out forever unless the limit is raised.
    async fn restart_receiver(&self, session: &mut P::Session) -> Result<(), DatabaseError> {
        role::enable_acknowledgements(session, self.group).await?;
        let Some(mut primary) = self.full_primary_without_ackers().await else {
            return session.start_receiver().await;
        };
        tracing::warn!(group = %self.group.key, site = %self.site, primary = %self.primary.name, "raising max_connections briefly so that a replica can connect and acknowledge the waiting commits");
        let (raised, started) = futures::join!(primary.raise_connection_limit(RAISED_LIMIT_PERIOD), async {
            self.ctx.clock.sleep(RAISED_LIMIT_LEAD).await;
            session.start_receiver().await
        });
        if let Err(error) = &raised {
            tracing::info!(group = %self.group.key, %error, "did not raise max_connections; it may already be raised for another replica");
        }
        // Without an administrative port, a full server would not accept a replacement for the session.
        if !raised.is_err_and(|error| error.is_unresponsive()) {
            self.ctx.sessions.put(primary);
        }
        started
    }

    /// A session on the primary, if it has refused this acknowledger for lack of connections and its commits wait.
    async fn full_primary_without_ackers(&self) -> Option<P::Session> {
        if ReceiverFault::of(self.channel) != ReceiverFault::SourceFull
            || !durability::is_listed_acker(self.group, &self.site)
        {
            return None;
        }
        let address = ServerAddress::administrative(self.group, self.primary);
        let mut session = self.ctx.sessions.take_verified(&address).await.ok()?;
        let source = session.read_semi_sync().await.ok()?.source;
        // The primary still counts a replica whose connection broke without notice.
        if source.is_some_and(|source| source.enabled && (source.clients < source.wait_for || source.waiting > 0)) {
            return Some(session);
        }
        self.ctx.sessions.put(session);
        None
    }

    /// Starts both threads, with the delay that an emergency failover may have suspended.
    async fn start(&self, session: &mut P::Session) -> Result<(), DatabaseError> {
        let delay = rejoin::suspended_delay(self.group, &self.site, self.ctx.clock.now());
        if let Some(delay) = delay.filter(|_| self.channel.delay_seconds == 0) {
            session.set_source_delay(delay).await?;
        }
        role::start_replica(session, self.group).await
    }
}

fn is_blocked(result: &ConvergenceResult) -> bool {
    result.state == ConvergenceState::Blocked
}

fn waiting_for_relay_log(channel: &Channel, unapplied: &GtidSet) -> ConvergenceResult {
    let fix = channel
        .sql_error
        .as_ref()
        .map(|error| format!("; fix the applier's error: {error}"));
    ConvergenceResult {
        detail: Some(format!(
            "repointing the replica would delete {} from its relay log, so it waits until it or another \
             replica has applied them{}",
            counted(unapplied.count(), "transaction"),
            fix.unwrap_or_default()
        )),
        ..starting()
    }
}
