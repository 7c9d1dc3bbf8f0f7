//! `status`: the observed state of a group.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Group;
use crate::backup::BackupStatus;
use crate::cache::DragonflyStatus;
use crate::cache_snapshot::CacheSnapshot;
use crate::emergency::EmergencyFailover;
use crate::encryption::NeededKey;
use crate::enums::{ConvergenceReason, ConvergenceState, DivergentTail, Reason, RecoveryState, SiteState};
use crate::fitness::{FullCopy, SiteProblem};
use crate::history::{OperationSummary, RunSummary};
use crate::ids::{Epoch, RunId, ServerUuid, SiteName};
use crate::lineage::LineageEntry;
use crate::preflight::DryRun;
use crate::reassert::Reassert;
use crate::reclone::Reclone;
use crate::record::{ClaimBaseline, PlannedFailover};
use crate::rejoin::SavedTail;
use crate::restore::Restore;
use crate::schedule::EventSchedule;
use crate::source::SourceStatus;
use crate::time::{ConfigDuration, Timestamp};
use crate::{annotation, released_text};

/// The observed state of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// The only promotable site that is writable. Absent when there is none, or more than one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_site: Option<SiteName>,
    /// The observed state of each site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<SiteStatus>,
    /// The last failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failover: Option<FailoverRecord>,
    /// The last five promotions, newest first. A site whose transactions do not follow this history is not promoted
    /// automatically.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lineage: Vec<LineageEntry>,
    /// The number of times that the primary has changed. Deployment holds taken at an earlier generation are revoked.
    // spec: PF-TOP-07
    #[serde(default, skip_serializing_if = "is_zero")]
    pub topology_generation: u64,
    /// The claim: the exclusive right to change site roles, and its epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<ClaimStatus>,
    /// The latest planned failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_failover: Option<PlannedFailover>,
    /// An unrecognised `plannedFailover` block, as it was read: it has no run ID, or an obsolete phase (PF-DUR-10).
    /// Status writes preserve it until an administrator explicitly ends it. At most one of this field and
    /// `planned_failover` is set, and both serialise as `plannedFailover`.
    #[serde(skip)]
    pub legacy_run: Option<serde_json::Value>,
    /// The observed state of the caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dragonfly: Option<Box<DragonflyStatus>>,
    /// The result of the latest dry run.
    // spec: X-DRY-01
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_failover_dry_run: Option<Box<DryRun>>,
    /// The latest emergency failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emergency: Option<Box<EmergencyFailover>>,
    /// Summaries of the last five planned and emergency failovers, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<RunSummary>,
    /// The latest re-assert, which made a primary that was left read-only writable again.
    // spec: PF-HEA-02
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reassert: Option<Box<Reassert>>,
    /// The state of semi-synchronous replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semi_sync: Option<SemiSyncStatus>,
    /// The latest reclone of a site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reclone: Option<Box<Reclone>>,
    /// The restorable window, and the latest backup, verification and restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<BackupStatus>>,
    /// The latest restore that has begun to replace the sites' data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Box<Restore>>,
    /// The application's Event Scheduler events, and the site where they run.
    // report: B75
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_schedule: Option<Box<EventSchedule>>,
    /// The automation hold, which suspends automatic failover and repairs until it is acknowledged.
    // spec: PF-HLD-01
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_failover_hold: Option<PlannedFailoverHold>,
    /// A target that a planned failover may have made writable but could not confirm.
    // spec: PF-HEA-03
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_promotion: Option<UnconfirmedPromotion>,
    /// A fence that remained after a planned failover but cannot be attributed to it. Only an administrator can lift it.
    // spec: PF-HEA-01
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattributed_fence: Option<UnattributedFence>,
    /// Standard conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// The sites that may acknowledge commits without being told to: those that have not been seen with
    /// `rpl_semi_sync_replica_enabled=OFF` since `semiSync` was first written, or have turned it on themselves. An emergency
    /// failover waits for these and for `semiSync.ackers`, or for every site if the field is absent, unless they are excluded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified_ackers: Option<Vec<SiteName>>,
    /// Summaries of the last five rewinds, clones and restores, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<OperationSummary>,
    /// The acknowledgers that a planned failover last chose to attach to its target before the fence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare_ackers: Option<SpareAckers>,
    /// The encryption key that each site needs, if its keyring is built from a Secret. An unreachable site keeps its entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub encryption: BTreeMap<String, NeededKey>,
    /// The cache master's snapshot in the latest snapshot upgrade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_snapshot: Option<CacheSnapshot>,
    /// The relation to `spec.source`. While the group follows it, `activeSite` is the head, which is read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Box<SourceStatus>>,
    /// The planned failover whose automation hold was last acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged_hold: Option<RunId>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
const fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The sites that planned failovers may have attached to their targets. If the runs promote nothing, they return to the
/// primary even if a write that was forced on the target has reached them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpareAckers {
    /// The latest of these runs.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The sites.
    #[serde(default)]
    pub sites: Vec<SiteName>,
    /// The targets of the runs right before it, which promoted nothing.
    #[serde(rename = "earlierTargets", default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_targets: Vec<SiteName>,
}

