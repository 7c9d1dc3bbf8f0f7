//! Lists a replica as an acknowledger when it can acknowledge, and no earlier: an emergency failover waits for every
//! listed site, and a server that is empty or has just been cloned cannot show what it has acknowledged.

use bloodraven_failover::{durability, fitness};
use bloodraven_ports::{Clock, DatabaseSession, Ports, SemiSyncReplica, ServerAddress};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::latest::Group;

use super::{Reconciliation, SemiSyncError, restart_receiver};

const NOT_CONNECTED: &str = "the site is not connected to the primary, so it cannot acknowledge commits";

impl<P: Ports> Reconciliation<'_, P> {
    /// Makes a replica acknowledge or, while it cannot, takes it out of the status.
    pub(super) async fn reconcile_acker(
        &self,
        group: &Group,
        session: &mut P::Session,
        replica: SemiSyncReplica,
    ) -> Result<Option<String>, SemiSyncError> {
        if !self.is_idle(group, session, replica).await? {
            return self.enable_acknowledgements(group, session, replica).await;
        }
        let name = &self.site.name;
        if replica.enabled {
            self.take_role_lock(session).await?;
            session.set_semi_sync_replica(false).await?;
            session.release_role_lock().await?;
        }
        // A server without data may have replaced one that acknowledged, so other sites must have everything first.
        if durability::possible_ackers(group, self.primary).contains(name)
            && self.has_enough_other_ackers(group, name, 0).await?
        {
            // Acknowledgements are enabled only under the role lock, and only for a site that is listed then.
            self.take_role_lock(session).await?;
            if session.read_semi_sync().await?.replica.is_some_and(|now| !now.enabled) {
                self.update_record(|status, unverified| {
                    *status = durability::with_site_excluded(group, status, name);
                    unverified.retain(|site| site != name);
                })
                .await?;
            }
            session.release_role_lock().await?;
        }
        Ok(Some(NOT_CONNECTED.to_owned()))
    }

    /// Whether the replica neither acknowledges nor has to be prepared for it.
    async fn is_idle(
        &self,
        group: &Group,
        session: &mut P::Session,
        replica: SemiSyncReplica,
    ) -> Result<bool, SemiSyncError> {
        let name = &self.site.name;
        if durability::is_being_cloned(group, name) {
            // A server whose own configuration enables acknowledgements resumes them when the clone restarts it.
            return Ok(!replica.enabled || !durability::is_unverified(group, name));
        }
        if replica.enabled || replica.active {
            return Ok(false);
        }
        let channels = session.observe().await?.channels;
        if channels.is_empty() || durability::is_listed_acker(group, name) {
            return Ok(channels.is_empty());
        }
        // This also shows that the primary is alive. Otherwise the restarted receiver would never reach it.
        let primary = group.site(self.primary).ok_or(SemiSyncError::Busy)?;
        let address = ServerAddress::administrative(group, primary);
        let mut primary = self.ctx.sessions.take_verified(&address).await?;
        let source = primary.read_semi_sync().await?.source;
        self.ctx.sessions.put(primary);
        let is_needed = source.is_none_or(|source| source.clients < group.spec.semi_sync.wait_count.into())
            || fitness::has_problem(
                &fitness::recorded_problems(group, self.primary),
                fitness::code::COMMITS_BLOCKED,
            );
        Ok(!is_needed && channels.iter().all(|channel| !channel.io_running))
    }

    /// Lists the site, and records what its setting shows about its own configuration.
    pub(super) async fn list_acker(&self, group: &Group, is_enabled: bool) -> Result<(), SemiSyncError> {
        let name = &self.site.name;
        let has_record = group.added_status.unverified_ackers.is_some();
        let is_verifiable = !is_enabled && durability::is_unverified(group, name);
        if durability::is_listed_acker(group, name) && has_record && !is_verifiable {
            return Ok(());
        }
        self.update_record(|status, unverified| {
            if is_enabled && !status.ackers.contains(name) {
                unverified.push(name.clone());
            } else if !is_enabled && !status.excluded.contains(name) {
                // On an excluded site, it was the topology manager that turned the setting off.
                unverified.retain(|site| site != name);
            }
            *status = durability::with_acker_listed(Some(status), name, true);
        })
        .await
    }

    /// Takes the role lock, and fails unless the site is still listed.
    pub(super) async fn take_role_lock_as_acker(&self, session: &mut P::Session) -> Result<Group, SemiSyncError> {
        let group = self.take_role_lock(session).await?;
        if durability::is_listed_acker(&group, &self.site.name) {
            Ok(group)
        } else {
            Err(SemiSyncError::Busy)
        }
    }

    /// Enables acknowledgements on a replica.
    pub(super) async fn enable_acknowledgements(
        &self,
        group: &Group,
        session: &mut P::Session,
        replica: SemiSyncReplica,
    ) -> Result<Option<String>, SemiSyncError> {
        self.list_acker(group, replica.enabled).await?;
        if replica.enabled && replica.active {
            return Ok(None);
        }
        // A disconnected receiver negotiates semi-sync when it connects, so it needs no restart.
        let observed = session.observe().await?;
        let is_connected = observed.channels.iter().any(|channel| channel.io_running);
        if !is_connected && (replica.enabled || !fitness::is_fit(group, &self.site.name, SiteJob::Replica)) {
            return Ok(Some(NOT_CONNECTED.to_owned()));
        }
        // A primary without the plugin never requests acknowledgements, however often the receiver restarts.
        let unasked = replica
            .enabled
            .then(|| "semi-sync is enabled on the site, but the primary has not requested acknowledgements".to_owned());
        let now = self.ctx.clock.monotonic();
        if !self.ctx.restarts.try_restart(self.key, &self.site.name, now) && unasked.is_some() {
            return Ok(unasked);
        }
        self.take_role_lock_as_acker(session).await?;
        // The promoter may have attached the replica meanwhile, and commits would wait for a restart.
        let current = session.read_semi_sync().await?.replica;
        if current.is_some_and(|replica| replica.enabled && replica.active) {
            session.release_role_lock().await?;
            return Ok(None);
        }
        session.set_semi_sync_replica(true).await?;
        // A former primary has no channel. The server's error would advise attaching it, although it may have diverged.
        if !observed.channels.is_empty() {
            restart_receiver(session).await?;
        }
        session.release_role_lock().await?;
        if unasked.is_none() {
            tracing::info!(group = %self.key, site = %self.site.name, "enabled semi-sync acknowledgements on the replica");
        }
        Ok(unasked)
    }
}
