//! The `Ready` and `Degraded` conditions: how they summarize the sites, and when they are written.

use bloodraven_health::status::summary::updated_summary;
use bloodraven_types::encryption::{KeyNumber, NeededKey};
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::group::{Condition, SpecProblem};
use bloodraven_types::{Group, Phase, SiteState, WaitReason};

use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, groups, site};

/// A group in which the topology manager reports that all sites replicate from `iad`.
fn observed_group() -> Group {
    let mut group = groups::orders();
    for name in [PDX, FRA, AMS] {
        groups::status_of(&mut group, name).source_convergence_state = Some(ConvergenceState::Converged);
    }
    group
}

fn condition(group: &Group, kind: &str) -> Condition {
    group.condition(kind).unwrap().clone()
}

/// The status and reason of `Ready` and `Degraded`.
fn summary_conditions(group: &Group, seconds: i64) -> [(String, String); 2] {
    let status = updated_summary(group, at(seconds)).unwrap();
    let group = group.with_status(status);
    ["Ready", "Degraded"].map(|kind| {
        let Condition { status, reason, .. } = condition(&group, kind);
        (status, reason)
    })
}

/// `Ready`, which `kubectl wait` uses, requires one writer and every replica that a failover may need, but not the
/// readers; each problem has its own reason.
#[test]
fn each_problem_has_its_reason() {
    type Change = fn(&mut Group);
    let cases: [(&str, Change, [&str; 3]); 12] = [
        ("nothing", |_| {}, ["True", "False", "Healthy"]),
        (
            "an unresponsive reader",
            |group| groups::status_of(group, AMS).state = SiteState::Unreachable,
            ["True", "False", "Healthy"],
        ),
        (
            "a writable reader",
            |group| groups::status_of(group, AMS).state = SiteState::Writable,
            ["False", "True", "Degraded"],
        ),
        (
            "two writers",
            |group| {
                groups::status_of(group, PDX).state = SiteState::Writable;
                group.status.active_site = None;
            },
            ["False", "True", "SplitBrain"],
        ),
        (
            "no writer",
            |group| {
                groups::status_of(group, IAD).state = SiteState::ReadOnly;
                group.status.active_site = None;
            },
            ["False", "True", "NoPrimary"],
        ),
        (
            "no site responds",
            |group| {
                for site in &mut group.status.sites {
                    site.state = SiteState::Unreachable;
                }
                group.status.active_site = None;
            },
            ["False", "True", "TotalLoss"],
        ),
        (
            "an unresponsive candidate",
            |group| groups::status_of(group, PDX).state = SiteState::Unreachable,
            ["False", "True", "Degraded"],
        ),
        (
            "a stopped replica",
            |group| groups::status_of(group, FRA).replicating = false,
            ["False", "True", "ReplicationBroken"],
        ),
        (
            "a replica of another server",
            |group| {
                let replica = groups::status_of(group, PDX);
                replica.source_convergence_state = Some(ConvergenceState::Pending);
                replica.source_convergence_reason = Some(ConvergenceReason::SourceMismatch);
            },
            ["False", "True", "ReplicationSourceMismatch"],
        ),
        (
            "a diverged replica",
            |group| {
                let replica = groups::status_of(group, PDX);
                replica.source_convergence_state = Some(ConvergenceState::Blocked);
                replica.source_convergence_reason = Some(ConvergenceReason::GTIDDiverged);
            },
            ["False", "True", "ReplicationError"],
        ),
        (
            "a lagging replica",
            |group| groups::status_of(group, PDX).seconds_behind_source = Some(301),
            ["True", "True", "ReplicationLagging"],
        ),
        (
            "a key that is missing from the Secret",
            |group| {
                let mut needed = NeededKey::new(KeyNumber(1), String::new());
                needed.problem = Some("the Secret lacks key-1".to_owned());
                group.status.encryption.insert(PDX.to_owned(), needed);
            },
            ["True", "True", "EncryptionKeyMissing"],
        ),
    ];
    for (what, change, [ready, degraded, expected_reason]) in cases {
        let mut group = observed_group();
        change(&mut group);
        assert_eq!(
            summary_conditions(&group, 5),
            [(ready, "TopologyPolled"), (degraded, expected_reason)]
                .map(|(one, other)| (one.to_owned(), other.to_owned())),
            "{what}"
        );
    }
}

/// Conditions are written only when they change, keep the time of the last transition, and are not set before the first
/// probe.
#[test]
fn unchanged_conditions_are_written_once() {
    let mut group = observed_group();
    group.status = updated_summary(&group, at(5)).unwrap();
    assert_eq!(updated_summary(&group, at(6)), None);
    groups::status_of(&mut group, PDX).seconds_behind_source = Some(7);
    groups::status_of(&mut group, PDX).last_seen = Some(at(60));
    assert_eq!(updated_summary(&group, at(61)), None, "lags and times are no news");

    groups::status_of(&mut group, PDX).replicating = false;
    group.status = updated_summary(&group, at(70)).unwrap();
    assert_eq!(condition(&group, "Ready").last_transition_time, at(70));
    groups::status_of(&mut group, FRA).replicating = false;
    group.status = updated_summary(&group, at(80)).unwrap();
    let ready = condition(&group, "Ready");
    assert_eq!(ready.last_transition_time, at(70), "it was not ready before either");
    assert!(ready.message.contains("\"fra\""), "{}", ready.message);
    assert_eq!(ready.observed_generation, Some(7));

    let mut unobserved = groups::orders();
    unobserved.status.sites.clear();
    assert_eq!(updated_summary(&unobserved, at(5)), None);
}