impl SpareAckers {
    /// An entry without sites.
    pub const fn new(run_id: RunId) -> Self {
        Self {
            run_id,
            sites: Vec::new(),
            earlier_targets: Vec::new(),
        }
    }
}

/// The observed state of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteStatus {
    /// The site's name.
    pub name: String,
    /// The state of the site's MySQL server.
    pub state: SiteState,
    /// When the server last responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Timestamp>,
    /// The `server_uuid` of the server that responded.
    #[serde(default, rename = "serverUUID", skip_serializing_if = "Option::is_none")]
    pub server_uuid: Option<ServerUuid>,
    /// The server's version, when it last responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether both replication threads are running.
    #[serde(default)]
    pub replicating: bool,
    /// The replica's lag in seconds: its own estimate, or the age of the oldest transaction that it has not received,
    /// if that is more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds_behind_source: Option<u64>,
    /// The intended lag of a delayed replica (`SOURCE_DELAY`), in seconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub source_delay_seconds: u64,
    /// `status.topologyGeneration` when the last successful probe began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology_generation: Option<u64>,
    /// Problems that prevent the site from fulfilling its role, each with a fix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<SiteProblem>,
    /// Why the server is known to have any data that predates GTIDs. A replica without this is never a clone donor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_copy: Option<FullCopy>,
    /// Whether a server without `fullCopy` was found to have all of the primary's tables, or was accepted without them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tables_verified: bool,
    /// Whether the site receives read traffic. It must be read-only and replicating from the primary, with both threads
    /// running and its lag within the limit. It keeps receiving reads while the group has no primary.
    // spec: PF-TOP-05
    #[serde(default)]
    pub serves_reads: bool,
    /// The server's `gtid_executed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtid_executed: Option<String>,
    /// The replication source, as `host:port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_host: Option<String>,
    /// Whether the site replicates directly from the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_convergence_state: Option<ConvergenceState>,
    /// The reason for `sourceConvergenceState`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_convergence_reason: Option<ConvergenceReason>,
    /// The site's errant transactions: the GTIDs that the primary does not have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergent_gtid: Option<String>,
    /// The number of errant transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergent_transaction_count: Option<u64>,
    /// Whether the errant transactions may have been acknowledged to a client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergent_tail: Option<DivergentTail>,
    /// The latest unacknowledged transactions that the sidecar has saved, so that they could be discarded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_tail: Option<SavedTail>,
    /// The progress of the site's recovery as a replica. Absent when no recovery is needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_state: Option<RecoveryState>,
    /// Why semi-synchronous replication is not in effect on this site, and how to fix it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semi_sync_problem: Option<String>,
    /// Why a candidate's sidecar is not ready: it is unreachable, or it reports a missing prerequisite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_problem: Option<String>,
    /// Whether the site's sidecar knows that a group without `spec.durability` is semi-synchronous. Absent until it has responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_knows_floor: Option<bool>,
    /// The earliest expiry time of the certificates that authenticate the site's sidecar and the controllers to each
    /// other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar_certificate_end: Option<Timestamp>,
    /// The error from the last probe or step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Whether the last probe got no response at all, not even a refusal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub probe_timed_out: bool,
}

impl SiteStatus {
    /// Whether the last recorded probe got no response at all.
    pub fn has_timed_out(&self) -> bool {
        self.probe_timed_out
            || (self.message.as_ref()).is_some_and(|message| message.contains(released_text::TIMED_OUT))
    }
}

/// `status.semiSync`: the evidence that an emergency failover uses to decide whether the old primary can still
/// acknowledge commits. A site is listed before it is configured to acknowledge, and stays listed until it is verified
/// not to, even if the primary changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SemiSyncStatus {
    /// Every site that may acknowledge commits.
    pub ackers: Vec<SiteName>,
    /// The sites that cannot acknowledge, and whose earlier acknowledgements other sites cover. An emergency failover
    /// does not wait for these. It counts every other PrimaryCandidate and DisasterRecovery site as a possible
    /// acknowledger.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded: Vec<SiteName>,
    /// The primary whose commits are verified to wait for acknowledgements. If this is absent or names another server, the
    /// primary is alone: it may have the only copy of a write, and no site replaces it automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_force: Option<SemiSyncInForce>,
    /// The server of each site in `ackers`. One that has restarted since its entry may have lost what it acknowledged.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub servers: BTreeMap<String, MemberServer>,
    /// An opaque token that every write of these fields replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<String>,
    /// The latest stall of commits that lowered the wait count. It delays raising the count again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_stall: Option<AcknowledgementStall>,
    /// The time from which a waiver of the floor ends as soon as the floor is met.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiver_end: Option<Timestamp>,
}

/// The run of a server that has kept everything that it acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberServer {
    /// The server's `server_uuid`.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// When the server started, on its own clock. Absent if it may have lost its relay log, until it has caught up again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
}

