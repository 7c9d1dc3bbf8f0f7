//! The outside source that a standby group follows: its settings, its observed state, and the cutover from it.

pub mod accounts;
pub mod provider;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::accounts::SourceAccounts;
use crate::enums::vocabulary;
use crate::tls::TlsMode;
use crate::{ConfigDuration, ServerUuid, SiteName, Timestamp};

/// The condition that the head replicates from `spec.source`. Only a standby, or a group with that field, has it.
pub const FOLLOWING_CONDITION: &str = "Following";

/// A MySQL server outside the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceSpec {
    /// The source's name or address, as the servers and the controllers reach it. It must always lead to the source's primary.
    #[schemars(length(min = 1, max = 253))]
    pub host: String,
    /// The source's port.
    #[serde(default = "default_port")]
    #[schemars(range(min = 1))]
    pub port: u16,
    /// The Secret with the keys `username` and `password` of an account on the source, and the source's CA in `ca.crt`. It
    /// needs the label `bloodraven.shipstream.io/credentials-for=<group>`.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// TLS settings for the connections to the source.
    #[serde(default)]
    pub tls: SourceTls,
    /// A cutover ends this generation, and from then on the group only watches `source` for writes. Raise it to make the group a standby again.
    #[serde(default = "default_generation")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub generation: u32,
    /// Whether to follow a source of a newer release series, which MySQL does not support. It is the way back from an upgrade.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_newer_series: bool,
}

const fn default_port() -> u16 {
    3306
}

const fn default_generation() -> u32 {
    1
}

impl SourceSpec {
    /// A source with default settings.
    pub fn new(host: String, port: u16, secret_name: String) -> Self {
        Self {
            host,
            port,
            secret_name,
            tls: SourceTls::default(),
            generation: default_generation(),
            allow_newer_series: false,
        }
    }

    /// The host and the port.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// TLS settings for the connections to a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceTls {
    /// The required level of encryption and verification. By default the source is verified against the Secret's `ca.crt`.
    /// If that key is missing, the controllers store there the CA that they find at the first contact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<TlsMode>,
    /// The path at which every server has the Secret's `ca.crt`. Default: `/etc/bloodraven/source-ca/ca.crt`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<String>,
}

impl SourceTls {
    /// The mode in effect, given the value of the Secret's key [`PINNED_MODE_KEY`](crate::tls::PINNED_MODE_KEY).
    pub fn effective_mode(&self, pinned: Option<&str>) -> TlsMode {
        self.mode.unwrap_or_else(|| TlsMode::of_pin(pinned))
    }

    /// The file with which a server verifies the source, unless the mode verifies nothing.
    pub fn authority(&self) -> Option<&str> {
        let file = self.ca_file.as_deref().unwrap_or("/etc/bloodraven/source-ca/ca.crt");
        self.mode.is_none_or(TlsMode::verifies).then_some(file)
    }
}

vocabulary!(
    /// The relation between a standby and its source (`status.source.state`, and the reason of the condition `Following`).
    SourceState {
        /// The head replicates from the source.
        Following,
        /// The head is being chosen, fenced or connected.
        Connecting,
        /// The group has no data yet, or is being seeded.
        NeedsSeed,
        /// The source does not respond to the controllers.
        Unreachable,
        /// The Secret cannot be read, or the source rejects its account.
        LoginRejected,
        /// The source lacks GTIDs or a privilege, or has an account of the same name as one of the group's own.
        Unsuitable,
        /// The source is of a newer release series than the head.
        NewerSeries,
        /// The source has purged binary logs that the group needs.
        TransactionsPurged,
        /// The source is a replica that has not caught up with this group yet.
        SourceBehind,
        /// The group has transactions that the source lacks or has discarded.
        Diverged,
        /// The head's receiver or applier stops with an error.
        ReplicationFailed,
        /// No site that responds can be the head.
        NoHead,
        /// `spec.source` was removed without a cutover. The group stays read-only.
        SourceRemoved,
        /// A cutover has made the group writable.
        CutOver,
    }
);

