use bloodraven_types::lease::{HOLDER_ANNOTATION, STATE_ANNOTATION};
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::{Value, from_value, json};

use super::*;
use crate::cluster::liveness::Leases;
use crate::fixture::{Fixture, RUN, now};

fn health(group: &Group, now: Timestamp) -> Badge {
    verdict(group, &Liveness::default(), now).health
}

fn ready() -> Fixture {
    Fixture::healthy().with_readiness("True", "Lossless", "pdx would take over")
}

fn later(seconds: u64) -> Timestamp {
    now().after(Duration::from_secs(seconds))
}

/// A Lease that the API server last stored this many seconds after the fixtures' probes.
fn lease(name: &str, duration: u32, written: u64, annotations: &Value) -> Lease {
    let metadata = json!({
        "name": name, "namespace": "default", "annotations": annotations, "managedFields": [{ "time": later(written) }],
    });
    from_value(json!({ "metadata": metadata, "spec": { "leaseDurationSeconds": duration } })).unwrap()
}

fn leader(name: &str, written: u64) -> Lease {
    lease(&format!("bloodraven-{name}"), 5, written, &json!({}))
}

fn writer(site: &str, state: &str, written: u64) -> Lease {
    let holder = bloodraven_types::HolderIdentity::new(site.into(), RUN.parse().unwrap());
    let annotations = json!({ HOLDER_ANNOTATION: holder.to_string(), STATE_ANNOTATION: state });
    lease("mysql-orders-writer", 10, written, &annotations)
}

/// The verdict 12 s after the fixtures' probes.
fn verdict_with(fixture: &Fixture, leases: Vec<Lease>) -> Verdict {
    let group = fixture.group();
    verdict(&group, &Leases::new(leases, later(12)).liveness(&group), later(12))
}

/// Each state of a group has its verdict, and a status that nothing updates is never healthy.
#[test]
fn groups_get_their_verdict() {
    let without_writer = Fixture::with_sites([("read-only", 1); 3]).status("activeSite", Value::Null);
    for (fixture, seconds, expected) in [
        (Fixture::healthy(), 0, "Healthy"),
        (Fixture::healthy(), 600, "Not monitored"),
        (Fixture::healthy().request("pdx"), 0, "Failover pending"),
        (Fixture::idle(), 0, "Degraded"),
        (Fixture::running("WaitingForLag"), 0, "Planned failover"),
        (Fixture::running("Failed").with_automation_hold(), 0, "Automation held"),
        (without_writer, 0, "No primary"),
    ] {
        let now = now().after(Duration::from_secs(seconds));
        assert_eq!(health(&fixture.group(), now).label, expected);
    }
}

/// A planned failover becomes critical when it has interrupted writes for long.
#[test]
fn a_stuck_failover_is_critical() {
    let stuck = Fixture::running("WaitingForLag");
    assert_eq!(health(&stuck.group(), now()).level, Level::Critical);
    let recent = stuck.run(json!({ "claimTime": now() }));
    assert_eq!(health(&recent.group(), now()).level, Level::Changing);
}

/// A former primary counts as a second writer only once it has been probed after the failover.
#[test]
fn an_outdated_probe_is_no_split_brain() {
    for (generation, expected) in [(0, "Settling"), (1, "Split brain")] {
        let fixture = Fixture::with_sites([("writable", generation), ("writable", 1), ("read-only", 1)])
            .status("activeSite", Value::Null)
            .status("lastFailover", json!({ "time": now(), "target": "pdx" }));
        assert_eq!(health(&fixture.group(), now()).label, expected);
    }
}