/// A stall of commits that waited for acknowledgements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcknowledgementStall {
    /// When the wait count was lowered.
    pub time: Timestamp,
    /// How many stalls came shortly before it.
    pub repeats: u32,
}

/// A primary whose commits wait for acknowledgements and never fall back to asynchronous replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SemiSyncInForce {
    /// The primary's `server_uuid`.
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
    /// The GTID set that the promoted site had at its promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion_gtid_executed: Option<String>,
    /// The highest connection ID among the sessions that the server had as a replica. Absent if it had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_replica_session: Option<u64>,
}

/// `status.claim`: the exclusive right to change site roles. Each group has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimStatus {
    /// The number of times that the claim has been taken.
    pub epoch: Epoch,
    /// The kind of operation that holds the claim. Absent when the claim is free. A planned failover also releases the
    /// claim by writing its confirmed annotation or terminal record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ClaimKind>,
    /// The holder's identity. For a planned failover, this is the run ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// When the claim was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The site that the claim applies to, if it applies to only one: the target of a keyring rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// How long the claim lasts without a renewal. If absent, it lasts until it is released. The status writer measures
    /// this on its own monotonic clock, from when it first saw the renewal. While the group has no writer, the limit is 30 s
    /// if this is absent, and at most 2 minutes, except for a restore or a seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<ConfigDuration>,
    /// The number of renewals.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub renewals: u64,
}

impl ClaimStatus {
    /// The claim that a repair holds through the recovery-claim annotation, if any. An invalid value is ignored.
    pub fn beside(group: &Group) -> Option<Self> {
        let claim: Self = serde_json::from_str(group.annotation(annotation::RECOVERY_CLAIM)?).ok()?;
        (claim.kind == Some(ClaimKind::Recovery)).then_some(claim)
    }

    /// The annotation's value.
    ///
    /// # Errors
    /// When serialisation fails, which the field types rule out.
    pub fn to_annotation(&self) -> Result<String, serde_json::Error> {
        serde_json::to_string(self)
    }
}

/// The kinds of operation that can hold the claim.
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
    /// The recovery or convergence of a replica.
    Recovery,
    /// A cache snapshot upgrade.
    DragonflyUpgrade,
}

impl ClaimKind {
    /// The name used in the API.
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

    /// Whether a deployment hold blocks this kind of claim. Planned failovers, ordered updates and in-place restores
    /// wait for deployments. All other kinds ignore holds (PF-ADM-07, PF-TOP-07).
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
    /// The run that caused the hold.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The reason that the run ended.
    pub reason: Reason,
    /// The run's source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_site: Option<SiteName>,
    /// The run's target.
    pub target_site: SiteName,
    /// The sites in doubt: the target, the source, and every site that the failing step classified.
    pub ambiguous_sites: Vec<SiteName>,
    /// When the hold began.
    pub hold_time: Timestamp,
}

/// `status.unconfirmedPromotion`: the target of a run that ended `PromotedUnconfirmed`. Split-brain resolution keeps
/// this site. It is not a failover record, so it starts no cooldown, and it no longer applies once another failover is
/// recorded (PF-HEA-03).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnconfirmedPromotion {
    /// The run's ID.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The run's target site.
    pub target: SiteName,
    /// When the run ended.
    pub time: Timestamp,
    /// The failover record that was current at the time. This entry applies only while that record is unchanged.
    #[serde(default)]
    pub baseline: ClaimBaseline,
}

/// `status.unattributedFence`: a run ended with a read-only source, and could not attribute the fence to itself or had
/// no authority over it. Automation does not make that site writable, even after a later request replaces the run
/// record, until an administrator has made a site writable (PF-HEA-01).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnattributedFence {
    /// The run's ID.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The fenced site. Absent when the run record does not name it, in which case it may be any site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// When the run ended.
    pub time: Timestamp,
    /// When a site was seen to accept writes again. From then on, this entry has no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lift_time: Option<Timestamp>,
}

/// The condition that summarises an automation hold (PF-HLD-01).
pub const HELD_CONDITION: &str = "AutomaticFailoverHeld";
/// The condition that new transactions reach the archive. Only a group that has an archive has it.
pub const ARCHIVING_CONDITION: &str = "Archiving";

/// The condition that one promotable site is writable and every replica that a failover may need replicates from it.
pub const READY_CONDITION: &str = "Ready";

/// The condition that at least one site has a problem.
pub const DEGRADED_CONDITION: &str = "Degraded";

/// The condition that another site would take over promptly, and without an administrator, if the primary died now.
pub const FAILOVER_READY_CONDITION: &str = "FailoverReady";

/// The condition that no two sites share a node or a zone. It is absent while their nodes are unknown.
pub const SPREAD_CONDITION: &str = "SitesSpread";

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
    /// A human-readable message.
    #[serde(default)]
    pub message: String,
    /// The `metadata.generation` that the condition is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the status last changed.
    pub last_transition_time: Timestamp,
}
