//! Snapshot tests of the output for fixture groups.

use std::time::Duration;

use bloodraven_messages::v1::Message;
use bloodraven_types::fact::{Fact, Fenced, Requested};
use bloodraven_types::run::RunRef;
use bloodraven_types::{Revision, Timestamp};
use serde_json::json;

use super::{Columns, detail, list, message_log, runs};
use crate::fixture::{Fixture, now};

const NARROW: Columns = Columns {
    wide: false,
    namespace: false,
};
const WIDE: Columns = Columns {
    wide: true,
    namespace: false,
};

fn render_detail(fixture: &Fixture, columns: Columns) -> String {
    detail(&fixture.snapshot(), columns, now())
}

/// A group without a run shows its primary and every site with its last-seen time. spec: PF-CLI-01
#[test]
fn a_group_without_a_run() {
    insta::assert_snapshot!(render_detail(&Fixture::idle(), NARROW));
}

/// Sidecar and semi-synchronous replication problems are shown without `-o wide`.
#[test]
fn an_unready_site_is_named() {
    for field in ["sidecarProblem", "semiSyncProblem"] {
        let mut sites = Fixture::idle().value()["status"]["sites"].take();
        sites[1][field] = json!("no answer");
        let text = render_detail(&Fixture::idle().status("sites", sites), NARROW);
        assert!(text.contains("Site pdx: no answer"), "{text}");
    }
}

/// The wide table adds server identities, convergence and error messages.
#[test]
fn a_group_in_wide_columns() {
    insta::assert_snapshot!(render_detail(&Fixture::idle(), WIDE));
}

/// A finished run shows its outcome, duration, warnings and timeline. spec: PF-CLI-01
#[test]
fn a_run_that_succeeded() {
    insta::assert_snapshot!(render_detail(&Fixture::succeeded(), NARROW));
}

/// A group with a cache shows its phase and each site's cache. spec: X-CCH-03
#[test]
fn a_group_with_caches() {
    let caches = json!({ "enabled": true, "phase": "Degraded", "message": "the cache of \"ord\" does not follow that of \"iad\"", "sites": [
        { "name": "iad", "role": "master", "reachable": true, "ready": true, "engine": "dragonfly", "version": "df-v1.40.1" },
        { "name": "pdx", "role": "replica", "reachable": true, "ready": true, "engine": "dragonfly", "version": "df-v1.40.1",
          "linkStatus": "up", "sourceHost": "cache-iad:6379" },
        { "name": "ord", "role": "unreachable", "reachable": false, "ready": false, "message": "no server listens there" },
    ]});
    let mut group = Fixture::idle().status("dragonfly", caches).group();
    assert_eq!(
        super::caches::caches(&group),
        "",
        "the status outlives a cache that was disabled"
    );
    group.spec.dragonfly = Some(serde_json::from_value(json!({ "enabled": true })).unwrap());
    insta::assert_snapshot!(super::caches::caches(&group));
}

/// A run that is waiting for its claim shows the wait reason. spec: PF-CLI-01
#[test]
fn a_run_that_waits() {
    let waits = json!({ "admission": {
        "deadlineTime": "2026-04-20T14:42:00Z", "waitReason": "TargetNotReady", "waitDetail": "pdx follows ord",
    }});
    insta::assert_snapshot!(render_detail(&Fixture::admitting("Admitting").run(waits), NARROW));
}

/// A waiting emergency failover shows its cause, its wait reason and why each site was not promoted. spec: PF-CLI-01
#[test]
fn a_group_in_an_emergency() {
    let emergency = json!({
        "runID": crate::fixture::RUN, "revision": 4, "epoch": 2, "phase": "Surveying", "cause": "PrimaryUnreachable",
        "sourceSite": "iad", "startTime": "2026-04-20T14:39:50Z", "waitReason": "ConsentMissing",
        "waitDetail": "\"pdx\": its sidecar does not answer", "waitTime": "2026-04-20T14:39:55Z",
        "candidates": [
            { "name": "pdx", "reason": "ConsentMissing", "detail": "its sidecar does not answer" },
            { "name": "ord", "reason": "Role" },
        ],
        "message": "the old writer has stopped",
    });
    insta::assert_snapshot!(render_detail(&Fixture::idle().status("emergency", emergency), NARROW));
}

