//! `spec`: what is asked for.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::SiteName;
use crate::time::ConfigDuration;
use crate::words::{Durability, OnCooldown, OnSyncTimeout, SiteRole, TsigAlgorithm};

/// What is asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSpec {
    /// The sites.
    pub sites: Vec<SiteSpec>,
    /// The least time between a failover and the next planned one.
    pub failover_cooldown: ConfigDuration,
    /// How often each site is probed.
    pub poll_interval: ConfigDuration,
    /// How many failed probes in a row make a site unreachable.
    pub failure_threshold: u32,
    /// How many probes in a row make a site writable.
    pub recovery_threshold: u32,
    /// The defaults of planned failovers.
    pub planned_failover: PlannedFailoverSpec,
    /// The cache.
    pub dragonfly: Option<DragonflySpec>,
    /// The DNS record.
    pub dns: Option<DnsSpec>,
    /// The sidecars and the write lease that they hold.
    pub sidecar: SidecarSpec,
    /// Whether there is a write lease at all.
    pub write_lease: WriteLeaseSpec,
    /// Which site wins where the histories do not tell.
    pub split_brain_policy: SplitBrainPolicySpec,
    /// How far behind a replica may be.
    pub replication: ReplicationSpec,
    /// When a client is told that its write is durable.
    pub durability: Durability,
    /// How many sites that takes.
    pub semi_sync: SemiSyncSpec,
    /// How long replacing a site's data may take.
    pub clone_timeout: ConfigDuration,
    /// How long ending the sessions that applications still have at a former primary may take.
    pub connection_drain_timeout: ConfigDuration,
}

/// One site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteSpec {
    /// The site's name, used in labels.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: SiteName,
    /// What the site is for.
    pub role: SiteRole,
    /// The address of the MySQL server, a name or an IP address.
    #[schemars(length(min = 1, max = 253))]
    pub host: String,
    /// The client port.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The administrative port; the controllers use it when it is set, so that a server whose connections are exhausted still answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub admin_port: Option<u16>,
    /// The address that the DNS record names while the site is primary.
    #[serde(default, rename = "lbIP", skip_serializing_if = "Option::is_none")]
    pub lb_ip: Option<String>,
    /// Labels of the site's pods, on which the role label is kept; by default the group's and the site's labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_selector: BTreeMap<String, String>,
    /// Labels of the nodes that applications leave while the site is not the primary: those nodes then have the taint
    /// `shipstream.io/db-readonly-<group>`. Without it no node is touched; a ReadOnly site has no taints.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub taint_node_selector: BTreeMap<String, String>,
    /// Where the sidecar beside the server answers its peers and the controllers, on the site's `host`.
    #[serde(default = "default_sidecar_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub sidecar_port: u16,
    /// The site's cache; a site without one has no part in the cache's moves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dragonfly: Option<SiteCacheSpec>,
}

/// A site's cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteCacheSpec {
    /// The address of the cache server, a name or an IP address; by default the MySQL server's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub host: Option<String>,
    /// The client port; by default the group's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// Labels of the cache's pods, on which the role and traffic labels are kept; by default the group's and the site's.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_selector: BTreeMap<String, String>,
}

const fn default_port() -> u16 {
    3306
}

const fn default_sidecar_port() -> u16 {
    SiteSpec::SIDECAR_PORT
}

/// `spec.sidecar` (X-LEASE-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SidecarSpec {
    /// For how long a renewal of the write lease holds, in whole seconds: 3s or more, and three times `peerCheckInterval` or
    /// more. A change never shortens what has been granted.
    pub lease_timeout: ConfigDuration,
    /// How often the sidecar renews, and asks its peers when it cannot; 1s or more.
    pub peer_check_interval: ConfigDuration,
    /// Whether the holder may go on without the API server while every other PrimaryCandidate's sidecar promises to stay back.
    pub failsafe: bool,
    /// Whether mysqld is killed when a fence is not read back in time; by default where the sidecar can see the process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kill_on_fence_timeout: Option<bool>,
}

