//! Tests of the `explain` output for fixture groups.

use bloodraven_types::enums::{DeferReason, EmergencyPhase};
use serde_json::json;

use super::*;
use crate::fixture::{Fixture, now};

fn explain(group: &Group, event: Option<&str>, now: Timestamp) -> String {
    super::explain(group, &Liveness::default(), event, now)
}

/// Every wait, deferral and failure reason has an explanation and a next step. spec: X-DRY-01, PF-ADM-12, PF-OBS-01
#[test]
fn every_reason_is_explained() {
    let mut text = String::new();
    let mut add = |kind: &str, name: &str, explanation: Explanation| {
        let Explanation { why, next } = explanation;
        assert!(why.len() > 10 && next.len() > 5, "{name}");
        text.push_str(&format!("{kind} {name}\n  why:  {why}\n  next: {next}\n"));
    };
    for reason in WaitReason::ALL {
        add("wait", reason.as_str(), explain_wait(*reason));
    }
    for reason in DeferReason::ALL {
        add("defer", reason.as_str(), explain_deferral(*reason));
    }
    for reason in Reason::ALL {
        add("end", reason.as_str(), explain_reason(*reason));
    }
    for reason in EmergencyWaitReason::ALL {
        add("emergency wait", reason.as_str(), explain_emergency_wait(*reason));
    }
    for phase in EmergencyPhase::ALL {
        add("emergency phase", phase.as_str(), explain_emergency_phase(*phase));
    }
    insta::assert_snapshot!("explanations", text);
}

/// Waiting, deferred and finished runs are shown with their reason, detail and next step. spec: X-DRY-01
#[test]
fn each_state_is_explained() {
    let waits = json!({ "admission": {
        "deadlineTime": "2026-04-20T14:42:00Z", "waitReason": "TargetLagging", "waitDetail": "pdx is behind",
    }});
    let deferred = json!({ "admission": { "deferReason": "CooldownActive", "retryTime": "2026-04-20T14:41:30Z" }});
    for (name, fixture, event) in [
        ("explain_waits", Fixture::admitting("Admitting").run(waits), None),
        ("explain_deferred", Fixture::admitting("Deferred").run(deferred), None),
        ("explain_succeeded", Fixture::succeeded(), None),
        (
            "explain_idle",
            Fixture::idle(),
            Some("planned-failover annotation ignored"),
        ),
    ] {
        insta::assert_snapshot!(name, explain(&fixture.snapshot().group, event, now()));
    }
}

/// A target that can never catch up is reported as needing a reclone, not as lagging.
#[test]
fn a_target_that_never_catches_up() {
    let waits = json!({ "admission": { "deadlineTime": "2026-04-20T14:42:00Z", "waitReason": "TargetLagging" }});
    let mut stored = Fixture::admitting("Admitting").run(waits).value();
    let behind = explain(&bloodraven_crd::read(stored.clone()).unwrap(), None, now());
    assert!(!behind.contains("cannot catch up"), "{behind}");
    stored["status"]["sites"][1]["recoveryState"] = json!("NeedsReclone");
    let never = explain(&bloodraven_crd::read(stored).unwrap(), None, now());
    for words in ["cannot catch up", "kubectl bloodraven reclone orders pdx --cold"] {
        assert!(never.contains(words), "{words}: {never}");
    }
}

/// The output reports a missing primary with the next step, and quotes a replica's error verbatim. spec: X-DRY-01
#[test]
fn problems_are_reported_first() {
    let error = "replication has stopped with an error: 1050 Table 't' already exists";
    let mut stored = Fixture::idle().value();
    stored["status"]["activeSite"] = json!(null);
    let two_writers = bloodraven_crd::read(stored.clone()).unwrap();
    assert!(!explain(&two_writers, None, now()).contains("no site accepts writes"));
    stored["status"]["sites"][0]["state"] = json!("unreachable");
    stored["status"]["sites"][1]["sourceConvergenceState"] = json!("Pending");
    stored["status"]["sites"][1]["sourceConvergenceReason"] = json!("MutationFailed");
    stored["status"]["sites"][1]["message"] = json!(error);
    let output = explain(&bloodraven_crd::read(stored).unwrap(), None, now());
    for words in [
        "no site accepts writes",
        "an emergency failover starts",
        "Site pdx is not replicating",
        error,
    ] {
        assert!(output.contains(words), "{words}: {output}");
    }
    assert!(!explain(&Fixture::idle().group(), None, now()).contains("no site accepts writes"));
}

