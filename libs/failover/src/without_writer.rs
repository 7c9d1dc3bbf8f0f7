//! A group in which no site takes writes although the primary answers: for how long, and when an emergency is to promote one (X-NOW-01).
//!
//! ```text
//! no site takes writes ── debounce ─► re-assert of the former primary ── still none ─► loss told, cause NoWriter ─► emergency
//! ```
//!
//! The re-assert comes first, since it moves no role; it needs every site and a running sidecar. An emergency needs neither: it ends the
//! write lease, which proves that a silent site cannot take writes, and takes the most complete site that has a sidecar.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::words::EmergencyCause;
use bloodraven_types::{Group, GroupSpec, SiteName, SiteRole, SiteState};

use crate::claim::{self, Claim};
use crate::detection::{LastPrimary, PrimarySight, SiteDetector};
use crate::healing;

/// How long the re-assert has for itself: it takes moments, or cannot be.
const REASSERT_FIRST: Duration = Duration::from_secs(3);

/// Since when no site has taken writes, while no run, emergency or administrator owned the sites.
#[derive(Clone, Copy, Debug, Default)]
pub struct WithoutWriter(Option<Duration>);

impl WithoutWriter {
    /// Takes a look's sight in; for how long there has been no writer at `now`, on the clock of all looks. Counted from the first look on,
    /// and anew while a run, an emergency or an administrator owns the sites: the owner restores the writer then.
    pub fn look(&mut self, group: &Group, sight: &PrimarySight, now: Duration) -> Duration {
        let writes = match sight {
            PrimarySight::Present(_)
            | PrimarySight::Alive { .. }
            | PrimarySight::SplitBrain(_)
            | PrimarySight::ForeignWritable(_) => true,
            PrimarySight::Undecided | PrimarySight::Lost(_) | PrimarySight::NoPrimary | PrimarySight::TotalLoss => {
                false
            }
        };
        if writes || is_owned(group) {
            self.0 = Some(now);
        }
        now.saturating_sub(*self.0.get_or_insert(now))
    }
}

/// The claim of a repair does not count: each of its tries would begin the time anew.
fn is_owned(group: &Group) -> bool {
    match claim::holder(group) {
        Claim::Free => false,
        Claim::Other { kind, .. } => kind != ClaimKind::Recovery,
        Claim::Planned { .. } | Claim::Held { .. } => true,
    }
}

/// How long a sight has to last, as for an unreachable site: looks from before the end of a run are over by then.
pub fn debounce(spec: &GroupSpec) -> Duration {
    spec.poll_interval.get() * spec.failure_threshold
}

/// The loss to tell of a group that has been without a writer for so long; nothing while there is none, while the re-assert may still
/// help, or where only an administrator may decide.
pub fn loss(
    group: &Group,
    detectors: &BTreeMap<SiteName, SiteDetector>,
    last: &LastPrimary,
    (sight, lease): (&PrimarySight, LeaseSight),
    lasting: Duration,
) -> Option<PrimaryLost> {
    if *sight != PrimarySight::NoPrimary || lasting < debounce(&group.spec) + REASSERT_FIRST {
        return None;
    }
    match lease {
        LeaseSight::Unknown | LeaseSight::Lapsed | LeaseSight::Released => {}
        // The emergency failover waits for an administrator then, and says so.
        LeaseSight::None if group.spec.write_lease.enabled => {}
        // A server that the topology manager does not see renews it, and may take writes; without a lease nothing could ever prove that
        // none does.
        LeaseSight::Renewed | LeaseSight::None => return None,
    }
    let answers = |site: &SiteName| {
        let detector = detectors.get(site);
        detector.is_some_and(|detector| detector.status().state == SiteState::ReadOnly && !detector.is_failing())
    };
    let mut candidates = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate);
    let source = last.site.as_ref().filter(|site| group.site(site).is_some());
    // A former primary that was taken out of the group is not looked at any more: only its lease says that it takes no writes.
    if last.site.is_some() && source.is_none() && lease == LeaseSight::Unknown {
        return None;
    }
    let source_answers = source.is_none_or(answers);
    let withheld = source.is_some_and(|site| healing::is_left_to_people(group, site));
    if !source_answers || !candidates.any(|site| answers(&site.name)) || withheld {
        return None;
    }
    Some(PrimaryLost {
        cause: EmergencyCause::NoWriter,
        source: source.cloned(),
        source_server_uuid: last.server_uuid.filter(|_| source.is_some()),
        source_gtid_set: source
            .and_then(|site| detectors.get(site))
            .and_then(SiteDetector::own_set),
        commits_blocked: false,
        lease,
        // The same words each time: the loss is told every second, and the history keeps it once.
        detail: "no site takes writes, and the primary could not be opened again".to_owned(),
    })
}
