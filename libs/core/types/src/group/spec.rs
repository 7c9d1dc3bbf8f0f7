//! `spec`: the desired state of a group.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::binary_logs::BinaryLogsSpec;
use crate::enums::{Durability, OnCooldown, OnSyncTimeout, SiteRole, TsigAlgorithm};
use crate::ids::SiteName;
use crate::record::{FENCE_GRACE, MAX_LAG_AT_FENCE};
use crate::rejoin::RejoinPolicy;
use crate::source::SourceSpec;
use crate::time::ConfigDuration;

/// The desired state of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSpec {
    /// The sites.
    pub sites: Vec<SiteSpec>,
    /// The sites that have left the group for good. Those that are still in `sites` have the role `ReadOnly`.
    pub retired_sites: Vec<SiteName>,
    /// The minimum time between a failover and the next planned failover. 0 disables the cooldown.
    pub failover_cooldown: ConfigDuration,
    /// How often each site is probed.
    pub poll_interval: ConfigDuration,
    /// The number of consecutive failed probes after which a site is considered unreachable.
    pub failure_threshold: u32,
    /// The number of consecutive probes that must find a site writable before it is considered writable.
    pub recovery_threshold: u32,
    /// Default settings for planned failovers.
    pub planned_failover: PlannedFailoverSpec,
    /// The cache that fails over together with MySQL.
    pub dragonfly: Option<DragonflySpec>,
    /// The DNS record that points to the primary.
    pub dns: Option<DnsSpec>,
    /// Settings for the sidecars and the write lease that they hold.
    pub sidecar: SidecarSpec,
    /// Enables or disables the write lease.
    pub write_lease: WriteLeaseSpec,
    /// Which site is preferred when the GTID histories do not decide.
    pub split_brain_policy: SplitBrainPolicySpec,
    /// Limits on replication lag, data loss and commit stalls.
    pub replication: ReplicationSpec,
    /// When a commit is acknowledged to the client. Absent means `SemiSync` with a floor of 0.
    pub durability: Option<Durability>,
    /// Settings for `durability: SemiSync`.
    pub semi_sync: SemiSyncSpec,
    /// How long a reclone may go without progress. Each further percent of the data counts as progress.
    pub clone_timeout: ConfigDuration,
    /// The timeout for killing the application sessions that remain on a former primary.
    pub connection_drain_timeout: ConfigDuration,
    /// The group's own accounts and CAs.
    pub credentials: Option<CredentialsSpec>,
    /// The purge of binary logs.
    pub binary_logs: Option<BinaryLogsSpec>,
    /// The server that a standby group follows.
    pub source: Option<SourceSpec>,
}

/// `spec.credentials`: Secrets in the group's namespace. Each must have the label
/// `bloodraven.shipstream.io/credentials-for`, with the group's name as its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CredentialsSpec {
    /// The Secret with the keys `password` and `replication-password`. The keys `username` and `replication-username`
    /// default to `bloodraven` and `replication`.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub accounts_secret: String,
    /// The Secret whose key `ca.crt` has the CA of the MySQL servers' certificates. With it, the controllers always
    /// verify the servers. If it does not exist, `prepare` creates it with the CAs that it finds. Default: the controllers' `mysql.tls`.
    #[serde(default, rename = "mysqlCASecret", skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub mysql_ca_secret: Option<String>,
    /// The Secret with the sidecars' CA (`ca.crt`) and a certificate that it issued for `controller.bloodraven`
    /// (`tls.crt` and `tls.key`). Default: the controllers' `sidecars` settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub sidecars_secret: Option<String>,
}

/// A site: one MySQL server with its sidecar and an optional cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteSpec {
    /// The site's name, used in labels.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: SiteName,
    /// The site's role in the group.
    pub role: SiteRole,
    /// The host name or IP address of the MySQL server.
    #[schemars(length(min = 1, max = 253))]
    pub host: String,
    /// The MySQL client port.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The MySQL administrative port. If set, the controllers connect to it, so that they can reach a server that has
    /// run out of connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub admin_port: Option<u16>,
    /// The IP address that the DNS record points to while this site is the primary.
    #[serde(default, rename = "lbIP", skip_serializing_if = "Option::is_none")]
    pub lb_ip: Option<String>,
    /// Selects the site's pods, on which the role label is maintained. Defaults to the group and site labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_selector: BTreeMap<String, String>,
    /// Selects the nodes that applications must leave while this site is not the primary. Those nodes then have the
    /// taint `shipstream.io/db-readonly-<group>`. If unset, or for a ReadOnly site, no nodes are tainted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub taint_node_selector: BTreeMap<String, String>,
    /// The port on the site's `host` where the sidecar listens for its peers and the controllers.
    #[serde(default = "default_sidecar_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub sidecar_port: u16,
    /// The site's cache. A site without one does not take part in cache failovers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dragonfly: Option<SiteCacheSpec>,
}

