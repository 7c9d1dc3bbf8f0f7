//! The topology derived from the probes of all sites.

use bloodraven_health::status::roles::readable_sites;
use bloodraven_health::topology::{active_site, can_serve_reads};
use bloodraven_types::enums::ConvergenceState;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::{Phase, SiteState};

use crate::kit::{AMS, FRA, IAD, PDX, World, groups, site};

/// The active site is the unique writable candidate: a second writable site of any role, or a writable site of another
/// role, leaves it empty.
#[test]
fn the_active_site_is_the_unique_writable_candidate() {
    let mut group = groups::orders();
    let active = |group: &bloodraven_types::Group| active_site(group, &group.status.sites);
    assert_eq!(active(&group), Some(site(IAD)));
    for second in [PDX, FRA, AMS] {
        let mut group = group.clone();
        groups::status_of(&mut group, second).state = SiteState::Writable;
        assert_eq!(active(&group), None, "{second} too");
        groups::status_of(&mut group, IAD).state = SiteState::ReadOnly;
        let alone = (second == PDX).then(|| site(PDX));
        assert_eq!(active(&group), alone, "{second} alone");
    }
    groups::status_of(&mut group, IAD).state = SiteState::Unreachable;
    assert_eq!(active(&group), None);
}

/// A replaced primary that is still writable does not become the active site when its successor restarts.
#[test]
fn a_replaced_primary_is_not_the_active_site() {
    let mut group = groups::orders();
    (group.spec.durability, group.spec.write_lease.enabled) = (None, true);
    groups::record_failover(&mut group, PDX, 0);
    group.status.lineage = vec![LineageEntry::new(site(PDX), groups::server(PDX), String::new())];
    assert_eq!(active_site(&group, &group.status.sites), None);
    groups::record_failover(&mut group, IAD, 1);
    assert_eq!(active_site(&group, &group.status.sites), Some(site(IAD)));
}

/// A site serves reads only if it is known to be read-only, replicating from the primary and within the lag limit. The
/// limit is the readers' own, or else the alerting limit, and zero allows no lag. spec: PF-TOP-05
#[test]
fn reads_go_to_replicas_with_low_lag() {
    let mut spec = groups::orders().spec;
    let fit = SiteStatus {
        name: FRA.to_owned(),
        state: SiteState::ReadOnly,
        replicating: true,
        source_convergence_state: Some(ConvergenceState::Converged),
        seconds_behind_source: Some(300),
        ..SiteStatus::default()
    };
    assert!(can_serve_reads(&spec, &fit));
    let behind = |seconds| SiteStatus {
        seconds_behind_source: seconds,
        ..fit.clone()
    };
    assert!(!can_serve_reads(&spec, &behind(Some(301))));
    assert!(
        !can_serve_reads(&spec, &behind(None)),
        "an unknown lag is none to go by"
    );
    spec.replication.read_only_max_lag_seconds = Some(0);
    assert!(!can_serve_reads(&spec, &behind(Some(1))));
    assert!(can_serve_reads(&spec, &behind(Some(0))));
    spec.replication.read_only_max_lag_seconds = None;
    spec.replication.max_lag_seconds = 5;
    assert!(!can_serve_reads(&spec, &behind(Some(6))));

    let fit = behind(Some(0));
    for state in [
        SiteState::Unknown,
        SiteState::Writable,
        SiteState::Unreachable,
        SiteState::Saturated,
    ] {
        assert!(!can_serve_reads(&spec, &SiteStatus { state, ..fit.clone() }), "{state}");
    }
    let stopped = SiteStatus {
        replicating: false,
        ..fit.clone()
    };
    assert!(!can_serve_reads(&spec, &stopped));
    for convergence in [None, Some(ConvergenceState::Pending), Some(ConvergenceState::Blocked)] {
        let elsewhere = SiteStatus {
            source_convergence_state: convergence,
            ..fit.clone()
        };
        assert!(!can_serve_reads(&spec, &elsewhere), "{convergence:?}");
    }
}

/// Only replicas are labeled readable: never a primary or a fenced site, and no site before the first probe.
/// spec: PF-TOP-05
#[test]
fn only_replicas_are_read_from() {
    let mut group = groups::orders();
    assert!(
        readable_sites(&group).values().all(|readable| !readable),
        "nothing was seen yet"
    );
    for name in [IAD, PDX, FRA, AMS] {
        groups::status_of(&mut group, name).serves_reads = true;
    }
    let of = |group: &bloodraven_types::Group| -> Vec<String> {
        let readable = readable_sites(group).into_iter().filter(|(_, readable)| *readable);
        readable.map(|(site, _)| site.to_string()).collect()
    };
    assert_eq!(of(&group), [AMS, FRA, PDX]);
    groups::status_of(&mut group, AMS).state = SiteState::Unreachable;
    assert_eq!(of(&group), [FRA, PDX]);
    let mut moving = World::at_phase(Phase::Draining).group;
    for name in [IAD, PDX] {
        let status = groups::status_of(&mut moving, name);
        status.serves_reads = true;
        status.state = SiteState::ReadOnly;
    }
    assert_eq!(of(&moving), [PDX], "the fenced source is shed");
}
