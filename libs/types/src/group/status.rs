//! `status`: what is known of a group and what is going on.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Group;
use crate::annotation;
use crate::cache::DragonflyStatus;
use crate::emergency::EmergencyFailover;
use crate::fitness::SiteProblem;
use crate::ids::{Epoch, RunId, ServerUuid, SiteName};
use crate::preflight::DryRun;
use crate::reassert::Reassert;
use crate::reclone::Reclone;
use crate::record::{ClaimBaseline, PlannedFailover};
use crate::schedule::EventSchedule;
use crate::time::{ConfigDuration, Timestamp};
use crate::words::{ConvergenceReason, ConvergenceState, DivergentTail, Reason, RecoveryState, SiteState};

/// What is known and what is going on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// The unique writable promotable site; absent when there is none or more than one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_site: Option<SiteName>,
    /// What is known of each site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<SiteStatus>,
    /// The last failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failover: Option<FailoverRecord>,
    /// How often the primary role has moved. A deployment hold taken at an earlier count is revoked (PF-TOP-07).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub topology_generation: u64,
    /// Who may change roles now, and how often that has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<ClaimStatus>,
    /// The latest planned failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_failover: Option<PlannedFailover>,
    /// A `plannedFailover` block that is no record of ours, as it was read: no run id, or a phase that no longer
    /// exists (PF-DUR-10). It is kept through status writes until an administrator ends it on purpose. At most one of this
    /// and `planned_failover` is there; on the interface both are `plannedFailover`.
    #[serde(skip)]
    pub legacy_run: Option<serde_json::Value>,
    /// What is known of the caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dragonfly: Option<Box<DragonflyStatus>>,
    /// The answer to the latest dry run (X-DRY-01).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_failover_dry_run: Option<Box<DryRun>>,
    /// The latest emergency failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emergency: Option<Box<EmergencyFailover>>,
    /// The latest time that a primary which was left read-only was made writable again (PF-HEA-02).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reassert: Option<Box<Reassert>>,
    /// Whose acknowledgements the primary's commits wait for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semi_sync: Option<SemiSyncStatus>,
    /// The latest reclone of a site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reclone: Option<Box<Reclone>>,
    /// The application's events of the event scheduler, and where they fire (report B75).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_schedule: Option<Box<EventSchedule>>,
    /// The automation hold (PF-HLD-01).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_failover_hold: Option<PlannedFailoverHold>,
    /// The target that a run may have opened and could not confirm (PF-HEA-03).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_promotion: Option<UnconfirmedPromotion>,
    /// A fence that a run left behind and that is not its own: only an administrator lifts it (PF-HEA-01).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattributed_fence: Option<UnattributedFence>,
    /// Standard conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands fields over by reference")]
const fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// What is known of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteStatus {
    /// The site.
    pub name: String,
    /// What its server does.
    pub state: SiteState,
    /// When it last answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Timestamp>,
    /// The server that answered.
    #[serde(default, rename = "serverUUID", skip_serializing_if = "Option::is_none")]
    pub server_uuid: Option<ServerUuid>,
    /// Whether both replication threads run.
    #[serde(default)]
    pub replicating: bool,
    /// The replica's lag in seconds: its own estimate, or the age of the oldest transaction that it has not received, if that is more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds_behind_source: Option<u64>,
    /// The intended lag of a delayed replica (`SOURCE_DELAY`), in seconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub source_delay_seconds: u64,
    /// `status.topologyGeneration` when the last successful probe began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology_generation: Option<u64>,
    /// The problems that keep the site from doing a job in the group, each with its fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<SiteProblem>,
    /// Whether readers are sent to it: read-only, both threads running, following the primary and not too far behind (PF-TOP-05).
    #[serde(default)]
    pub serves_reads: bool,
    /// What the server has executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_executed: Option<String>,
    /// Whom it replicates from, `host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_host: Option<String>,
    /// Whether it follows the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_convergence_state: Option<ConvergenceState>,
    /// Why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_convergence_reason: Option<ConvergenceReason>,
    /// Transactions that the primary does not have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergent_gtid: Option<String>,
    /// How many those are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergent_transaction_count: Option<u64>,
    /// Whether a client may have been told that those are durable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergent_tail: Option<DivergentTail>,
    /// How far the site's return to the primary has come; absent when there is nothing to recover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_state: Option<RecoveryState>,
    /// What keeps `spec.durability: SemiSync` from being in force at the site, and what to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semi_sync_problem: Option<String>,
    /// Why the sidecar of a candidate cannot do its part: it does not answer, or says what it lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_problem: Option<String>,
    /// When the first of the certificates ends by which the site's sidecar and the controllers know each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_certificate_end: Option<Timestamp>,
    /// What went wrong at the last probe or step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// `status.semiSync`: what an emergency may rest on when it asks whether an old primary can still acknowledge anything. A site is
/// listed before it is made to acknowledge and until it has been seen not to, whichever site is primary meanwhile.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SemiSyncStatus {
    /// Every site that may acknowledge.
    pub ackers: Vec<SiteName>,
    /// The sites that cannot acknowledge, and whose earlier acknowledgements other sites cover. An emergency failover does not wait for
    /// these. It counts every other PrimaryCandidate and DisasterRecovery site as a possible acknowledger.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<SiteName>,
    /// The primary whose commits were seen to wait; absent while that is not proven.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_force: Option<SemiSyncInForce>,
}