/// A site's cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteCacheSpec {
    /// The host name or IP address of the cache server. Defaults to the site's `host`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub host: Option<String>,
    /// The cache's client port. Defaults to `spec.dragonfly.port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// Selects the cache's pods, on which the role and traffic labels are maintained. Defaults to the group and site
    /// labels.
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
    /// How long the write lease lasts after each renewal, in whole seconds. Must be at least 3s and at least three
    /// times `peerCheckInterval`. A change never shortens a lease that was already granted.
    pub lease_timeout: ConfigDuration,
    /// How often the sidecar renews the lease, or contacts its peers if it cannot renew. Must be at least 1s.
    pub peer_check_interval: ConfigDuration,
    /// Whether the lease holder may stay writable without the API server, as long as the sidecar of every other
    /// PrimaryCandidate promises not to take over.
    pub failsafe: bool,
    /// Whether to kill mysqld when a fence cannot be verified in time. By default, enabled where the sidecar can see
    /// the mysqld process.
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
    /// Whether a site accepts writes only while its sidecar holds the write lease. Disable this only to demonstrate
    /// what happens without the lease.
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

    /// Whether the site's nodes are tainted while it is not the primary.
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
    /// The timeout for the target to apply the fenced source's GTID set, 1s to 1h.
    pub max_lag_wait: ConfigDuration,
    /// The timeout for killing application sessions on the source, 1s to 10m.
    pub drain_timeout: ConfigDuration,
    /// How to handle a request made during the failover cooldown.
    pub on_cooldown: OnCooldown,
    /// The maximum replication lag of the target at which the source is fenced, 1s to 1h. While the lag is higher, the
    /// request waits in admission.
    // spec: X-LAG-01
    pub max_lag_at_fence: ConfigDuration,
    /// How long the fence waits for blocking sessions before it kills them, 1s to 20s.
    // spec: X-FEN-01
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

/// `spec.dragonfly`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DragonflySpec {
    /// Whether the group has a cache.
    pub enabled: bool,
    /// The default client port of each site's cache.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The credentials for the caches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<DragonflyAuthSpec>,
    /// Default cache settings for planned failovers.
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

/// `spec.dragonfly.auth`: the Secret that contains the cache password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DragonflyAuthSpec {
    /// The name of a Secret in the group's namespace. If it has the key `app-password`, the caches get the user
    /// `bloodraven-app` with that password, which cannot run administrative commands.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// The key in the Secret that contains the password.
    #[serde(default = "default_password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub password_key: String,
    /// The ACL user that the password belongs to. Defaults to the server's `default` user.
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
    /// The timeout for the target cache to catch up while it is making progress, 1s to 10m.
    pub max_sync_wait: ConfigDuration,
    /// What to do when the target cache does not catch up in time.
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
    /// Promotable sites in order of preference, used when nothing else decides. If empty, an emergency failover uses
    /// the order of `sites`, and a split brain that history cannot resolve is left to an administrator.
    #[schemars(length(max = 16))]
    pub site_priorities: Vec<SiteName>,
}

/// `spec.replication`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicationSpec {
    /// The replication lag, in seconds, above which a replica is reported as lagging. It never blocks a promotion.
    pub max_lag_seconds: u32,
    /// The maximum replication lag, in seconds, at which a replica still receives read traffic. Defaults to
    /// `maxLagSeconds`. 0 allows no lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_max_lag_seconds: Option<u32>,
    /// The most seconds of writes that an emergency failover may lose automatically. If the best candidate is further
    /// behind the lost primary, the failover waits for `kubectl bloodraven choose`. By default there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_data_loss_seconds: Option<u32>,
    /// How long commits may wait for the primary's disk, in seconds, before an emergency failover moves the role to a site that
    /// can commit, and how long they may wait for a slow replica before the wait count is lowered. The default is 10, and 0 only reports the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_commit_stall_seconds: Option<u32>,
    /// Whether a site that cannot replicate returns to the group without a request. If unset, it is `Automatic` where the floor
    /// of `spec.semiSync` is 0, because the primary would otherwise stay alone, and `Manual` elsewhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejoin: Option<RejoinPolicy>,
}

