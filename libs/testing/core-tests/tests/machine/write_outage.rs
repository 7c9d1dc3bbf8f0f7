//! When a group with a responding primary but no writable site is reported as a lost primary.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_health::detection::{LastPrimary, PrimaryState, ProbeOutcome, SiteDetector, debounce_period};
use bloodraven_health::without_writer::{WriteOutage, detect_loss};
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, Phase, SiteName};

use crate::kit::{IAD, PDX, World, at, groups, server, servers, site};

const SECOND: Duration = Duration::from_secs(1);
const LONG_DURATION: Duration = Duration::from_secs(60);

/// Detectors that last saw every site read-only, except the unreachable ones in `unresponsive`.
fn detectors(group: &Group, unresponsive: &[&str]) -> BTreeMap<SiteName, SiteDetector> {
    let detector = |spec: &bloodraven_types::group::SiteSpec| {
        let mut detector = SiteDetector::new(spec);
        let probe = if unresponsive.contains(&spec.name.as_str()) {
            ProbeOutcome::Unresponsive("no answer".to_owned())
        } else {
            ProbeOutcome::Responded(Box::new(servers::replica(spec.name.as_str())))
        };
        for second in 0..5 {
            detector.record_probe(&group.spec, spec, &probe, at(second), SECOND);
        }
        (spec.name.clone(), detector)
    };
    group.spec.sites.iter().map(detector).collect()
}

fn reported_loss(group: &Group, unresponsive: &[&str], lease: LeaseSight, lasting: Duration) -> Option<PrimaryLost> {
    let last = LastPrimary {
        site: Some(site(IAD)),
        server_uuid: Some(server(IAD)),
    };
    detect_loss(
        group,
        &detectors(group, unresponsive),
        &last,
        &PrimaryState::NoPrimary,
        lease,
        lasting,
    )
}

/// After the debounce and the re-assert's window, the former primary is reported lost, even if other sites are
/// unreachable. It is not reported while a server renews the lease and so may be accepting writes unseen, or if there
/// is no lease. spec: X-NOW-01
#[test]
fn a_write_outage_is_reported_as_a_loss() {
    let group = groups::orders();
    let lost = reported_loss(&group, &[], LeaseSight::Released, LONG_DURATION).unwrap();
    assert_eq!((lost.cause, lost.source), (EmergencyCause::NoWriter, Some(site(IAD))));
    assert!(reported_loss(&group, &["fra", "ams", PDX], LeaseSight::Unknown, LONG_DURATION).is_some());
    assert_eq!(
        reported_loss(&group, &[], LeaseSight::Released, debounce_period(&group.spec)),
        None,
        "the re-assert comes first"
    );
    for lease in [LeaseSight::Renewed, LeaseSight::None] {
        assert_eq!(reported_loss(&group, &[], lease, LONG_DURATION), None, "{lease:?}");
    }
    assert_eq!(
        reported_loss(&group, &[IAD, PDX], LeaseSight::Lapsed, LONG_DURATION),
        None,
        "no site could take over"
    );
}

/// A dead primary that was removed from the spec does not prolong the write outage. spec: X-NOW-01
#[test]
fn a_primary_that_left_the_group_is_not_waited_for() {
    let mut group = groups::orders();
    group.spec.sites.retain(|spec| spec.name != site(IAD));
    let lost = reported_loss(&group, &[], LeaseSight::Lapsed, LONG_DURATION).unwrap();
    assert_eq!((lost.cause, lost.source), (EmergencyCause::NoWriter, None));
    assert_eq!(
        reported_loss(&group, &[], LeaseSight::Unknown, LONG_DURATION),
        None,
        "it may still accept writes"
    );
}

/// No emergency failover bypasses a fence that a run could not attribute; only an administrator lifts it.
/// spec: PF-RBK-06, X-NOW-01
#[test]
fn an_unattributable_fence_is_respected() {
    let world = World::left_fenced(UnfenceObstacle::FenceNotAttributable);
    assert_eq!(
        reported_loss(&world.group, &[], LeaseSight::Released, LONG_DURATION),
        None
    );
    let own = World::left_fenced(UnfenceObstacle::StatementsFailed);
    assert!(reported_loss(&own.group, &[], LeaseSight::Released, LONG_DURATION).is_some());
}

/// The outage timer runs from the last sighting of a writer, through undecided polls, and restarts while another actor
/// holds the claim, but not for the claim of a repeatedly failing re-assert. spec: X-NOW-01
#[test]
fn the_outage_timer_starts_at_the_last_writer() {
    let mut group = groups::orders();
    let mut without = WriteOutage::default();
    let mut probe =
        |group: &Group, state: &PrimaryState, second: u32| without.record_primary_state(group, state, SECOND * second);
    assert_eq!(
        probe(&group, &PrimaryState::Undecided, 10),
        Duration::ZERO,
        "polling has just started"
    );
    assert_eq!(probe(&group, &PrimaryState::Present(site(IAD)), 20), Duration::ZERO);
    assert_eq!(probe(&group, &PrimaryState::Undecided, 21), SECOND);
    assert_eq!(probe(&group, &PrimaryState::NoPrimary, 25), SECOND * 5);
    let mut claimed = |kind| {
        group.status.claim = Some(groups::other_claim(kind));
        group.clone()
    };
    assert_eq!(
        probe(&claimed(ClaimKind::Recovery), &PrimaryState::NoPrimary, 26),
        SECOND * 6
    );
    assert_eq!(
        probe(&claimed(ClaimKind::Restore), &PrimaryState::NoPrimary, 30),
        Duration::ZERO
    );
    let held = World::at_phase(Phase::Fencing).group;
    assert_eq!(probe(&held, &PrimaryState::NoPrimary, 40), Duration::ZERO);
    assert_eq!(probe(&groups::orders(), &PrimaryState::NoPrimary, 42), SECOND * 2);
}