/// A lost primary is reported even while `activeSite` still names it. Two writable sites are reported too.
/// spec: X-DRY-01
#[test]
fn a_lost_primary_and_two_writers_are_reported() {
    for (site, state, expected) in [
        (0, "unreachable", "iad is unreachable"),
        (1, "writable", "iad and pdx accept writes at the same time"),
    ] {
        let mut stored = Fixture::idle().value();
        stored["status"]["sites"][site]["state"] = json!(state);
        let output = explain(&bloodraven_crd::read(stored).unwrap(), None, now());
        assert!(output.contains(expected), "{output}");
    }
}

/// The output ends with a runbook link for each problem that it reports, and has no links for a healthy group.
#[test]
fn it_ends_with_the_runbook() {
    let sections = |mut stored: serde_json::Value| {
        stored["status"]["sites"][2]["state"] = json!("read-only");
        let output = explain(&bloodraven_crd::read(stored).unwrap(), None, now());
        let links = output
            .lines()
            .filter_map(|line| line.strip_prefix("Runbook: k8s/runbook.md#"));
        links.map(str::to_owned).collect::<Vec<_>>()
    };
    let mut lost = Fixture::idle().value();
    lost["status"]["activeSite"] = json!(null);
    lost["status"]["sites"][0]["state"] = json!("unreachable");
    let mut two = Fixture::idle().value();
    two["status"]["sites"][1]["state"] = json!("writable");
    let mut diverged = Fixture::idle().value();
    diverged["status"]["sites"][1]["recoveryState"] = json!("RecoveryBlocked");
    let mut stopped = Fixture::idle().value();
    stopped["status"]["sites"][1]["sourceConvergenceReason"] = json!("MutationFailed");
    let mut alone = Fixture::idle().value();
    for site in alone["status"]["sites"].as_array_mut().unwrap() {
        site["lastSeen"] = json!("2026-04-20T14:00:00Z");
    }
    for (stored, expected) in [
        (lost, &["mysqlgroupwithoutwriter", "mysqlsiteunreachable"][..]),
        (two, &["mysqlgroupwithtwowriters"]),
        (diverged, &["mysqlsitehasparted"]),
        (stopped, &["mysqlreplicastopped"]),
        (alone, &["bloodravenwithoutleader"]),
        (Fixture::running("WaitingForLag").value(), &["mysqlfailoverstuck"]),
        (
            Fixture::succeeded().with_automation_hold().value(),
            &["mysqlautomationheld", "mysqlfailoverneedshuman"],
        ),
        (Fixture::idle().value(), &[]),
        (Fixture::succeeded().value(), &[]),
    ] {
        assert_eq!(sections(stored), expected);
    }
}

/// The output also covers state outside the latest run: a hold recorded only in the condition, an unprocessed request
/// and a waiting emergency failover. spec: X-DRY-01
#[test]
fn what_stands_beside_the_run_is_explained() {
    let condition = json!([{
        "type": "AutomaticFailoverHeld", "status": "True", "reason": "SplitBrain",
        "message": "two sites took writes", "lastTransitionTime": "2026-04-20T14:32:12Z",
    }]);
    let emergency = json!({
        "runID": crate::fixture::RUN, "revision": 4, "epoch": 2, "phase": "Surveying", "cause": "PrimaryUnreachable",
        "sourceSite": "iad", "startTime": "2026-04-20T14:39:50Z", "waitReason": "ConsentMissing",
        "waitDetail": "\"pdx\": its sidecar does not answer", "waitTime": "2026-04-20T14:39:55Z",
    });
    let mut diverged = emergency.clone();
    diverged["waitReason"] = json!("IncomparableCandidates");
    let diverged = Fixture::idle().status("emergency", diverged);
    let output = explain(&diverged.snapshot().group, None, now());
    assert!(output.contains("kubectl bloodraven choose orders SITE"), "{output}");
    for (name, fixture) in [
        (
            "explain_held_by_condition",
            Fixture::idle().status("conditions", condition),
        ),
        ("explain_not_taken_up", Fixture::idle().request("pdx")),
        ("explain_emergency", Fixture::succeeded().status("emergency", emergency)),
    ] {
        insta::assert_snapshot!(name, explain(&fixture.snapshot().group, None, now()));
    }
}

