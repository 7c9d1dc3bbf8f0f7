//! Failure detection: per-site debouncing, and the primary's state as derived from all sites.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_health::detection::host_silence::host_check_time;
use bloodraven_health::detection::{LastPrimary, PrimaryState, ProbeOutcome, SiteDetector, derive_primary_state};
use bloodraven_types::emergency::LeaseSight;
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::inspection::ChannelSettings;
use bloodraven_types::observation::{GtidMode, ServerObservation};
use bloodraven_types::{Group, SiteName, SiteState};

use crate::kit::{AMS, FRA, IAD, PDX, at, groups, server, servers, site};

/// The detectors of a group, on one clock.
struct Watch {
    group: Group,
    detectors: BTreeMap<SiteName, SiteDetector>,
    now: Duration,
}

impl Watch {
    /// A healthy group that has been polled often enough to settle.
    fn healthy() -> Self {
        let group = groups::orders();
        let detectors = group
            .spec
            .sites
            .iter()
            .map(|site| (site.name.clone(), SiteDetector::new(site)));
        let mut watch = Self {
            detectors: detectors.collect(),
            group,
            now: Duration::from_secs(1000),
        };
        watch.poll_times(2, &[]);
        watch
    }

    /// Polls the group `count` times. All sites are healthy except those in `but`.
    fn poll_times(&mut self, count: u32, but: &[(&str, ProbeOutcome)]) {
        for _ in 0..count {
            self.poll(|name| match but.iter().find(|(site, _)| *site == name) {
                Some((_, probe)) => probe.clone(),
                None if name == IAD => responded(servers::primary(IAD)),
                None => responded(servers::replica(name)),
            });
        }
    }

    /// Advances the clock by one second and probes each site.
    fn poll(&mut self, probe: impl Fn(&str) -> ProbeOutcome) {
        self.now += Duration::from_secs(1);
        for site in &self.group.spec.sites {
            let detector = self.detectors.get_mut(&site.name).unwrap();
            let probe = probe(site.name.as_str());
            detector.record_probe(&self.group.spec, site, &probe, at(0), self.now);
        }
    }

    fn primary_state(&self, lease: LeaseSight) -> PrimaryState {
        derive_primary_state(&self.group.spec, &self.detectors, &last_primary(), lease, self.now)
    }

    fn state(&self, name: &str) -> SiteState {
        self.detectors[&site(name)].status().state
    }

    /// The number of polls until the primary is reported lost.
    fn polls_until_lost(&mut self, probe: impl Fn(&str) -> ProbeOutcome) -> usize {
        for polls in 1..100 {
            self.poll(&probe);
            if matches!(self.primary_state(LeaseSight::Renewed), PrimaryState::Lost(_)) {
                return polls;
            }
        }
        panic!("the loss is never reported")
    }
}

fn last_primary() -> LastPrimary {
    LastPrimary {
        site: Some(site(IAD)),
        server_uuid: Some(server(IAD)),
    }
}

fn responded(observation: ServerObservation) -> ProbeOutcome {
    ProbeOutcome::Responded(Box::new(observation))
}

fn unresponsive() -> ProbeOutcome {
    ProbeOutcome::Unresponsive("no answer within 1s".to_owned())
}

/// A replica whose IO thread reports "running" and that last heard from `iad` `milliseconds` ago.
fn replica_with_last_contact(name: &str, milliseconds: u64) -> ProbeOutcome {
    let mut replica = servers::replica(name);
    replica.channels[0].source_heard_milliseconds = Some(milliseconds);
    responded(replica)
}

