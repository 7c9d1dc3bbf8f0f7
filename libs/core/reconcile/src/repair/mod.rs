//! Automatic repairs by the topology manager: a writable site that must be read-only, split brain, and no writable
//! site.
//!
//! ```text
//! PrimaryState ─┬─ ForeignWritable ─► fence the site, whoever holds the claim                 (PF-TOP-06)
//!               ├─ SplitBrain ──────► keep one by history or priorities, fence the others     (PF-TOP-02)
//!               └─ NoPrimary ───────► re-assert the named primary, else emergency failover    (PF-HEA-02, X-NOW-01)
//! ```
//!
//! These decisions are based on earlier probes. Before it acts, the topology manager verifies them against live
//! responses while it holds the claim.

pub mod evidence;
pub mod reassert;
pub mod receiver;
pub mod reclone;
pub mod rejoin;
pub mod rewind;
pub mod schedule;
pub mod split;

use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{restore, standby};
use bloodraven_health::detection::{PrimaryState, debounce_period};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{EmergencyFailover, EventReason, Group, RunId, SiteName, SiteRole, Timestamp, WriteLease};
pub use reassert::{IdentifiedPrimary, PrimaryEvidence};
pub use split::{KeepReason, Resolution};

/// The repair that the observed state calls for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairDecision {
    /// No repair is needed, or not yet.
    Nothing,
    /// A repair is needed, but another run or controller owns the sites.
    Deferred {
        /// The current owner.
        claim: Claim,
    },
    /// Fence these writable sites, whose roles never allow promotion.
    FenceForeign(Vec<SiteName>),
    /// Keep one of several writable sites and fence the others.
    ResolveSplit(Resolution),
    /// Nothing determines which of these writable sites to keep, so an administrator must decide.
    UndecidedSplit(Vec<SiteName>),
    /// Make a primary that was left read-only writable again.
    Reassert(IdentifiedPrimary),
    /// A re-assert is needed, but the previous one was too recent.
    ReassertLater {
        /// The named primary.
        named: IdentifiedPrimary,
        /// The earliest time for the next re-assert.
        until: Timestamp,
    },
    /// No site accepts writes, and nothing identifies the site to make writable.
    PrimaryUnknown,
}

/// The observed state from which a repair is chosen.
#[derive(Clone, Copy, Debug)]
pub struct ObservedState<'a> {
    /// The state of the primary, derived from all probes.
    pub primary_state: &'a PrimaryState,
    /// How long that state has lasted. In a write outage, the duration of the outage ([`bloodraven_health::without_writer`]).
    pub duration: Duration,
    /// The most recently read write lease, if there is one.
    pub lease: Option<&'a WriteLease>,
    /// The caller's identity. Its own claim does not block it.
    pub owner: &'a str,
}

/// Chooses the repair that is needed at `now`.
pub fn choose_repair(group: &Group, seen: &ObservedState<'_>, now: Timestamp) -> RepairDecision {
    match seen.primary_state {
        // Two sites may be the same server here. The `Ready` condition explains the fix.
        PrimaryState::ForeignWritable(_) | PrimaryState::SplitBrain(_) if group.has_doubtful_sites() => {
            RepairDecision::Nothing
        }
        PrimaryState::ForeignWritable(sites) => decide_foreign_fence(group, sites),
        _ if standby::is_standby(group) => RepairDecision::Nothing,
        PrimaryState::SplitBrain(sites) if seen.duration >= group.spec.poll_interval.get() => {
            check_claim_available(group, seen.owner).map_or_else(
                |claim| RepairDecision::Deferred { claim },
                |()| match split::resolve(group, sites) {
                    Some(resolution) => RepairDecision::ResolveSplit(resolution),
                    None => RepairDecision::UndecidedSplit(sites.clone()),
                },
            )
        }
        // Probing restarts when a restore ends, so there are no earlier probes to wait out.
        PrimaryState::NoPrimary if seen.duration >= debounce_period(&group.spec) || restore::awaits_reassert(group) => {
            check_claim_available(group, seen.owner).map_or_else(
                |claim| RepairDecision::Deferred { claim },
                |()| decide_without_primary(group, seen, now),
            )
        }
        PrimaryState::SplitBrain(_)
        | PrimaryState::NoPrimary
        | PrimaryState::Present(_)
        | PrimaryState::Undecided
        | PrimaryState::Alive { .. }
        | PrimaryState::Lost(_)
        | PrimaryState::TotalLoss => RepairDecision::Nothing,
    }
}

/// Checks that `owner` may act: the claim is free or its own, no hold is in effect, and no emergency failover is past
/// `Detected`.
///
/// # Errors
/// Returns the current owner of the sites.
pub fn check_claim_available(group: &Group, owner: &str) -> Result<(), Claim> {
    match claim::holder(group) {
        Claim::Free => check_no_active_emergency(group),
        Claim::Other { kind, holder } if kind == ClaimKind::Recovery && holder == owner => Ok(()),
        held @ (Claim::Planned { .. } | Claim::Held { .. } | Claim::Other { .. }) => Err(held),
    }
}