/// The primary whose commits wait for acknowledgements, without ever falling back to waiting for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SemiSyncInForce {
    /// Its server.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// How many acknowledgements each commit waits for.
    pub wait_count: u32,
}

/// `status.lastFailover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailoverRecord {
    /// When the promotion was confirmed.
    pub time: Timestamp,
    /// The promoted site.
    pub target: SiteName,
    /// The fenced set that the promoted site held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion_gtid_executed: Option<String>,
}

/// `status.claim`: one slot a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimStatus {
    /// How often the claim has been taken.
    pub epoch: Epoch,
    /// What holds it; absent when it is free. A planned run's holding also ends with its confirmed annotation or terminal record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ClaimKind>,
    /// The holder: the run's id for a planned failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Since when.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The one site that it is about, when it is about one: the target of a keyring rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// How long it stands without a renewal; without one it stands until it is released. The status writer counts it on
    /// its own monotonic clock, from when it first saw the renewal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<ConfigDuration>,
    /// How often it was renewed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub renewals: u64,
}

impl ClaimStatus {
    /// The claim of a repair beside the status, while there is one. What cannot be read there claims nothing.
    pub fn beside(group: &Group) -> Option<Self> {
        let claim: Self = serde_json::from_str(group.annotation(annotation::RECOVERY_CLAIM)?).ok()?;
        (claim.kind == Some(ClaimKind::Recovery)).then_some(claim)
    }

    /// The annotation's value.
    ///
    /// # Errors
    /// When it has no JSON form, which its types do not allow.
    pub fn to_annotation(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string(self)
    }
}

/// What can hold the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ClaimKind {
    /// A planned failover.
    PlannedFailover,
    /// An emergency failover.
    Emergency,
    /// An ordered update.
    Update,
    /// An in-place restore.
    Restore,
    /// A bootstrap.
    Bootstrap,
    /// A keyring rotation.
    KeyringRotation,
    /// The recovery or convergence of a follower.
    Recovery,
    /// A cache snapshot upgrade.
    DragonflyUpgrade,
}

impl ClaimKind {
    /// The spelling on the interface.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PlannedFailover => "PlannedFailover",
            Self::Emergency => "Emergency",
            Self::Update => "Update",
            Self::Restore => "Restore",
            Self::Bootstrap => "Bootstrap",
            Self::KeyringRotation => "KeyringRotation",
            Self::Recovery => "Recovery",
            Self::DragonflyUpgrade => "DragonflyUpgrade",
        }
    }

    /// Whether a deployment hold keeps it from being taken: an ordered update and an in-place restore wait for
    /// deployments as a planned failover does, everything else never asks (PF-ADM-07, PF-TOP-07).
    pub const fn honours_holds(self) -> bool {
        match self {
            Self::PlannedFailover | Self::Update | Self::Restore => true,
            Self::Emergency | Self::Bootstrap | Self::KeyringRotation | Self::Recovery | Self::DragonflyUpgrade => {
                false
            }
        }
    }
}

impl std::fmt::Display for ClaimKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// `status.plannedFailoverHold` (PF-HLD-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedFailoverHold {
    /// The run that ended so.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// Why.
    pub reason: Reason,
    /// The run's source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// The run's target.
    pub target_site: SiteName,
    /// Target, source and every site that the failing step classified.
    pub ambiguous_sites: Vec<SiteName>,
    /// Since when.
    pub hold_time: Timestamp,
}

/// `status.unconfirmedPromotion`: a run ended `PromotedUnconfirmed` and names its target, which split-brain judgement keeps. It is
/// no failover record, so it begins no cooldown, and it names nothing once another failover is recorded (PF-HEA-03).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnconfirmedPromotion {
    /// The run.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// Its target.
    pub target: SiteName,
    /// When the run ended.
    pub time: Timestamp,
    /// The failover record that the naming holds beside.
    #[serde(default)]
    pub baseline: ClaimBaseline,
}

/// `status.unattributedFence`: a run ended beside a read-only source whose fence it could not attribute to itself, or had no authority
/// over. Automation never makes such a site writable, also once a later request has taken the run's block, until an administrator has
/// opened one (PF-HEA-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnattributedFence {
    /// The run.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The fenced site; absent when the run's record does not name it, and then it may be any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// When the run ended.
    pub time: Timestamp,
    /// When a site was seen to take writes again: from then on the fence is history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lift_time: Option<Timestamp>,
}

/// The condition that summarises an automation hold (PF-HLD-01).
pub const HELD_CONDITION: &str = "AutomaticFailoverHeld";

/// The condition that one promotable site takes writes and every follower that a failover may need follows it.
pub const READY_CONDITION: &str = "Ready";

/// The condition that something is wrong with the sites.
pub const DEGRADED_CONDITION: &str = "Degraded";

/// The condition that one cache is the master and all others replicate from it.
pub const CACHE_READY_CONDITION: &str = "CacheReady";

/// A standard Kubernetes condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The condition's type.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// A CamelCase reason.
    pub reason: String,
    /// For people.
    #[serde(default)]
    pub message: String,
    /// The generation that it was made for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the status last changed.
    pub last_transition_time: Timestamp,
}
