//! What the programs of an emergency tell the record.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StopProof, cause};
use crate::fact::NamedSession;
use crate::fitness::SiteProblem;
use crate::ids::{ServerUuid, SiteName};
use crate::lease::{HolderIdentity, LeaseDuration, LeaseEpoch};
use crate::time::{ConfigDuration, Timestamp};
use crate::words::{EmergencyCause, EmergencyWaitReason, SiteRole};

/// The primary is lost, as the topology manager sees it. Told again for as long as that is so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PrimaryLost {
    /// Why it counts as lost.
    #[serde(flatten, with = "cause")]
    #[schemars(with = "cause::Recorded")]
    pub cause: EmergencyCause,
    /// The site that had the role; absent when it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SiteName>,
    /// Its server, as it was last seen.
    #[serde(default, rename = "sourceServerUUID", skip_serializing_if = "Option::is_none")]
    pub source_server_uuid: Option<ServerUuid>,
    /// What that server had committed itself when it was seen last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_gtid_set: Option<String>,
    /// Whether the primary responds but its commits hang.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub commits_blocked: bool,
    /// What is known of its write lease. A read: evidence for the cooldown, never proof.
    pub lease: LeaseSight,
    /// What was seen, for people.
    pub detail: String,
}

/// What a read of the lease looks like, over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LeaseSight {
    /// It could not be read, or not for long enough.
    Unknown,
    /// It is being renewed: the holder's sidecar lives.
    Renewed,
    /// It has not been renewed for longer than its duration.
    Lapsed,
    /// The holder released it: its server is read-only or gone.
    Released,
    /// There is none.
    None,
}

/// The primary answers again, or another site has the role: there is nothing to fail over from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PrimaryBack {
    /// The writable site.
    pub site: SiteName,
}

/// The lease no longer lets its holder renew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeaseRevoked {
    /// The lease's epoch that the revocation wrote.
    pub lease_epoch: LeaseEpoch,
    /// The duration that the lease recorded, in seconds.
    pub duration: LeaseDuration,
    /// When the revocation was seen to have committed.
    pub revocation_time: Timestamp,
    /// Who held the lease until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<HolderIdentity>,
}

/// The old writer has provably stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WriterStopped {
    /// The revocation that this rests on.
    pub revoked: LeaseRevoked,
    /// What proves it.
    pub proof: StopProof,
}

/// A step cannot be taken at the moment; it is tried again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyWaiting {
    /// Why.
    pub reason: EmergencyWaitReason,
    /// What exactly.
    pub detail: String,
}

/// What every site answered at one look.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Surveyed {
    /// The sites, in the order of the spec.
    pub sites: Vec<SurveyedSite>,
}

/// What one site answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SurveyedSite {
    /// The site.
    pub site: SiteName,
    /// Its role.
    pub role: SiteRole,
    /// What its server says of itself.
    pub answer: SurveyAnswer,
    /// Whether its sidecar is bound to the new epoch.
    pub consent: Consent,
    /// The problems that its settings show now; absent when they could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problems: Option<Vec<SiteProblem>>,
    /// Its `SOURCE_DELAY`, in seconds, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_delay_seconds: Option<u64>,
    /// Its `gtid_purged`: a site that lacks part of that cannot replicate from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purged: Option<String>,
    /// Why no replica could log in to it. Only checked for a candidate under `SemiSync`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_login_error: Option<String>,
}

/// What a server says of itself, as far as a choice needs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum SurveyAnswer {
    /// It answered.
    #[serde(rename_all = "camelCase")]
    Answered {
        /// The server.
        #[serde(rename = "serverUUID")]
        server_uuid: ServerUuid,
        /// Whether applications can write there.
        writable: bool,
        /// `gtid_executed`.
        executed: String,
        /// What its channels have received, together.
        received: String,
        /// The applier's error, when it has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        applier_error: Option<String>,
        /// Whether its receiver has heard of a source since the server's own start, or it has none. A server that starts drops what
        /// it had received and not applied, so one that has heard of none since may lack what it acknowledged.
        #[serde(default = "heard", skip_serializing_if = "is_heard")]
        heard_source: bool,
    },
    /// It did not.
    #[serde(rename_all = "camelCase")]
    Silent {
        /// What went wrong.
        detail: String,
    },
}

/// An older release does not tell.
const fn heard() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands fields over by reference")]
const fn is_heard(heard: &bool) -> bool {
    *heard
}

/// Whether a candidate's sidecar has consented to the new epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Consent {
    /// It has; its last promise to the old primary runs for so much longer.
    #[serde(rename_all = "camelCase")]
    Given {
        /// How long, from the answer on.
        promise_left: ConfigDuration,
    },
    /// It has not, or did not answer.
    #[serde(rename_all = "camelCase")]
    Missing {
        /// What went wrong.
        detail: String,
    },
    /// It is not asked: the site is never promoted, or the group has no write lease.
    NotNeeded,
}

/// The target has applied everything that it had received.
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

/// The target cannot apply what it has received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RelayNotDrained {
    /// What stands in the way.
    pub detail: String,
    /// The transactions that a promotion would lose; empty when that is not known.
    pub missing: String,
    /// Whether the target could continue, but another candidate may be promoted sooner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
}

/// The target was not promoted, or that could not be proven.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CandidateNotPromoted {
    /// Why it waits.
    pub reason: EmergencyWaitReason,
    /// What exactly.
    pub detail: String,
    /// Whether `super_read_only=OFF` may have reached the target.
    pub may_be_writable: bool,
}

/// The target is proven writable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CandidatePromoted {
    /// The server.
    #[serde(rename = "targetServerUUID")]
    pub target_server_uuid: ServerUuid,
    /// What it had executed when the gate let it through.
    pub gtid_executed: String,
    /// When it was read back writable.
    pub confirmation_time: Timestamp,
}