/// A run updates the conditions within its own writes: `Ready` is false from the fence until the new primary is
/// observed and the replicas follow it.
#[test]
fn a_run_updates_the_summary() {
    let mut world = World::orders();
    world.group = observed_group();
    world.group.status = updated_summary(&world.group, at(0)).unwrap();
    world.annotate(PDX);
    assert_eq!(condition(&world.group, "Ready").status, "True", "nothing is owned yet");
    world.deliver(facts::granted());
    assert_eq!(world.phase(), Phase::Fencing);
    assert_eq!(condition(&world.group, "Ready").status, "False");
    assert_eq!(
        condition(&world.group, "Degraded").status,
        "False",
        "a planned move is no trouble"
    );
    assert_eq!(
        updated_summary(&world.group, at(3)),
        None,
        "nothing is written beside a run"
    );
    world.deliver_all([
        facts::fenced(),
        facts::drained(),
        facts::caught_up(),
        facts::promoted(),
        facts::published(),
    ]);
    assert_eq!(world.phase(), Phase::Succeeded);
    let ready = condition(&world.group, "Ready");
    assert_eq!(ready.status, "False", "{}", ready.message);

    world.group.status.active_site = Some(site(PDX));
    groups::status_of(&mut world.group, PDX).state = SiteState::Writable;
    let former = groups::status_of(&mut world.group, IAD);
    former.state = SiteState::ReadOnly;
    former.replicating = true;
    former.source_convergence_state = Some(ConvergenceState::Converged);
    world.group.status = updated_summary(&world.group, at(20)).unwrap();
    assert_eq!(condition(&world.group, "Ready").status, "True");
}

/// An invalid spec is reported in `Ready` and makes a request wait, without fencing, until it is fixed. spec: PF-SET-01
#[test]
fn an_invalid_spec_is_reported_and_fences_nothing() {
    let problem = SpecProblem {
        field: "spec.sites[1].port".to_owned(),
        detail: "is 0, which is no port; write a number from 1 to 65535".to_owned(),
    };
    let mut world = World::orders();
    world.group = observed_group();
    world.group.problems = vec![problem.clone()];
    world.group.status = updated_summary(&world.group, at(0)).unwrap();
    let ready = condition(&world.group, "Ready");
    assert_eq!((ready.status.as_str(), ready.reason.as_str()), ("False", "InvalidSpec"));
    assert_eq!(ready.message, problem.to_string());

    world.annotate(PDX);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::PreflightFailed));
    assert!(
        world.run().message.contains("spec.sites[1].port is 0"),
        "{}",
        world.run().message
    );
    assert_eq!(world.commands(), [], "the claim is not requested");
    world.group.problems.clear();
    world.tick();
    world.deliver(facts::granted());
    assert_eq!(
        world.phase(),
        Phase::Fencing,
        "the request continues once the spec is fixed"
    );

    let mut unpublished = World::orders();
    unpublished.group.problems = vec![SpecProblem {
        field: "spec.dns.hostname".to_owned(),
        detail: "is \"a b\", which is no host name".to_owned(),
    }];
    unpublished.annotate(PDX);
    assert_eq!(
        unpublished.run().admission.wait_reason,
        None,
        "the role moves without its name"
    );

    let mut asked = World::at_phase(Phase::Admitting);
    asked.group.problems = vec![problem];
    asked.deliver(facts::granted());
    assert_eq!(
        asked.phase(),
        Phase::Admitting,
        "also when the probes had passed before"
    );
}

/// `Archiving` is false from the loss of the archiver until an administrator confirms it, and the group stays `Ready`.
#[test]
fn a_lost_archiver_shows_in_a_condition() {
    let mut group = observed_group();
    group.status.backup.get_or_insert_default().archive.update_time = Some(at(0));
    group.status = updated_summary(&group, at(120)).unwrap();
    assert_eq!(condition(&group, "Archiving").status, "True");
    group.status = updated_summary(&group, at(121)).unwrap();
    let lost = condition(&group, "Archiving");
    assert!(
        lost.status == "False" && lost.message.ends_with("--forget --namespace shop"),
        "{lost:?}"
    );
    assert_eq!(condition(&group, "Ready").status, "True");
    assert_eq!(updated_summary(&group, at(3600)), None);
    group.status.backup = None;
    group.status = updated_summary(&group, at(3601)).unwrap();
    assert_eq!(group.condition("Archiving"), None);
}
