//! A restore's session with one site, and its fence.

use std::time::Duration;

use bloodraven_group::view::ServerView;
use bloodraven_health::topology::describe_duplicate_uuid;
use bloodraven_ports::{
    BlockerKind, Clock as _, DatabaseError, DatabaseSession as _, KillScope, Locked, ServerAddress,
};
use bloodraven_reconcile::replica::changes;
use bloodraven_reconcile::restore::record;
use bloodraven_types::restore::{DeferredSite, SavedChannel};
use bloodraven_types::session::NamedSession;
use bloodraven_types::{Group, SiteName, SiteSpec};

use super::attempt::{Attempt, Session};
use super::claim::{self, RestoreClaim};
use super::error::{RestoreError, Result};
use crate::common::site_session::SiteSession;
use crate::replica;

const FENCE_TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A site that responds.
pub struct Site<'a, A: Attempt> {
    /// The attempt that has connected to it.
    pub attempt: &'a A,
    /// The address of that connection.
    pub address: ServerAddress,
    /// The address for clients and replicas.
    pub client_address: ServerAddress,
    /// The server's state at the connection or at the last fence.
    pub seen: ServerView,
    pub(super) session: SiteSession<Session<A>>,
}

impl<'a, A: Attempt> Site<'a, A> {
    pub(super) async fn open(attempt: &'a A, group: &Group, spec: &SiteSpec) -> Result<Self> {
        let mut session = SiteSession::closed(spec.name.clone());
        session.set_open(attempt.open(group, spec).await?);
        Ok(Self {
            attempt,
            address: session.get()?.address().clone(),
            client_address: ServerAddress::client(group, spec),
            seen: replica::observe(session.get()?).await?,
            session,
        })
    }

    /// Connects to every site that is not paused.
    ///
    /// # Errors
    /// If one does not respond, or two have the same server.
    pub async fn open_all(attempt: &'a A, group: &Group) -> Result<Vec<Self>> {
        let mut sites: Vec<Self> = Vec::new();
        for spec in record::participants(group) {
            let site = Self::open(attempt, group, spec).await;
            let site = site.map_err(|error| error.on_site(group, &spec.name))?;
            let server = site.seen.server_uuid;
            if let Some(twin) = sites.iter().find(|other| other.seen.server_uuid == server) {
                return Err(RestoreError::other(describe_duplicate_uuid(
                    spec.name.as_str(),
                    twin.name().as_str(),
                    server,
                )));
            }
            sites.push(site);
        }
        Ok(sites)
    }

    /// The site's name.
    pub const fn name(&self) -> &SiteName {
        &self.address.site
    }

    pub(super) fn to_deferred(&self) -> DeferredSite {
        DeferredSite::new(self.name().clone(), self.seen.server_uuid)
    }

    pub(super) async fn read_channel(&mut self) -> Result<Option<SavedChannel>> {
        let channel = self.session.get()?.channel_tls().await?.zip(self.seen.channels.first());
        Ok(channel.map(|(tls, channel)| SavedChannel::new(self.name().clone(), channel.delay_seconds, tls)))
    }

    /// Taking the lock kills its holder, so the claim is also checked before that.
    pub(super) async fn lock(&mut self) -> Result<Group> {
        claim::read(self.attempt).await?;
        let (session, group) = Locked::acquire(self.session.take()?, &RestoreClaim(self.attempt)).await?;
        self.session.set_locked(session);
        Ok(group)
    }

    /// Also stops a clone, whether a reclone or an earlier attempt began it. The session keeps the role lock.
    pub(super) async fn fence(&mut self) -> Result<()> {
        self.lock().await?;
        let clock = self.attempt.clock();
        let (deadline, mut obstacle) = (clock.monotonic() + FENCE_TIMEOUT, "a clone does not stop".to_owned());
        while clock.monotonic() < deadline {
            self.seen = replica::observe(self.session.get()?).await?;
            if let Some(clone) = self.seen.clone_session {
                self.session.get()?.kill(clone).await?;
            } else if self.seen.is_fenced() {
                return Ok(());
            } else {
                match self.force_read_only().await {
                    Ok(()) => continue,
                    Err(error @ DatabaseError::Refused { .. }) => obstacle = error.to_string(),
                    Err(error) => return Err(error.into()),
                }
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        Err(RestoreError::other(format!(
            "cannot fence \"{}\": {obstacle}",
            self.name()
        )))
    }

    async fn force_read_only(&mut self) -> Result<(), DatabaseError> {
        match self.session.locked()?.set_super_read_only().await {
            Err(DatabaseError::Refused { .. }) => {}
            result => return result,
        }
        let blockers = self.session.get()?.fence_blockers(Duration::ZERO).await?;
        // Ending the wait for acknowledgements would report the commit to a client that is still connected.
        if self.kill_applications().await? && blockers.iter().any(|blocker| blocker.kind == BlockerKind::SemiSyncAck) {
            self.session.locked()?.fence_with_unacknowledged_commits().await
        } else {
            self.session.locked()?.set_super_read_only().await
        }
    }

    /// Returns whether the account was allowed to kill all of them.
    pub(super) async fn kill_applications(&mut self) -> Result<bool, DatabaseError> {
        let mut sessions = Vec::from_iter(
            self.session
                .get()?
                .application_sessions()
                .await?
                .iter()
                .map(NamedSession::from),
        );
        for scope in [KillScope::Applications, KillScope::Administrators] {
            if !sessions.is_empty() {
                let denied = self.session.get()?.kill_all(&sessions, scope).await?;
                sessions.retain(|session| denied.contains(&session.id));
            }
        }
        Ok(sessions.is_empty())
    }

    /// Keeps out the clients that do not follow the role labels.
    pub(super) async fn close(&mut self) -> Result<()> {
        self.fence().await?;
        Ok(self.session.locked()?.enable_offline_mode().await?)
    }

    /// Gives a fenced site its role in the restored group.
    pub(super) async fn attach(&mut self, group: &Group, primary: &SiteSpec) -> Result<()> {
        let changes = changes::after_restore(group, self.name(), primary, !self.seen.channels.is_empty());
        Ok(replica::apply(self.session.locked()?, &changes).await?)
    }
}
