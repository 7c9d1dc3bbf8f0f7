//! Failure detection: per-site debouncing, and the primary's state as derived from all sites.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::health::detection::{LastPrimary, Look, PrimarySight, SiteDetector, primary};
use bloodraven_types::emergency::LeaseSight;
use bloodraven_types::enums::EmergencyCause;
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
        watch.polls(2, &[]);
        watch
    }

    /// Polls the group `count` times. All sites are healthy except those in `but`.
    fn polls(&mut self, count: u32, but: &[(&str, Look)]) {
        for _ in 0..count {
            self.poll(|name| match but.iter().find(|(site, _)| *site == name) {
                Some((_, look)) => look.clone(),
                None if name == IAD => answers(servers::primary(IAD)),
                None => answers(servers::replica(name)),
            });
        }
    }

    /// Advances the clock by one second and probes each site.
    fn poll(&mut self, look: impl Fn(&str) -> Look) {
        self.now += Duration::from_secs(1);
        for site in &self.group.spec.sites {
            let detector = self.detectors.get_mut(&site.name).unwrap();
            let look = look(site.name.as_str());
            detector.look(&self.group.spec, site, &look, at(0), self.now);
        }
    }

    fn sight(&self, lease: LeaseSight) -> PrimarySight {
        let last = LastPrimary {
            site: Some(site(IAD)),
            server_uuid: Some(server(IAD)),
        };
        primary(&self.group.spec, &self.detectors, &last, lease, self.now)
    }

    fn state(&self, name: &str) -> SiteState {
        self.detectors[&site(name)].status().state
    }

    /// The number of polls until the primary is reported lost.
    fn polls_until_lost(&mut self, look: impl Fn(&str) -> Look) -> usize {
        for polls in 1..100 {
            self.poll(&look);
            if matches!(self.sight(LeaseSight::Renewed), PrimarySight::Lost(_)) {
                return polls;
            }
        }
        panic!("the loss is never told")
    }
}

fn answers(observation: ServerObservation) -> Look {
    Look::Answered(Box::new(observation))
}

fn silent() -> Look {
    Look::Silent("no answer within 1s".to_owned())
}

/// A replica whose IO thread reports "running" and that last heard from `iad` `milliseconds` ago.
fn heard(name: &str, milliseconds: u64) -> Look {
    let mut replica = servers::replica(name);
    replica.channels[0].source_heard_milliseconds = Some(milliseconds);
    answers(replica)
}

/// PF-TOP-01: a primary is lost after exactly `failureThreshold` failed probes, and one successful probe is not enough
/// to recover (`recoveryThreshold`).
#[test]
fn the_debounce_is_the_specs() {
    let mut watch = Watch::healthy();
    assert_eq!(watch.sight(LeaseSight::Renewed), PrimarySight::Present(site(IAD)));
    for _ in 0..2 {
        watch.polls(1, &[(IAD, silent())]);
        assert_eq!(watch.sight(LeaseSight::Renewed), PrimarySight::Undecided);
    }
    watch.polls(1, &[(IAD, silent())]);
    let PrimarySight::Lost(lost) = watch.sight(LeaseSight::Renewed) else {
        panic!("{:?}", watch.sight(LeaseSight::Renewed))
    };
    assert_eq!(lost.cause, EmergencyCause::PrimaryUnreachable);
    assert_eq!(
        (lost.source, lost.source_server_uuid),
        (Some(site(IAD)), Some(server(IAD)))
    );
    watch.polls(1, &[]);
    assert_eq!(watch.state(IAD), SiteState::Unreachable, "one look is not enough");
    watch.polls(1, &[]);
    assert_eq!(watch.sight(LeaseSight::Renewed), PrimarySight::Present(site(IAD)));
}

/// B36: heartbeats decide, not IO thread flags: the primary is lost within the debounce if no replica has heard from
/// it, and alive but unreachable from the controller if one just has.
#[test]
fn heartbeats_count_and_thread_flags_do_not() {
    let mut watch = Watch::healthy();
    assert_eq!(
        watch.polls_until_lost(|name| if name == IAD { silent() } else { heard(name, 3_200) }),
        3
    );
    let mut watch = Watch::healthy();
    for _ in 0..30 {
        watch.poll(|name| if name == IAD { silent() } else { heard(name, 900) });
    }
    let PrimarySight::Alive { site: alive, detail } = watch.sight(LeaseSight::Renewed) else {
        panic!("{:?}", watch.sight(LeaseSight::Renewed))
    };
    assert_eq!(alive, site(IAD));
    assert!(detail.contains("was recently in contact with it"), "{detail}");
    assert!(
        matches!(watch.sight(LeaseSight::Lapsed), PrimarySight::Lost(_)),
        "a primary that does not renew takes no writes, whatever its dump threads send"
    );
}

