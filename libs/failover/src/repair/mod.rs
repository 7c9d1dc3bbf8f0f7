//! What the topology manager sets right by itself, beside failovers: a writer that must not be, a second writer, no writer.
//!
//! ```text
//! sight of the primary ─┬─ ForeignWritable ─► fence it                              whatever holds the claim (PF-TOP-06)
//!                       ├─ SplitBrain ──────► keep one by history or priorities, fence the others    (PF-TOP-02)
//!                       └─ NoPrimary ───────► re-assert the one that is named, else an emergency      (PF-HEA-02, X-NOW-01)
//! ```
//!
//! All of it is decided here from earlier looks. The topology manager proves it before it acts: under the claim, on live answers.

pub mod reassert;
pub mod split;

use std::time::Duration;

use bloodraven_types::group::ClaimKind;
use bloodraven_types::words::EmergencyPhase;
use bloodraven_types::{EmergencyFailover, EventReason, Group, RunId, SiteName, SiteRole, Timestamp, WriteLease};

use crate::claim::{self, Claim};
use crate::detection::PrimarySight;
use crate::without_writer::debounce;

pub use reassert::{Named, NamedBy};
pub use split::{KeptBy, Resolution};

/// What is to be done about what was seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// Nothing, or nothing yet.
    Nothing,
    /// Something, and another run or program owns the sites.
    Deferred {
        /// Who.
        claim: Claim,
    },
    /// Sites that are never promoted take writes.
    FenceForeign(Vec<SiteName>),
    /// One of several writers is kept.
    ResolveSplit(Resolution),
    /// Nothing tells which of several writers is to be kept: an administrator has to.
    UndecidedSplit(Vec<SiteName>),
    /// A primary that was left read-only is made writable again.
    Reassert(Named),
    /// The same, a moment after the last time.
    ReassertLater {
        /// The named primary.
        named: Named,
        /// When.
        until: Timestamp,
    },
    /// No site takes writes, and nothing names the one to open.
    NoPrimaryNamed,
}

/// What is asked about.
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    /// What the sites say about the primary.
    pub sight: &'a PrimarySight,
    /// For how long they have said so; without a writer, for how long there has been none ([`crate::without_writer`]).
    pub lasting: Duration,
    /// The write lease, as it was read a moment ago; none where there is none.
    pub lease: Option<&'a WriteLease>,
    /// Who asks: its own claim does not keep it from acting.
    pub owner: &'a str,
}

/// What is wanted at `now`.
pub fn wanted(group: &Group, seen: &Seen<'_>, now: Timestamp) -> Wanted {
    match seen.sight {
        // Two sites may be one server there: the condition `Ready` says what to mend.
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

/// Whether this owner may act: the claim is free, or its own. No hold stands, and no emergency is under way beyond the telling of a loss.
///
/// # Errors
/// Says who owns the sites.
pub fn free_for(group: &Group, owner: &str) -> Result<(), Claim> {
    match claim::holder(group) {
        Claim::Free => emergency_at_rest(group),
        Claim::Other { kind, holder } if kind == ClaimKind::Recovery && holder == owner => Ok(()),
        held @ (Claim::Planned { .. } | Claim::Held { .. } | Claim::Other { .. }) => Err(held),
    }
}

/// Between its claim and its end an emergency only publishes; who is writable then is for the next look.
fn emergency_at_rest(group: &Group) -> Result<(), Claim> {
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

/// The program that clones into a site or restores it holds the claim and writes there; every other site that is writable without ever
/// being promoted is fenced, whatever holds the claim (PF-CLM-02, PF-TOP-06).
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

/// Whether the site is fenced as soon as it is seen writable: its role is never promoted, and no bootstrap or restore is at work there.
pub fn must_not_write(group: &Group, site: &SiteName) -> bool {
    let never_promoted = match group.site(site).map(|site| site.role) {
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) => true,
        Some(SiteRole::PrimaryCandidate) | None => false,
    };
    let being_made = match claim::holder(group) {
        Claim::Other {
            kind: ClaimKind::Bootstrap | ClaimKind::Restore,
            ..
        } => {
            let about = group.status.claim.as_ref().and_then(|claim| claim.site.as_ref());
            about.is_none_or(|about| about == site)
        }
        Claim::Free | Claim::Planned { .. } | Claim::Held { .. } | Claim::Other { .. } => false,
    };
    never_promoted && !being_made
}

fn no_primary(group: &Group, seen: &Seen<'_>, now: Timestamp) -> Wanted {
    let Some(named) = reassert::named(group, seen.lease) else {
        return Wanted::NoPrimaryNamed;
    };
    // A claim of our own is left from a try whose beginning we could not see: it goes on.
    let own = claim::holder(group) != Claim::Free;
    match reassert::not_before(group, now) {
        Some(until) if now < until && !own => Wanted::ReassertLater { named, until },
        Some(_) | None => Wanted::Reassert(named),
    }
}

impl Wanted {
    /// The planned failover whose end comes first (PF-CLM-02).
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

    /// What is told of it as an Event, when it begins.
    pub fn told(&self) -> Option<(EventReason, String)> {
        let list = |sites: &[SiteName]| sites.iter().map(SiteName::as_str).collect::<Vec<_>>().join(", ");
        Some(match self {
            Self::ResolveSplit(Resolution { keep, by, fence }) => (
                EventReason::SplitBrainDetected,
                format!(
                    "sites {keep}, {} take writes; \"{keep}\" is kept ({}), the others are fenced",
                    list(fence),
                    by.as_str()
                ),
            ),
            Self::UndecidedSplit(sites) => (
                EventReason::SplitBrainDetected,
                format!(
                    "sites {} take writes and no failover was recorded that tells which one is to be kept: fence all but one by \
                     hand, or name them in spec.splitBrainPolicy.sitePriorities",
                    list(sites)
                ),
            ),
            Self::NoPrimaryNamed => (
                EventReason::NoPrimaryDetected,
                "no site takes writes and nothing names the one that did: open the one with the most complete GTID set by hand"
                    .to_owned(),
            ),
            Self::ReassertLater { named, until } => (
                EventReason::NoPrimaryDetected,
                format!(
                    "no site takes writes; \"{}\" was made writable a moment ago and is again at {until} at the earliest",
                    named.site
                ),
            ),
            Self::Nothing | Self::Deferred { .. } | Self::FenceForeign(_) | Self::Reassert(_) => return None,
        })
    }
}