/// PF-TOP-01: a primary is lost after exactly `failureThreshold` failed probes, and one successful probe is not enough
/// to recover (`recoveryThreshold`).
#[test]
fn the_debounce_uses_the_specs_thresholds() {
    let mut watch = Watch::healthy();
    assert_eq!(
        watch.primary_state(LeaseSight::Renewed),
        PrimaryState::Present(site(IAD))
    );
    for _ in 0..2 {
        watch.poll_times(1, &[(IAD, unresponsive())]);
        assert_eq!(watch.primary_state(LeaseSight::Renewed), PrimaryState::Undecided);
    }
    watch.poll_times(1, &[(IAD, unresponsive())]);
    let PrimaryState::Lost(lost) = watch.primary_state(LeaseSight::Renewed) else {
        panic!("{:?}", watch.primary_state(LeaseSight::Renewed))
    };
    assert_eq!(lost.cause, EmergencyCause::PrimaryUnreachable);
    assert_eq!(
        (lost.source, lost.source_server_uuid),
        (Some(site(IAD)), Some(server(IAD)))
    );
    watch.poll_times(1, &[]);
    assert_eq!(watch.state(IAD), SiteState::Unreachable, "one probe is not enough");
    watch.poll_times(1, &[]);
    assert_eq!(
        watch.primary_state(LeaseSight::Renewed),
        PrimaryState::Present(site(IAD))
    );
}

/// B36: heartbeats decide, not IO thread flags: the primary is lost within the debounce if no replica has heard from
/// it, and alive but unreachable from the controller if one just has.
#[test]
fn heartbeats_count_and_thread_flags_do_not() {
    let mut watch = Watch::healthy();
    assert_eq!(
        watch.polls_until_lost(|name| if name == IAD {
            unresponsive()
        } else {
            replica_with_last_contact(name, 3_200)
        }),
        3
    );
    let mut watch = Watch::healthy();
    for _ in 0..30 {
        watch.poll(|name| {
            if name == IAD {
                unresponsive()
            } else {
                replica_with_last_contact(name, 900)
            }
        });
    }
    let PrimaryState::Alive { site: alive, detail } = watch.primary_state(LeaseSight::Renewed) else {
        panic!("{:?}", watch.primary_state(LeaseSight::Renewed))
    };
    assert_eq!(alive, site(IAD));
    assert!(detail.contains("was recently in contact with it"), "{detail}");
    assert_matches!(
        watch.primary_state(LeaseSight::Lapsed),
        PrimaryState::Lost(_),
        "a primary that does not renew accepts no writes, whatever its dump threads send"
    );
}

/// B38: a site that has been down for ten minutes does not slow the detection of a lost primary.
#[test]
fn a_second_fault_is_detected_as_fast_as_the_first() {
    let one = Watch::healthy().polls_until_lost(|name| {
        if name == IAD {
            unresponsive()
        } else {
            replica_with_last_contact(name, 9_000)
        }
    });
    let mut watch = Watch::healthy();
    for _ in 0..600 {
        watch.poll(|name| match name {
            FRA => unresponsive(),
            IAD => responded(servers::primary(IAD)),
            other => replica_with_last_contact(other, 500),
        });
    }
    assert_eq!(watch.state(FRA), SiteState::Unreachable);
    let two = watch.polls_until_lost(|name| match name {
        FRA | IAD => unresponsive(),
        other => replica_with_last_contact(other, 9_000),
    });
    assert_eq!(one, two);
}

/// A primary that responds with "too many connections" is saturated, not lost, unless its lease expires and it can no
/// longer accept writes.
#[test]
fn a_saturated_primary_is_not_lost() {
    let mut watch = Watch::healthy();
    for _ in 0..20 {
        watch.poll(|name| match name {
            IAD => ProbeOutcome::TooManyConnections("1040: Too many connections".to_owned()),
            other => replica_with_last_contact(other, 9_000),
        });
    }
    assert_eq!(watch.state(IAD), SiteState::Saturated);
    assert_matches!(watch.primary_state(LeaseSight::Renewed), PrimaryState::Alive { .. });
    assert_matches!(watch.primary_state(LeaseSight::Lapsed), PrimaryState::Lost(_));
}

/// A lease released by the sidecar plus one failed probe detects mysqld's death without debouncing; a released lease
/// alone does not.
#[test]
fn an_exit_reported_by_the_sidecar_needs_no_debounce() {
    let mut watch = Watch::healthy();
    assert_eq!(
        watch.primary_state(LeaseSight::Released),
        PrimaryState::Present(site(IAD))
    );
    watch.poll(|name| {
        if name == IAD {
            unresponsive()
        } else {
            replica_with_last_contact(name, 400)
        }
    });
    let PrimaryState::Lost(lost) = watch.primary_state(LeaseSight::Released) else {
        panic!("{:?}", watch.primary_state(LeaseSight::Released))
    };
    assert_eq!(lost.cause, EmergencyCause::PrimaryGone);
}

