//! Enforces `spec.durability`: the primary's commits wait for acknowledgements, and its replicas send them.
//!
//! ```text
//! replica    list the site ─► enable semi-sync ─► restart the receiver
//! primary    enough replicas acknowledge ─► set wait count, no fallback, enable ─► record as in force
//! ```
//!
//! An emergency failover relies on the status. It is therefore written before a site starts acknowledging or a primary
//! waits for fewer replicas, and after the opposite changes. Nothing here stalls writes that were flowing: the primary
//! starts waiting only once enough replicas acknowledge.

mod enlisting;
mod under_claim;

use bloodraven_failover::checks::gtids::executed_or_received;
use bloodraven_failover::durability::{self, AckDuty};
use bloodraven_failover::fitness;
use bloodraven_failover::ownership::claim::{self, Claim};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Channel, Clock, DatabaseError, DatabaseSession, GroupStore, Ports, SemiSync, SemiSyncReplica, ServerAddress,
    StoreError,
};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::{SemiSyncInForce, SemiSyncStatus, SiteSpec};
use bloodraven_types::inspection::CommitWait;
use bloodraven_types::latest::Group;
use bloodraven_types::{GroupKey, ServerUuid, SiteName, SiteState};

use crate::common::step_context::StepContext;
use crate::common::{probe, role_lock};

/// How many times a status write is attempted when it conflicts with another writer.
const MAX_WRITE_ATTEMPTS: usize = 4;

/// Why a pass failed. The next pass starts over.
#[derive(Debug, thiserror::Error)]
pub enum SemiSyncError {
    /// Another controller or run holds the claim, or the primary has changed.
    #[error("another controller or run currently holds the claim")]
    Busy,
    /// A server operation failed.
    #[error(transparent)]
    Server(#[from] DatabaseError),
    /// The group could not be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Reconciles one site's semi-sync settings with the spec. Returns a description of any problem that keeps the site
/// from meeting the spec.
///
/// # Errors
/// [`SemiSyncError`] when the site's state cannot be determined or changed at the moment.
pub async fn reconcile<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    site: &SiteSpec,
) -> Result<Option<String>, SemiSyncError> {
    let mut session = ctx
        .sessions
        .take_verified(&ServerAddress::administrative(group, site))
        .await?;
    let found = session.read_semi_sync().await?;
    let step = Reconciliation::new(ctx, group, primary, site);
    let problem = if step.claim != Claim::Free {
        step.enlist_under_claim(group, &mut session, found).await?;
        None
    } else if site.name == primary.name {
        step.reconcile_primary(group, &mut session, found).await?
    } else {
        step.reconcile_replica(group, &mut session, found).await?
    };
    ctx.sessions.put(session);
    Ok(problem)
}

/// Lists a server without a channel whose own configuration would make it acknowledge as soon as it gets one.
///
/// # Errors
/// [`SemiSyncError`] if the server must not be attached yet.
pub(super) async fn list_before_attaching<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    primary: &SiteSpec,
    site: &SiteSpec,
) -> Result<(), SemiSyncError> {
    let is_detached = fitness::status_of(group, &site.name).is_none_or(|status| status.source_host.is_none());
    if !is_detached
        || !durability::is_acker(&group.spec, site)
        || durability::is_listed_acker(group, &site.name)
        || fitness::is_paused(group, &site.name)
    {
        return Ok(());
    }
    let address = ServerAddress::administrative(group, site);
    let mut session = ctx.sessions.take_verified(&address).await?;
    let found = session.read_semi_sync().await?;
    ctx.sessions.put(session);
    if found.replica.is_some_and(|replica| replica.enabled) {
        Reconciliation::new(ctx, group, primary, site)
            .list_acker(group, true)
            .await?;
    }
    Ok(())
}

struct Reconciliation<'a, P: Ports> {
    ctx: &'a StepContext<P>,
    key: &'a GroupKey,
    primary: &'a SiteName,
    site: &'a SiteSpec,
    /// The claim's holder when the pass began.
    claim: Claim,
}

