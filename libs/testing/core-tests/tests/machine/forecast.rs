//! The forecast behind `FailoverReady`, and when it is written.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::emergency::forecast::{Evidence, forecast};
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_health::fitness::Tracker;
use bloodraven_health::status::readiness::{self, Debounce};
use bloodraven_health::status::summary::{self, ConditionState};
use bloodraven_types::enums::{Durability, EmergencyPhase};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::{ClaimKind, FAILOVER_READY_CONDITION, SemiSyncInForce, SemiSyncStatus};
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{EventReason, Group, ProblemCode, SiteRole, SiteState};

use crate::kit::emergency::{EmergencyFixture, promoted, set_hold};
use crate::kit::{FRA, IAD, PDX, at, groups, gtids, server, servers, site};

/// A primary that had 100 transactions a minute ago and has 200 now, and two replicas that keep up.
struct Scene {
    group: Group,
    pdx: ServerObservation,
    fra: ServerObservation,
}

fn replica(name: &str, executed: &str, received: &str) -> ServerObservation {
    let mut replica = servers::replica(name);
    replica.gtid_executed = gtids(IAD, executed);
    replica.channels[0].retrieved_gtid_set = gtids(IAD, received);
    replica.channels[0].seconds_behind_source = Some(0);
    replica
}

impl Scene {
    fn new(durability: Durability) -> Self {
        let mut group = groups::orders();
        group.spec.write_lease.enabled = true;
        group.spec.durability = Some(durability);
        group.status.semi_sync = (durability == Durability::SemiSync).then(|| SemiSyncStatus {
            ackers: [IAD, PDX, FRA].map(site).to_vec(),
            in_force: Some(SemiSyncInForce {
                server_uuid: server(IAD),
                wait_count: 1,
            }),
            ..SemiSyncStatus::default()
        });
        groups::status_of(&mut group, IAD).gtid_executed = Some(gtids(IAD, "1-200"));
        Self {
            group,
            pdx: replica(PDX, "1-190", "1-195"),
            fra: replica(FRA, "1-205", "1-210"),
        }
    }

    fn forecast(&self) -> ConditionState {
        let (mut fitness, mut probes) = (Tracker::new(&self.group), BTreeMap::new());
        let primary = |range| ServerObservation {
            gtid_executed: gtids(IAD, range),
            ..servers::primary(IAD)
        };
        for (seconds, name, observation) in [
            (0, IAD, primary("1-100")),
            (60, IAD, primary("1-200")),
            (60, PDX, self.pdx.clone()),
            (60, FRA, self.fra.clone()),
        ] {
            fitness.record_probe(
                &self.group,
                &site(name),
                &observation,
                at(0),
                Duration::from_secs(seconds),
            );
            probes.insert(site(name), ProbeOutcome::Responded(Box::new(observation)));
        }
        let evidence = Evidence {
            primary: &site(IAD),
            sites: &self.group.status.sites,
            probes: &probes.iter().collect(),
            accounts: &BTreeMap::new(),
            fitness: &fitness,
            has_lease: true,
        };
        forecast(&self.group, &evidence, at(60))
    }
}

/// Neither the forecast nor the failover itself claims to be lossless if a session has set `sql_log_bin` on the primary.
#[test]
fn unlogged_writes_are_a_possible_loss() {
    let problem = SiteProblem::new(ProblemCode::UnloggedWrites, &[SiteJob::Source], "").first_seen(at(0));
    let mut scene = Scene::new(Durability::SemiSync);
    groups::status_of(&mut scene.group, IAD).problems.push(problem.clone());
    assert_eq!(scene.forecast().reason, "MayLoseWrites");

    for problems in [vec![], vec![problem]] {
        let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Promoting);
        groups::status_of(&mut fixture.group, IAD)
            .problems
            .clone_from(&problems);
        fixture.deliver(promoted());
        assert_eq!(
            fixture.events().contains(&EventReason::DataLossDetected),
            !problems.is_empty()
        );
    }
}

