//! The state that a cache server reports, and its summary in `status.dragonfly`.

use std::ops::Deref;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::enums::StepState;
use crate::ids::{GroupKey, SiteName};
use crate::record::TakeoverMethod;
use crate::time::Timestamp;

/// The cache engine. It is detected from the server, never configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CacheEngine {
    /// Dragonfly: the replica takes over, and the old master exits.
    Dragonfly,
    /// Valkey: the master hands over its role and becomes a replica.
    Valkey,
    /// Redis, which fails over like Valkey.
    Redis,
}

/// The result of probing a cache server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheObservation {
    /// The engine.
    pub engine: CacheEngine,
    /// The engine's version.
    pub version: String,
    /// The replication role.
    pub role: CacheRole,
    /// A master's own replication ID or, on a replica, its master's.
    pub replication_id: Option<String>,
    /// The replication offset; absent until the first synchronisation completes. Comparable only under the same
    /// `replication_id`.
    pub offset: Option<u64>,
    /// The key count across all databases. Absent means unknown, not zero.
    pub keys: Option<u64>,
    /// Whether the server reports that it keeps its data when its master restarts. No supported engine reports this.
    pub survives_master_restart: bool,
}

/// An observation, with additional information about the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheReport {
    /// The server's replication state.
    pub observation: CacheObservation,
    /// How long its process has been running.
    pub uptime: Option<Duration>,
    /// When its process started, by the observer's clock.
    pub start_time: Option<Timestamp>,
    /// Another tool that manages the server's replication, such as Sentinel.
    pub manager: Option<String>,
    /// The UID of its pod.
    pub pod_uid: Option<String>,
    /// For a restarted master: whether it has the keys that were sampled from its most current replica.
    pub has_replica_keys: Option<bool>,
    /// Whether it is a Valkey or Redis server with an append-only file.
    pub has_append_only_file: bool,
    /// For a Valkey or Redis master: whether a replica cannot be kept from copying it after a restart.
    pub has_unprotected_replica: bool,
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
            has_append_only_file: false,
            has_unprotected_replica: false,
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
pub struct CacheObstacle {
    /// What the failover should do about it.
    pub kind: CacheObstacleKind,
    /// The cause. The text stays the same while the cause does.
    pub detail: String,
}

/// The kinds of [`CacheObstacle`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CacheObstacleKind {
    /// The obstacle is expected to clear soon, so the failover waits before fencing.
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

/// The replication role of a cache server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheRole {
    /// The server accepts writes.
    Master {
        /// The connected replicas.
        replicas: Vec<AttachedCache>,
    },
    /// The server replicates from another server and rejects writes.
    Replica(CacheLink),
}

/// A replica as its master sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedCache {
    /// The replica's address as the master lists it.
    pub host: String,
    /// The port that the replica listens on.
    pub port: u16,
    /// Whether the replica is fully synchronised and is receiving changes.
    pub online: bool,
}

/// A replica's link to its master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheLink {
    /// The master's host as configured on the replica.
    pub host: String,
    /// The master's port.
    pub port: u16,
    /// Whether the link is up. This does not prove that the master is alive: a frozen master goes unnoticed.
    pub up: bool,
    /// Whether a full synchronisation is in progress. The data is incomplete until it finishes.
    pub syncing: bool,
    /// Seconds since the replica last received data from the master.
    pub last_io_seconds: Option<u64>,
}

impl CacheEngine {
    /// The name used in the status and in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Dragonfly => "dragonfly",
            Self::Valkey => "valkey",
            Self::Redis => "redis",
        }
    }

    /// The command that promotes a replica of this engine while its master is running.
    pub const fn takeover_method(self) -> TakeoverMethod {
        match self {
            Self::Dragonfly => TakeoverMethod::ReplTakeover,
            Self::Valkey | Self::Redis => TakeoverMethod::Failover,
        }
    }
}

impl CacheObservation {
    /// Whether the server accepts writes.
    pub const fn is_master(&self) -> bool {
        matches!(self.role, CacheRole::Master { .. })
    }

    /// The replication link, if the server is a replica.
    pub const fn link(&self) -> Option<&CacheLink> {
        match &self.role {
            CacheRole::Replica(link) => Some(link),
            CacheRole::Master { .. } => None,
        }
    }

    /// Whether the server is a replica with complete data.
    pub fn is_complete_replica(&self) -> bool {
        self.offset.is_some() && self.link().is_some_and(|link| !link.syncing)
    }
}

