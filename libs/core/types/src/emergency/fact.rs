//! The facts of an emergency failover.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StopProof, cause};
use crate::enums::{EmergencyCause, EmergencyWaitReason, SiteRole};
use crate::fitness::SiteProblem;
use crate::ids::{ServerUuid, SiteName};
use crate::lease::{HolderIdentity, LeaseDuration, LeaseEpoch};
use crate::session::NamedSession;
use crate::time::{ConfigDuration, Timestamp};

/// The topology manager considers the primary lost. It repeats this fact for as long as that is true.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PrimaryLost {
    /// Why the primary is considered lost.
    #[serde(flatten, with = "cause")]
    #[schemars(with = "cause::Recorded")]
    pub cause: EmergencyCause,
    /// The former primary. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SiteName>,
    /// The last known `server_uuid` of the former primary.
    #[serde(default, rename = "sourceServerUUID", skip_serializing_if = "Option::is_none")]
    pub source_server_uuid: Option<ServerUuid>,
    /// The transactions that originated on the former primary, when it was last seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_gtid_set: Option<String>,
    /// Whether the primary responds but its commits hang.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub commits_blocked: bool,
    /// The observed state of the write lease. This comes from a read, so it informs the cooldown but is never proof.
    pub lease: LeaseSight,
    /// A human-readable description of the evidence.
    pub detail: String,
    /// The time of the last evidence that applications could write, in milliseconds since the Unix epoch. No decision
    /// depends on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_working_unix_milliseconds: Option<i64>,
}

/// The state of the write lease, as observed over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LeaseSight {
    /// The lease could not be read, or has not been observed for long enough.
    Unknown,
    /// The lease is being renewed, so the holder's sidecar is alive.
    Renewed,
    /// The lease has not been renewed for longer than its duration or, in a reported loss, for two thirds of it.
    Lapsed,
    /// The holder released the lease, because its server is read-only or has exited.
    Released,
    /// The lease does not exist.
    None,
}

/// The primary responds again, or another site is the primary, so no failover is needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PrimaryBack {
    /// The writable site.
    pub site: SiteName,
}

/// The write lease is revoked, and its holder can no longer renew it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeaseRevoked {
    /// The lease epoch that the revocation wrote.
    pub lease_epoch: LeaseEpoch,
    /// The duration that the lease recorded, in seconds.
    pub duration: LeaseDuration,
    /// When the revocation was confirmed.
    pub revocation_time: Timestamp,
    /// The holder of the lease when it was revoked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<HolderIdentity>,
}

/// The old primary is proven to have stopped accepting writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WriterStopped {
    /// The revocation that the proof is based on.
    pub revoked: LeaseRevoked,
    /// The proof.
    pub proof: StopProof,
}

/// A step is blocked for now, and will be retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyWaiting {
    /// The wait reason.
    pub reason: EmergencyWaitReason,
    /// A human-readable explanation.
    pub detail: String,
}

/// The results of one probe of every site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Surveyed {
    /// The sites, in the order of the spec.
    pub sites: Vec<SurveyedSite>,
}

/// The probe result for one site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SurveyedSite {
    /// The site.
    pub site: SiteName,
    /// The site's role.
    pub role: SiteRole,
    /// The state that the site's server reported.
    pub answer: SurveyAnswer,
    /// Whether the site's sidecar has consented to the new lease epoch.
    pub consent: Consent,
    /// The problems in the site's current settings. Absent if the settings could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problems: Option<Vec<SiteProblem>>,
    /// The site's `SOURCE_DELAY`, in seconds, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_delay_seconds: Option<u64>,
    /// The site's `gtid_purged`. A site that lacks any of these transactions cannot replicate from this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purged: Option<String>,
    /// Why the replication account cannot log in to the site. Only checked for a candidate under `SemiSync`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_login_error: Option<String>,
    /// The server that the site replicates from, if it has exactly one channel.
    #[serde(default, rename = "sourceServerUUID", skip_serializing_if = "Option::is_none")]
    pub source_server_uuid: Option<ServerUuid>,
    /// The site's errant transactions, if its binary log proves that they change no data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub harmless_gtid: Option<String>,
    /// When the site's server started, read after `answer`. Only read for a site that may acknowledge commits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
}

/// The server state that is needed to choose a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum SurveyAnswer {
    /// The server responded.
    #[serde(rename_all = "camelCase")]
    Answered {
        /// The server.
        #[serde(rename = "serverUUID")]
        server_uuid: ServerUuid,
        /// Whether applications can write to the server.
        writable: bool,
        /// `gtid_executed`.
        executed: String,
        /// The union of the GTID sets that its channels have received.
        received: String,
        /// The applier's error, when it has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        applier_error: Option<String>,
        /// Whether the receiver has heard from a source since the server started, or the server has no source. A
        /// restart discards transactions that were received but not applied. A server that has not heard from a source
        /// since may therefore lack transactions that it acknowledged.
        #[serde(default = "heard", skip_serializing_if = "is_heard")]
        heard_source: bool,
    },
    /// The server did not respond.
    #[serde(rename_all = "camelCase")]
    Silent {
        /// The probe error.
        detail: String,
    },
}

/// The default of `heard_source`, which older releases do not report.
const fn heard() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
const fn is_heard(heard: &bool) -> bool {
    *heard
}

/// Whether a candidate's sidecar has consented to the new epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Consent {
    /// The sidecar has consented.
    #[serde(rename_all = "camelCase")]
    Given {
        /// The remaining time of its last promise to the old primary, measured from its response.
        promise_left: ConfigDuration,
    },
    /// The sidecar refused, or did not respond.
    #[serde(rename_all = "camelCase")]
    Missing {
        /// The refusal or error.
        detail: String,
    },
    /// Consent is not required: the site is never promoted, or the group has no write lease.
    NotNeeded,
}

/// The target has applied its entire relay log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RelayDrained {
    /// The server.
    #[serde(rename = "targetServerUUID")]
    pub target_server_uuid: ServerUuid,
    /// The sessions that were killed because they blocked an applier.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub killed_sessions: Vec<NamedSession>,
}

/// The target cannot apply its relay log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RelayNotDrained {
    /// A description of the obstacle.
    pub detail: String,
    /// The transactions that a promotion would lose. Empty if unknown.
    pub missing: String,
    /// Whether the target could continue, but another candidate may be promoted sooner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
}

/// The target was not promoted, or the promotion could not be verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CandidateNotPromoted {
    /// The wait reason.
    pub reason: EmergencyWaitReason,
    /// A human-readable explanation.
    pub detail: String,
    /// Whether `super_read_only=OFF` may have reached the target.
    pub may_be_writable: bool,
}

/// The target is verified writable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CandidatePromoted {
    /// The server.
    #[serde(rename = "targetServerUUID")]
    pub target_server_uuid: ServerUuid,
    /// The target's `gtid_executed` when it passed the promotion gate.
    pub gtid_executed: String,
    /// When the target was verified writable.
    pub confirmation_time: Timestamp,
    /// The highest connection ID among the sessions that the server had as a replica. Absent if it had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_replica_session: Option<u64>,
}
