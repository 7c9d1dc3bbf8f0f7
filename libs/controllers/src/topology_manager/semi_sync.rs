//! Keeping `spec.durability` in force: the primary's commits wait for acknowledgements, and its followers give them.
//!
//! ```text
//! follower   list the site ─► replica's side on ─► receiver started anew
//! primary    enough replicas acknowledge ─► wait count, no fallback, on ─► in force, on record
//! ```
//!
//! What the record says is what an emergency rests on, so it is written before a site begins to acknowledge and before a primary
//! waits for less, and after the opposite. Nothing here makes writes wait that did not: the primary begins to when there are enough
//! sites to acknowledge.

use bloodraven_failover::claim::{self, Claim};
use bloodraven_failover::durability::{self, Duty};
use bloodraven_failover::fitness;
use bloodraven_failover::gtids::executed_or_received;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Channel, Clock, Database, DatabaseError, DatabaseSession, GroupStore, SemiSync, SemiSyncReplica, ServerAddress,
    StoreError,
};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::{SemiSyncInForce, SemiSyncStatus, SiteSpec};
use bloodraven_types::inspection::CommitWait;
use bloodraven_types::{Group, GroupKey, ServerUuid, SiteName, SiteState};

use crate::common::probe;
use crate::common::step_context::StepContext;

/// How often a write of the record that meets another writer is made again.
const ATTEMPTS: usize = 4;

/// Why a pass came to nothing; the next one begins anew.
#[derive(Debug, thiserror::Error)]
pub enum SemiSyncError {
    /// Another program or run holds the sites, or the primary is another one by now.
    #[error("another program or run holds the sites at the moment")]
    Busy,
    /// The server did not do it.
    #[error(transparent)]
    Server(#[from] DatabaseError),
    /// The record could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Looks at one site and sets right what differs from the spec. Says in words what keeps the site from doing its part.
///
/// # Errors
/// When nothing is known of it at the moment.
pub async fn reconcile<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    primary: &SiteSpec,
    site: &SiteSpec,
) -> Result<Option<String>, SemiSyncError> {
    let mut session = ctx.sessions.checked(&ServerAddress::administrative(site)).await?;
    let found = session.semi_sync().await?;
    let step = Reconciliation {
        ctx,
        key: &group.key,
        primary: &primary.name,
        site,
    };
    let problem = if site.name == primary.name {
        step.primary(group, &mut session, found).await?
    } else {
        step.follower(group, &mut session, found).await?
    };
    ctx.sessions.put(session);
    Ok(problem)
}

struct Reconciliation<'a, D: Database, S: GroupStore, C: Clock> {
    ctx: &'a StepContext<D, S, C>,
    key: &'a GroupKey,
    primary: &'a SiteName,
    site: &'a SiteSpec,
}

