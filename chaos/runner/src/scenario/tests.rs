//! Tests for parsing scenario files.

use std::collections::BTreeSet;
use std::path::Path;

use bloodraven_types::enums::Durability;

use super::{Activity, Load, RunKind, Scenario, Shape};

const CUTS: &str = "
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: one
  annotations:
    chaos.bloodraven.shipstream.io/breaks: the first link
    chaos.bloodraven.shipstream.io/overlap: 0s
    chaos.bloodraven.shipstream.io/gone: \"0\"
    chaos.bloodraven.shipstream.io/stolen: \"0\"
    chaos.bloodraven.shipstream.io/without-a-writer: 25s
    chaos.bloodraven.shipstream.io/loads: none, backup-lock
    chaos.bloodraven.shipstream.io/during: rest, planned-failover
    chaos.bloodraven.shipstream.io/shapes: as-written, reset
    chaos.bloodraven.shipstream.io/subsets: \"true\"
    chaos.bloodraven.shipstream.io/harmless: one
spec: { action: partition, mode: all, selector: { labelSelectors: { a: b } }, direction: both, duration: 20s }
---
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata: { name: two, annotations: { chaos.bloodraven.shipstream.io/breaks: a pod } }
spec: { action: pod-kill, gracePeriod: 5, mode: one, selector: { labelSelectors: { a: b } } }
";

/// A file expands to the scenario as written, plus one for each additional load, activity, shape and subset of objects.
#[test]
fn a_file_is_several_scenarios() {
    let scenarios = Scenario::read("cuts", CUTS).unwrap();
    let names: Vec<&str> = scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let expected = [
        "cuts",
        "cuts+backup-lock",
        "cuts+planned-failover",
        "cuts+reset",
        "cuts:one",
        "cuts:one+reset",
        "cuts:two",
    ];
    assert_eq!(names, expected);
    assert_eq!(scenarios[0].load, Load::None);
    assert_eq!(scenarios[1].load, Load::BackupLock);
    assert_eq!(scenarios[2].during, Activity::PlannedFailover);
    assert_eq!(scenarios[3].shape, Shape::Reset);
    assert_eq!(scenarios[6].breaks(), "a pod");
}

/// Only the scenarios that test the fence and the lease name a durability, and only those may lose writes.
#[test]
fn scenarios_run_on_the_default_durability() {
    for scenario in Scenario::read("cuts", CUTS).unwrap() {
        let tests_fence = ["cuts+backup-lock", "cuts+reset", "cuts:one+reset"].contains(&scenario.name.as_str());
        assert_eq!(
            scenario.durability,
            tests_fence.then_some(Durability::Async),
            "{}",
            scenario.name
        );
        assert_eq!(scenario.may_lose_writes(), tests_fence, "{}", scenario.name);
    }
}

/// If `as-written` is not the first shape, it runs at rest, so that a cluster can run it.
#[test]
fn the_shape_of_chaos_mesh_runs_at_rest() {
    let text = CUTS
        .replacen("rest, planned-failover", "planned-failover, rest", 1)
        .replacen("as-written, reset", "reset, as-written", 1);
    let scenarios = Scenario::read("cuts", &text).unwrap();
    let found = scenarios
        .iter()
        .find(|scenario| scenario.name == "cuts+rest+as-written")
        .unwrap();
    assert_eq!((found.during, found.shape), (Activity::Rest, Shape::AsWritten));
}

/// A subset that is declared harmless must not block clients or cause a promotion, in any shape.
#[test]
fn harmless_subsets_have_narrow_bounds() {
    for Scenario { name, bounds, .. } in Scenario::read("cuts", CUTS).unwrap() {
        let expected = match name.as_str() {
            "cuts:one" => (8, true),
            "cuts:one+reset" => (5, true),
            _ => (25, false),
        };
        assert_eq!(
            (bounds.without_writer.as_secs(), bounds.primary_stays),
            expected,
            "{name}"
        );
    }
}