/// These are not a lost primary: all sites read-only, all unreachable, two writable sites, a writable non-promotable
/// site, and no candidate to take over.
#[test]
fn other_states_are_not_a_lost_primary() {
    use PrimaryState::{ForeignWritable, NoPrimary, SplitBrain, TotalLoss};
    let read_only = || responded(servers::replica(IAD));
    let writable = |name| responded(servers::primary(name));
    let none_but_a_reader = vec![(IAD, unresponsive()), (PDX, unresponsive()), (FRA, unresponsive())];
    for (polls, probes, state) in [
        (1, vec![(IAD, read_only())], NoPrimary),
        (5, none_but_a_reader, TotalLoss),
        (3, vec![(PDX, writable(PDX))], SplitBrain(vec![site(IAD), site(PDX)])),
        // PF-TOP-06: detected by the first probe.
        (1, vec![(FRA, writable(FRA))], ForeignWritable(vec![site(FRA)])),
        // No site could take over.
        (5, vec![(IAD, unresponsive()), (PDX, unresponsive())], NoPrimary),
    ] {
        let mut watch = Watch::healthy();
        watch.poll_times(polls, &probes);
        assert_eq!(watch.primary_state(LeaseSight::Renewed), state, "{probes:?}");
    }
}

/// X-OFF-01: a primary in offline mode does not count as serving, so that it is reopened; a site that must never accept
/// writes still counts as writable, so that it is fenced.
#[test]
fn a_server_in_offline_mode_is_not_serving() {
    let mut watch = Watch::healthy();
    let shut = |name: &str| {
        let mut observation = servers::primary(name);
        observation.offline_mode = true;
        responded(observation)
    };
    watch.poll_times(3, &[(IAD, shut(IAD)), (AMS, shut(AMS))]);
    assert_eq!(watch.state(IAD), SiteState::ReadOnly);
    assert_eq!(watch.state(AMS), SiteState::Writable);
}

/// X-NOW-01: a server that only administrators can write to does not count as the primary, so that it is reopened;
/// beside a real primary it counts as a second writer.
#[test]
fn a_server_that_refuses_application_writes_is_not_the_primary() {
    let read_only = |name: &str| {
        let mut observation = servers::primary(name);
        observation.read_only = true;
        responded(observation)
    };
    let mut watch = Watch::healthy();
    watch.poll_times(3, &[(IAD, read_only(IAD))]);
    assert_eq!(watch.state(IAD), SiteState::ReadOnly);
    assert_eq!(watch.primary_state(LeaseSight::Renewed), PrimaryState::NoPrimary);
    watch.poll_times(3, &[(PDX, read_only(PDX))]);
    let state = watch.primary_state(LeaseSight::Renewed);
    assert_matches!(state, PrimaryState::SplitBrain(_));
}

/// A server without `gtid_mode=ON` is reported outside any run, by name and with the fix, regardless of its role.
/// spec: X-GTID-01
#[test]
fn a_server_without_gtids_is_reported_in_steady_state() {
    for name in [IAD, PDX] {
        let mut watch = Watch::healthy();
        assert_eq!(watch.detectors[&site(name)].status().message, None);
        let healthy = if name == IAD {
            servers::primary(name)
        } else {
            servers::replica(name)
        };
        let permissive = ServerObservation {
            gtid_mode: GtidMode::OnPermissive,
            ..healthy
        };
        watch.poll_times(1, &[(name, responded(permissive))]);
        let reported = watch.detectors[&site(name)]
            .status()
            .message
            .clone()
            .unwrap_or_default();
        assert!(
            reported.contains(&format!("ON_PERMISSIVE on \"{name}\""))
                && reported.contains("SET PERSIST gtid_mode = ON"),
            "{reported}"
        );
        watch.poll_times(1, &[]);
        assert_eq!(
            watch.detectors[&site(name)].status().message,
            None,
            "the setting was fixed"
        );
    }
}