/// The state of a standby group, or of one that was a standby.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceStatus {
    /// The generation of `spec.source` that this describes.
    pub generation: u32,
    /// The source's host and port.
    pub address: String,
    /// The relation to the source.
    pub state: SourceState,
    /// The details, and the way out of a problem.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The server that last responded at that address.
    #[serde(default, rename = "serverUUID", skip_serializing_if = "Option::is_none")]
    pub server_uuid: Option<ServerUuid>,
    /// Its transactions at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_executed: Option<String>,
    /// That time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Timestamp>,
    /// How many of those transactions the head had not applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_transactions: Option<u64>,
    /// The head's lag, while it follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds_behind_source: Option<u64>,
    /// Transactions of the source that the head is still applying, while it follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_gtid: Option<String>,
    /// When the source was seen to have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_since: Option<Timestamp>,
    /// The head's transactions that their own server has lost. They count as errant even once it has used their GTIDs again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discarded_gtid: Option<String>,
    /// The head's transactions that the source lacks, but that change no data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub harmless_gtid: Option<String>,
    /// The source's transactions that the head has passed over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_gtid: Option<String>,
    /// The last server at that address that had all of the head's transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compared: Option<ComparedSource>,
    /// The transactions that the head has received from another server than that one, and does not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld_gtid: Option<String>,
    /// The proof that no site accepts writes any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes_stopped: Option<WritesStopped>,
    /// Who could still write to the source under `read_only`, and how to stop them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writers: Option<String>,
    /// The source's users that have `SUPER`, or whose sessions may have kept it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub super_users: Vec<SuperUser>,
    /// The transactions that the source has committed after the cutover, and that the group lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_gtid: Option<String>,
    /// The latest cutover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cutover: Option<Cutover>,
    /// The latest dry run of a cutover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cutover_dry_run: Option<Cutover>,
}

impl SourceStatus {
    /// The status of a group that has just become a standby.
    pub const fn new(generation: u32, address: String) -> Self {
        Self {
            generation,
            address,
            state: SourceState::Connecting,
            message: String::new(),
            server_uuid: None,
            gtid_executed: None,
            last_seen: None,
            missing_transactions: None,
            seconds_behind_source: None,
            awaited_gtid: None,
            awaited_since: None,
            discarded_gtid: None,
            harmless_gtid: None,
            skipped_gtid: None,
            compared: None,
            withheld_gtid: None,
            writes_stopped: None,
            writers: None,
            super_users: Vec::new(),
            late_gtid: None,
            cutover: None,
            cutover_dry_run: None,
        }
    }
}

/// A user of the source that was seen with `SUPER`. A session keeps that privilege after it is revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SuperUser {
    /// The user name.
    pub user: String,
    /// The ID of its newest session when it was first seen without the privilege.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_session: Option<u64>,
}

/// A server whose transactions continue the history of a standby.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComparedSource {
    /// Its `server_uuid`.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// Its transactions when it was compared.
    pub gtid_executed: String,
    /// Whether it had a replication channel, so that its later transactions may be those of other servers.
    #[serde(default)]
    pub is_replica: bool,
}

impl ComparedSource {
    /// Records a comparison.
    pub const fn new(server_uuid: ServerUuid, gtid_executed: String, is_replica: bool) -> Self {
        Self {
            server_uuid,
            gtid_executed,
            is_replica,
        }
    }
}

/// The end of a group's own writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WritesStopped {
    /// The last holder of the write lease. Absent if the group never had a primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_primary: Option<SiteName>,
    /// That server's transactions behind its fence. Absent until it responds and has no prepared XA transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_executed: Option<String>,
    /// One of those XA transactions.
    #[serde(default, rename = "preparedXA", skip_serializing_if = "Option::is_none")]
    pub prepared_xa: Option<String>,
    /// Whether the source has accepted writes since. Until then, the group's own history is the one to keep.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
}