impl<'a, P: Ports> Reconciliation<'a, P> {
    fn new(ctx: &'a StepContext<P>, group: &'a Group, primary: &'a SiteSpec, site: &'a SiteSpec) -> Self {
        Self {
            ctx,
            key: &group.key,
            primary: &primary.name,
            site,
            claim: claim::holder(group),
        }
    }

    async fn reconcile_replica(
        &self,
        group: &Group,
        session: &mut P::Session,
        found: SemiSync,
    ) -> Result<Option<String>, SemiSyncError> {
        if durability::manages_semi_sync(group) && found.source.is_some_and(|source| source.enabled) {
            // Do not disable semi-sync on a former primary that is not fenced yet. Its commits would complete at once
            // and be reported to clients as durable, while another site accepts writes.
            if !session.observe().await?.is_fenced() {
                return Ok(Some(
                    "the site is still writable; its commits wait for acknowledgements until it is fenced".to_owned(),
                ));
            }
            self.take_role_lock(session).await?;
            session.set_semi_sync_source(false).await?;
            session.release_role_lock().await?;
        }
        match (durability::ack_duty(group, self.primary, self.site), found.replica) {
            (AckDuty::Acknowledge, None) => Ok(Some(missing_plugin_message("semisync_replica"))),
            (AckDuty::Acknowledge, Some(replica)) => self.reconcile_acker(group, session, replica).await,
            (duty @ (AckDuty::StandBy | AckDuty::Never), replica) => {
                self.retire_acker(group, session, duty, replica).await.map(|()| None)
            }
        }
    }

    /// Stops a replica's acknowledgements, and on a later pass removes it from the status.
    async fn retire_acker(
        &self,
        group: &Group,
        session: &mut P::Session,
        duty: AckDuty,
        replica: Option<SemiSyncReplica>,
    ) -> Result<(), SemiSyncError> {
        let name = &self.site.name;
        let is_listed = durability::is_listed_acker(group, name);
        if !is_listed && !durability::is_acker(&group.spec, self.site) {
            return Ok(());
        }
        if let Some(replica) = replica.filter(|replica| replica.enabled) {
            if duty == AckDuty::StandBy
                && !self
                    .has_enough_other_ackers(group, name, u64::from(replica.active))
                    .await?
            {
                return self.list_acker(group, true).await;
            }
            self.take_role_lock(session).await?;
            session.set_semi_sync_replica(false).await?;
            // An administrator may have stopped the receiver.
            if session
                .observe()
                .await?
                .channels
                .iter()
                .any(|channel| channel.io_running)
            {
                restart_receiver(session).await?;
            }
            session.release_role_lock().await?;
        } else if durability::wait_count(&group.spec).is_none() {
            self.unlist_acker().await?;
        } else if durability::possible_ackers(group, self.primary).contains(name)
            && self.has_enough_other_ackers(group, name, 0).await?
        {
            self.update_status(|status| *status = durability::with_site_excluded(group, status, name))
                .await?;
        }
        Ok(())
    }

