//! What the probes of all sites say together: the active site, and which follower is to be re-pointed.

use bloodraven_gtid::GtidSet;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::words::{ConvergenceReason, ConvergenceState};
use bloodraven_types::{Group, GroupSpec, ServerUuid, SiteName, SiteRole, SiteState};

use crate::fitness::{self, code};

/// The unique writable promotable site. A second writable site of any role empties it.
pub fn active_site(group: &Group, sites: &[SiteStatus]) -> Option<SiteName> {
    let mut writable = sites.iter().filter(|site| site.state == SiteState::Writable);
    let first = writable.next()?;
    if writable.next().is_some() {
        return None;
    }
    let site = group.spec.sites.iter().find(|site| site.name.as_str() == first.name)?;
    match site.role {
        SiteRole::PrimaryCandidate => Some(site.name.clone()),
        SiteRole::DisasterRecovery | SiteRole::ReadOnly => None,
    }
}

/// Says at each site whose server answers for another one too: none of them is fenced for what the other one does (report B73).
pub fn tell_one_server(sites: &mut [SiteStatus]) {
    let known: Vec<(String, Option<ServerUuid>)> = sites
        .iter()
        .map(|site| {
            let answers = match site.state {
                SiteState::Writable | SiteState::ReadOnly => true,
                SiteState::Unknown | SiteState::Unreachable | SiteState::Saturated => false,
            };
            (site.name.clone(), site.server_uuid.filter(|_| answers))
        })
        .collect();
    for (at, site) in sites.iter_mut().enumerate() {
        let Some(server) = known.get(at).and_then(|(_, server)| *server) else {
            continue;
        };
        let twin = known
            .iter()
            .find(|(name, other)| *name != site.name && *other == Some(server));
        if let Some((twin, _)) = twin {
            site.message = Some(one_server(&site.name, twin, server));
        }
    }
}

/// Why a site is not fenced for what another one does, and what mends it.
pub fn one_server(site: &str, other: &str, server: ServerUuid) -> String {
    format!(
        "\"{site}\" and \"{other}\" are one server by its UUID ({server}): give each site a host that leads to its own server alone, and a \
         copied server an auto.cnf of its own"
    )
}

/// What is to be done about one follower (PF-TOP-04).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Convergence {
    /// Nothing.
    Done(ConvergenceState, ConvergenceReason),
    /// Re-point it to the primary: both reads are of now, the follower's first.
    Repoint,
}

/// Judges one follower's live set and channel against the primary's set.
///
/// The follower's set is read before the primary's, so that a transaction on its way never looks like a divergence
/// (report B10).
pub fn convergence(follower: &GtidSet, primary: &GtidSet, follows_primary: bool, running: bool) -> Convergence {
    if !primary.contains(follower) {
        return Convergence::Done(ConvergenceState::Blocked, ConvergenceReason::GTIDDiverged);
    }
    if follows_primary && running {
        return Convergence::Done(ConvergenceState::Converged, ConvergenceReason::DirectSource);
    }
    Convergence::Repoint
}

/// What a follower lacks and the primary has purged, where there is any: following it would end in error 1236, again and again (report
/// B74).
pub fn lost_to(follower: &GtidSet, purged: &GtidSet) -> Option<GtidSet> {
    Some(purged.subtract(follower)).filter(|lost| !lost.is_empty())
}

/// Whether readers are to be sent to a site: it is read-only, both threads run, it follows the primary directly, and it is not
/// further behind than readers may find it. A lag that is not known is none to go by (PF-TOP-05).
pub fn serves_reads(spec: &GroupSpec, site: &SiteStatus) -> bool {
    let distorts_reads = [code::PAUSED, code::UNTIL_CONDITION, code::SOURCE_HISTORY_SHRANK];
    !distorts_reads.iter().any(|code| fitness::has(&site.problems, code))
        && site.state == SiteState::ReadOnly
        && site.replicating
        && site.source_convergence_state == Some(ConvergenceState::Converged)
        && site
            .seconds_behind_source
            .is_some_and(|behind| behind <= spec.replication.readers_limit())
}