impl<D: Database, S: GroupStore, C: Clock> Reconciliation<'_, D, S, C> {
    async fn follower(
        &self,
        group: &Group,
        session: &mut D::Session,
        found: SemiSync,
    ) -> Result<Option<String>, SemiSyncError> {
        // Without a trace of ours nothing is touched: the group may have semi-sync of its own.
        let ours = durability::wait_count(&group.spec).is_some() || group.status.semi_sync.is_some();
        if ours && found.source.is_some_and(|source| source.enabled) {
            // A former primary that is not fenced yet: its commits would go through at once, and its clients be told that they are durable,
            // while another site takes writes.
            if !session.observe().await?.is_fenced() {
                return Ok(Some(
                    "it still takes writes; its commits wait for acknowledgements until it is fenced".to_owned(),
                ));
            }
            self.act(session).await?;
            session.set_semi_sync_source(false).await?;
            session.release_authority().await?;
        }
        match (durability::duty(group, self.primary, self.site), found.replica) {
            (Duty::Acknowledge, None) => Ok(Some(missing("semisync_replica"))),
            (Duty::Acknowledge, Some(replica)) => self.acknowledge(group, session, replica).await,
            (duty @ (Duty::StandBy | Duty::Never), replica) => {
                self.retire(group, session, duty, replica).await.map(|()| None)
            }
        }
    }

    /// Stops a follower's acknowledgements, and later takes it off the record.
    async fn retire(
        &self,
        group: &Group,
        session: &mut D::Session,
        duty: Duty,
        replica: Option<SemiSyncReplica>,
    ) -> Result<(), SemiSyncError> {
        let name = &self.site.name;
        let is_listed = durability::is_listed(group, name);
        if !is_listed && !durability::is_acker(&group.spec, self.site) {
            return Ok(());
        }
        if let Some(replica) = replica.filter(|replica| replica.enabled) {
            if duty == Duty::StandBy && !self.is_covered(group, name, u64::from(replica.active)).await? {
                return if is_listed { Ok(()) } else { self.list(true).await };
            }
            self.act(session).await?;
            session.set_semi_sync_replica(false).await?;
            // An administrator may have stopped the receiver.
            if session
                .observe()
                .await?
                .channels
                .iter()
                .any(|channel| channel.io_running)
            {
                restart(session).await?;
            }
            session.release_authority().await?;
        } else if durability::wait_count(&group.spec).is_none() {
            self.list(false).await?;
        } else if durability::possible_ackers(group, self.primary).contains(name)
            && self.is_covered(group, name, 0).await?
        {
            self.record(|status| *status = durability::excluded(group, status, name))
                .await?;
        }
        Ok(())
    }

    /// Lets a follower acknowledge.
    async fn acknowledge(
        &self,
        group: &Group,
        session: &mut D::Session,
        replica: SemiSyncReplica,
    ) -> Result<Option<String>, SemiSyncError> {
        if !durability::is_listed(group, &self.site.name) {
            self.list(true).await?;
        }
        if replica.enabled && replica.active {
            return Ok(None);
        }
        // A receiver that is not connected asks its source once it is; there is nothing to start anew.
        let observed = session.observe().await?;
        let is_connected = observed.channels.iter().any(|channel| channel.io_running);
        if !is_connected && (replica.enabled || !fitness::is_fit(group, &self.site.name, SiteJob::Replica)) {
            return Ok(Some(
                "it is not connected to the primary, so it acknowledges nothing".to_owned(),
            ));
        }
        // A primary without its plugin asks for no acknowledgement, however often a receiver is started anew.
        let unasked = replica
            .enabled
            .then(|| "it is ready to acknowledge, and the primary has not asked for that".to_owned());
        let now = self.ctx.clock.monotonic();
        if !self.ctx.restarts.begin(self.key, &self.site.name, now) && unasked.is_some() {
            return Ok(unasked);
        }
        self.act(session).await?;
        session.set_semi_sync_replica(true).await?;
        restart(session).await?;
        session.release_authority().await?;
        if unasked.is_none() {
            tracing::info!(group = %self.key, site = %self.site.name, "the site acknowledges the primary's commits from now on");
        }
        Ok(unasked)
    }

    async fn primary(
        &self,
        group: &Group,
        session: &mut D::Session,
        found: SemiSync,
    ) -> Result<Option<String>, SemiSyncError> {
        let in_force = group.status.semi_sync.as_ref().and_then(|status| status.in_force);
        let Some(wait_count) = durability::wait_count(&group.spec) else {
            if group.status.semi_sync.is_some() {
                self.stand_down(group, session, found).await?;
            }
            return Ok(None);
        };
        let Some(source) = found.source else {
            if in_force.is_some() {
                self.record(|status| status.in_force = None).await?;
            }
            return Ok(Some(missing("semisync_source")));
        };
        if self.site.role.may_acknowledge() && !durability::is_listed(group, &self.site.name) {
            // It is the first to follow the site that replaces it, and may acknowledge from then on.
            self.list(true).await?;
        }
        let mut known = durability::possible_ackers(group, self.primary).len();
        if source.clients > known as u64 {
            // Another site may have been listed a moment ago.
            known = durability::possible_ackers(&self.read().await?, self.primary).len();
        }
        for site in self.given_up(group).iter().filter(|_| source.clients < known as u64) {
            if self.is_covered(group, site, 0).await? {
                self.record(|status| *status = durability::excluded(group, status, site))
                    .await?;
            }
        }
        if source.waiting > 0 && source.clients >= source.wait_for {
            self.release_received_commits(group, session).await?;
        }
        let unknown = source.clients > known as u64;
        let waits = source.enabled && source.lossless && source.wait_for == u64::from(wait_count);
        if waits && !unknown {
            let (server_uuid, _) = session.executed().await?;
            self.in_force(in_force, server_uuid, wait_count).await?;
            return Ok((source.clients < source.wait_for).then(|| too_few(source.clients, wait_count, true)));
        }
        if in_force.is_some() {
            self.record(|status| status.in_force = None).await?;
        }
        if unknown {
            let detail = format!(
                "{} replicas acknowledge and the group knows {known} of them; switch rpl_semi_sync_replica_enabled off at the others",
                source.clients
            );
            return Ok(Some(detail));
        }
        if source.clients < u64::from(wait_count) {
            return Ok(Some(too_few(source.clients, wait_count, false)));
        }
        self.act(session).await?;
        session.protect_commits(wait_count).await?;
        session.release_authority().await?;
        tracing::info!(group = %self.key, site = %self.site.name, wait_count, "the primary's commits wait for acknowledgements from now on");
        Ok(None)
    }

    /// Whether enough other sites acknowledge, and have received everything that was ever acknowledged. Until then `site` may hold the only
    /// copy of a commit. `own_connections` is how many of the primary's acknowledging replicas are `site` itself.
    async fn is_covered(&self, group: &Group, site: &SiteName, own_connections: u64) -> Result<bool, SemiSyncError> {
        let (Some(primary), Some(wait_count)) = (group.site(self.primary), durability::wait_count(&group.spec)) else {
            return Ok(false);
        };
        let mut session = self
            .ctx
            .sessions
            .checked(&ServerAddress::administrative(primary))
            .await?;
        let clients = session.semi_sync().await?.source.map_or(0, |source| source.clients);
        let (server, executed) = session.executed().await?;
        self.ctx.sessions.put(session);
        let Ok(executed) = executed.parse::<GtidSet>() else {
            return Ok(false);
        };
        let is_other = |other: &SiteName| other != site && fitness::is_fit(group, other, SiteJob::Acknowledger);
        let received = self.received(group, server, is_other).await;
        let complete = received.iter().filter(|set| set.contains(&executed)).count();
        Ok(clients >= u64::from(wait_count) + own_connections && complete >= wait_count as usize)
    }

    /// What each of the selected acknowledgers has received, if it is connected to the primary.
    async fn received(
        &self,
        group: &Group,
        primary: ServerUuid,
        is_selected: impl Fn(&SiteName) -> bool,
    ) -> Vec<GtidSet> {
        let is_acker = |site: &&SiteSpec| {
            site.name != *self.primary && durability::is_listed(group, &site.name) && is_selected(&site.name)
        };
        let responds = |site: &&SiteSpec| {
            fitness::status_of(group, &site.name).is_none_or(|status| status.state != SiteState::Unreachable)
        };
        let sites: Vec<&SiteSpec> = group.spec.sites.iter().filter(is_acker).filter(responds).collect();
        let probes = sites.into_iter().map(|site| async move {
            let answer = probe::one(self.ctx, site).await.ok()?;
            let receives = |channel: &Channel| channel.io_running && channel.source_uuid == Some(primary);
            executed_or_received(&answer).filter(|_| answer.channels.iter().any(receives))
        });
        futures::future::join_all(probes).await.into_iter().flatten().collect()
    }

    /// A replica does not acknowledge a transaction that it received before it began to acknowledge, or whose acknowledgement was lost with a
    /// connection. The commit then waits until a later one is acknowledged, so an empty one is committed.
    async fn release_received_commits(&self, group: &Group, session: &mut D::Session) -> Result<(), SemiSyncError> {
        let activity = session.commit_activity().await?;
        if activity
            .waiting
            .as_ref()
            .is_none_or(|commit| commit.cause != CommitWait::Acknowledgement)
        {
            return Ok(());
        }
        let (server, _) = session.executed().await?;
        // After a reset of the primary, a replica has the same GTIDs for other transactions.
        let is_comparable =
            |site: &SiteName| !fitness::has(&fitness::recorded(group, site), fitness::code::SOURCE_HISTORY_SHRANK);
        let received = self.received(group, server, is_comparable).await;
        let Some(next) = durability::releasing_gtid(&group.spec, server, &activity, &received) else {
            return Ok(());
        };
        // If acknowledgements do not arrive at all, each attempt leaves one more waiting session.
        if self
            .ctx
            .restarts
            .begin(self.key, self.primary, self.ctx.clock.monotonic())
        {
            self.read().await?;
            tracing::info!(group = %self.key, site = %self.primary, gtid = %next, "committing an empty transaction to release commits that the replicas have already received");
            session.commit_empty(&next).await?;
        }
        Ok(())
    }

    /// The unreachable sites that an administrator has taken out of service: by removing them, by a pause, or by their role. Any other one stays
    /// on record, since it acknowledges again as soon as it returns, whether or not a topology manager is there to see it.
    fn given_up(&self, group: &Group) -> Vec<SiteName> {
        let is_given_up = |name: &SiteName| {
            let is_unreachable =
                fitness::status_of(group, name).is_some_and(|status| status.state == SiteState::Unreachable);
            group
                .site(name)
                .is_none_or(|site| is_unreachable && durability::duty(group, self.primary, site) == Duty::Never)
        };
        durability::possible_ackers(group, self.primary)
            .into_iter()
            .filter(is_given_up)
            .collect()
    }

    async fn in_force(
        &self,
        known: Option<SemiSyncInForce>,
        server_uuid: ServerUuid,
        wait_count: u32,
    ) -> Result<(), SemiSyncError> {
        let seen = Some(SemiSyncInForce {
            server_uuid,
            wait_count,
        });
        if known != seen {
            self.record(|status| status.in_force = seen).await?;
        }
        Ok(())
    }

    /// Back to commits that wait for no site, as the spec asks for now: only what was set up before is undone.
    async fn stand_down(&self, group: &Group, session: &mut D::Session, found: SemiSync) -> Result<(), SemiSyncError> {
        self.record(|status| {
            status.in_force = None;
            status.excluded.clear();
        })
        .await?;
        if found.source.is_some_and(|source| source.enabled && source.lossless) {
            self.act(session).await?;
            session.set_semi_sync_source(false).await?;
            session.release_authority().await?;
            tracing::info!(group = %self.key, site = %self.site.name, "the primary's commits wait for no site any more");
        }
        if durability::is_listed(group, &self.site.name) {
            if found.replica.is_some_and(|replica| replica.enabled) {
                self.act(session).await?;
                session.set_semi_sync_replica(false).await?;
                session.release_authority().await?;
            }
            self.list(false).await?;
        }
        Ok(())
    }

    async fn list(&self, may_acknowledge: bool) -> Result<(), SemiSyncError> {
        self.record(|status| *status = durability::listed(Some(status), &self.site.name, may_acknowledge))
            .await
    }

    /// The authority lock, and under it the claim, which must still be free. Taking the lock ends the session that holds it, so the claim
    /// is read before too.
    async fn act(&self, session: &mut D::Session) -> Result<(), SemiSyncError> {
        self.read().await?;
        session.take_authority().await?;
        self.read().await.map(drop)
    }

    /// The group as it is now, if the claim is free and the primary is the same.
    async fn read(&self) -> Result<Group, SemiSyncError> {
        let group = self.ctx.store.get(self.key).await?;
        let same = group.status.active_site.as_ref() == Some(self.primary);
        if same && claim::holder(&group) == Claim::Free {
            Ok(group)
        } else {
            Err(SemiSyncError::Busy)
        }
    }

    /// Changes the record by a conditioned write. A group in which no site acknowledges and no commit waits has none.
    async fn record(&self, change: impl Fn(&mut SemiSyncStatus)) -> Result<(), SemiSyncError> {
        for _ in 0..ATTEMPTS {
            let group = self.read().await?;
            let mut next = group.status.semi_sync.clone().unwrap_or_default();
            change(&mut next);
            let next = (next != SemiSyncStatus::default()).then_some(next);
            if next == group.status.semi_sync {
                return Ok(());
            }
            let mut status = group.status.clone();
            status.semi_sync = next;
            match self.ctx.store.write_status(&group, &status).await {
                Ok(_) => return Ok(()),
                Err(StoreError::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(SemiSyncError::Busy)
    }
}

/// Starts the receiver anew, which is when the replica's side of semi-sync counts. The applier goes on.
async fn restart<S: DatabaseSession>(session: &mut S) -> Result<(), DatabaseError> {
    session.stop_receiver().await?;
    session.start_receiver().await
}

fn missing(plugin: &str) -> String {
    format!(
        "the plugin {plugin} is not loaded; add plugin_load_add={plugin}.so to the server's configuration or install it"
    )
}

fn too_few(clients: u64, wait_count: u32, waits: bool) -> String {
    let meanwhile = if waits {
        "writes wait until there are more"
    } else {
        "until there are more, writes do not wait and are not protected"
    };
    format!("{clients} sites acknowledge and spec.semiSync.waitCount is {wait_count}: {meanwhile}")
}
