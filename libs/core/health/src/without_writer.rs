//! Tracks a write outage in which the primary still responds, and decides when to start an emergency failover
//! (X-NOW-01).
//!
//! ```text
//! no writable site ── debounce ─► re-assert the former primary ── still none ─► loss (NoWriter) ─► emergency failover
//! ```
//!
//! The re-assert comes first because it does not move the role, but it needs every site and a running sidecar. An
//! emergency failover needs neither: it revokes the write lease, which proves that an unreachable site cannot accept
//! writes, and promotes the most complete site that has a sidecar.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::run::follow_up;
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, SiteName, SiteRole, SiteState};

use crate::detection::{LastPrimary, PrimaryState, SiteDetector, debounce_period};

/// The time reserved for the re-assert, which either succeeds quickly or not at all.
const REASSERT_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The start of the current write outage, excluding time in which a run or an administrator owned the sites.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteOutage(Option<Duration>);

impl WriteOutage {
    /// Records the state of the primary, and returns the duration of the write outage at `now`, on the probes' clock.
    /// The count starts at the first probe. It restarts while a run or an administrator owns the sites, because the
    /// owner is then responsible for restoring writes.
    pub fn record_primary_state(&mut self, group: &Group, sight: &PrimaryState, now: Duration) -> Duration {
        if sight.may_accept_writes() || is_owned(group) {
            self.0 = Some(now);
        }
        now.saturating_sub(*self.0.get_or_insert(now))
    }
}

/// Whether a run or an administrator owns the sites. A repair's claim does not count, because each attempt would
/// restart the timer.
fn is_owned(group: &Group) -> bool {
    match claim::holder(group) {
        Claim::Free => false,
        Claim::Other { kind, .. } => kind != ClaimKind::Recovery,
        Claim::Planned { .. } | Claim::Held { .. } => true,
    }
}

/// The loss to report after a write outage of `lasting`. `None` if there is no outage, if the re-assert may still
/// succeed, or if only an administrator may decide.
pub fn detect_loss(
    group: &Group,
    detectors: &BTreeMap<SiteName, impl AsRef<SiteDetector>>,
    last: &LastPrimary,
    sight: &PrimaryState,
    lease: LeaseSight,
    lasting: Duration,
) -> Option<PrimaryLost> {
    if *sight != PrimaryState::NoPrimary || lasting < debounce_period(&group.spec) + REASSERT_GRACE_PERIOD {
        return None;
    }
    match lease {
        LeaseSight::Unknown | LeaseSight::Lapsed | LeaseSight::Released => {}
        // The emergency failover then waits for an administrator, and reports that.
        LeaseSight::None if group.spec.write_lease.enabled => {}
        // A renewed lease means that a server unseen by the topology manager may accept writes. Without a lease,
        // nothing could prove that none does.
        LeaseSight::Renewed | LeaseSight::None => return None,
    }
    let answers = |site: &SiteName| {
        let detector = detectors.get(site).map(AsRef::as_ref);
        detector.is_some_and(|detector| detector.status().state == SiteState::ReadOnly && !detector.is_failing())
    };
    let mut candidates = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate);
    let source = last.site.as_ref().filter(|site| group.site(site).is_some());
    // A former primary that was removed from the group is no longer probed, so only its lease shows that it accepts no
    // writes.
    if last.site.is_some() && source.is_none() && lease == LeaseSight::Unknown {
        return None;
    }
    let source_answers = source.is_none_or(answers);
    let withheld = source.is_some_and(|site| follow_up::needs_manual_unfence(group, site));
    if !source_answers || !candidates.any(|site| answers(&site.name)) || withheld {
        return None;
    }
    Some(PrimaryLost {
        cause: EmergencyCause::NoWriter,
        source: source.cloned(),
        source_server_uuid: last.server_uuid.filter(|_| source.is_some()),
        source_gtid_set: source
            .and_then(|site| detectors.get(site).map(AsRef::as_ref))
            .and_then(SiteDetector::own_gtid_set),
        commits_blocked: false,
        lease,
        // The text must be constant: the loss is reported every second, and the history drops duplicates.
        detail: "no site accepts writes, and the primary could not be made writable again".to_owned(),
        last_working_unix_milliseconds: None,
    })
}