/// A prober that is cut off from every site reports no loss, whichever site reaches the failure threshold first.
#[test]
fn losing_every_site_is_not_a_loss_of_the_primary() {
    let mut watch = Watch::healthy();
    for _ in 0..5 {
        for spec in watch.group.spec.sites.clone() {
            let detector = watch.detectors.get_mut(&spec.name).unwrap();
            detector.record_probe(&watch.group.spec, &spec, &unresponsive(), at(0), watch.now);
            let state = watch.primary_state(LeaseSight::Renewed);
            assert!(!matches!(state, PrimaryState::Lost(_)), "{state:?}");
        }
    }
    assert_eq!(watch.primary_state(LeaseSight::Renewed), PrimaryState::TotalLoss);
}

/// The primary last responds at 1,002 s, and the replicas last hear from it `contact` milliseconds later. It then fails one
/// probe, at 1,004 s.
fn silent_primary(contact: i64, heartbeat_period: Option<u64>) -> Watch {
    let mut watch = Watch::healthy();
    let channel = ChannelSettings {
        heartbeat_period: heartbeat_period.map(Duration::from_millis),
        ..ChannelSettings::default()
    };
    for detector in watch.detectors.values_mut() {
        detector.record_channel_settings(std::slice::from_ref(&channel));
    }
    watch.now += Duration::from_secs(1);
    watch.poll(|name| match name {
        IAD => unresponsive(),
        _ => replica_with_last_contact(name, (2_000 - contact).try_into().unwrap()),
    });
    watch
}

fn host_check_milliseconds(watch: &Watch) -> Option<u128> {
    host_check_time(&watch.group.spec, &watch.detectors, &last_primary()).map(|time| time.as_millis())
}

/// The host is checked a whole debounce period after the latest time at which its silence can have begun, so that no
/// shorter blackout causes a failover. This group is polled every two seconds.
#[test]
fn the_host_is_checked_after_the_debounce_period() {
    assert_eq!(
        host_check_milliseconds(&silent_primary(400, Some(100))),
        Some(1_008_500)
    );
    // The replicas were cut off earlier, and the server may have worked until the next probe.
    assert_eq!(
        host_check_milliseconds(&silent_primary(-5_000, Some(100))),
        Some(1_010_000)
    );
}

/// The host is not checked while a replica may still be in contact, or if its heartbeat period is unknown.
#[test]
fn the_host_check_needs_silent_replicas() {
    assert_eq!(host_check_milliseconds(&Watch::healthy()), None);
    for (contact, period) in [(1_600, Some(100)), (400, Some(1_000)), (400, None)] {
        assert_eq!(host_check_milliseconds(&silent_primary(contact, period)), None);
    }
}

/// A silent host is lost although the replicas heard from it within 2.5 s. One whose kernel responds is not, and is not
/// checked again.
#[test]
fn only_a_silent_host_is_lost_early() {
    for is_silent in [true, false] {
        let mut watch = silent_primary(400, Some(100));
        let primary = watch.detectors.get_mut(&site(IAD)).unwrap();
        primary.record_host_check(is_silent, watch.now);
        let state = watch.primary_state(LeaseSight::Unknown);
        assert_eq!(matches!(state, PrimaryState::Lost(_)), is_silent, "{state:?}");
        assert_eq!(host_check_milliseconds(&watch), None);
        watch.poll_times(1, &[(IAD, unresponsive()), (PDX, replica_with_last_contact(PDX, 100))]);
        let state = watch.primary_state(LeaseSight::Unknown);
        assert!(
            !matches!(state, PrimaryState::Lost(_)),
            "a later contact counts: {state:?}"
        );
    }
}

/// However quickly the probes fail, a server whose host may be alive is lost only 2.5 s after its last response.
#[test]
fn a_short_pause_is_no_loss_without_replicas_in_contact() {
    let mut watch = Watch::healthy();
    let mut is_lost_after_a_probe = || {
        watch.now -= Duration::from_millis(500);
        watch.poll(|name| match name {
            IAD => unresponsive(),
            _ => replica_with_last_contact(name, 60_000),
        });
        matches!(watch.primary_state(LeaseSight::Unknown), PrimaryState::Lost(_))
    };
    assert_eq!(
        [(); 6].map(|()| is_lost_after_a_probe()),
        [false, false, false, false, false, true]
    );
}
