//! When a group with a responding primary but no writable site is reported as a lost primary.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::health::detection::{LastPrimary, Look, PrimarySight, SiteDetector};
use bloodraven_failover::health::without_writer::{WithoutWriter, debounce, loss};
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, Phase, SiteName};

use crate::kit::{IAD, PDX, World, at, groups, server, servers, site};

const SECOND: Duration = Duration::from_secs(1);
const LONG: Duration = Duration::from_secs(60);

/// Detectors that last saw every site read-only, except the unreachable ones in `silent`.
fn looks(group: &Group, silent: &[&str]) -> BTreeMap<SiteName, SiteDetector> {
    let detector = |spec: &bloodraven_types::group::SiteSpec| {
        let mut detector = SiteDetector::new(spec);
        let look = if silent.contains(&spec.name.as_str()) {
            Look::Silent("no answer".to_owned())
        } else {
            Look::Answered(Box::new(servers::replica(spec.name.as_str())))
        };
        for second in 0..5 {
            detector.look(&group.spec, spec, &look, at(second), SECOND);
        }
        (spec.name.clone(), detector)
    };
    group.spec.sites.iter().map(detector).collect()
}

fn told(group: &Group, silent: &[&str], lease: LeaseSight, lasting: Duration) -> Option<PrimaryLost> {
    let last = LastPrimary {
        site: Some(site(IAD)),
        server_uuid: Some(server(IAD)),
    };
    loss(
        group,
        &looks(group, silent),
        &last,
        &PrimarySight::NoPrimary,
        lease,
        lasting,
    )
}

/// After the debounce and the re-assert's window, the former primary is reported lost, even if other sites are
/// unreachable. It is not reported while a server renews the lease and so may be accepting writes unseen, or if there
/// is no lease. spec: X-NOW-01
#[test]
fn a_group_without_a_writer_is_told_as_a_loss() {
    let group = groups::orders();
    let lost = told(&group, &[], LeaseSight::Released, LONG).unwrap();
    assert_eq!((lost.cause, lost.source), (EmergencyCause::NoWriter, Some(site(IAD))));
    assert!(told(&group, &["fra", "ams", PDX], LeaseSight::Unknown, LONG).is_some());
    assert_eq!(
        told(&group, &[], LeaseSight::Released, debounce(&group.spec)),
        None,
        "the re-assert comes first"
    );
    for lease in [LeaseSight::Renewed, LeaseSight::None] {
        assert_eq!(told(&group, &[], lease, LONG), None, "{lease:?}");
    }
    assert_eq!(
        told(&group, &[IAD, PDX], LeaseSight::Lapsed, LONG),
        None,
        "no site could take over"
    );
}

/// A dead primary that was removed from the spec does not prolong the write outage. spec: X-NOW-01
#[test]
fn a_primary_that_left_the_group_is_not_waited_for() {
    let mut group = groups::orders();
    group.spec.sites.retain(|spec| spec.name != site(IAD));
    let lost = told(&group, &[], LeaseSight::Lapsed, LONG).unwrap();
    assert_eq!((lost.cause, lost.source), (EmergencyCause::NoWriter, None));
    assert_eq!(
        told(&group, &[], LeaseSight::Unknown, LONG),
        None,
        "it may still take writes"
    );
}

/// No emergency failover bypasses a fence that a run could not attribute; only an administrator lifts it.
/// spec: PF-RBK-06, X-NOW-01
#[test]
fn an_unattributable_fence_is_respected() {
    let world = World::left_fenced(UnfenceObstacle::FenceNotAttributable);
    assert_eq!(told(&world.group, &[], LeaseSight::Released, LONG), None);
    let own = World::left_fenced(UnfenceObstacle::StatementsFailed);
    assert!(told(&own.group, &[], LeaseSight::Released, LONG).is_some());
}

/// The outage timer runs from the last sighting of a writer, through undecided polls, and restarts while another actor
/// holds the claim, but not for the claim of a repeatedly failing re-assert. spec: X-NOW-01
#[test]
fn the_time_counts_from_the_last_writer() {
    let mut group = groups::orders();
    let mut without = WithoutWriter::default();
    let mut look = |group: &Group, sight: &PrimarySight, second: u32| without.look(group, sight, SECOND * second);
    assert_eq!(
        look(&group, &PrimarySight::Undecided, 10),
        Duration::ZERO,
        "looking has just begun"
    );
    assert_eq!(look(&group, &PrimarySight::Present(site(IAD)), 20), Duration::ZERO);
    assert_eq!(look(&group, &PrimarySight::Undecided, 21), SECOND);
    assert_eq!(look(&group, &PrimarySight::NoPrimary, 25), SECOND * 5);
    let mut claimed = |kind| {
        group.status.claim = Some(groups::claimed(kind));
        group.clone()
    };
    assert_eq!(
        look(&claimed(ClaimKind::Recovery), &PrimarySight::NoPrimary, 26),
        SECOND * 6
    );
    assert_eq!(
        look(&claimed(ClaimKind::Restore), &PrimarySight::NoPrimary, 30),
        Duration::ZERO
    );
    let held = World::at_phase(Phase::Fencing).group;
    assert_eq!(look(&held, &PrimarySight::NoPrimary, 40), Duration::ZERO);
    assert_eq!(look(&groups::orders(), &PrimarySight::NoPrimary, 42), SECOND * 2);
}