/// An emergency failover that has released the claim is still publishing. Repairs wait for a later probe to show which
/// site is writable.
fn check_no_active_emergency(group: &Group) -> Result<(), Claim> {
    let live = group.status.emergency.as_deref().filter(|run| run.is_live());
    match live.map(|run: &EmergencyFailover| (run.phase, run.run_id)) {
        None | Some((EmergencyPhase::Detected, _)) => Ok(()),
        Some((
            EmergencyPhase::Revoking
            | EmergencyPhase::WaitingForLease
            | EmergencyPhase::Surveying
            | EmergencyPhase::DrainingRelay
            | EmergencyPhase::Promoting
            | EmergencyPhase::Publishing
            | EmergencyPhase::Ended,
            run_id,
        )) => Err(Claim::Other {
            kind: ClaimKind::Emergency,
            holder: run_id.to_string(),
        }),
    }
}

/// Selects the writable sites to fence. A controller that clones or restores a site holds the claim and writes there.
/// Every other writable site whose role never allows promotion is fenced, whoever holds the claim (PF-CLM-02,
/// PF-TOP-06).
fn decide_foreign_fence(group: &Group, sites: &[SiteName]) -> RepairDecision {
    let to_fence: Vec<SiteName> = sites
        .iter()
        .filter(|site| must_be_fenced(group, site))
        .cloned()
        .collect();
    if to_fence.is_empty() {
        RepairDecision::Nothing
    } else {
        RepairDecision::FenceForeign(to_fence)
    }
}

/// Whether the site must be fenced as soon as it is seen writable: its role or a standby group never allows that, and no bootstrap or
/// restore is running there.
pub fn must_be_fenced(group: &Group, site: &SiteName) -> bool {
    let never_promoted = match group.site(site).map(|site| site.role) {
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) => true,
        Some(SiteRole::PrimaryCandidate) => standby::is_standby(group),
        None => false,
    };
    let is_being_provisioned = match claim::holder(group) {
        Claim::Other {
            kind: ClaimKind::Bootstrap | ClaimKind::Restore,
            ..
        } => {
            let about = group.status.claim.as_ref().and_then(|claim| claim.site.as_ref());
            about.is_none_or(|about| about == site)
        }
        Claim::Free | Claim::Planned { .. } | Claim::Held { .. } | Claim::Other { .. } => false,
    };
    never_promoted && !is_being_provisioned
}

fn decide_without_primary(group: &Group, seen: &ObservedState<'_>, now: Timestamp) -> RepairDecision {
    let Some(named) = reassert::identify_primary(group, seen.lease) else {
        return RepairDecision::PrimaryUnknown;
    };
    // A claim of our own remains from an attempt whose start was not confirmed. That attempt continues without the
    // backoff.
    let own = claim::holder(group) != Claim::Free;
    match reassert::earliest_retry_time(group, now) {
        Some(until) if now < until && !own => RepairDecision::ReassertLater { named, until },
        Some(_) | None => RepairDecision::Reassert(named),
    }
}

impl RepairDecision {
    /// The planned failover that must complete first (PF-CLM-02).
    pub const fn deferred_by(&self) -> Option<RunId> {
        if let Self::Deferred {
            claim: Claim::Planned { run_id },
        } = self
        {
            Some(*run_id)
        } else {
            None
        }
    }

    /// The Event to emit when this state begins.
    pub fn to_event(&self) -> Option<(EventReason, String)> {
        let list = |sites: &[SiteName]| sites.iter().map(SiteName::as_str).collect::<Vec<_>>().join(", ");
        Some(match self {
            Self::ResolveSplit(Resolution {
                keep,
                reason: by,
                fence,
            }) => (
                EventReason::SplitBrainDetected,
                format!(
                    "sites {keep}, {} are writable; keeping \"{keep}\" ({}) and fencing the others",
                    list(fence),
                    by.as_str()
                ),
            ),
            Self::UndecidedSplit(sites) => (
                EventReason::SplitBrainDetected,
                format!(
                    "sites {} are writable and no recorded failover determines which one to keep: fence all but one \
                     manually, or list them in spec.splitBrainPolicy.sitePriorities",
                    list(sites)
                ),
            ),
            Self::PrimaryUnknown => (
                EventReason::NoPrimaryDetected,
                "no site accepts writes and the former primary is unknown: manually make the site with the most \
                 complete GTID set writable"
                    .to_owned(),
            ),
            Self::ReassertLater { named, until } => (
                EventReason::NoPrimaryDetected,
                format!(
                    "no site accepts writes; \"{}\" was made writable recently, so the next attempt is at {until} at \
                     the earliest",
                    named.site
                ),
            ),
            Self::Nothing | Self::Deferred { .. } | Self::FenceForeign(_) | Self::Reassert(_) => return None,
        })
    }
}
