//! The cache server port: probes, takeovers, replication setup and client disconnection.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use bloodraven_types::cache::CacheReport;
use bloodraven_types::record::TakeoverMethod;
use bloodraven_types::{Group, GroupKey, SiteName};

/// The address of a site's cache. The adapter looks up the password from the group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CacheAddress {
    /// The group whose cache password is used.
    pub group: GroupKey,
    /// The site, for messages.
    pub site: SiteName,
    /// A host name or an IP address.
    pub host: String,
    /// The client port. Never use an administrative port: after a takeover, the old master accepts writes there and
    /// loses them.
    pub port: u16,
}

/// A takeover request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheTakeover {
    /// The master.
    pub source: CacheAddress,
    /// The replica to promote.
    pub target: CacheAddress,
    /// The servers' timeout, which bounds the write outage. In whole seconds, as Dragonfly requires (PF-DFY-03).
    pub timeout_seconds: u64,
    /// How long to wait for the reply beyond that timeout.
    pub reply_grace: Duration,
}

/// A takeover that was acknowledged to this process and verified on the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfirmedTakeover {
    /// The takeover command, which depends on the cache engine.
    pub method: TakeoverMethod,
    /// The target's offset when it became the master.
    pub target_offset: Option<u64>,
    /// The target's replication ID as the master.
    pub replication_id: Option<String>,
}

/// An error from a cache server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CacheError {
    /// No process listens at the address, so the server has exited. A frozen or partitioned server is [`Self::Unresponsive`].
    #[error("{site}: no server listens at the cache's address: {detail}")]
    Exited {
        /// The site.
        site: SiteName,
        /// The client's error message.
        detail: String,
    },
    /// The request timed out, or the connection broke. A command may have taken effect, or may still.
    #[error("{site}: the cache is unreachable: {detail}")]
    Unresponsive {
        /// The site.
        site: SiteName,
        /// The client's error message.
        detail: String,
    },
    /// The server reports that it is loading. Dragonfly also reports this during a takeover.
    #[error("{site}: the cache is loading or taken over")]
    Loading {
        /// The site.
        site: SiteName,
    },
    /// The server returned an error, and the command had no effect.
    #[error("{site}: the cache refused {command}: {detail}")]
    Refused {
        /// The site.
        site: SiteName,
        /// The command.
        command: String,
        /// The server's error message.
        detail: String,
    },
    /// The response has an unexpected format.
    #[error("{site}: cannot parse the cache's response to {command}: {detail}")]
    Malformed {
        /// The site.
        site: SiteName,
        /// The command.
        command: String,
        /// The parse error.
        detail: String,
    },
}

/// A takeover that was not acknowledged. Its result is unknown unless nothing was sent (reports B64, B65).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TakeoverError {
    /// It is certain that no request was sent to any server.
    #[error("the takeover was not started: {reason}")]
    NotSent {
        /// Why the takeover was not started.
        reason: String,
    },
    /// The takeover was requested, but its success was not acknowledged to this process.
    #[error("the takeover is not confirmed: {reason}")]
    Unconfirmed {
        /// The response or error that was seen instead.
        reason: String,
    },
}

/// Access to cache servers. Every call is bounded by the adapter's timeouts, and a takeover by its own timeout.
///
/// The adapter never retries a call. If a call may have taken effect, the caller must check.
pub trait Cache: Clone + Send + Sync + 'static {
    /// Reads the current server state that decisions need.
    fn observe(&self, at: &CacheAddress) -> impl Future<Output = Result<CacheReport, CacheError>> + Send;

    /// Whether `master` has every key of a sample of `replica`'s keys. Keys that are about to expire do not count.
    fn has_keys_of(
        &self,
        master: &CacheAddress,
        replica: &CacheAddress,
    ) -> impl Future<Output = Result<bool, CacheError>> + Send;

    /// Whether the master would hand over to the replica: it lists the replica as online, and receives its
    /// acknowledgements.
    fn is_online(
        &self,
        replica: &CacheAddress,
        master: &CacheAddress,
    ) -> impl Future<Output = Result<bool, CacheError>> + Send;

    /// Requests the takeover once, waits for the reply, and verifies the target's role. No request is sent to a target
    /// that is already a master, because its `+OK` would prove nothing.
    fn take_over(
        &self,
        takeover: &CacheTakeover,
    ) -> impl Future<Output = Result<ConfirmedTakeover, TakeoverError>> + Send;

    /// Makes a server a replica of another, which discards its data. Does not wait for the replication link.
    fn replicate_from(
        &self,
        replica: &CacheAddress,
        master: &CacheAddress,
    ) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Keeps Valkey or Redis replicas from reconnecting to their master after it has restarted, until the next call. Fails unless
    /// the master has `replication_id`. Returns false if a server's configuration prevents the protection.
    fn protect_replicas(
        &self,
        master: &CacheAddress,
        replication_id: &str,
        replicas: &[CacheAddress],
    ) -> impl Future<Output = Result<bool, CacheError>> + Send;

    /// Makes a replica drop its connection to its master and open a new one.
    fn reconnect(
        &self,
        replica: &CacheAddress,
        master: &CacheAddress,
    ) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Promotes a replica with the data that it has, regardless of its old master. The old master must be fenced or
    /// have exited, or there will be two masters.
    fn promote(&self, replica: &CacheAddress) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Disconnects ordinary clients, so that they reconnect to the current master (report B67). Returns their number.
    fn disconnect_clients(&self, at: &CacheAddress) -> impl Future<Output = Result<u64, CacheError>> + Send;

    /// Disconnects the clients that would block a takeover because they do not read their replies. Returns how many.
    fn disconnect_stalled_clients(&self, at: &CacheAddress) -> impl Future<Output = Result<u64, CacheError>> + Send;

    /// Makes clients' writes wait for at least this long from now. Reads continue.
    fn pause_writes(
        &self,
        at: &CacheAddress,
        duration: Duration,
    ) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Ends a pause early.
    fn resume_writes(&self, at: &CacheAddress) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Starts to write a snapshot in the background. Returns false if the server is still busy with an earlier one.
    fn start_save(&self, at: &CacheAddress) -> impl Future<Output = Result<bool, CacheError>> + Send;

    /// Whether the last background snapshot was written. `None` while it is in progress.
    fn save_result(&self, at: &CacheAddress) -> impl Future<Output = Result<Option<bool>, CacheError>> + Send;
}

impl CacheAddress {
    /// The cache of a site, when the group has one there.
    pub fn of(group: &Group, site: &SiteName) -> Option<Self> {
        let (host, port) = group.cache_endpoint(site)?;
        Some(Self {
            group: group.key.clone(),
            site: site.clone(),
            host: host.to_owned(),
            port,
        })
    }

    /// The caches of all sites that have one.
    pub fn all(group: &Group) -> Vec<Self> {
        group
            .spec
            .sites
            .iter()
            .filter_map(|site| Self::of(group, &site.name))
            .collect()
    }
}

impl fmt::Display for CacheAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') && !self.host.starts_with('[') {
            write!(f, "{} ([{}]:{})", self.site, self.host, self.port)
        } else {
            write!(f, "{} ({}:{})", self.site, self.host, self.port)
        }
    }
}