    async fn reconcile_primary(
        &self,
        group: &Group,
        session: &mut P::Session,
        found: SemiSync,
    ) -> Result<Option<String>, SemiSyncError> {
        let in_force = group.status.semi_sync.as_ref().and_then(|status| status.in_force);
        let Some(wait_count) = durability::wait_count(&group.spec) else {
            if group.status.semi_sync.is_some() {
                self.disable_on_primary(group, session, found).await?;
            }
            return Ok(None);
        };
        let Some(source) = found.source else {
            if in_force.is_some() {
                self.update_status(|status| status.in_force = None).await?;
            }
            return Ok(Some(missing_plugin_message("semisync_source")));
        };
        if self.site.role.may_acknowledge() {
            // List the primary too: it will be the first replica of its successor, and may acknowledge from then on.
            let is_enabled = found.replica.is_some_and(|replica| replica.enabled);
            self.list_acker(group, is_enabled).await?;
        }
        let known = self.count_known_ackers(group, source.clients).await?;
        for site in self
            .retired_sites(group)
            .iter()
            .filter(|_| source.clients < known as u64)
        {
            if self.has_enough_other_ackers(group, site, 0).await? {
                self.update_status(|status| *status = durability::with_site_excluded(group, status, site))
                    .await?;
            }
        }
        if source.waiting > 0 && source.clients >= source.wait_for {
            self.release_received_commits(group, session).await?;
        }
        let unknown = source.clients > known as u64;
        let waits = source.enabled && source.lossless && source.wait_for == u64::from(wait_count);
        if waits && !unknown {
            let (server_uuid, _) = session.read_gtid_executed().await?;
            self.record_in_force(in_force, server_uuid, wait_count).await?;
            return Ok(
                (source.clients < source.wait_for).then(|| too_few_replicas_message(source.clients, wait_count, true))
            );
        }
        if in_force.is_some() {
            self.update_status(|status| status.in_force = None).await?;
        }
        if unknown {
            let detail = format!(
                "{} replicas acknowledge commits, but only {known} are known to the group; turn off rpl_semi_sync_replica_enabled on the others",
                source.clients
            );
            return Ok(Some(detail));
        }
        if source.clients < u64::from(wait_count) {
            return Ok(Some(too_few_replicas_message(source.clients, wait_count, false)));
        }
        self.take_role_lock(session).await?;
        session.require_semi_sync_acks(wait_count).await?;
        session.release_role_lock().await?;
        tracing::info!(group = %self.key, site = %self.site.name, wait_count, "enabled semi-sync on the primary; commits now wait for acknowledgements");
        Ok(None)
    }

    /// How many sites may be among the primary's semi-sync clients. If there are more clients, every site that is not
    /// excluded may be one of them from now on.
    async fn count_known_ackers(&self, group: &Group, clients: u64) -> Result<usize, SemiSyncError> {
        let count = |group: &Group| durability::accounted_ackers(group, self.primary).len();
        if clients <= count(group) as u64 {
            return Ok(count(group));
        }
        // Another site may have been listed a moment ago.
        let group = self.read_unchanged_group().await?;
        if clients <= count(&group) as u64 {
            return Ok(count(&group));
        }
        self.update_record(|status, unverified| {
            let is_unknown = |site: &SiteName| !status.ackers.contains(site) && !status.excluded.contains(site);
            unverified.extend(eligible_sites(&group).filter(is_unknown));
        })
        .await?;
        Ok(count(&self.read_unchanged_group().await?))
    }

    /// Whether enough other sites acknowledge, and have received everything that was ever acknowledged. Until then
    /// `site` may hold the only copy of a commit. `own_connections` is how many of the primary's acknowledging replicas
    /// are `site` itself.
    async fn has_enough_other_ackers(
        &self,
        group: &Group,
        site: &SiteName,
        own_connections: u64,
    ) -> Result<bool, SemiSyncError> {
        let (Some(primary), Some(wait_count)) = (group.site(self.primary), durability::wait_count(&group.spec)) else {
            return Ok(false);
        };
        let mut session = self
            .ctx
            .sessions
            .take_verified(&ServerAddress::administrative(group, primary))
            .await?;
        let clients = session
            .read_semi_sync()
            .await?
            .source
            .map_or(0, |source| source.clients);
        let (server, executed) = session.read_gtid_executed().await?;
        self.ctx.sessions.put(session);
        let is_other = |other: &SiteName| other != site && fitness::is_fit(group, other, SiteJob::Acknowledger);
        let received = self.read_received_sets(group, server, is_other).await;
        let complete = received.iter().filter(|set| set.contains(&executed)).count();
        Ok(clients >= u64::from(wait_count) + own_connections && complete >= wait_count as usize)
    }

