//! A pool of sessions that are opened and authenticated in advance, so that no handshake adds to the write outage.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Database, DatabaseError, DatabaseSession, HostResponse, ServerAddress, SourceError, SourceRead,
};
use bloodraven_reconcile::standby::{Finding, SourceView};
use bloodraven_types::source::{SourceSpec, SourceState};
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{Group, GroupKey, SiteName};

/// At most this many idle sessions are kept for one server: one each to act, to probe and to inspect.
const MAX_IDLE_PER_SERVER: usize = 3;

/// Idle sessions by server. A session leaves the pool while in use, and is returned only if it is healthy.
pub struct SessionPool<D: Database> {
    database: D,
    idle: Arc<Mutex<BTreeMap<ServerAddress, IdleSessions<D::Session>>>>,
    /// The addresses at which each group's sessions were last warmed. Groups have sites of the same names.
    warmed: Arc<Mutex<BTreeMap<GroupKey, Vec<ServerAddress>>>>,
}

/// One server's idle sessions. The most recently used one is last, and is taken first.
struct IdleSessions<S> {
    sessions: Vec<S>,
    /// How many of them have not been taken since the last call of [`SessionPool::close_unused`].
    unused: usize,
}

impl<D: Database> Clone for SessionPool<D> {
    fn clone(&self) -> Self {
        Self {
            database: self.database.clone(),
            idle: Arc::clone(&self.idle),
            warmed: Arc::clone(&self.warmed),
        }
    }
}

impl<D: Database> SessionPool<D> {
    /// Creates an empty pool.
    pub fn new(database: D) -> Self {
        Self {
            database,
            idle: Arc::default(),
            warmed: Arc::default(),
        }
    }

    /// An empty pool for work that must not take this pool's warm sessions.
    pub(crate) fn separate(&self) -> Self {
        Self::new(self.database.clone())
    }

    /// Ensures a healthy idle session to every site of the group. Unresponsive sites are skipped; the procedure that
    /// needs one gets the error.
    pub async fn warm(&self, group: &Group) {
        let addresses = group
            .spec
            .sites
            .iter()
            .map(|site| ServerAddress::administrative(group, site))
            .collect();
        self.warmed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(group.key.clone(), addresses);
        let checks = group.spec.sites.iter().map(|site| async {
            let address = ServerAddress::administrative(group, site);
            match self.take_verified(&address).await {
                Ok(session) => self.put(session),
                Err(error) => tracing::debug!(%address, %error, "cannot open a session in advance"),
            }
        });
        futures::future::join_all(checks).await;
    }

    /// An idle session, or a new one. An idle session may have been dropped since its last use, which the first
    /// statement reveals.
    ///
    /// # Errors
    /// When no session can be opened.
    pub async fn take(&self, address: &ServerAddress) -> Result<D::Session, DatabaseError> {
        match self.pop_idle(address) {
            Some(session) => Ok(session),
            None => self.open(address).await,
        }
    }

    /// A session on which the server has just responded. An idle session that was dropped is replaced with a new one.
    ///
    /// # Errors
    /// When no session can be opened.
    pub async fn take_verified(&self, address: &ServerAddress) -> Result<D::Session, DatabaseError> {
        if let Some(session) = self.pop_idle(address)
            && let Ok(session) = self.ping_idle(session).await
        {
            return Ok(session);
        }
        self.open(address).await
    }

    /// Boxed, because a login's state is large and would otherwise be part of every task that uses a session.
    pub(crate) async fn open(&self, address: &ServerAddress) -> Result<D::Session, DatabaseError> {
        Box::pin(self.database.open(address)).await
    }

    /// Pings an idle session. If it was dropped or hangs, the server's other idle sessions are discarded too: they
    /// share its fate, and each would cost a timeout.
    ///
    /// # Errors
    /// If the server does not respond on the session.
    async fn ping_idle(&self, mut session: D::Session) -> Result<D::Session, DatabaseError> {
        match session.ping().await {
            Ok(()) => Ok(session),
            Err(error) => {
                self.drop_idle(session.address());
                Err(error)
            }
        }
    }