/// An emergency failover that promoted a site is shown before an older planned failover, and omitted after a newer one.
#[test]
fn the_latest_failover_is_reported_first() {
    let output = |outcome: &str, end: &str| {
        let emergency = json!({
            "runID": crate::fixture::RUN, "revision": 9, "epoch": 2, "phase": "Ended", "cause": "PrimaryUnreachable",
            "sourceSite": "pdx", "targetSite": "iad", "startTime": end, "result": { "outcome": outcome, "completionTime": end },
        });
        explain(
            &Fixture::succeeded().status("emergency", emergency).group(),
            None,
            now(),
        )
    };
    let later = output("Promoted", "2026-04-20T14:39:00Z");
    assert!(later.lines().next().unwrap().contains("iad was promoted"), "{later}");
    assert!(later.contains("Planned failover requested"), "{later}");
    assert!(!output("Promoted", "2026-04-20T14:00:00Z").contains("emergency"));
    assert!(!output("NotNeeded", "2026-04-20T14:39:00Z").contains("emergency"));
}

/// A message that several sites share is printed once, with all their names.
#[test]
fn a_shared_message_is_reported_once() {
    let mut stored = Fixture::idle().value();
    for site in [1, 2] {
        stored["status"]["sites"][site]["message"] = json!("no route");
    }
    let output = explain(&bloodraven_crd::read(stored).unwrap(), None, now());
    assert!(output.contains("Sites pdx, ord: no route"), "{output}");
}

/// An emergency failover that made the same site writable again is not reported as a change of primary.
#[test]
fn a_reopened_site_is_no_move() {
    let end = "2026-04-20T14:39:00Z";
    let emergency = json!({
        "runID": crate::fixture::RUN, "revision": 9, "epoch": 2, "phase": "Ended", "cause": "NoWriter",
        "sourceSite": "iad", "targetSite": "iad", "startTime": end, "result": { "outcome": "Promoted", "completionTime": end },
    });
    let output = explain(&Fixture::idle().status("emergency", emergency).group(), None, now());
    assert!(output.contains("the same site was made writable again"), "{output}");
}

/// A failover is promised only if one can start. Otherwise the next step leads to a writer.
#[test]
fn only_a_possible_failover_is_promised() {
    let lost =
        |pdx, ord| Fixture::with_sites([("unreachable", 1), (pdx, 1), (ord, 1)]).status("activeSite", json!(null));
    let promise = "an emergency failover starts";
    assert!(explain(&lost("read-only", "read-only").group(), None, now()).contains(promise));

    let mut reader = lost("unreachable", "read-only").group();
    reader.spec.sites[2].role = bloodraven_types::SiteRole::ReadOnly;
    let mut invalid = lost("read-only", "read-only").value();
    invalid["spec"]["pollInterval"] = json!("5m");
    let without_manager = Liveness {
        absent_controllers: Some(vec!["status-writer"]),
        ..Liveness::default()
    };
    for (group, liveness, next) in [
        (
            lost("unreachable", "read-only").with_name("shop", "orders").group(),
            Liveness::default(),
            "kubectl bloodraven choose orders ord --accept-loss --confirm-stopped --namespace shop",
        ),
        (reader, Liveness::default(), "bring back iad or pdx"),
        (
            lost("saturated", "unreachable").group(),
            Liveness::default(),
            "bring back iad or pdx",
        ),
        (
            bloodraven_crd::read(invalid).unwrap(),
            Liveness::default(),
            "spec.pollInterval",
        ),
        (
            lost("read-only", "read-only").group(),
            without_manager,
            "start the controllers",
        ),
    ] {
        let output = super::explain(&group, &liveness, None, now());
        assert!(output.contains(next) && !output.contains(promise), "{next}: {output}");
    }
}

/// The loss from promoting the last site does not include another site's errant transactions.
#[test]
fn errant_transactions_are_not_counted_as_lost() {
    let gtids = |range: &str| Some(format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{range}"));
    let sites = Fixture::with_sites([("unreachable", 1), ("unreachable", 1), ("read-only", 1)]);
    let mut group = sites.status("activeSite", json!(null)).group();
    for (site, range) in group.status.sites.iter_mut().zip(["1-9", "1-4", "1-2"]) {
        site.gtid_executed = gtids(range);
    }
    group.status.sites[0].divergent_gtid = gtids("5-9");
    let output = explain(&group, None, now());
    assert!(output.contains("last seen with 2 transactions"), "{output}");
}

/// The advice for an obstacle to a future failover is a command.
#[test]
fn an_obstacle_has_a_command() {
    for (reason, command) in [
        (
            "AckersSilent",
            "kubectl describe pods --selector app.kubernetes.io/instance=orders,shipstream.io/site=ord --namespace default",
        ),
        ("ClaimHeld", "kubectl bloodraven release orders"),
        ("AccountUnusable", "kubectl bloodraven doctor orders"),
    ] {
        let output = explain(
            &Fixture::idle().with_readiness("False", reason, "an obstacle").group(),
            None,
            now(),
        );
        assert!(
            output.contains("if iad died now") && output.contains(command),
            "{output}"
        );
    }
}
