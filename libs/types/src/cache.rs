//! What a cache server says of itself, and what is kept of it in `status.dragonfly`.

use std::ops::Deref;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{GroupKey, SiteName};
use crate::record::TakeoverMethod;
use crate::time::Timestamp;
use crate::words::StepState;

/// Which program a cache server is. It is told by the server, never by configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CacheEngine {
    /// Dragonfly: the replica takes over, and the old master's process ends.
    Dragonfly,
    /// Valkey: the primary hands over, and stays as a replica.
    Valkey,
    /// Redis, which hands over as Valkey does.
    Redis,
}

/// One look at a cache server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheObservation {
    /// The program.
    pub engine: CacheEngine,
    /// Its version, for people.
    pub version: String,
    /// What it does.
    pub role: CacheRole,
    /// Whose history it holds: a master's own id, or on a replica that of its master.
    pub replication_id: Option<String>,
    /// How far that history goes; absent until a first synchronisation is done. Comparable under one `replication_id` only.
    pub offset: Option<u64>,
    /// How many keys it holds in all databases; absent when it does not say, which is not the same as none.
    pub keys: Option<u64>,
    /// Whether the server reports that it keeps its data when its master restarts. No supported engine reports this.
    pub survives_master_restart: bool,
}

/// An observation, with what else is known about the server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheReport {
    /// The server's replication state.
    pub observation: CacheObservation,
    /// How long its process has been running.
    pub uptime: Option<Duration>,
    /// When its process started, by the observer's clock.
    pub start_time: Option<Timestamp>,
    /// Another program that manages its replication, such as Sentinel.
    pub manager: Option<String>,
    /// The UID of its pod.
    pub pod_uid: Option<String>,
    /// For a restarted master: whether it has the keys that were sampled from its most current replica.
    pub has_replica_keys: Option<bool>,
}

impl From<CacheObservation> for CacheReport {
    fn from(observation: CacheObservation) -> Self {
        Self {
            observation,
            uptime: None,
            start_time: None,
            manager: None,
            pod_uid: None,
            has_replica_keys: None,
        }
    }
}

impl Deref for CacheReport {
    type Target = CacheObservation;

    fn deref(&self) -> &CacheObservation {
        &self.observation
    }
}

/// Asks whether the cache can move with a planned failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CacheInquiry {
    /// The group's namespace.
    pub namespace: String,
    /// The group's name.
    pub group: String,
    /// The site of the current primary.
    pub source: SiteName,
    /// The site of the next primary.
    pub target: SiteName,
    /// Whether to repair what can be repaired. A dry run changes nothing.
    pub repair: bool,
}

impl CacheInquiry {
    /// An inquiry about moving the cache of a group from `source` to `target`.
    pub fn new(group: &GroupKey, source: &SiteName, target: &SiteName, repair: bool) -> Self {
        Self {
            namespace: group.namespace.clone(),
            group: group.name.clone(),
            source: source.clone(),
            target: target.clone(),
            repair,
        }
    }

    /// The group.
    pub fn key(&self) -> GroupKey {
        GroupKey::new(self.namespace.clone(), self.group.clone())
    }
}

/// Why the cache cannot move with a planned failover now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CacheObstacle {
    /// What the failover should do about it.
    pub kind: CacheObstacleKind,
    /// The cause. The text stays the same while the cause does.
    pub detail: String,
}

/// The kinds of [`CacheObstacle`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CacheObstacleKind {
    /// It is expected to end soon, so the failover waits before the fence.
    Temporary,
    /// Waiting does not help, so `onSyncTimeout` applies.
    Lasting,
    /// The master is at the target already, so there is nothing to move.
    AtTarget,
}

impl CacheObstacle {
    /// An obstacle of this kind.
    pub fn new(kind: CacheObstacleKind, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { kind, detail }
    }
}

/// What a cache server does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheRole {
    /// It takes writes.
    Master {
        /// The replicas that it knows.
        replicas: Vec<AttachedCache>,
    },
    /// It follows another server and takes no writes.
    Replica(CacheLink),
}

/// A replica as its master sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedCache {
    /// The address as the master has it.
    pub host: String,
    /// The port that the replica listens on.
    pub port: u16,
    /// Whether it has all data and receives what is new.
    pub online: bool,
}

/// A replica's link to its master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheLink {
    /// The master's host as the replica was told it.
    pub host: String,
    /// The master's port.
    pub port: u16,
    /// Whether the link stands. It is no proof of a live master: a frozen one is not noticed.
    pub up: bool,
    /// Whether a full synchronisation is under way, in which the data is incomplete.
    pub syncing: bool,
    /// Seconds since something came from the master.
    pub last_io_seconds: Option<u64>,
}

impl CacheEngine {
    /// The spelling on the interface.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Dragonfly => "dragonfly",
            Self::Valkey => "valkey",
            Self::Redis => "redis",
        }
    }

    /// How a server of this kind is made the master while its master lives.
    pub const fn takeover_method(self) -> TakeoverMethod {
        match self {
            Self::Dragonfly => TakeoverMethod::ReplTakeover,
            Self::Valkey | Self::Redis => TakeoverMethod::Failover,
        }
    }
}

