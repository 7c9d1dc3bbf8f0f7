//! Tests of request validation, run tracking and exit codes.

use std::assert_matches;

use bloodraven_types::enums::{Outcome, Warning};
use bloodraven_types::{Group, RunId};
use serde_json::json;

use crate::cluster::queries::held_run;
use crate::commands::cancel::{Withdrawal, plan_withdrawal};
use crate::fixture::{Fixture, RUN};
use crate::operations::promotion::follow::{RunTracker, Step};
use crate::operations::promotion::request::{Decision, PreviousRun, build_request, validate_request};
use crate::output::ending::RunResult;

fn decide(fixture: &Fixture, target: &str) -> Decision {
    validate_request(&fixture.group(), &build_request(target, None, None).unwrap())
}

fn run_id() -> RunId {
    RUN.parse().unwrap()
}

fn tracker(group: &Group, before: Option<RunId>, deferred: bool) -> RunTracker {
    RunTracker::new(
        group.uid.clone(),
        "pdx".into(),
        "pdx".to_owned(),
        PreviousRun {
            run_id: before,
            deferred,
        },
    )
}

/// The annotation value follows the grammar, and arguments cannot inject other fields. spec: PF-CLI-02
#[test]
fn the_value_follows_the_grammar() {
    let request = build_request("pdx", Some("30s"), Some("iad")).unwrap();
    assert_eq!(request.to_string(), "pdx:maxLagWait=30s:expect=iad");
    for (site, wait) in [
        ("pdx", "2h"),
        ("pdx", "soon"),
        ("pdx:expect=iad", "5s"),
        ("", "5s"),
        ("p dx", "5s"),
    ] {
        assert!(build_request(site, Some(wait), None).is_err(), "{site:?} {wait:?}");
    }
}

/// A site that is not in the spec or cannot be promoted is refused before anything is written. spec: PF-CLI-02
#[test]
fn names_are_checked_first() {
    let Decision::Invalid(problem) = decide(&Fixture::idle(), "lhr") else {
        panic!("lhr was accepted")
    };
    assert!(problem.contains("iad, pdx, ord"), "{problem}");
    let Decision::Invalid(problem) = decide(&Fixture::idle(), "PDX") else {
        panic!("PDX was accepted")
    };
    assert!(problem.ends_with("pdx?"), "{problem}");
    let expected = build_request("pdx", None, Some("IAD")).unwrap();
    let Decision::Invalid(problem) = validate_request(&Fixture::idle().group(), &expected) else {
        panic!("IAD was accepted")
    };
    assert!(problem.ends_with("iad?"), "{problem}");
    let Decision::Invalid(problem) = decide(&Fixture::idle(), "ord") else {
        panic!("ord was accepted")
    };
    assert!(problem.contains("DisasterRecovery"), "{problem}");
}

/// A pending request, a run in progress or a hold blocks a new request. A finished run does not.
#[test]
fn a_busy_group_is_not_asked() {
    let busy = [
        Fixture::idle().request("pdx:maxLagWait=5s"),
        Fixture::admitting("Admitting"),
        Fixture::running("Promoting"),
        Fixture::running("Failed").with_automation_hold(),
    ];
    for fixture in busy {
        assert_matches!(decide(&fixture, "pdx"), Decision::Busy(_), "{fixture:?}");
    }
    let free = Fixture::running("Promoting").marker("SourceLeftFenced", "StatusStalled");
    assert_matches!(decide(&free, "pdx"), Decision::Submit { .. });
    let deferred = decide(&Fixture::admitting("Deferred"), "pdx");
    let before = PreviousRun {
        run_id: Some(run_id()),
        deferred: true,
    };
    assert_eq!(
        deferred,
        Decision::Submit {
            value: "pdx".to_owned(),
            before
        }
    );
}

/// No failover to the active site is requested, unless the failover record shows that `activeSite` is stale.
#[test]
fn an_active_target_is_nothing_to_ask_for() {
    assert_eq!(decide(&Fixture::idle(), "iad"), Decision::AlreadyActive);
    let moved = json!({ "time": "2026-04-20T14:39:59Z", "target": "pdx" });
    assert_matches!(
        decide(&Fixture::idle().status("lastFailover", moved), "iad"),
        Decision::Submit { .. }
    );
}