    /// The received GTID set of each selected acknowledging replica that is connected to the primary.
    async fn read_received_sets(
        &self,
        group: &Group,
        primary: ServerUuid,
        is_selected: impl Fn(&SiteName) -> bool,
    ) -> Vec<GtidSet> {
        let is_acker = |site: &&SiteSpec| {
            site.name != *self.primary && durability::is_listed_acker(group, &site.name) && is_selected(&site.name)
        };
        let responds = |site: &&SiteSpec| {
            fitness::status_of(group, &site.name).is_none_or(|status| status.state != SiteState::Unreachable)
        };
        let sites: Vec<&SiteSpec> = group.spec.sites.iter().filter(is_acker).filter(responds).collect();
        let probes = sites.into_iter().map(|site| async move {
            let answer = probe::probe_site(self.ctx, group, site).await.ok()?;
            let receives = |channel: &Channel| channel.io_running && channel.source_uuid == Some(primary);
            executed_or_received(&answer).filter(|_| answer.channels.iter().any(receives))
        });
        futures::future::join_all(probes).await.into_iter().flatten().collect()
    }

    /// A replica does not acknowledge a transaction that it received before it began to acknowledge, or whose
    /// acknowledgement was lost with a connection. The commit then waits until a later one is acknowledged, so an empty
    /// one is committed.
    async fn release_received_commits(&self, group: &Group, session: &mut P::Session) -> Result<(), SemiSyncError> {
        let activity = session.commit_activity().await?;
        if activity
            .waiting
            .as_ref()
            .is_none_or(|commit| commit.cause != CommitWait::Acknowledgement)
        {
            return Ok(());
        }
        let (server, _) = session.read_gtid_executed().await?;
        // After a reset of the primary, a replica has the same GTIDs for other transactions.
        let is_comparable = |site: &SiteName| {
            !fitness::has_problem(
                &fitness::recorded_problems(group, site),
                fitness::code::SOURCE_HISTORY_SHRANK,
            )
        };
        let received = self.read_received_sets(group, server, is_comparable).await;
        let Some(next) = durability::releasing_gtid(&group.spec, server, &activity, &received) else {
            return Ok(());
        };
        // If acknowledgements do not arrive at all, each attempt leaves one more waiting session.
        if self
            .ctx
            .restarts
            .try_restart(self.key, self.primary, self.ctx.clock.monotonic())
        {
            self.read_unchanged_group().await?;
            tracing::info!(group = %self.key, site = %self.primary, gtid = %next, "committing an empty transaction to release commits that the replicas have already received");
            session.commit_empty_transactions(&next).await?;
        }
        Ok(())
    }

    /// The unreachable sites that an administrator has taken out of service by removing them, pausing them or changing
    /// their role. Any other site stays in the status, since it resumes acknowledging as soon as it returns, whether or
    /// not a topology manager is running.
    fn retired_sites(&self, group: &Group) -> Vec<SiteName> {
        let is_retired = |name: &SiteName| {
            let is_unreachable =
                fitness::status_of(group, name).is_some_and(|status| status.state == SiteState::Unreachable);
            group
                .site(name)
                .is_none_or(|site| is_unreachable && durability::ack_duty(group, self.primary, site) == AckDuty::Never)
        };
        durability::possible_ackers(group, self.primary)
            .into_iter()
            .filter(is_retired)
            .collect()
    }