impl CacheObservation {
    /// Whether it takes writes.
    pub const fn is_master(&self) -> bool {
        matches!(self.role, CacheRole::Master { .. })
    }

    /// Its link, when it is a replica.
    pub const fn link(&self) -> Option<&CacheLink> {
        match &self.role {
            CacheRole::Replica(link) => Some(link),
            CacheRole::Master { .. } => None,
        }
    }

    /// Whether it is a replica with complete data.
    pub fn is_complete_replica(&self) -> bool {
        self.offset.is_some() && self.link().is_some_and(|link| !link.syncing)
    }
}

/// How a promotion of a cache ended: the metric's label (PF-DFY-10).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CachePromotionResult {
    /// The target took over.
    Success,
    /// A takeover was announced and is not confirmed.
    Failed,
    /// None was tried.
    Skipped,
    /// The target leads with what it had when its master was lost.
    SessionsLost,
}

impl CachePromotionResult {
    /// The spelling on the interface.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::SessionsLost => "sessions_lost",
        }
    }
}

/// `status.dragonfly`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DragonflyStatus {
    /// Whether the group has a cache.
    pub enabled: bool,
    /// The site whose cache leads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_site: Option<SiteName>,
    /// The history of the leading cache: one at the same address with another is not the same server (report B66).
    #[serde(default, rename = "masterReplicationID", skip_serializing_if = "Option::is_none")]
    pub master_replication_id: Option<String>,
    /// The history that the leading cache had before it took the role over: what others hold of it, it holds too.
    #[serde(default, rename = "formerReplicationID", skip_serializing_if = "Option::is_none")]
    pub former_replication_id: Option<String>,
    /// How the caches are as a whole.
    #[serde(default)]
    pub phase: CachePhase,
    /// What exactly.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When a cache was last promoted outside a planned failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_promotion_time: Option<Timestamp>,
    /// Which.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_promotion_target: Option<SiteName>,
    /// A promotion outside a planned failover: its intent is kept before anything is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<CachePromotion>,
    /// The caches by site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<CacheSiteStatus>,
}

/// How the caches of a group are as a whole (`status.dragonfly.phase`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CachePhase {
    /// The group has no cache.
    #[default]
    Disabled,
    /// Not all is known yet.
    Reconciling,
    /// Replicas are being attached.
    ConfiguringReplication,
    /// One leads and the others follow.
    Ready,
    /// Something is wrong.
    Degraded,
    /// A cache is being promoted.
    Promoting,
}

/// A promotion outside a planned failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CachePromotion {
    /// Where the role comes from; absent when no cache had it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SiteName>,
    /// Where it goes.
    pub target: SiteName,
    /// By a takeover, which loses nothing; absent when the old master is gone and the replica is simply made a master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<TakeoverMethod>,
    /// `Intended` before anything is sent, then `Succeeded` or `Failed`.
    pub state: StepState,
    /// When the intent was made.
    pub intent_time: Timestamp,
    /// Why, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// What a site's cache is (`status.dragonfly.sites[].role`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CacheSiteRole {
    /// Not looked at yet.
    #[default]
    Unknown,
    /// It leads.
    Master,
    /// It follows the leading one.
    Replica,
    /// It is a second master and has data. `staleReason` says whether it is attached automatically.
    StaleMaster,
    /// It follows no cache and is empty, or follows another one.
    Unconfigured,
    /// It does not answer.
    Unreachable,
}

/// `status.dragonfly.sites[]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheSiteStatus {
    /// The site.
    pub name: String,
    /// What its cache is.
    pub role: CacheSiteRole,
    /// Whether it answers.
    pub reachable: bool,
    /// The program, as it says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<CacheEngine>,
    /// Its version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whom it follows, `host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_host: Option<String>,
    /// `up` or `down`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_status: Option<String>,
    /// Whether a full synchronisation is under way.
    #[serde(default)]
    pub sync_in_progress: bool,
    /// Whether it can serve: it leads, or could take over without loss.
    pub ready: bool,
    /// What is wrong with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// When its process started, to within a few seconds. A later time reveals a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
    /// Why its data is not current. Absent once it replicates from the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_reason: Option<StaleReason>,
    /// The UID of the master's pod. A master that does not answer is replaced once this pod is deleted.
    #[serde(default, rename = "podUID", skip_serializing_if = "Option::is_none")]
    pub pod_uid: Option<String>,
}

/// Why a cache's data is not current (`status.dragonfly.sites[].staleReason`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub enum StaleReason {
    /// Another cache has become the master. This one is attached to it, whatever it holds.
    Superseded,
    /// It or the master has restarted. It is attached unless it has more than twice the master's keys.
    Restarted,
    /// Someone else made it a master. It is left to an administrator.
    Detached,
}

impl CacheSiteRole {
    /// The spelling on the interface.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Master => "master",
            Self::Replica => "replica",
            Self::StaleMaster => "stale-master",
            Self::Unconfigured => "unconfigured",
            Self::Unreachable => "unreachable",
        }
    }
}