/// The wait detail appears only once in a progress line, however the message is worded.
#[test]
fn a_wait_is_reported_once() {
    let mut tracker = tracker(&Fixture::idle().request("pdx").group(), None, false);
    let waits = json!({
        "admission": { "waitReason": "TargetLagging", "waitDetail": "pdx is behind" },
        "message": "the same wait in other words",
    });
    assert_eq!(
        tracker.process_update(&Fixture::admitting("Admitting").run(waits).group()),
        Step::Progress("phase: Admitting — waiting: TargetLagging (pdx is behind)".to_owned())
    );
}

/// A run is tracked from the request to its outcome, and each step is printed once. spec: PF-CLI-02
#[test]
fn a_run_is_followed_to_its_end() {
    let idle = Fixture::idle().request("pdx");
    let mut tracker = tracker(&idle.group(), None, false);
    let requested = Step::Progress("phase: (requested) — waiting for admission".to_owned());
    assert_eq!(tracker.process_update(&idle.group()), requested);
    assert_eq!(tracker.process_update(&idle.group()), Step::Unchanged);
    let waits = json!({ "admission": { "waitReason": "AuthorityUnsettled" }, "message": "asked" });
    let waiting = Fixture::admitting("Admitting").run(waits).group();
    assert_eq!(
        tracker.process_update(&waiting),
        Step::Progress("phase: Admitting — waiting: AuthorityUnsettled; asked".to_owned())
    );
    assert_eq!(tracker.process_update(&waiting), Step::Unchanged);
    assert_eq!(tracker.run_id(), Some(run_id()));
    let running = Fixture::running("WaitingForLag").group();
    assert_eq!(
        tracker.process_update(&running),
        Step::Progress("phase: WaitingForLag".to_owned())
    );
    let Step::Ended(ending) = tracker.process_update(&Fixture::succeeded().group()) else {
        panic!("the run has not ended")
    };
    assert_eq!((ending.outcome, ending.exit_code()), (Outcome::Succeeded, 0));
    assert_eq!(ending.warnings, [Warning::UnreachablePeers]);
}

/// The previous run is never mistaken for the requested one. spec: PF-CLI-02
#[test]
fn an_older_run_is_not_followed() {
    let mut tracker = tracker(&Fixture::idle().group(), Some(run_id()), false);
    let older = Fixture::succeeded().request("pdx").group();
    assert_matches!(tracker.process_update(&older), Step::Progress(_));
    assert_eq!(tracker.process_update(&Fixture::succeeded().group()), Step::Withdrawn);
}

/// A request that is removed without a run counts as refused. A recreated group or a replaced run stops the tracking.
#[test]
fn what_cannot_be_followed_is_said() {
    let idle = Fixture::idle().group();
    assert_eq!(tracker(&idle, None, false).process_update(&idle), Step::Withdrawn);
    let mut recreated = idle.clone();
    recreated.uid = "another".into();
    assert_matches!(tracker(&idle, None, false).process_update(&recreated), Step::Lost(_));
    let mut tracker = tracker(&idle, None, false);
    tracker.process_update(&Fixture::running("Fencing").group());
    assert_matches!(tracker.process_update(&idle), Step::Lost(_));
}

/// A deferred run shows its retry time. If it adopts the new target, it is tracked as the requested run.
/// spec: PF-REQ-07
#[test]
fn a_deferred_run_is_followed() {
    let deferred = json!({ "admission": { "deferReason": "CooldownActive", "retryTime": "2026-04-20T14:41:30Z" }});
    let group = Fixture::admitting("Deferred").run(deferred).group();
    let mut tracker = tracker(&group, Some(run_id()), true);
    let Step::Deferred {
        line: Some(line),
        retry: Some(_),
    } = tracker.process_update(&group)
    else {
        panic!("the run is not deferred")
    };
    assert!(
        line.contains("CooldownActive, next attempt at 2026-04-20T14:41:30Z"),
        "{line}"
    );
    assert_matches!(tracker.process_update(&group), Step::Deferred { line: None, .. });
}