/// Each situation gives the target and the loss, or the obstacle, and never the advice for a real emergency.
#[test]
fn the_forecast_names_the_target_or_the_obstacle() {
    use Durability::{Async, SemiSync};
    type Change = fn(&mut Scene);
    let cases: [(Durability, Change, bool, &str, &str); 12] = [
        (
            Async,
            |_| {},
            true,
            "MayLoseWrites",
            "\"pdx\" would take over from \"iad\"",
        ),
        (SemiSync, |_| {}, true, "Lossless", "\"pdx\" would take over"),
        (
            Async,
            |scene| (scene.pdx, scene.fra) = (replica(PDX, "1-50", "1-50"), replica(FRA, "1-50", "1-50")),
            true,
            "WouldLoseWrites",
            "at least 150 transactions",
        ),
        (
            SemiSync,
            |scene| scene.pdx = replica(PDX, "1-50", "1-50"),
            false,
            "TargetLagging",
            "from \"fra\"",
        ),
        (
            Async,
            |scene| scene.pdx.channels[0].delay_seconds = 3600,
            false,
            "TargetLagging",
            "delayed replica \"pdx\"",
        ),
        (
            Async,
            |scene| {
                scene.pdx.channels[0].seconds_behind_source = Some(60);
                groups::spec_of(&mut scene.group, FRA).role = SiteRole::PrimaryCandidate;
            },
            true,
            "MayLoseWrites",
            "\"fra\" would take over",
        ),
        (
            Async,
            |scene| groups::status_of(&mut scene.group, PDX).state = SiteState::Unreachable,
            false,
            "NoCandidate",
            "pdx",
        ),
        (
            SemiSync,
            |scene| groups::status_of(&mut scene.group, FRA).state = SiteState::Unreachable,
            false,
            "AckersSilent",
            "fra",
        ),
        (
            Async,
            |scene| groups::status_of(&mut scene.group, PDX).sidecar_problem = Some("no sidecar".to_owned()),
            false,
            "ConsentMissing",
            "no sidecar",
        ),
        (
            Async,
            |scene| set_hold(&mut scene.group),
            false,
            "AutomationHeld",
            "hold",
        ),
        (
            Async,
            |scene| scene.group.status.claim = Some(groups::other_claim(ClaimKind::Update)),
            false,
            "ClaimHeld",
            "Update",
        ),
        (
            Async,
            |scene| scene.group.spec.write_lease.enabled = false,
            false,
            "WriteLeaseDisabled",
            "writeLease",
        ),
    ];
    for (durability, change, holds, reason, evidence) in cases {
        let mut scene = Scene::new(durability);
        change(&mut scene);
        let state = scene.forecast();
        assert_eq!((state.holds, state.reason), (holds, reason), "{state:?}");
        assert!(
            state.message.contains(evidence) && !state.message.contains("kubectl"),
            "{state:?}"
        );
    }
}

/// Readiness is written at once, an obstacle once it has lasted, and a new message for the same reason only occasionally.
#[test]
fn brief_obstacles_are_not_written() {
    let (mut group, mut debounce) = (groups::orders(), Debounce::default());
    let ready = Scene::new(Durability::Async).forecast();
    let is_written = |second: &u64| {
        let state = match second {
            0..3 | 5..8 => ready.clone(),
            _ => readiness::not_ready("ClaimHeld", second.to_string()),
        };
        let now = Duration::from_secs(*second);
        let is_due = debounce.is_due(&group, &state, now);
        if is_due {
            group.status = readiness::with_condition(&group, state, at(0));
            debounce.record_write(now);
        }
        is_due
    };
    assert_eq!((0..25).filter(is_written).collect::<Vec<_>>(), [0, 10, 20]);
}

/// A run's own write withdraws the forecast for the lost primary, good or bad, and the topology manager writes nothing until the run
/// has ended.
#[test]
fn a_failover_withdraws_the_condition() {
    let ready = Scene::new(Durability::Async).forecast();
    for forecast in [
        ready,
        readiness::not_ready("AckersSilent", "if iad died now, nothing would replace it"),
    ] {
        let mut group = EmergencyFixture::at_phase(EmergencyPhase::Publishing).group;
        group.status = readiness::with_condition(&group, forecast.clone(), at(0));
        group.status.conditions = summary::conditions(&group, at(1));
        assert_eq!(
            group.condition(FAILOVER_READY_CONDITION).unwrap().reason,
            "FailoverInProgress"
        );
        assert!(!Debounce::default().is_due(&group, &forecast, Duration::ZERO));
    }
}

/// An obstacle is stated as a consequence of the primary's death, and never blames the primary, which is running.
#[test]
fn the_forecast_does_not_blame_the_primary() {
    for (durability, lost) in [
        (Durability::SemiSync, FRA),
        (Durability::SemiSync, PDX),
        (Durability::Async, PDX),
    ] {
        let mut scene = Scene::new(durability);
        groups::status_of(&mut scene.group, lost).state = SiteState::Unreachable;
        let message = scene.forecast().message;
        let obstacle = message
            .strip_prefix("if iad died now, ")
            .unwrap_or_else(|| panic!("{message}"));
        assert!(
            obstacle.contains(lost) && !obstacle.contains(IAD) && !obstacle.contains("Silent"),
            "{message}"
        );
    }
}