impl Default for ReplicationSpec {
    fn default() -> Self {
        Self {
            max_lag_seconds: 300,
            read_only_max_lag_seconds: None,
            max_data_loss_seconds: None,
            max_commit_stall_seconds: None,
            rejoin: None,
        }
    }
}

impl ReplicationSpec {
    /// The maximum replication lag, in seconds, at which a replica still receives read traffic.
    pub fn readers_limit(&self) -> u64 {
        u64::from(self.read_only_max_lag_seconds.unwrap_or(self.max_lag_seconds))
    }
}

/// `spec.semiSync`: how many sites must receive a write before it is acknowledged. `durability: Async` ignores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SemiSyncSpec {
    /// The number of other sites that receive a write before it is acknowledged. Every PrimaryCandidate and
    /// DisasterRecovery site except the primary counts.
    #[schemars(range(min = 1, max = 15))]
    pub wait_count: u32,
    /// The floor: while fewer than `waitCount` sites can acknowledge, commits wait for as many as there are, but never for
    /// fewer than this. With 0, a primary without replicas keeps accepting writes, and no site replaces it automatically.
    /// If unset, it is 0 in a group without `durability`, and `waitCount` under `durability: SemiSync`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 15))]
    pub min_wait_count: Option<u32>,
}

impl Default for SemiSyncSpec {
    fn default() -> Self {
        Self {
            wait_count: 1,
            min_wait_count: None,
        }
    }
}

impl GroupSpec {
    /// Whether the group has a single server, so that nobody expects a failover or a second copy of its writes.
    pub const fn has_one_site(&self) -> bool {
        self.sites.len() == 1
    }

    /// The number of acknowledgements that a commit waits for if it can, or `None` under asynchronous replication.
    pub const fn wait_count(&self) -> Option<u32> {
        match self.durability {
            Some(Durability::Async) => None,
            Some(Durability::SemiSync) | None => Some(self.semi_sync.wait_count),
        }
    }

    /// The floor: the fewest acknowledgements that a commit ever waits for.
    pub fn min_wait_count(&self) -> u32 {
        let SemiSyncSpec {
            wait_count,
            min_wait_count,
        } = self.semi_sync;
        match self.durability {
            Some(Durability::Async) => 0,
            Some(Durability::SemiSync) => min_wait_count.unwrap_or(wait_count).min(wait_count),
            None => min_wait_count.unwrap_or(0).min(wait_count),
        }
    }
}

/// `spec.dns`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DnsSpec {
    /// The DNS name that points to the primary.
    #[schemars(length(min = 1, max = 253))]
    pub hostname: String,
    /// The record's time to live, in seconds.
    #[serde(default = "default_ttl")]
    #[schemars(range(min = 1, max = 86400))]
    pub ttl: u32,
    /// Sends dynamic updates directly to a name server. If unset, the record is published through external-dns with a
    /// `DNSEndpoint`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rfc2136: Option<DnsUpdateSpec>,
}

/// `spec.dns.rfc2136`: dynamic updates (RFC 2136) signed with a shared key (TSIG, RFC 8945).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DnsUpdateSpec {
    /// The host name or IP address of the zone's primary name server.
    #[schemars(length(min = 1, max = 253))]
    pub server: String,
    /// The name server's port. Updates use TCP.
    #[serde(default = "default_dns_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The zone that contains `spec.dns.hostname`.
    #[schemars(length(min = 1, max = 253))]
    pub zone: String,
    /// The name of the TSIG key, as configured on the name server.
    #[schemars(length(min = 1, max = 253))]
    pub key_name: String,
    /// The TSIG algorithm.
    #[serde(default = "default_algorithm")]
    pub algorithm: TsigAlgorithm,
    /// The name of a Secret in the group's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// The entry in the Secret that contains the TSIG key, in base64 as `tsig-keygen` and `keymgr` print it.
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
