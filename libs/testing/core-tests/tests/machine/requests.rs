//! Handling of the request annotation: it starts a run, is rejected, or is ignored.

use bloodraven_group::run::step::Input;
use bloodraven_types::annotation::{CANCEL, OVERWRITTEN, PLANNED_FAILOVER};
use bloodraven_types::enums::{OnCooldown, OnSyncTimeout};
use bloodraven_types::{
    ConfigDuration, EventReason, Fact, GroupSpec, Outcome, Phase, Reason, Revision, SiteState, WaitReason,
};

use crate::kit::{FRA, IAD, PDX, World, facts, groups, site};

/// An annotation starts a run with the request's ID at revision 1, and is removed once it is accepted.
/// spec: PF-REQ-01, PF-REQ-10
#[test]
fn an_annotation_starts_a_run() {
    let mut world = World::orders();
    world.write_request(PDX);
    let Input::Requested { run_id, .. } = world.request() else {
        panic!("a request")
    };
    let follows = world.apply_first_write(world.request()).unwrap();
    assert_eq!(world.run().run_id, run_id);
    assert_eq!(world.run().revision, Revision::new(1));
    assert_eq!(world.phase(), Phase::Admitting);
    assert_eq!(world.run().target_site, site(PDX));
    assert!(world.run().admission.validation_time.is_some());
    assert!(world.has_request(), "its removal is a write of its own");
    world.input(follows.unwrap()).unwrap();
    assert!(!world.has_request());
    assert!(
        world
            .last_event_message(EventReason::PlannedFailoverStarted)
            .contains(PDX)
    );
}

/// An override in the annotation applies to the run, and the other settings come from the spec.
/// spec: PF-REQ-03, PF-SET-02
#[test]
fn an_override_applies_to_the_run() {
    let mut world = World::orders();
    world.group.spec.planned_failover.drain_timeout = ConfigDuration::seconds(7);
    world.annotate("pdx:maxLagWait=30s");
    assert_eq!(world.run().settings.max_lag_wait, ConfigDuration::seconds(30));
    assert_eq!(world.run().settings.drain_timeout, ConfigDuration::seconds(7));
}

/// A malformed value is rejected with an Event, counted under the requested site and removed, without recording a run.
/// spec: PF-REQ-03, PF-REQ-04
#[test]
fn a_malformed_value_records_no_run() {
    let cases = [
        (":maxLagWait=5s", "invalid"),
        ("pdx:colour=red", "pdx"),
        ("pdx:maxLagWait=5s:maxLagWait=5s", "pdx"),
        ("pdx:", "pdx"),
        ("p dx", "invalid"),
        ("pdx:maxLagWait=0s", "pdx"),
        ("pdx:maxLagWait=2h", "pdx"),
        ("pdx:maxLagWait=soon", "pdx"),
    ];
    for (value, counted_under) in cases {
        let mut world = World::orders();
        world.annotate(value);
        assert!(world.group.run().is_none(), "{value}");
        assert!(!world.has_request(), "{value}");
        assert_eq!(world.count_events(EventReason::PlannedFailoverRejected), 1, "{value}");
        assert_eq!(
            world.counted_outcomes(),
            [(counted_under, Outcome::NotStarted)],
            "{value}"
        );
    }
}