/// Within 15 s, a lease that has ended or a controller without a leader overrides a healthy status.
#[test]
fn leases_override_the_status() {
    let manager = |written| leader("topology-manager", written);
    for (leases, label, evidence, failover) in [
        (
            vec![manager(11), writer("iad", "Held", 10)],
            "Healthy",
            "iad accepts writes",
            "Ready",
        ),
        (
            vec![manager(11), leader("promoter", 0)],
            "Cannot fail over",
            "bloodraven-promoter",
            "Not ready",
        ),
        (vec![manager(11), leader("promoter", 6)], "Healthy", "", "Ready"),
        (
            vec![manager(11), leader("fencer", 0)],
            "Degraded",
            "bloodraven-fencer",
            "Ready",
        ),
        (
            vec![manager(11), leader("dragonfly-promoter", 0)],
            "Healthy",
            "",
            "Ready",
        ),
        (
            vec![manager(0), writer("iad", "Held", 10)],
            "Not monitored",
            "topology-manager",
            "Not ready",
        ),
        (
            vec![manager(0), writer("iad", "Released", 1)],
            "No primary",
            "was released 11s ago",
            "Not ready",
        ),
        (
            vec![writer("iad", "Held", 0)],
            "No primary",
            "expired 2s ago",
            "Not ready",
        ),
        (vec![writer("pdx", "Released", 0)], "Healthy", "", "Ready"),
    ] {
        let shown = verdict_with(&ready(), leases);
        assert_eq!(
            (shown.health.label.as_str(), shown.failover.label.as_str()),
            (label, failover),
            "{shown:?}"
        );
        assert!(shown.health.detail.contains(evidence), "{shown:?}");
    }
}

/// A probe after a Lease's expiry outweighs it: the Lease is left over, or the primary relies on its peers' promises.
#[test]
fn a_newer_status_overrides_a_lease() {
    let mut sites = ready().value()["status"]["sites"].take();
    sites[0]["lastSeen"] = json!(later(12));
    let shown = verdict_with(
        &ready().status("sites", sites),
        vec![leader("topology-manager", 0), writer("iad", "Held", 0)],
    );
    assert_eq!(shown.health.label, "Healthy", "{shown:?}");
}

/// Healthy sites do not make a group healthy if it would not fail over, or if a replica applies nothing.
#[test]
fn healthy_sites_are_not_enough() {
    let blocked = Fixture::healthy().with_readiness("False", "ClaimHeld", "alice has held the claim");
    assert_eq!(
        health(&blocked.group(), now()).to_string(),
        "Cannot fail over: iad accepts writes, but alice has held the claim"
    );
    let mut sites = ready().value()["status"]["sites"].take();
    sites[2]["problems"] = json!([{ "code": "ApplierStalled", "message": "it applies nothing" }]);
    assert_eq!(
        health(&ready().status("sites", sites).group(), now()).to_string(),
        "Degraded: ord: it applies nothing"
    );
}

/// A group is not healthy while its archiver is gone, or while needed binary logs are about to be purged.
#[test]
fn a_lost_archiver_and_logs_at_risk_are_not_healthy() {
    let reported = |time: Timestamp| {
        let group = ready()
            .status("backup", json!({ "archive": { "updateTime": time } }))
            .group();
        health(&group, now()).to_string()
    };
    assert_eq!(reported(now()), "Healthy: iad accepts writes");
    let lost = reported(Timestamp::from_unix_seconds(0));
    assert!(
        lost.starts_with("Not backed up: ") && lost.ends_with("backup orders --forget --namespace default"),
        "{lost}"
    );
    let mut sites = ready().value()["status"]["sites"].take();
    sites[2]["problems"] = json!([{ "code": "BinaryLogsAtRisk", "message": "it fills" }]);
    let filling = health(&ready().status("sites", sites).group(), now());
    assert_eq!(filling.to_string(), "Degraded: ord: it fills");
}

/// A phase that takes too long names its controller.
#[test]
fn an_overdue_phase_names_its_controller() {
    let emergency = json!({
        "runID": RUN, "revision": 4, "epoch": 2, "phase": "Promoting", "cause": "PrimaryGone", "startTime": now(), "message": "promoting",
    });
    let start = now().inner().as_millisecond();
    let history = json!([{ "runID": RUN, "kind": "Emergency", "startUnixMilliseconds": start, "phases": "Revoking=0,Promoting=2000" }]);
    let group = ready()
        .status("emergency", emergency)
        .status("history", history)
        .group();
    assert_eq!(health(&group, later(6)).detail, "promoting");
    assert!(
        health(&group, later(9))
            .detail
            .starts_with("Promoting has lasted 7s; check that bloodraven-promoter ")
    );
}

/// A site that accepts writes is not contradicted by a condition from before its promotion.
#[test]
fn a_new_primary_has_one_verdict() {
    let group = Fixture::healthy()
        .with_readiness("False", "NoPrimary", "no primary")
        .group();
    let shown = verdict(&group, &Liveness::default(), now());
    assert_eq!(
        (shown.health.label.as_str(), shown.failover.label.as_str()),
        ("Healthy", "Pending")
    );
}
