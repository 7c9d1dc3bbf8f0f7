//! A cache server: looked at, handed over, attached, cut off from its clients, in the words of replication.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use bloodraven_types::cache::CacheReport;
use bloodraven_types::record::TakeoverMethod;
use bloodraven_types::{Group, GroupKey, SiteName};

/// Where a site's cache is reached. The group decides which password is used; it is the adapter's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CacheAddress {
    /// The group, for the password.
    pub group: GroupKey,
    /// The site, for messages.
    pub site: SiteName,
    /// A name or an IP address.
    pub host: String,
    /// The client port. Never an administrative one: a master that was taken over accepts writes there and loses them.
    pub port: u16,
}

/// A takeover to be asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheTakeover {
    /// The master.
    pub source: CacheAddress,
    /// The replica that is to lead.
    pub target: CacheAddress,
    /// How long the servers may take: the write outage's upper bound. Whole seconds, as Dragonfly takes them (PF-DFY-03).
    pub timeout_seconds: u64,
    /// How much longer the answer is waited for.
    pub reply_grace: Duration,
}

/// A takeover was acknowledged to this process and seen on the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheTaken {
    /// The command that the engine knows.
    pub method: TakeoverMethod,
    /// The target's offset once it led.
    pub target_offset: Option<u64>,
    /// The target's replication ID as the master.
    pub replication_id: Option<String>,
}

/// What went wrong with a cache server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CacheError {
    /// No process listens at the address: the server has ended. A frozen or cut-off one is not: it is silent.
    #[error("{site}: no server listens at the cache's address: {detail}")]
    Gone {
        /// The site.
        site: SiteName,
        /// What the client said.
        detail: String,
    },
    /// No answer in time, or the connection broke. A command may have had an effect or may still have one.
    #[error("{site}: the cache does not answer: {detail}")]
    Silent {
        /// The site.
        site: SiteName,
        /// What the client said.
        detail: String,
    },
    /// The server says that it is loading. Dragonfly says so too while it is taken over.
    #[error("{site}: the cache is loading or taken over")]
    Loading {
        /// The site.
        site: SiteName,
    },
    /// The server answered with an error: the command had no effect.
    #[error("{site}: the cache refused {command}: {detail}")]
    Refused {
        /// The site.
        site: SiteName,
        /// The command.
        command: String,
        /// What it said.
        detail: String,
    },
    /// The answer has another form than expected.
    #[error("{site}: the cache gave an answer to {command} that cannot be read: {detail}")]
    Malformed {
        /// The site.
        site: SiteName,
        /// The command.
        command: String,
        /// What is wrong.
        detail: String,
    },
}

/// A takeover that was not acknowledged. What became of it is not known unless nothing was sent (reports B64, B65).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TakeoverError {
    /// Provably nothing was asked of any server.
    #[error("no takeover was asked for: {reason}")]
    NotSent {
        /// Why.
        reason: String,
    },
    /// It was asked for, and no success was acknowledged to this process.
    #[error("the takeover is not confirmed: {reason}")]
    Unconfirmed {
        /// What was seen instead.
        reason: String,
    },
}

/// Cache servers. Every call is bounded by the adapter's timeouts; a takeover by its own.
///
/// No call is ever repeated by the adapter: what may have had an effect is for the caller to look at.
pub trait Cache: Clone + Send + Sync + 'static {
    /// Everything a decision needs of a server, read now.
    fn observe(&self, at: &CacheAddress) -> impl Future<Output = Result<CacheReport, CacheError>> + Send;

    /// Whether `master` has every key of a sample of `replica`'s keys. Keys that are about to expire do not count.
    fn has_keys_of(
        &self,
        master: &CacheAddress,
        replica: &CacheAddress,
    ) -> impl Future<Output = Result<bool, CacheError>> + Send;

    /// Whether the master would hand over to the replica: it lists the replica as online, and receives its acknowledgements.
    fn is_online(
        &self,
        replica: &CacheAddress,
        master: &CacheAddress,
    ) -> impl Future<Output = Result<bool, CacheError>> + Send;

    /// Asks once for the takeover, waits for the answer and reads the target's role back. A target that leads already is
    /// not asked: its `+OK` would prove nothing.
    fn take_over(&self, takeover: &CacheTakeover) -> impl Future<Output = Result<CacheTaken, TakeoverError>> + Send;

    /// Makes a server a replica of another: its own data goes. The link is not waited for.
    fn follow(
        &self,
        replica: &CacheAddress,
        master: &CacheAddress,
    ) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Makes a replica drop its connection to its master and open a new one.
    fn reconnect(
        &self,
        replica: &CacheAddress,
        master: &CacheAddress,
    ) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Makes a replica a master with what it has, whatever becomes of its old master: there may be two masters, so that one
    /// must be fenced or gone.
    fn lead(&self, replica: &CacheAddress) -> impl Future<Output = Result<(), CacheError>> + Send;

    /// Ends the sessions of ordinary clients, so that they connect anew where the role is (report B67). Returns how many.
    fn cut_clients(&self, at: &CacheAddress) -> impl Future<Output = Result<u64, CacheError>> + Send;

    /// Disconnects the clients that would block a takeover because they do not read their replies. Returns how many.
    fn cut_stalled_clients(&self, at: &CacheAddress) -> impl Future<Output = Result<u64, CacheError>> + Send;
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