/// The result of a cache promotion, used as a metric label (PF-DFY-10).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CachePromotionResult {
    /// The target took over.
    Success,
    /// A takeover was started but not confirmed.
    Failed,
    /// No takeover was attempted.
    Skipped,
    /// The target was promoted with the data that it had when its master was lost.
    SessionsLost,
}

impl CachePromotionResult {
    /// The value of the metric's `result` label.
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
    /// The site of the cache master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_site: Option<SiteName>,
    /// The master's replication ID. A server at the same address with a different ID is a different server.
    // report: B66
    #[serde(default, rename = "masterReplicationID", skip_serializing_if = "Option::is_none")]
    pub master_replication_id: Option<String>,
    /// The master's replication ID before its promotion. The master has all data that other caches hold under this ID.
    #[serde(default, rename = "formerReplicationID", skip_serializing_if = "Option::is_none")]
    pub former_replication_id: Option<String>,
    /// The overall state of the caches.
    #[serde(default)]
    pub phase: CachePhase,
    /// Details about the phase.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When a cache was last promoted outside a planned failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_promotion_time: Option<Timestamp>,
    /// The target site of that promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_promotion_target: Option<SiteName>,
    /// The latest promotion outside a planned failover. Its intent is recorded before any command is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<CachePromotion>,
    /// The caches by site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<CacheSiteStatus>,
}

/// The overall state of a group's caches (`status.dragonfly.phase`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CachePhase {
    /// The group has no cache.
    #[default]
    Disabled,
    /// The state is not yet fully known.
    Reconciling,
    /// Replicas are being attached.
    ConfiguringReplication,
    /// One cache is the master, and all others replicate from it.
    Ready,
    /// A cache needs attention; see `message`.
    Degraded,
    /// A cache is being promoted.
    Promoting,
}

/// A promotion outside a planned failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CachePromotion {
    /// The site of the old master; absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SiteName>,
    /// The site being promoted.
    pub target: SiteName,
    /// The takeover command, which loses no data. Absent if the old master is gone and the replica is promoted
    /// directly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<TakeoverMethod>,
    /// `Intended` before any command is sent, then `Succeeded` or `Failed`.
    pub state: StepState,
    /// When the intent was recorded.
    pub intent_time: Timestamp,
    /// A human-readable reason or result.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// The role of a site's cache (`status.dragonfly.sites[].role`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CacheSiteRole {
    /// The cache has not been probed yet.
    #[default]
    Unknown,
    /// The cache is the master.
    Master,
    /// The cache replicates from the master.
    Replica,
    /// The cache is a second master and has data. `staleReason` determines whether it is made a replica automatically.
    StaleMaster,
    /// The cache is an empty second master, or replicates from a server other than the master.
    Unconfigured,
    /// The cache does not respond.
    Unreachable,
}

/// The observed state of one site's cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheSiteStatus {
    /// The site.
    pub name: String,
    /// The role of the site's cache.
    pub role: CacheSiteRole,
    /// Whether the cache responds.
    pub reachable: bool,
    /// The engine that the server reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<CacheEngine>,
    /// The engine's version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The server that this cache replicates from, as `host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_host: Option<String>,
    /// The state of the replication link: `up` or `down`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_status: Option<String>,
    /// Whether a full synchronisation is in progress.
    #[serde(default)]
    pub sync_in_progress: bool,
    /// Whether the cache is the master, or could take over without data loss.
    pub ready: bool,
    /// The problem with this cache, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// When the cache process started, to within a few seconds. A later time indicates a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
    /// Why the cache's data is stale. Absent once it replicates from the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_reason: Option<StaleReason>,
    /// Whether this cache was not keeping up with the master when the master last responded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub behind: bool,
    /// Whether this cache could not be compared with the others when the master failed. It is then not overwritten if it has
    /// clearly more keys than the master.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_ahead: bool,
    /// The UID of the master's pod. An unresponsive master is replaced once this pod is deleted.
    #[serde(default, rename = "podUID", skip_serializing_if = "Option::is_none")]
    pub pod_uid: Option<String>,
}

/// Why a cache's data is stale (`status.dragonfly.sites[].staleReason`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StaleReason {
    /// Another cache has become the master. This cache is made its replica, and its data is discarded.
    Superseded,
    /// This cache or the master has restarted. It is made a replica unless it has more than twice as many keys as the
    /// master.
    Restarted,
    /// The cache was promoted outside Bloodraven, or has data that the master lacks. An administrator must reattach it.
    Detached,
}

impl CacheSiteRole {
    /// The serialised name of the role.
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