impl Default for SidecarSpec {
    fn default() -> Self {
        Self {
            lease_timeout: ConfigDuration::seconds(10),
            peer_check_interval: ConfigDuration::seconds(2),
            failsafe: true,
            kill_on_fence_timeout: None,
        }
    }
}

/// `spec.writeLease`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WriteLeaseSpec {
    /// Whether a site takes writes only while its sidecar holds the lease. Off only to show what happens without it.
    pub enabled: bool,
}

impl Default for WriteLeaseSpec {
    fn default() -> Self {
        Self { enabled: true }
    }
}

impl SiteSpec {
    /// The default of `sidecarPort`.
    pub const SIDECAR_PORT: u16 = 8443;

    /// Whether nodes of the site get a taint while it is not the primary.
    pub fn has_tainted_nodes(&self) -> bool {
        match self.role {
            SiteRole::PrimaryCandidate | SiteRole::DisasterRecovery => !self.taint_node_selector.is_empty(),
            SiteRole::ReadOnly => false,
        }
    }
}

/// `spec.plannedFailover` (PF-SET-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PlannedFailoverSpec {
    /// How long the target may take to apply the fenced set, 1s to 1h.
    pub max_lag_wait: ConfigDuration,
    /// How long ending the source's application sessions may take, 1s to 10m.
    pub drain_timeout: ConfigDuration,
    /// What to do with a request inside the cooldown.
    pub on_cooldown: OnCooldown,
    /// How far behind the target may be for the source to be fenced, 1s to 1h: one that is further behind makes the
    /// request wait in admission (X-LAG-01).
    pub max_lag_at_fence: ConfigDuration,
    /// How long a fence waits for the sessions that hold it up before it ends them, 1s to 20s (X-FEN-01).
    pub fence_grace: ConfigDuration,
}

impl Default for PlannedFailoverSpec {
    fn default() -> Self {
        Self {
            max_lag_wait: ConfigDuration::seconds(300),
            drain_timeout: ConfigDuration::seconds(30),
            on_cooldown: OnCooldown::Reject,
            max_lag_at_fence: MAX_LAG_AT_FENCE,
            fence_grace: FENCE_GRACE,
        }
    }
}

/// The default of `spec.plannedFailover.maxLagAtFence`.
pub const MAX_LAG_AT_FENCE: ConfigDuration = ConfigDuration::seconds(10);
/// The default of `spec.plannedFailover.fenceGrace`.
pub const FENCE_GRACE: ConfigDuration = ConfigDuration::seconds(2);

/// `spec.dragonfly`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DragonflySpec {
    /// Whether the group has a cache.
    pub enabled: bool,
    /// The client port of every site's cache that names none.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The password of the caches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<DragonflyAuthSpec>,
    /// The defaults of planned failovers.
    pub planned_failover: DragonflyPlannedFailoverSpec,
}

impl Default for DragonflySpec {
    fn default() -> Self {
        Self {
            enabled: false,
            port: 6379,
            auth: None,
            planned_failover: DragonflyPlannedFailoverSpec::default(),
        }
    }
}

/// `spec.dragonfly.auth`: where the password is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DragonflyAuthSpec {
    /// A Secret in the group's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// The key of the password in it.
    #[serde(default = "default_password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub password_key: String,
    /// The ACL user that the password belongs to; by default the server's `default` user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub username: Option<String>,
}

fn default_password_key() -> String {
    "password".to_owned()
}

/// `spec.dragonfly.plannedFailover` (PF-SET-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DragonflyPlannedFailoverSpec {
    /// How long a target cache that is making progress may take, 1s to 10m.
    pub max_sync_wait: ConfigDuration,
    /// What to do when it takes longer.
    pub on_sync_timeout: OnSyncTimeout,
}

