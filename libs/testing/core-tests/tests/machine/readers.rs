//! Whether a replica that has lost its connection to the primary keeps serving reads.

use std::time::Duration;

use bloodraven_health::detection::{PrimaryState, ProbeOutcome, SiteDetector};
use bloodraven_health::readers::Readers;

use crate::kit::{FRA, IAD, at, groups, servers, site};

/// The first second at which the replica stops serving, within five minutes. It is disconnected from second 20 on.
/// `primary` gives the primary's state at each second, and whether it has renewed its lease without responding.
fn stops_serving_at(primary: impl Fn(u64) -> (PrimaryState, bool)) -> Option<u64> {
    let mut group = groups::orders();
    groups::status_of(&mut group, FRA).serves_reads = true;
    let spec = group.site(&site(FRA)).unwrap();
    let (mut readers, mut detector) = (Readers::new(&group, Duration::ZERO), SiteDetector::new(spec));
    let mut replica = servers::replica(FRA);
    replica.channels[0].io_running = false;
    let probe = ProbeOutcome::Responded(Box::new(replica));
    (0..300).find(|second| {
        let (now, (state, has_renewed)) = (Duration::from_secs(*second), primary(*second));
        detector.record_probe(&group.spec, spec, &probe, at(0), now);
        readers.record_primary(&group, &state, now);
        if has_renewed {
            readers.record_renewal(now);
        }
        *second >= 20 && !readers.update(&group, detector.status(), &detector, now)
    })
}

fn present() -> (PrimaryState, bool) {
    (PrimaryState::Present(site(IAD)), false)
}

/// A replica keeps serving however long the loss of the primary takes to be confirmed, and to be repaired.
#[test]
fn a_replica_serves_while_no_site_accepts_writes() {
    let primary = |second| match second {
        0..20 => present(),
        20..50 => (PrimaryState::Undecided, false),
        _ => (PrimaryState::NoPrimary, false),
    };
    assert_eq!(stops_serving_at(primary), None);
}

/// An occasional failed probe of a working primary does not keep a disconnected replica in service.
#[test]
fn lost_probes_give_a_disconnected_replica_no_time() {
    let primary = |second| match second % 5 {
        2 => (PrimaryState::Undecided, false),
        _ => present(),
    };
    assert_eq!(stops_serving_at(primary), stops_serving_at(|_| present()));
    assert_eq!(stops_serving_at(primary), Some(24));
}

/// A replica that is cut off from a primary which keeps renewing its lease stops serving after ten seconds.
#[test]
fn renewals_show_that_a_replica_falls_behind() {
    let primary = |second| match second {
        0..20 => present(),
        _ => (PrimaryState::NoPrimary, true),
    };
    assert_eq!(stops_serving_at(primary), Some(31));
}