/// A deferred run shows the reason and the retry time. spec: PF-CLI-01
#[test]
fn a_run_that_is_deferred() {
    let deferred = json!({ "admission": { "deferReason": "CooldownActive", "retryTime": "2026-04-20T14:41:30Z" }});
    insta::assert_snapshot!(render_detail(&Fixture::admitting("Deferred").run(deferred), NARROW));
}

/// A rollback shows its reason and the target's warning. spec: PF-CLI-01
#[test]
fn a_run_that_rolled_back() {
    let rolled_back = json!({
        "rollback": { "reason": "LagTimeout", "intentTime": "2026-04-20T14:37:03Z" },
        "result": {
            "outcome": "RolledBack", "reason": "LagTimeout", "completionTime": "2026-04-20T14:37:05Z",
            "warnings": ["TargetReplicationNotRestored"],
        },
        "message": "pdx did not apply the fenced set within 5m0s",
    });
    insta::assert_snapshot!(render_detail(&Fixture::running("Failed").run(rolled_back), NARROW));
}

/// A run that a terminal marker names is shown as finished, regardless of its phase. spec: PF-CLI-01
#[test]
fn a_run_that_a_marker_ended() {
    insta::assert_snapshot!(render_detail(
        &Fixture::running("WaitingForLag").marker("SourceLeftFenced", "StatusStalled"),
        NARROW
    ));
}

/// A hold is marked and explained, with the command that acknowledges it. spec: PF-CLI-01
#[test]
fn a_group_that_is_held() {
    insta::assert_snapshot!(render_detail(
        &Fixture::running("Failed").with_automation_hold(),
        NARROW
    ));
}

/// A list has a line for each group, with held ones marked and marker outcomes shown. spec: PF-CLI-01
#[test]
fn a_list_of_groups() {
    let groups = [
        Fixture::idle().snapshot(),
        Fixture::succeeded().with_name("default", "billing").snapshot(),
        Fixture::running("Failed")
            .with_automation_hold()
            .with_name("default", "carts")
            .snapshot(),
        Fixture::running("Promoting")
            .marker("PromotedUnconfirmed", "StatusStalled")
            .with_name("shop", "stock")
            .snapshot(),
        Fixture::idle()
            .status("plannedFailover", json!({ "phase": "Resuming" }))
            .with_name("shop", "old")
            .snapshot(),
    ];
    insta::assert_snapshot!("list", list(&groups, NARROW, now()));
    insta::assert_snapshot!(
        "list_wide",
        list(
            &groups,
            Columns {
                wide: true,
                namespace: true
            },
            now()
        )
    );
}

/// Bus messages are rendered in time order, as the history of one run and as a list of runs.
#[test]
fn the_message_log_of_a_run() {
    let about = |revision: u64| RunRef {
        revision: Revision::new(revision),
        ..RunRef::of(&Fixture::succeeded().group()).unwrap()
    };
    let at = |millis: u64| Timestamp::new("2026-04-20T14:32:00Z".parse().unwrap()).after(Duration::from_millis(millis));
    let requested = Fact::Requested(Requested {
        value: "pdx".to_owned(),
    });
    let fenced = Fact::Fenced(Fenced {
        source_server_uuid: "3e11fa47-71ca-11e1-9e33-c80aa9429562".parse().unwrap(),
        gtid_set: "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9182731:9182733-9182740".to_owned(),
        apply_time: at(612),
        unreachable_peers: Vec::new(),
        ended_sessions: Vec::new(),
        target_caught_up: None,
    });
    let mut messages = [
        Message::fact("admission", at(0), about(0), 1, requested),
        Message::record("status-writer", at(17), &Fixture::admitting("Admitting").group(), 1).unwrap(),
        Message::fact("fencer", at(615), about(3), 1, fenced),
        Message::record("status-writer", at(960), &Fixture::succeeded().group(), 1).unwrap(),
    ];
    messages.rotate_left(2);
    insta::assert_snapshot!("story", message_log(&messages));
    insta::assert_snapshot!("runs", runs(&messages));
    insta::assert_snapshot!("no_story", message_log(&[]));
}