impl Default for DragonflyPlannedFailoverSpec {
    fn default() -> Self {
        Self {
            max_sync_wait: ConfigDuration::seconds(30),
            on_sync_timeout: OnSyncTimeout::Proceed,
        }
    }
}

/// `spec.splitBrainPolicy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SplitBrainPolicySpec {
    /// The promotable sites that are preferred, the first one most, where nothing else decides; empty prefers the order of `sites`
    /// in an emergency, and leaves a split brain without a history to a human.
    #[schemars(length(max = 16))]
    pub site_priorities: Vec<SiteName>,
}

/// `spec.replication`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicationSpec {
    /// How far behind a replica may be before that is worth an alert, in seconds. It never stops a promotion.
    pub max_lag_seconds: u32,
    /// How far behind a replica may be to have readers sent to it, in seconds; by default as `maxLagSeconds`, and 0 wants none at
    /// all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_max_lag_seconds: Option<u32>,
    /// The most seconds of writes that an emergency failover may lose automatically. If the best candidate is further behind the lost
    /// primary, the failover waits for `kubectl bloodraven choose`. By default there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_data_loss_seconds: Option<u32>,
    /// How long commits may hang on the primary, in seconds, before an emergency failover moves the role to a site that can commit. The
    /// default is 10, and 0 only reports the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_commit_stall_seconds: Option<u32>,
}

impl Default for ReplicationSpec {
    fn default() -> Self {
        Self {
            max_lag_seconds: 300,
            read_only_max_lag_seconds: None,
            max_data_loss_seconds: None,
            max_commit_stall_seconds: None,
        }
    }
}

impl ReplicationSpec {
    /// How far behind a replica may be to have readers sent to it, in seconds.
    pub fn readers_limit(&self) -> u64 {
        u64::from(self.read_only_max_lag_seconds.unwrap_or(self.max_lag_seconds))
    }
}

/// `spec.semiSync`: what `durability: SemiSync` asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SemiSyncSpec {
    /// How many other sites have to have received a write before it is acknowledged. Every PrimaryCandidate and DisasterRecovery site
    /// but the primary can be one of them.
    #[schemars(range(min = 1, max = 15))]
    pub wait_count: u32,
}

impl Default for SemiSyncSpec {
    fn default() -> Self {
        Self { wait_count: 1 }
    }
}

/// `spec.dns`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DnsSpec {
    /// The name that follows the primary.
    #[schemars(length(min = 1, max = 253))]
    pub hostname: String,
    /// The record's time to live, in seconds.
    #[serde(default = "default_ttl")]
    #[schemars(range(min = 1, max = 86400))]
    pub ttl: u32,
    /// The name server that is told of the record itself; by default external-dns is, by a `DNSEndpoint`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rfc2136: Option<DnsUpdateSpec>,
}

/// `spec.dns.rfc2136`: dynamic updates (RFC 2136) signed with a shared key (TSIG, RFC 8945).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DnsUpdateSpec {
    /// The primary name server of the zone, a name or an IP address.
    #[schemars(length(min = 1, max = 253))]
    pub server: String,
    /// Its port; updates go over TCP.
    #[serde(default = "default_dns_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The zone that the host name is in.
    #[schemars(length(min = 1, max = 253))]
    pub zone: String,
    /// The name of the key, as the name server knows it.
    #[schemars(length(min = 1, max = 253))]
    pub key_name: String,
    /// What the key signs with.
    #[serde(default = "default_algorithm")]
    pub algorithm: TsigAlgorithm,
    /// A Secret in the group's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// The entry with the key in it, in base64 as `tsig-keygen` and `keymgr` print it.
    #[serde(default = "default_secret_key")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_key: String,
}

const fn default_dns_port() -> u16 {
    53
}

const fn default_algorithm() -> TsigAlgorithm {
    TsigAlgorithm::HmacSha256
}

fn default_secret_key() -> String {
    "secret".to_owned()
}

const fn default_ttl() -> u32 {
    60
}