    async fn record_in_force(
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
            self.update_status(|status| status.in_force = seen).await?;
        }
        Ok(())
    }

    /// Returns to asynchronous replication, as the spec now requires. Only settings that Bloodraven made are undone.
    async fn disable_on_primary(
        &self,
        group: &Group,
        session: &mut P::Session,
        found: SemiSync,
    ) -> Result<(), SemiSyncError> {
        self.update_status(|status| {
            status.in_force = None;
            status.excluded.clear();
        })
        .await?;
        if found.source.is_some_and(|source| source.enabled && source.lossless) {
            self.take_role_lock(session).await?;
            session.set_semi_sync_source(false).await?;
            session.release_role_lock().await?;
            tracing::info!(group = %self.key, site = %self.site.name, "disabled semi-sync on the primary; commits no longer wait for acknowledgements");
        }
        if durability::is_listed_acker(group, &self.site.name) {
            if found.replica.is_some_and(|replica| replica.enabled) {
                self.take_role_lock(session).await?;
                session.set_semi_sync_replica(false).await?;
                session.release_role_lock().await?;
            }
            self.unlist_acker().await?;
        }
        Ok(())
    }

    async fn unlist_acker(&self) -> Result<(), SemiSyncError> {
        self.update_status(|status| *status = durability::with_acker_listed(Some(status), &self.site.name, false))
            .await
    }

    /// Takes the role lock and verifies under it that nobody has taken the claim. The claim is also checked first, because
    /// taking the lock kills the session that holds it.
    async fn take_role_lock(&self, session: &mut P::Session) -> Result<Group, SemiSyncError> {
        role_lock::wait_for_holder(session, &self.ctx.clock).await?;
        self.read_unchanged_group().await?;
        session.acquire_role_lock().await?;
        self.read_unchanged_group().await
    }

    /// Reads the group, and fails unless the claim's holder and the primary are unchanged.
    async fn read_unchanged_group(&self) -> Result<Group, SemiSyncError> {
        let group = self.ctx.store.get(self.key).await?;
        // A renewal can move the claim to this site.
        let same = group.status.active_site.as_ref() == Some(self.primary) && !self.is_claimed_site(&group);
        if same && claim::holder(&group) == self.claim {
            Ok(group)
        } else {
            Err(SemiSyncError::Busy)
        }
    }

    async fn update_status(&self, change: impl Fn(&mut SemiSyncStatus)) -> Result<(), SemiSyncError> {
        self.update_record(|status, _| change(status)).await
    }

    /// Updates `status.semiSync` and `status.unverifiedAckers` with a conditional write. The fields are removed when no
    /// site acknowledges and no commit waits.
    async fn update_record(
        &self,
        change: impl Fn(&mut SemiSyncStatus, &mut Vec<SiteName>),
    ) -> Result<(), SemiSyncError> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut group = self.read_unchanged_group().await?;
            let mut next = group.status.semi_sync.clone().unwrap_or_default();
            let mut unverified: Vec<SiteName> = eligible_sites(&group)
                .filter(|site| durability::is_unverified(&group, site))
                .collect();
            change(&mut next, &mut unverified);
            unverified.sort();
            unverified.dedup();
            let next = (next != SemiSyncStatus::default()).then_some(next);
            let unverified = next
                .as_ref()
                .and(durability::wait_count(&group.spec))
                .map(|_| unverified);
            if next == group.status.semi_sync && unverified == group.added_status.unverified_ackers {
                return Ok(());
            }
            let mut status = group.status.clone();
            status.semi_sync = next;
            group.added_status.unverified_ackers = unverified;
            match self.ctx.store.write_status(&group, &status).await {
                Ok(_) => return Ok(()),
                Err(StoreError::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(SemiSyncError::Busy)
    }
}

fn eligible_sites(group: &Group) -> impl Iterator<Item = SiteName> {
    let sites = group.spec.sites.iter().filter(|site| site.role.may_acknowledge());
    sites.map(|site| site.name.clone())
}

/// Restarts the receiver, which makes the replica's semi-sync setting take effect. The applier keeps running.
async fn restart_receiver<S: DatabaseSession>(session: &mut S) -> Result<(), DatabaseError> {
    session.stop_receiver().await?;
    session.start_receiver().await
}

fn missing_plugin_message(plugin: &str) -> String {
    format!(
        "the plugin {plugin} is not loaded; add plugin_load_add={plugin}.so to the server's configuration or install it"
    )
}

fn too_few_replicas_message(clients: u64, wait_count: u32, waits: bool) -> String {
    let meanwhile = if waits {
        "writes wait until there are more"
    } else {
        "until there are more, writes do not wait and are not protected"
    };
    format!("the number of acknowledging sites is {clients} and spec.semiSync.waitCount is {wait_count}: {meanwhile}")
}