/// The timeline has milliseconds and marks the outage even if phases are absent or empty, and the history lists both
/// kinds of failover.
#[test]
fn a_group_with_a_history() {
    let start = 1_776_695_520_012_i64;
    let history = json!([
        {
            "runID": crate::fixture::RUN, "kind": "Planned", "startUnixMilliseconds": start,
            "phases": "Admitting=0,Fencing=95,WaitingForLag=121,Promoting=121,Publishing=190,Succeeded=204",
        },
        {
            "runID": "00000000-0000-4000-8000-000000000001", "kind": "Emergency", "startUnixMilliseconds": start - 3_600_000,
            "sourceSite": "pdx", "targetSite": "iad", "outcome": "Promoted", "reason": "PrimaryGone", "lostTransactionCount": 3,
        },
    ]);
    let outage = json!({ "writeOutage": { "startUnixMilliseconds": start + 95, "milliseconds": 95 } });
    insta::assert_snapshot!(render_detail(
        &Fixture::succeeded().run(outage).status("history", history),
        NARROW
    ));
}

/// The wait for a new group's first primary is not shown as an emergency failover.
#[test]
fn a_new_group_shows_no_emergency() {
    let emergency = json!({
        "runID": crate::fixture::RUN, "revision": 2, "epoch": 0, "phase": "Ended", "cause": "NoWriter", "startTime": now(),
        "result": { "outcome": "NotNeeded", "completionTime": now() },
    });
    let fresh = Fixture::idle().status("emergency", emergency);
    assert_eq!(render_detail(&fresh, NARROW), render_detail(&Fixture::idle(), NARROW));
}

/// A healthy group fits a screen, even with a cache, warnings and a full history.
#[test]
fn a_healthy_group_fits_one_screen() {
    let mut sites = Fixture::healthy().value()["status"]["sites"].take();
    sites[1]["problems"] = json!([{ "code": "NotCrashSafe", "message": "sync_binlog is 0" }]);
    let older = (1..5).map(|number| {
        json!({
            "runID": format!("00000000-0000-4000-8000-00000000000{number}"), "kind": "Emergency", "startUnixMilliseconds": 1_776_690_000_000_i64,
            "outcome": "Promoted", "lostTransactionCount": 0, "unacknowledgedTransactionCount": number, "undelayedSites": ["ord"],
            "detectionMilliseconds": 100_000, "writeOutage": { "startUnixMilliseconds": 1_776_690_000_000_i64, "milliseconds": 9_000 },
        })
    });
    let result = json!({ "outcome": "Succeeded", "completionTime": "2026-04-20T14:32:10Z" });
    let fixture = Fixture::healthy()
        .with_readiness("True", "Lossless", "pdx would take over")
        .status("sites", sites);
    let fixture = fixture.status(
        "plannedFailover",
        Fixture::succeeded().value()["status"]["plannedFailover"].take(),
    );
    let mut seen = fixture
        .run(json!({ "result": result, "targetSite": "iad", "sourceSite": "pdx" }))
        .status("history", older.collect())
        .snapshot();
    seen.liveness.absent_controllers = Some(Vec::new());
    let text = detail(&seen, NARROW, now());
    // The row of a cache takes one more line.
    assert!(text.lines().count() < 24, "{text}");
    insta::assert_snapshot!(text);
}

/// The status of a healthy group lists its latest rewind, automatic clone and restore.
#[test]
fn operations_are_in_the_history() {
    let server = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    let reclone = serde_json::json!({
        "site": "ord", "serverUUID": server, "phase": "Succeeded", "donor": "pdx", "automaticRetries": 0,
        "startTime": "2026-04-20T14:20:00Z", "completionTime": "2026-04-20T14:21:00Z",
    });
    let restore = serde_json::json!({
        "marker": server, "epoch": 1, "startTime": "2026-04-20T14:00:00Z", "completionTime": "2026-04-20T14:05:00Z",
    });
    let fixture = Fixture::healthy().status("reclone", reclone).status("restore", restore);
    let mut seen = fixture.snapshot();
    let tail = bloodraven_types::rejoin::SavedTail::new(
        crate::fixture::RUN.parse().unwrap(),
        format!("{server}:8-9"),
        "/tails/1".to_owned(),
    );
    seen.group.status.sites[1].saved_tail = Some(tail);
    let output = detail(
        &seen,
        Columns {
            wide: false,
            namespace: false,
        },
        now(),
    );
    for (kind, detail) in [
        ("Rewind", "2 unacknowledged transactions"),
        ("AutomaticClone", "from pdx"),
        ("Restore", "Succeeded"),
    ] {
        assert!(
            output.lines().any(|line| line.contains(kind) && line.contains(detail)),
            "{kind}: {output}"
        );
    }
}