/// B38: a site that has been down for ten minutes does not slow the detection of a lost primary.
#[test]
fn a_second_fault_is_seen_as_fast_as_the_first() {
    let one = Watch::healthy().polls_until_lost(|name| if name == IAD { silent() } else { heard(name, 9_000) });
    let mut watch = Watch::healthy();
    for _ in 0..600 {
        watch.poll(|name| match name {
            FRA => silent(),
            IAD => answers(servers::primary(IAD)),
            other => heard(other, 500),
        });
    }
    assert_eq!(watch.state(FRA), SiteState::Unreachable);
    let two = watch.polls_until_lost(|name| match name {
        FRA | IAD => silent(),
        other => heard(other, 9_000),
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
            IAD => Look::Saturated("1040: Too many connections".to_owned()),
            other => heard(other, 9_000),
        });
    }
    assert_eq!(watch.state(IAD), SiteState::Saturated);
    assert!(matches!(watch.sight(LeaseSight::Renewed), PrimarySight::Alive { .. }));
    assert!(matches!(watch.sight(LeaseSight::Lapsed), PrimarySight::Lost(_)));
}

/// A lease released by the sidecar plus one failed probe detects mysqld's death without debouncing; a released lease
/// alone does not.
#[test]
fn a_death_that_the_sidecar_has_told_needs_no_debounce() {
    let mut watch = Watch::healthy();
    assert_eq!(watch.sight(LeaseSight::Released), PrimarySight::Present(site(IAD)));
    watch.poll(|name| if name == IAD { silent() } else { heard(name, 400) });
    let PrimarySight::Lost(lost) = watch.sight(LeaseSight::Released) else {
        panic!("{:?}", watch.sight(LeaseSight::Released))
    };
    assert_eq!(lost.cause, EmergencyCause::PrimaryGone);
}

/// These are not a lost primary: all sites read-only, all unreachable, two writable sites, a writable non-promotable
/// site, and no candidate to take over.
#[test]
fn what_is_no_loss() {
    use PrimarySight::{ForeignWritable, NoPrimary, SplitBrain, TotalLoss};
    let read_only = || answers(servers::replica(IAD));
    let writable = |name| answers(servers::primary(name));
    let none_but_a_reader = vec![(IAD, silent()), (PDX, silent()), (FRA, silent())];
    for (polls, looks, sight) in [
        (1, vec![(IAD, read_only())], NoPrimary),
        (5, none_but_a_reader, TotalLoss),
        (3, vec![(PDX, writable(PDX))], SplitBrain(vec![site(IAD), site(PDX)])),
        // PF-TOP-06: detected by the first probe.
        (1, vec![(FRA, writable(FRA))], ForeignWritable(vec![site(FRA)])),
        // No site could take over.
        (5, vec![(IAD, silent()), (PDX, silent())], NoPrimary),
    ] {
        let mut watch = Watch::healthy();
        watch.polls(polls, &looks);
        assert_eq!(watch.sight(LeaseSight::Renewed), sight, "{looks:?}");
    }
}

/// X-OFF-01: a primary in offline mode does not count as serving, so that it is reopened; a site that must never accept
/// writes still counts as writable, so that it is fenced.
#[test]
fn a_server_that_is_shut_serves_no_application() {
    let mut watch = Watch::healthy();
    let shut = |name: &str| {
        let mut observation = servers::primary(name);
        observation.offline_mode = true;
        answers(observation)
    };
    watch.polls(3, &[(IAD, shut(IAD)), (AMS, shut(AMS))]);
    assert_eq!(watch.state(IAD), SiteState::ReadOnly);
    assert_eq!(watch.state(AMS), SiteState::Writable);
}

/// X-NOW-01: a server that only administrators can write to does not count as the primary, so that it is reopened;
/// beside a real primary it counts as a second writer.
#[test]
fn a_primary_that_applications_cannot_write_to_is_none() {
    let read_only = |name: &str| {
        let mut observation = servers::primary(name);
        observation.read_only = true;
        answers(observation)
    };
    let mut watch = Watch::healthy();
    watch.polls(3, &[(IAD, read_only(IAD))]);
    assert_eq!(watch.state(IAD), SiteState::ReadOnly);
    assert_eq!(watch.sight(LeaseSight::Renewed), PrimarySight::NoPrimary);
    watch.polls(3, &[(PDX, read_only(PDX))]);
    let sight = watch.sight(LeaseSight::Renewed);
    assert!(matches!(sight, PrimarySight::SplitBrain(_)), "{sight:?}");
}

/// A server without `gtid_mode=ON` is reported outside any run, by name and with the fix, regardless of its role.
/// spec: X-GTID-01
#[test]
fn a_server_without_gtids_is_told_at_rest() {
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
        watch.polls(1, &[(name, answers(permissive))]);
        let told = watch.detectors[&site(name)]
            .status()
            .message
            .clone()
            .unwrap_or_default();
        assert!(
            told.contains(&format!("ON_PERMISSIVE on \"{name}\"")) && told.contains("SET PERSIST gtid_mode = ON"),
            "{told}"
        );
        watch.polls(1, &[]);
        assert_eq!(watch.detectors[&site(name)].status().message, None, "it was mended");
    }
}