/// Scenarios at rest may have their own outage bound, which also forbids promotion. The bound is rejected if no
/// scenario runs at rest.
#[test]
fn bounds_are_tighter_at_rest() {
    let at_rest =
        "chaos.bloodraven.shipstream.io/without-a-writer-at-rest: 5s\n    chaos.bloodraven.shipstream.io/loads:";
    let text = CUTS.replacen("chaos.bloodraven.shipstream.io/loads:", at_rest, 1);
    for scenario in Scenario::read("cuts", &text).unwrap() {
        let is_at_rest = scenario.during == Activity::Rest;
        let bound = if is_at_rest { 5 } else { 25 };
        assert_eq!(scenario.bounds.without_writer.as_secs(), bound, "{}", scenario.name);
        assert_eq!(scenario.bounds.primary_stays, is_at_rest, "{}", scenario.name);
    }
    let never = text.replacen("during: rest, planned-failover", "during: planned-failover", 1);
    let message = format!("{:#}", Scenario::read("cuts", &never).unwrap_err());
    assert!(message.contains("at rest"), "{message}");
}

/// A misspelled, missing or unsupported setting is rejected with an error that names it.
#[test]
fn invalid_scenarios_are_rejected() {
    let refused = |text: &str| format!("{:#}", Scenario::read("cuts", text).unwrap_err());
    for (from, to, named) in [
        ("/gone:", "/lost:", "lost is unknown"),
        (
            "shipstream.io/subsets",
            "shipstram.io/subsets",
            "shipstram.io/subsets is unknown",
        ),
        ("gone: \"0\"", "gone: 0", "gone: annotation values must be strings"),
        ("name: two", "name: one", "two objects"),
        ("backup-lock", "backup-lock, backup-lock", "twice"),
        ("backup-lock", "backups", "backups"),
        ("harmless: one", "harmless: one; three", "three"),
        ("subsets: \"true\"", "subsets: \"false\"", "harmless"),
        ("25s", "soon", "soon"),
        ("direction: both", "direction: to", "one: Chaos Mesh"),
        ("duration: 20s", "device: eth0", "device"),
        (", duration: 20s", "", "duration"),
        ("action: pod-kill", "action: pod-failure", "duration"),
        ("subsets: \"true\"", "subsets: \"yes\"", "yes"),
        ("as-written, reset", "as-written, killed", "killed"),
        ("v1alpha1\nkind: PodChaos", "v2\nkind: PodChaos", "v2"),
        ("{ chaos.bloodraven.shipstream.io/breaks: a pod }", "{}", "breaks"),
    ] {
        assert!(CUTS.contains(from), "{from}");
        let message = refused(&CUTS.replacen(from, to, 1));
        assert!(message.contains(named), "{from} ─► {to}: {message}");
    }
}

/// Both `.yaml` and `.yml` files are read, and other files are ignored.
#[test]
fn both_file_extensions_are_read() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["a.yaml", "b.yml", "c.YAML", "d.md"] {
        std::fs::write(dir.path().join(name), CUTS).unwrap();
    }
    let mut scenarios = Scenario::read_directory(dir.path()).unwrap();
    scenarios.retain(|scenario| scenario.name.len() == 1);
    let names: Vec<String> = scenarios.into_iter().map(|scenario| scenario.name).collect();
    assert_eq!(names, ["a", "b", "c"]);
}

/// The catalogue parses, has unique names and contains at least sixty scenarios.
#[test]
fn the_catalogue_is_read() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let scenarios = Scenario::read_directory(&dir).unwrap();
    let names: BTreeSet<&str> = scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    assert_eq!(names.len(), scenarios.len());
    assert!(names.len() >= 60, "{}", names.len());
}

/// The catalogue has a fault in every phase. The matrix kills, stops and freezes each part of a group at rest and in every phase.
#[test]
fn every_phase_has_a_scenario() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let (catalogue, matrix) = (
        Scenario::read_directory(&dir).unwrap(),
        Scenario::read_matrix(&dir).unwrap(),
    );
    let phases = [RunKind::Planned, RunKind::Emergency]
        .into_iter()
        .flat_map(Activity::phases);
    let programs = bloodraven_stack::Component::ALL.map(|program| program.name().trim_start_matches("bloodraven-"));
    for during in phases.chain([Activity::Rest]) {
        assert!(catalogue.iter().any(|scenario| scenario.during == during), "{during}");
        for part in programs
            .into_iter()
            .chain(["mysqld", "sidecar", "nats", "etcd", "api-server", "cache"])
        {
            let there = matrix.iter().filter(|scenario| {
                scenario.during == during && !scenario.name.contains(':') && scenario.objects[0].metadata.name == part
            });
            let shapes: BTreeSet<String> = there.map(|scenario| scenario.shape.to_string()).collect();
            let is_complete = shapes.len() >= 3 && shapes.contains("stopped") && shapes.contains("frozen");
            assert!(is_complete, "{part} during {during}: {shapes:?}");
        }
    }
}
