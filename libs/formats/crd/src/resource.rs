//! The custom resource: the spec and its defaults.

use bloodraven_types::binary_logs::BinaryLogsSpec;
use bloodraven_types::enums::Durability;
use bloodraven_types::group::{
    CredentialsSpec, DnsSpec, DragonflySpec, GroupSpec, PlannedFailoverSpec, ReplicationSpec, SemiSyncSpec,
    SidecarSpec, SplitBrainPolicySpec, WriteLeaseSpec,
};
use bloodraven_types::source::SourceSpec;
use bloodraven_types::{ConfigDuration, SiteName, SiteRole, SiteSpec};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::StatusBlock;

/// The desired state of a group of MySQL sites, one of which is the primary.
#[expect(
    clippy::duplicated_attributes,
    reason = "the lint mistakes printcolumns of the same type for duplicates"
)]
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "shipstream.io",
    version = "v1alpha1",
    kind = "MysqlFailoverGroup",
    plural = "mysqlfailovergroups",
    shortname = "mfg",
    namespaced,
    status = "StatusBlock",
    derive = "PartialEq",
    doc = "A group of MySQL sites with one primary, and the state of its failovers.",
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Active", type_ = "string", json_path = ".status.activeSite"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.plannedFailover.phase"),
    printcolumn(
        name = "Outcome",
        type_ = "string",
        json_path = ".status.plannedFailover.result.outcome"
    ),
    printcolumn(
        name = "Failover-Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"FailoverReady\")].status"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct MysqlFailoverGroupSpec {
    /// The sites of the group: 1 to 16. The only site, or else at least two, have the role PrimaryCandidate. A site cannot be renamed,
    /// and can be removed only after it was retired.
    #[schemars(length(min = 1, max = 16))]
    pub sites: Vec<SiteSpec>,
    /// The sites that `kubectl bloodraven retire` has taken out of service for good. They count as ReadOnly until they are removed
    /// from `sites`, and their names cannot be used again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 63)))]
    pub retired_sites: Vec<SiteName>,
    /// The minimum time between a failover and the next planned failover. 0 disables the cooldown.
    #[serde(default = "default_failover_cooldown")]
    pub failover_cooldown: ConfigDuration,
    /// How often each site is probed.
    #[serde(default = "default_poll_interval")]
    pub poll_interval: ConfigDuration,
    /// The number of consecutive failed probes after which a site is considered unreachable.
    #[serde(default = "default_failure_threshold")]
    #[schemars(range(min = 1, max = 100))]
    pub failure_threshold: u32,
    /// The number of consecutive probes that must find a site writable before it is considered writable.
    #[serde(default = "default_recovery_threshold")]
    #[schemars(range(min = 1, max = 100))]
    pub recovery_threshold: u32,
    /// Default settings for planned failovers.
    #[serde(default)]
    pub planned_failover: PlannedFailoverSpec,
    /// The cache that fails over together with MySQL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dragonfly: Option<DragonflySpec>,
    /// The DNS record that points to the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsSpec>,
    /// Settings for the sidecars and the write lease that they hold.
    #[serde(default)]
    pub sidecar: SidecarSpec,
    /// Enables or disables the write lease.
    #[serde(default)]
    pub write_lease: WriteLeaseSpec,
    /// Which site is preferred when the GTID histories do not decide.
    #[serde(default)]
    pub split_brain_policy: SplitBrainPolicySpec,
    /// Limits on replication lag, data loss and commit stalls.
    #[serde(default)]
    pub replication: ReplicationSpec,
    /// When a commit is acknowledged to the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    /// How many sites must receive a write before it is acknowledged.
    #[serde(default)]
    pub semi_sync: SemiSyncSpec,
    /// How long a reclone may go without progress. Each further percent of the data counts as progress.
    #[serde(default = "default_clone_timeout")]
    pub clone_timeout: ConfigDuration,
    /// The timeout for killing the application sessions that remain on a former primary.
    #[serde(default = "default_connection_drain_timeout")]
    pub connection_drain_timeout: ConfigDuration,
    /// The Secrets with the group's own accounts and CAs, each with the label
    /// `bloodraven.shipstream.io/credentials-for=<group>`. If unset, the controllers use the accounts that all their
    /// groups share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<CredentialsSpec>,
    /// The purge of binary logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary_logs: Option<BinaryLogsSpec>,
    /// Makes the group a standby: no site accepts writes, and one replicates from this server. Adding it to a running group
    /// stops that group's writes. Only `kubectl bloodraven cutover` ends that; removing this field does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceSpec>,
}

impl From<MysqlFailoverGroupSpec> for GroupSpec {
    fn from(mut spec: MysqlFailoverGroupSpec) -> Self {
        // Every component then refuses to promote a retired site, and fences it.
        for site in spec
            .sites
            .iter_mut()
            .filter(|site| spec.retired_sites.contains(&site.name))
        {
            site.role = SiteRole::ReadOnly;
        }
        Self {
            sites: spec.sites,
            retired_sites: spec.retired_sites,
            failover_cooldown: spec.failover_cooldown,
            poll_interval: spec.poll_interval,
            failure_threshold: spec.failure_threshold,
            recovery_threshold: spec.recovery_threshold,
            planned_failover: spec.planned_failover,
            dragonfly: spec.dragonfly,
            dns: spec.dns,
            sidecar: spec.sidecar,
            write_lease: spec.write_lease,
            split_brain_policy: spec.split_brain_policy,
            replication: spec.replication,
            durability: spec.durability,
            semi_sync: spec.semi_sync,
            clone_timeout: spec.clone_timeout,
            connection_drain_timeout: spec.connection_drain_timeout,
            credentials: spec.credentials,
            binary_logs: spec.binary_logs,
            source: spec.source,
        }
    }
}

impl From<GroupSpec> for MysqlFailoverGroupSpec {
    fn from(spec: GroupSpec) -> Self {
        Self {
            sites: spec.sites,
            retired_sites: spec.retired_sites,
            failover_cooldown: spec.failover_cooldown,
            poll_interval: spec.poll_interval,
            failure_threshold: spec.failure_threshold,
            recovery_threshold: spec.recovery_threshold,
            planned_failover: spec.planned_failover,
            dragonfly: spec.dragonfly,
            dns: spec.dns,
            sidecar: spec.sidecar,
            write_lease: spec.write_lease,
            split_brain_policy: spec.split_brain_policy,
            replication: spec.replication,
            durability: spec.durability,
            semi_sync: spec.semi_sync,
            clone_timeout: spec.clone_timeout,
            connection_drain_timeout: spec.connection_drain_timeout,
            credentials: spec.credentials,
            binary_logs: spec.binary_logs,
            source: spec.source,
        }
    }
}

const fn default_failover_cooldown() -> ConfigDuration {
    ConfigDuration::seconds(300)
}

const fn default_clone_timeout() -> ConfigDuration {
    ConfigDuration::seconds(3600)
}

const fn default_connection_drain_timeout() -> ConfigDuration {
    ConfigDuration::seconds(30)
}

const fn default_poll_interval() -> ConfigDuration {
    ConfigDuration::seconds(1)
}

const fn default_failure_threshold() -> u32 {
    3
}

const fn default_recovery_threshold() -> u32 {
    2
}