    /// An idle session to a site, at the address that the site had when its group was warmed. For a probe that starts
    /// before the group has been read. It may have been dropped since its last use.
    pub(crate) fn take_idle_for_site(&self, group: &GroupKey, site: &SiteName) -> Option<D::Session> {
        let warmed = self.warmed.lock().unwrap_or_else(PoisonError::into_inner);
        self.pop_idle(warmed.get(group)?.iter().find(|address| address.site == *site)?)
    }

    /// Logs in with the replication account and disconnects.
    ///
    /// # Errors
    /// If the server rejects the login.
    pub async fn try_replication_login(&self, address: &ServerAddress) -> Result<(), DatabaseError> {
        self.database.try_replication_login(address).await
    }

    /// See [`Database::check_host`].
    pub(crate) async fn check_host(&self, address: &ServerAddress, other_port: u16, limit: Duration) -> HostResponse {
        self.database.check_host(address, other_port, limit).await
    }

    /// Those of the source's transactions that may change the application's data or accounts.
    pub(crate) async fn find_source_writes(
        &self,
        group: &Group,
        source: &SourceSpec,
        transactions: &GtidSet,
    ) -> Result<GtidSet, SourceError> {
        (self.database.find_source_writes(&group.into(), source, transactions)).await
    }

    /// Reads the outside source of a standby, or of a group that was one.
    pub(crate) async fn read_source(&self, group: &Group, read: SourceRead) -> Result<SourceView, Finding> {
        let removed = || Finding::new(SourceState::SourceRemoved, "spec.source was removed");
        let source = group.spec.source.as_ref().ok_or_else(removed)?;
        let read = self.database.read_source(&group.into(), source, read).await;
        SourceView::try_from(read.map_err(|error| {
            let state = match error {
                SourceError::Unreachable(_) => SourceState::Unreachable,
                SourceError::LoginRejected(_) => SourceState::LoginRejected,
                SourceError::Unsuitable(_) => SourceState::Unsuitable,
            };
            Finding::new(state, error.to_string())
        })?)
    }

    /// The TLS settings for a server that has no replication channel yet.
    pub async fn configured_tls(&self, group: &Group, source: &SiteName) -> Option<ChannelTls> {
        let source = ServerAddress::client(group, group.site(source)?);
        Some(self.database.configured_tls(&source).await)
    }

    /// Drops the idle sessions to a server.
    pub(crate) fn drop_idle(&self, address: &ServerAddress) {
        let forgotten = self.lock().remove(address);
        drop(forgotten);
    }

    /// Returns a healthy session to the pool.
    pub fn put(&self, session: D::Session) {
        let mut idle = self.lock();
        let kept = idle.entry(session.address().clone()).or_insert_with(|| IdleSessions {
            sessions: Vec::with_capacity(1),
            unused: 0,
        });
        if kept.sessions.len() < MAX_IDLE_PER_SERVER {
            kept.sessions.push(session);
        }
    }

    /// Closes the sessions to a server that have been idle since the previous call.
    pub fn close_unused(&self, address: &ServerAddress) {
        if let Some(kept) = self.lock().get_mut(address) {
            kept.sessions.drain(..kept.unused);
            kept.unused = kept.sessions.len();
        }
    }

    /// An idle session, which may have been dropped since its last use.
    pub(crate) fn pop_idle(&self, address: &ServerAddress) -> Option<D::Session> {
        let mut idle = self.lock();
        let kept = idle.get_mut(address)?;
        let session = kept.sessions.pop();
        kept.unused = kept.unused.min(kept.sessions.len());
        session
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<ServerAddress, IdleSessions<D::Session>>> {
        // Nothing panics under this lock; if something did, the idle sessions would still be valid.
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