/// A spec timer that is zero or out of bounds (possible in an object stored under another schema) rejects every request
/// that would use it, instead of falling back to the default or fencing the source for a zero wait. spec: PF-SET-01
#[test]
fn a_timer_out_of_bounds_refuses_the_request() {
    type Change = fn(&mut GroupSpec, ConfigDuration);
    let cases: [(&str, Change, u64); 5] = [
        (
            "plannedFailover.maxLagWait",
            |spec, span| spec.planned_failover.max_lag_wait = span,
            3600,
        ),
        (
            "plannedFailover.drainTimeout",
            |spec, span| spec.planned_failover.drain_timeout = span,
            600,
        ),
        (
            "plannedFailover.maxLagAtFence",
            |spec, span| spec.planned_failover.max_lag_at_fence = span,
            3600,
        ),
        (
            "plannedFailover.fenceGrace",
            |spec, span| spec.planned_failover.fence_grace = span,
            20,
        ),
        (
            "dragonfly.plannedFailover.maxSyncWait",
            |spec, span| spec.dragonfly.as_mut().unwrap().planned_failover.max_sync_wait = span,
            600,
        ),
    ];
    for (field, change, most) in cases {
        for (seconds, refused) in [(0, true), (1, false), (most, false), (most + 1, true)] {
            let mut world = World::with_cache(OnSyncTimeout::Proceed);
            change(&mut world.group.spec, ConfigDuration::seconds(seconds));
            world.annotate(PDX);
            assert_eq!(world.group.run().is_none(), refused, "{field} {seconds}");
            if refused {
                assert!(!world.has_request());
                assert_eq!(world.counted_outcomes(), [(PDX, Outcome::NotStarted)]);
                let (event, message) = world.events()[0];
                assert_eq!(event, EventReason::PlannedFailoverRejected);
                let named = format!(
                    "spec.{field} is {}, which is out of bounds",
                    ConfigDuration::seconds(seconds)
                );
                assert!(message.contains(&named), "{message}");
            }
        }
    }
    let mut world = World::at_phase(Phase::Deferred);
    world.group.spec.planned_failover.drain_timeout = ConfigDuration::seconds(0);
    world.tick_after(600);
    world.assert_ended(Outcome::NotStarted, Reason::InvalidAnnotation);
    assert!(world.run().message.contains("drainTimeout"), "{}", world.run().message);
    assert!(!world.has_request());
}

/// A request for the active site is removed with a normal Event, without recording a run. spec: PF-REQ-05
#[test]
fn the_active_site_is_skipped() {
    let mut world = World::orders();
    world.annotate(IAD);
    assert!(world.group.run().is_none());
    assert!(!world.has_request());
    assert_eq!(world.count_events(EventReason::PlannedFailoverSkipped), 1);
    assert!(!EventReason::PlannedFailoverSkipped.is_warning());
    assert!(world.counted_outcomes().is_empty());
}

/// In every active phase, a duplicate of the run's own request is removed silently. spec: PF-REQ-06
#[test]
fn a_duplicate_request_is_removed_silently() {
    for phase in live_phases() {
        for copy in ["pdx", "pdx:maxLagWait=5m"] {
            let mut world = World::at_phase(phase);
            let before = (world.run().clone(), world.effects.len());
            world.annotate(copy);
            assert!(!world.has_request(), "{phase} {copy}");
            assert_eq!(before, (world.run().clone(), world.effects.len()), "{phase} {copy}");
        }
    }
}

/// In every active phase, a different request is removed with a warning and does not affect the run.
/// spec: PF-REQ-06, PF-REQ-09
#[test]
fn another_request_is_ignored_during_a_run() {
    for phase in live_phases() {
        for other in ["iad", "pdx:maxLagWait=30s", "fra", "nowhere"] {
            let mut world = World::at_phase(phase);
            let before = world.run().clone();
            world.annotate(other);
            assert!(!world.has_request(), "{phase} {other}");
            assert_eq!(before, *world.run(), "{phase} {other}");
            assert!(
                world.counted_outcomes().is_empty(),
                "{phase} {other}: ignored, not ended"
            );
            assert_eq!(
                world.last_event_message(EventReason::PlannedFailoverRejected),
                "planned-failover annotation ignored: a previous planned failover is still running"
            );
        }
    }
}

fn live_phases() -> Vec<Phase> {
    let live = |phase: &&Phase| !phase.is_terminal() && **phase != Phase::Deferred;
    Phase::ALL.iter().filter(live).copied().collect()
}

/// A run that waits for validation keeps its annotation, and still ignores any other request.
/// spec: PF-REQ-10, PF-REQ-06
#[test]
fn a_wait_before_the_validation_keeps_the_annotation() {
    let mut world = World::orders();
    world.group.status.active_site = None;
    world.annotate(PDX);
    assert_eq!(world.phase(), Phase::Admitting);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
    world.input(world.request()).unwrap();
    assert!(world.has_request());
    world.group.status.active_site = Some(site(IAD));
    world.tick_after(5);
    assert!(world.run().admission.validation_time.is_some());
    assert!(!world.has_request(), "validation has accepted");

    let mut world = World::orders();
    world.group.status.active_site = None;
    world.annotate(PDX);
    world.annotate("pdx:maxLagWait=30s");
    assert!(!world.has_request());
    assert_eq!(world.count_events(EventReason::PlannedFailoverRejected), 1);
}

