//! Automatic repairs by the topology manager: a writable site that must be read-only, split brain, and no writable
//! site.
//!
//! ```text
//! PrimarySight ─┬─ ForeignWritable ─► fence the site, whoever holds the claim                 (PF-TOP-06)
//!               ├─ SplitBrain ──────► keep one by history or priorities, fence the others     (PF-TOP-02)
//!               └─ NoPrimary ───────► re-assert the named primary, else emergency failover    (PF-HEA-02, X-NOW-01)
//! ```
//!
//! These decisions are based on earlier probes. Before it acts, the topology manager verifies them against live
//! responses while it holds the claim.

pub mod reassert;
pub mod reclone;
pub mod rejoin;
pub mod schedule;
pub mod split;

use std::time::Duration;

use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{EmergencyFailover, EventReason, Group, RunId, SiteName, SiteRole, Timestamp, WriteLease};

use crate::health::detection::PrimarySight;
use crate::health::without_writer::debounce;
use crate::ownership::claim::{self, Claim};

pub use reassert::{Named, NamedBy};
pub use split::{KeptBy, Resolution};

/// The repair that the observed state calls for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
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
    Reassert(Named),
    /// A re-assert is needed, but the previous one was too recent.
    ReassertLater {
        /// The named primary.
        named: Named,
        /// The earliest time for the next re-assert.
        until: Timestamp,
    },
    /// No site accepts writes, and nothing identifies the site to make writable.
    NoPrimaryNamed,
}

/// The observed state from which a repair is chosen.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    /// The state of the primary, derived from all probes.
    pub sight: &'a PrimarySight,
    /// How long that state has lasted. In a write outage, the duration of the outage ([`crate::health::without_writer`]).
    pub lasting: Duration,
    /// The most recently read write lease, if there is one.
    pub lease: Option<&'a WriteLease>,
    /// The caller's identity. Its own claim does not block it.
    pub owner: &'a str,
}

/// Chooses the repair that is needed at `now`.
pub fn wanted(group: &Group, seen: &Seen<'_>, now: Timestamp) -> Wanted {
    match seen.sight {
        // Two sites may be the same server here. The `Ready` condition explains the fix.
        PrimarySight::ForeignWritable(_) | PrimarySight::SplitBrain(_) if group.has_doubtful_sites() => Wanted::Nothing,
        PrimarySight::ForeignWritable(sites) => foreign(group, sites),
        PrimarySight::SplitBrain(sites) if seen.lasting >= group.spec.poll_interval.get() => {
            free_for(group, seen.owner).map_or_else(
                |claim| Wanted::Deferred { claim },
                |()| match split::resolve(group, sites) {
                    Some(resolution) => Wanted::ResolveSplit(resolution),
                    None => Wanted::UndecidedSplit(sites.clone()),
                },
            )
        }
        PrimarySight::NoPrimary if seen.lasting >= debounce(&group.spec) => free_for(group, seen.owner)
            .map_or_else(|claim| Wanted::Deferred { claim }, |()| no_primary(group, seen, now)),
        PrimarySight::SplitBrain(_)
        | PrimarySight::NoPrimary
        | PrimarySight::Present(_)
        | PrimarySight::Undecided
        | PrimarySight::Alive { .. }
        | PrimarySight::Lost(_)
        | PrimarySight::TotalLoss => Wanted::Nothing,
    }
}

/// Checks that `owner` may act: the claim is free or its own, no hold is in effect, and no emergency failover is past
/// `Detected`.
///
/// # Errors
/// Returns the current owner of the sites.
pub fn free_for(group: &Group, owner: &str) -> Result<(), Claim> {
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
fn foreign(group: &Group, sites: &[SiteName]) -> Wanted {
    let to_fence: Vec<SiteName> = sites
        .iter()
        .filter(|site| must_not_write(group, site))
        .cloned()
        .collect();
    if to_fence.is_empty() {
        Wanted::Nothing
    } else {
        Wanted::FenceForeign(to_fence)
    }
}

/// Whether the site must be fenced as soon as it is seen writable: its role never allows promotion, and no bootstrap or
/// restore is running there.
pub fn must_not_write(group: &Group, site: &SiteName) -> bool {
    let never_promoted = match group.site(site).map(|site| site.role) {
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) => true,
        Some(SiteRole::PrimaryCandidate) | None => false,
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

fn no_primary(group: &Group, seen: &Seen<'_>, now: Timestamp) -> Wanted {
    let Some(named) = reassert::named(group, seen.lease) else {
        return Wanted::NoPrimaryNamed;
    };
    // A claim of our own remains from an attempt whose start was not confirmed. That attempt continues without the
    // backoff.
    let own = claim::holder(group) != Claim::Free;
    match reassert::not_before(group, now) {
        Some(until) if now < until && !own => Wanted::ReassertLater { named, until },
        Some(_) | None => Wanted::Reassert(named),
    }
}

impl Wanted {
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
            Self::ResolveSplit(Resolution { keep, by, fence }) => (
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
            Self::NoPrimaryNamed => (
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