/// The value of the annotations that request a cutover or its dry run, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CutoverRequest {
    /// Distinguishes this request from the previous one.
    pub id: String,
    /// The generation of `spec.source` to end. A request for another one is ignored.
    pub generation: u32,
    /// When it was written. The timeout counts from then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// How long to wait for the proof.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<ConfigDuration>,
    /// Whether to go ahead without the proof, unless the source is seen to accept writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_loss: bool,
    /// States that the source is a group which has stopped its writes with these transactions, and yields to this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_gtid_set: Option<String>,
    /// Marks a group that yields to another one. This is no request, but takes the place of one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub yields: bool,
}

impl CutoverRequest {
    /// Parses an annotation.
    ///
    /// # Errors
    /// If it is not the JSON of a request.
    pub fn parse(value: &str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(value)
    }
}

/// The value of the annotation.
impl fmt::Display for CutoverRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

vocabulary!(
    /// The states of a cutover.
    CutoverState {
        /// It waits for its proof. For a dry run: it would wait.
        Waiting,
        /// The group is no longer a standby. For a dry run: it would succeed now.
        Succeeded,
        /// Nothing was changed. For a dry run: it would fail.
        Failed,
    }
);

/// One cutover, or one dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cutover {
    /// The ID of its request.
    pub id: String,
    /// How far it has come.
    pub state: CutoverState,
    /// What it waits for, or its result.
    pub message: String,
    /// When the topology manager first saw the request.
    pub start_time: Timestamp,
    /// Whether it waits for nothing but the source to become read-only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_source: bool,
    /// Whether it went ahead without proof that the source had stopped and had no more transactions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forced: bool,
    /// The transactions that the source or another site was seen to have, and the head lacked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_gtid: Option<String>,
}

impl Cutover {
    /// A cutover that has changed nothing.
    pub const fn new(id: String, state: CutoverState, message: String, start_time: Timestamp) -> Self {
        Self {
            id,
            state,
            message,
            start_time,
            awaits_source: false,
            forced: false,
            lost_gtid: None,
        }
    }
}

/// The state of a source, read in one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceObservation {
    /// `@@server_uuid`.
    pub server_uuid: ServerUuid,
    /// `VERSION()`.
    pub version: String,
    /// Whether `gtid_mode` is `ON`, and the server logs what it replicates.
    pub logs_gtids: bool,
    /// `@@GLOBAL.read_only`, read before the GTID sets.
    pub read_only: bool,
    /// `@@GLOBAL.super_read_only`.
    pub super_read_only: bool,
    /// The transactions that are being committed. A replica can have them first.
    pub gtid_owned: String,
    /// `@@GLOBAL.gtid_executed`.
    pub gtid_executed: String,
    /// `@@GLOBAL.gtid_purged`.
    pub gtid_purged: String,
    /// Whether it has a replication channel.
    pub is_replica: bool,
    /// Whether a Bloodraven sidecar or guard runs there.
    pub is_in_group: bool,
    /// Whether the account sees any application table. Read only on request.
    pub has_tables: bool,
    /// Its accounts that have the name of one of the group's own. Read only on request.
    pub colliding_accounts: Vec<String>,
    /// The enabled scheduled events that the account sees, as `schema.name`. Read only on request.
    pub enabled_events: Vec<String>,
    /// All of its accounts, if they may be read. Read on request, and whenever only `read_only` is on.
    pub accounts: Option<SourceAccounts>,
}

impl SourceObservation {
    /// A writable server with GTIDs and nothing else.
    pub const fn new(server_uuid: ServerUuid, version: String) -> Self {
        Self {
            server_uuid,
            version,
            logs_gtids: true,
            read_only: false,
            super_read_only: false,
            gtid_owned: String::new(),
            gtid_executed: String::new(),
            gtid_purged: String::new(),
            is_replica: false,
            is_in_group: false,
            has_tables: false,
            colliding_accounts: Vec::new(),
            enabled_events: Vec::new(),
            accounts: None,
        }
    }
}