/// A run that ends as `NotStarted` removes the annotation that it evaluated. spec: PF-REQ-10
#[test]
fn a_run_that_did_not_start_removes_its_annotation() {
    // Rejected immediately.
    let mut world = World::orders();
    groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable;
    world.annotate("pdx:maxLagWait=30s");
    world.assert_ended(Outcome::NotStarted, Reason::TargetUnhealthy);
    assert!(!world.has_request());
    // Rejected after waiting for validation.
    let mut world = World::orders();
    world.group.status.active_site = None;
    world.annotate(PDX);
    world.tick_after(120);
    world.assert_ended(Outcome::NotStarted, Reason::AdmissionTimeout);
    assert!(!world.has_request());
}

/// A value written while another was being evaluated is left for the next pass. spec: PF-REQ-08
#[test]
fn a_concurrently_written_value_is_kept() {
    // The message refers to a value that has been replaced.
    let mut world = World::orders();
    world.write_request(PDX);
    let stale = world.request();
    world.write_request("pdx:maxLagWait=30s");
    world.input(stale).unwrap();
    assert!(world.group.run().is_none());
    assert_eq!(world.group.annotation(PLANNED_FAILOVER), Some("pdx:maxLagWait=30s"));
    // A request ends just as the next one arrives.
    for newer in ["fra", "pdx:maxLagWait=30s"] {
        let mut world = World::orders();
        world.group.status.active_site = None;
        world.annotate(PDX);
        world.write_request(newer);
        world.tick_after(120);
        assert_eq!(world.phase(), Phase::Failed);
        assert_eq!(world.group.annotation(PLANNED_FAILOVER), Some(newer));
    }
    // A removal applies only to the value that it names.
    let mut world = World::orders();
    world.write_request(FRA);
    world.input(Input::RemoveRequest { value: PDX.to_owned() }).unwrap();
    assert!(world.has_request());
    world.input(Input::RemoveRequest { value: FRA.to_owned() }).unwrap();
    assert!(!world.has_request());
}

/// A deferred run resumes with the annotation's current target and settings. spec: PF-REQ-07, PF-SET-02
#[test]
fn a_deferred_run_resumes_with_the_current_annotation() {
    let mut world = World::at_phase(Phase::Deferred);
    let run_id = world.run().run_id;
    groups::spec_of(&mut world.group, FRA).role = bloodraven_types::SiteRole::PrimaryCandidate;
    world.annotate("fra:maxLagWait=30s");
    assert_eq!(world.phase(), Phase::Deferred, "the annotation is kept");
    assert!(world.has_request());
    assert_eq!(world.run().target_site, site(PDX));
    world.group.spec.planned_failover.drain_timeout = ConfigDuration::seconds(9);
    world.tick_after(200);
    assert_eq!(world.phase(), Phase::Admitting);
    assert_eq!(world.run().run_id, run_id);
    assert_eq!(world.run().target_site, site(FRA));
    assert_eq!(world.run().settings.max_lag_wait, ConfigDuration::seconds(30));
    assert_eq!(world.run().settings.drain_timeout, ConfigDuration::seconds(9));
    assert!(!world.has_request(), "validation has accepted");
}

/// Removing a deferred run's annotation cancels the run, whether a message or a tick detects the removal.
/// spec: PF-REQ-07
#[test]
fn a_deferred_run_is_cancelled_by_removing_its_annotation() {
    for reported in [true, false] {
        let mut world = World::at_phase(Phase::Deferred);
        world.remove_request();
        if reported {
            world.deliver(Fact::Cancelled(bloodraven_types::fact::Cancelled {}));
        } else {
            world.tick();
        }
        world.assert_ended(Outcome::NotStarted, Reason::Canceled);
    }
    // A late cancellation is ignored when the annotation is present again.
    let mut world = World::at_phase(Phase::Deferred);
    world.deliver(Fact::Cancelled(bloodraven_types::fact::Cancelled {}));
    assert_eq!(world.phase(), Phase::Deferred);
}