/// A terminal marker that names the run ends `--wait`, regardless of the phase. spec: PF-CLI-02
#[test]
fn a_marker_ends_the_wait() {
    let marked = Fixture::running("Promoting")
        .marker("SourceLeftFenced", "StatusStalled")
        .group();
    let Step::Ended(ending) = tracker(&marked, None, false).process_update(&marked) else {
        panic!("the run has not ended")
    };
    assert!(ending.by_marker);
    assert_eq!(
        (ending.to_string().as_str(), ending.exit_code()),
        ("SourceLeftFenced:StatusStalled", 3)
    );
}

/// A marker for another run, with another schema version or in another format is ignored.
#[test]
fn a_foreign_marker_proves_nothing() {
    let of_another = Fixture::running("Promoting").marker("Succeeded", "StatusStalled");
    let of_another = of_another.run(json!({ "runID": "00000000-0000-7000-8000-000000000001" }));
    assert_eq!(RunResult::of(&of_another.group()), None);
    for payload in [
        "{}",
        "done",
        &format!(r#"{{"schemaVersion":2,"runID":"{RUN}","outcome":"Succeeded"}}"#),
    ] {
        let mut group = Fixture::running("Promoting").group();
        group
            .annotations
            .insert(bloodraven_types::annotation::TERMINAL.to_owned(), payload.to_owned());
        assert_eq!(RunResult::of(&group), None, "{payload}");
    }
}

/// Each outcome has an exit code of its own. spec: PF-CLI-02
#[test]
fn exit_codes_follow_the_outcome() {
    let codes: Vec<u8> = Outcome::ALL
        .iter()
        .map(|&outcome| {
            RunResult {
                outcome,
                reason: None,
                warnings: Vec::new(),
                by_marker: false,
            }
            .exit_code()
        })
        .collect();
    assert_eq!(codes, [0, 1, 2, 3, 4, 5]);
}

/// The current hold is acknowledged, whether the status or only the marker records it. spec: PF-CLI-03
#[test]
fn the_hold_that_stands_is_acknowledged() {
    assert_eq!(held_run(&Fixture::idle().group()), None);
    assert_eq!(
        held_run(&Fixture::running("Failed").with_automation_hold().group()),
        Some(run_id())
    );
    let by_marker = Fixture::running("Promoting").marker("ManualRecoveryRequired", "ForeignWritable");
    assert_eq!(held_run(&by_marker.group()), Some(run_id()));
    let other = Fixture::running("Promoting").marker("SourceLeftFenced", "StatusStalled");
    assert_eq!(held_run(&other.group()), None);
}

/// A waiting request can be canceled. For a run that has started, the error shows its phase. spec: PF-ADM-06
#[test]
fn only_what_has_not_begun_is_withdrawn() {
    let request = Withdrawal::Request;
    assert_eq!(
        plan_withdrawal(&Fixture::idle().request("pdx").group()).unwrap(),
        request("pdx")
    );
    let deferred = Fixture::admitting("Deferred").request("pdx:maxLagWait=30s");
    assert_eq!(
        plan_withdrawal(&deferred.group()).unwrap(),
        request("pdx:maxLagWait=30s")
    );
    // The annotation may already have been removed when the request was accepted.
    for waiting in [
        Fixture::admitting("Admitting"),
        Fixture::admitting("Admitting").request("pdx"),
    ] {
        assert_eq!(plan_withdrawal(&waiting.group()).unwrap(), Withdrawal::Run(run_id()));
    }
    for (fixture, words) in [
        (Fixture::idle(), "no planned failover"),
        (Fixture::succeeded(), "no planned failover"),
        (Fixture::running("Promoting"), "has started (phase Promoting)"),
    ] {
        let problem = plan_withdrawal(&fixture.group()).unwrap_err().to_string();
        assert!(problem.contains(words), "{problem}");
    }
}