/// The cancel annotation ends a run in admission only if it names that run, and is removed afterwards.
#[test]
fn a_waiting_run_is_cancelled_by_its_id() {
    for reported in [None, Some(facts::granted())] {
        let mut world = World::at_phase(Phase::Admitting);
        world.set_annotation(CANCEL, "another");
        world.tick();
        assert_eq!(world.phase(), Phase::Admitting, "no user has withdrawn this one");
        let run_id = world.run().run_id.to_string();
        world.set_annotation(CANCEL, &run_id);
        // A grant already in flight does not override the cancellation.
        match reported {
            Some(granted) => world.deliver(granted),
            None => world.tick(),
        }
        world.assert_ended(Outcome::NotStarted, Reason::Canceled);
        assert!(!world.has_request());
        world.tick();
        assert_eq!(world.group.annotation(CANCEL), None);
    }
    // A run that has started fencing continues.
    let mut world = World::at_phase(Phase::Fencing);
    let run_id = world.run().run_id.to_string();
    world.set_annotation(CANCEL, &run_id);
    world.tick();
    assert_eq!(world.phase(), Phase::Fencing);
}

/// A run that waits for validation is canceled when an administrator removes its annotation, but not when the status
/// writer removes a request that overwrote it. spec: PF-REQ-06, PF-REQ-10
#[test]
fn a_run_that_keeps_its_annotation_is_cancelled_by_its_removal() {
    let waiting = || {
        let mut world = World::orders();
        world.group.status.active_site = None;
        world.annotate(PDX);
        assert!(world.has_request());
        world
    };
    for later in [&[][..], &[FRA, PDX]] {
        let mut world = waiting();
        for value in later {
            world.annotate(value);
        }
        world.remove_request();
        world.tick();
        world.assert_ended(Outcome::NotStarted, Reason::Canceled);
    }
    for other in [FRA, "pdx:nonsense"] {
        let mut world = waiting();
        world.annotate(other);
        world.tick();
        assert!(!world.has_request(), "{other}");
        assert_eq!(world.phase(), Phase::Admitting, "{other}");
        world.tick_after(121);
        world.tick();
        assert_eq!(world.group.annotation(OVERWRITTEN), None);
    }
}

/// A deferred run that finds a malformed value when it resumes ends and removes the value. spec: PF-REQ-07, PF-REQ-10
#[test]
fn a_malformed_value_ends_a_deferred_run() {
    let mut world = World::at_phase(Phase::Deferred);
    world.write_request("pdx:maxLagWait=2h");
    world.tick_after(200);
    world.assert_ended(Outcome::NotStarted, Reason::InvalidAnnotation);
    assert!(!world.has_request());
    assert_eq!(world.count_events(EventReason::PlannedFailoverRejected), 1);
}

/// Only a new request replaces a finished run's status. spec: PF-REQ-09
#[test]
fn a_new_request_replaces_a_finished_run() {
    for phase in [Phase::Succeeded, Phase::Failed] {
        let mut world = World::at_phase(phase);
        let old = world.run().run_id;
        world.group.status.active_site = Some(site(IAD));
        world.tick_after(500);
        assert_eq!(world.run().run_id, old, "{phase}: kept until then");
        world.annotate(PDX);
        assert_ne!(world.run().run_id, old, "{phase}");
        assert_eq!(world.phase(), Phase::Admitting, "{phase}");
        assert_eq!(world.run().revision, Revision::new(1), "{phase}");
        assert_eq!(world.run().result, None, "{phase}");
    }
}

/// A request's `expect` precondition is checked immediately, and again after a deferral. spec: X-CAS-01
#[test]
fn an_unexpected_active_site_refuses_the_request() {
    let mut world = World::orders();
    world.annotate("pdx:expect=fra");
    world.assert_ended(Outcome::NotStarted, Reason::UnexpectedActiveSite);
    assert!(world.run().message.contains("\"fra\"") && world.run().message.contains(IAD));
    assert!(!world.has_request());

    let mut world = World::orders();
    world.annotate("pdx:expect=iad");
    assert_eq!(world.phase(), Phase::Admitting);

    let mut world = World::orders();
    world.group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
    groups::record_failover(&mut world.group, IAD, -100);
    world.annotate("pdx:expect=iad");
    assert_eq!(world.phase(), Phase::Deferred);
    world.group.status.active_site = Some(site(FRA));
    groups::record_failover(&mut world.group, FRA, -90);
    world.tick_after(300);
    world.assert_ended(Outcome::NotStarted, Reason::UnexpectedActiveSite);
}
