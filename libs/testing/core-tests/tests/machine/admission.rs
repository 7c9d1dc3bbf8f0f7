//! Admission: validation, waits, deadlines, cooldowns, and state left by an earlier run.

use std::assert_matches;

use bloodraven_failover::{Refusal, planned};
use bloodraven_group::run::step::{Effect, Input};
use bloodraven_types::annotation::{LAST_FAILOVER, PLANNED_FAILOVER, RECLONE_SITE};
use bloodraven_types::enums::{DeferReason, OnCooldown, RecoveryState};
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::{
    Command, ConfigDuration, EventReason, Outcome, Phase, Reason, SiteRole, SiteState, WaitReason, Warning,
};

use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, groups, site};

fn not_started(reason: Reason) -> (Outcome, Option<Reason>) {
    (Outcome::NotStarted, Some(reason))
}

/// A target that is not a candidate in the spec is rejected immediately, even if the status names no active site.
/// spec: PF-ADM-01, PF-ADM-10, PF-ADM-15
#[test]
fn only_candidates_are_targets() {
    for (target, reason) in [
        (FRA, Reason::TargetNotPromotable),
        (AMS, Reason::TargetNotPromotable),
        ("nowhere", Reason::UnknownSite),
    ] {
        for active in [Some(site(IAD)), None] {
            let mut world = World::orders();
            world.group.status.active_site = active;
            world.annotate(target);
            assert_eq!(world.ending(), not_started(reason), "{target}");
            assert!(world.run().message.contains(target));
            assert!(!world.has_request());
            assert!(world.run().fence.is_none() && world.run().source_site.is_none());
        }
    }
}

/// Each validation failure ends the run with its own reason, whether found at the request or in a later pass.
/// spec: PF-ADM-02, PF-ADM-03, PF-ADM-15
#[test]
fn each_refusal_ends_the_run_with_its_reason() {
    type Cause = fn(&mut World);
    let causes: [(Reason, Cause); 8] = [
        (Reason::DivergentTarget, |world| {
            groups::status_of(&mut world.group, PDX).divergent_gtid = Some("x:1".to_owned());
        }),
        (Reason::TargetUnhealthy, |world| {
            groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable;
        }),
        (Reason::TargetUnhealthy, |world| {
            groups::status_of(&mut world.group, PDX).state = SiteState::Writable;
        }),
        (Reason::TargetUnhealthy, |world| {
            groups::status_of(&mut world.group, PDX).recovery_state = Some(RecoveryState::NeedsReclone);
        }),
        (Reason::TargetUnhealthy, |world| {
            let value = "pdx:confirm=orders".to_owned();
            world.group.annotations.insert(RECLONE_SITE.to_owned(), value);
        }),
        (Reason::CooldownActive, |world| {
            groups::record_failover(&mut world.group, IAD, world.now - 298)
        }),
        (Reason::InvalidFailoverState, |world| {
            groups::annotate_failover(&mut world.group, "yesterday", IAD);
        }),
        (Reason::TargetNotPromotable, |world| {
            groups::spec_of(&mut world.group, PDX).role = SiteRole::DisasterRecovery;
        }),
    ];
    for (reason, cause) in causes {
        let mut world = World::orders();
        cause(&mut world);
        world.annotate(PDX);
        assert_eq!(world.ending(), not_started(reason), "at the request");
        assert_eq!(world.count_events(EventReason::PlannedFailoverRejected), 1);

        let mut world = World::orders();
        world.annotate(PDX);
        cause(&mut world);
        world.tick_after(1);
        assert_eq!(world.ending(), not_started(reason), "at a later pass");
    }
}

/// A refusal reported by the probes ends the run with the reported reason. spec: PF-ADM-02, PF-ADM-15
#[test]
fn a_reported_refusal_ends_the_run() {
    for reason in [
        Reason::KeyringRotation,
        Reason::ConcurrentOperation,
        Reason::TargetUnhealthy,
    ] {
        let mut world = World::at_phase(Phase::Admitting);
        world.deliver(facts::refused(reason));
        assert_eq!(world.ending(), not_started(reason));
    }
}

/// A request whose target became active while it waited ends with `AlreadyActive`. spec: PF-ADM-10, PF-ADM-15
#[test]
fn a_target_that_was_just_promoted_is_already_active() {
    let mut world = World::orders();
    world.group.status.active_site = None;
    world.annotate(PDX);
    world.group.status.active_site = Some(site(PDX));
    groups::record_failover(&mut world.group, PDX, 3);
    world.tick_after(4);
    assert_eq!(world.ending(), not_started(Reason::AlreadyActive));
}

/// While another failover is in flight, the request waits and is validated only once authority settles.
/// spec: PF-ADM-10, PF-ADM-12
#[test]
fn an_unsettled_primary_is_waited_for() {
    // The failover record is ahead of the status.
    let mut world = World::orders();
    groups::record_failover(&mut world.group, FRA, -60);
    groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable;
    world.annotate(PDX);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
    // The request keeps waiting, and is validated when the record is two minutes old.
    world.tick_after(59);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
    assert_eq!(world.run().admission.validation_time, None);
    world.tick_after(1);
    assert_eq!(world.ending(), not_started(Reason::TargetUnhealthy));
    // A record older than two minutes no longer makes the request wait.
    let mut world = World::orders();
    groups::record_failover(&mut world.group, FRA, -400);
    world.annotate(PDX);
    assert_eq!(world.run().admission.wait_reason, None);
    // A record that is newer than the run makes the run wait again.
    groups::record_failover(&mut world.group, FRA, 10);
    world.tick_after(11);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
    world.group.status.active_site = Some(site(FRA));
    groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
    world.tick_after(1);
    assert_eq!(world.ending(), not_started(Reason::CooldownActive));
}

/// Admission times out two minutes after entering `Admitting`, even if a grant arrives at the deadline, and the message
/// names the last wait reason. spec: PF-ADM-04
#[test]
fn an_ungranted_request_ends_after_two_minutes() {
    let mut world = World::at_phase(Phase::Admitting);
    assert_eq!(world.run().admission.deadline_time, Some(at(120)));
    world.deliver(facts::waiting(
        WaitReason::PeerUnreadable,
        "site \"fra\" does not answer",
    ));
    world.tick_after(119);
    assert_eq!(world.phase(), Phase::Admitting);
    world.advance_clock(1);
    let mut late = world.clone();
    late.deliver(facts::granted());
    world.tick();
    for world in [world, late] {
        assert_eq!(world.ending(), not_started(Reason::AdmissionTimeout));
        assert!(world.run().message.contains("PeerUnreadable"));
        assert!(world.run().message.contains("site \"fra\" does not answer"));
    }
}

/// A grant that is stale, or comes from a clock that is ahead, is requested again before fencing and reported once; a
/// fresh grant is accepted. spec: PF-ADM-11
#[test]
fn a_stale_grant_is_requested_again() {
    for wrong in [-6, 6] {
        let mut world = World::at_phase(Phase::Admitting);
        world.advance_clock(40);
        for _ in 0..3 {
            world.deliver(facts::granted_at(Some(at(40 + wrong))));
            assert_eq!(world.phase(), Phase::Admitting);
            assert_matches!(world.command(), Command::ProbeGrant(_));
        }
        assert_eq!(world.run().admission.wait_reason, Some(WaitReason::PreflightFailed));
        assert!(world.run().admission.wait_detail.as_ref().unwrap().contains("clock"));
        assert_eq!(world.count_events(EventReason::PlannedFailoverAdmissionDelayed), 1);
        world.deliver(facts::granted_at(Some(at(39))));
        assert_eq!(world.phase(), Phase::Fencing);
    }
    let mut older_release = World::at_phase(Phase::Admitting);
    older_release.deliver(facts::granted());
    assert_eq!(older_release.phase(), Phase::Fencing);
}

/// A waiting run adopts `endBlockers` from a second request for the same target, which is removed as a duplicate; once
/// the run is fencing, such a request is rejected. spec: X-BUSY-01, PF-REQ-06
#[test]
fn a_waiting_run_adopts_end_blockers() {
    let mut world = World::at_phase(Phase::Admitting);
    let run_id = world.run().run_id;
    world.deliver(facts::waiting(WaitReason::FenceWouldBlock, "session 7 of app: DELETE"));
    world.annotate("pdx:endBlockers=true");
    assert_eq!(world.run().run_id, run_id);
    assert!(!world.has_request());
    let Command::ProbeGrant(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert!(command.end_blockers);
    assert_eq!(world.count_events(EventReason::PlannedFailoverRejected), 0);

    world.deliver(facts::granted());
    world.annotate("pdx:endBlockers=true");
    assert!(!world.has_request());
    assert_eq!(world.count_events(EventReason::PlannedFailoverRejected), 0, "a copy");

    let mut fenced = World::at_phase(Phase::Fencing);
    fenced.annotate("pdx:endBlockers=true");
    assert_eq!(
        fenced.count_events(EventReason::PlannedFailoverRejected),
        1,
        "too late for that"
    );
}

/// Under `Reject`, the cooldown rejects a request up to its last second, whether the failover is recorded in the status
/// or only in the annotations. spec: PF-ADM-05
#[test]
fn a_cooldown_rejects() {
    for (seconds, rejected) in [(-299, true), (-300, false)] {
        for annotated in [false, true] {
            let mut world = World::orders();
            if annotated {
                groups::record_failover(&mut world.group, IAD, -5000);
                groups::annotate_failover(&mut world.group, &at(seconds).to_string(), IAD);
            } else {
                groups::record_failover(&mut world.group, IAD, seconds);
            }
            world.annotate(PDX);
            assert_eq!(world.phase(), if rejected { Phase::Failed } else { Phase::Admitting });
            if rejected {
                assert_eq!(world.ending(), not_started(Reason::CooldownActive));
            }
        }
    }
}

/// A cooldown rejection points to a wrong clock only if the failover record is dated well into the future.
/// spec: PF-ADM-05
#[test]
fn a_future_dated_record_reports_clock_skew() {
    for (seconds, is_named) in [(600, true), (1, false), (-100, false)] {
        let mut world = World::orders();
        groups::record_failover(&mut world.group, IAD, seconds);
        world.annotate(PDX);
        assert_eq!(world.ending(), not_started(Reason::CooldownActive));
        let message = &world.group.run().unwrap().message;
        assert_eq!(message.contains("#a-clock-was-wrong"), is_named, "{message}");
    }
}

/// Under `Defer`, the request waits out the cooldown and then gets the full two minutes for admission.
/// spec: PF-ADM-05, PF-OBS-03
#[test]
fn a_cooldown_defers() {
    let mut world = World::orders();
    world.group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
    groups::record_failover(&mut world.group, IAD, -100);
    world.annotate(PDX);
    assert_eq!(world.phase(), Phase::Deferred);
    assert_eq!(world.run().admission.defer_reason, Some(DeferReason::CooldownActive));
    assert_eq!(world.run().admission.retry_time, Some(at(200)));
    assert_eq!(world.run().admission.deadline_time, None);
    assert!(world.has_request());
    assert_eq!(world.count_events(EventReason::PlannedFailoverDeferred), 1);
    let deferred = Effect::Deferred {
        reason: DeferReason::CooldownActive,
    };
    assert!(world.effects.contains(&deferred));
    world.tick_after(199);
    assert_eq!(world.phase(), Phase::Deferred);
    world.tick_after(1);
    assert_eq!(world.phase(), Phase::Admitting);
    assert_eq!(world.run().admission.deadline_time, Some(at(320)));
    assert_eq!(world.run().start_time, at(0), "the run began when it got its id");
    assert_eq!(world.count_events(EventReason::PlannedFailoverStarted), 1);
    assert_matches!(world.command(), Command::ProbeGrant(_));
}

/// A cooldown found while waiting defers a run only if it is not yet validated and still has its annotation; otherwise
/// the run ends. spec: PF-ADM-06
#[test]
fn a_cooldown_found_while_waiting_defers_only_before_the_validation() {
    for (validated, annotated) in [(false, true), (true, true), (true, false), (false, false)] {
        let mut world = World::orders();
        world.group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
        world.group.status.active_site = validated.then(|| site(IAD));
        world.annotate(PDX);
        if annotated {
            world.write_request(PDX);
        } else {
            // Another request replaces the annotation and is removed.
            world.annotate(FRA);
        }
        world.group.status.active_site = Some(site(IAD));
        groups::record_failover(&mut world.group, IAD, 2);
        world.tick_after(5);
        if validated || !annotated {
            assert_eq!(
                world.ending(),
                not_started(Reason::CooldownActive),
                "{validated} {annotated}"
            );
        } else {
            assert_eq!(world.phase(), Phase::Deferred);
            assert_eq!(world.run().admission.retry_time, Some(at(302)));
            assert!(world.has_request());
        }
    }
}

/// A failover in flight moves a deferred run to `Admitting`, where it waits with a new two-minute deadline.
/// spec: PF-ADM-10
#[test]
fn a_failover_in_flight_moves_a_deferred_run_to_admitting() {
    let mut world = World::at_phase(Phase::Deferred);
    world.group.status.active_site = None;
    world.tick_after(10);
    assert_eq!(world.phase(), Phase::Admitting);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
    assert_eq!(world.run().admission.deadline_time, Some(at(130)));
    assert!(world.has_request());
}

/// A wait is written and reported only when its reason or detail changes. spec: PF-ADM-12 report: B28
#[test]
fn a_wait_is_written_only_when_it_changes() {
    let mut world = World::at_phase(Phase::Admitting);
    for _ in 0..100 {
        world.deliver(facts::waiting(
            WaitReason::TargetNotReady,
            "target \"pdx\" has an applier error: 1062",
        ));
    }
    assert_eq!(world.count_events(EventReason::PlannedFailoverAdmissionDelayed), 1);
    let revision = world.run().revision;
    world.deliver(facts::waiting(WaitReason::TargetNotReady, "something else"));
    assert_eq!(world.count_events(EventReason::PlannedFailoverAdmissionDelayed), 2);
    assert_eq!(world.run().revision, revision.next());
    world.deliver(facts::waiting(WaitReason::PeerUnreadable, "something else"));
    assert_eq!(world.count_events(EventReason::PlannedFailoverAdmissionDelayed), 3);
    assert!(!EventReason::PlannedFailoverAdmissionDelayed.is_warning());
}

/// The recorded wait reason does not flap between a reason from the object and one from the probes. spec: PF-ADM-12
#[test]
fn the_wait_reason_does_not_flap() {
    let mut world = World::at_phase(Phase::Admitting);
    world.group.status.active_site = None;
    for _ in 0..20 {
        world.tick();
        world.deliver(facts::waiting(WaitReason::PeerUnreadable, "no answer"));
    }
    assert_eq!(world.count_events(EventReason::PlannedFailoverAdmissionDelayed), 1);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
}

/// A request waits until its target has been observed. spec: PF-ADM-12
#[test]
fn an_unobserved_target_is_waited_for() {
    let mut world = World::orders();
    groups::status_of(&mut world.group, PDX).state = SiteState::Unknown;
    world.annotate(PDX);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::ManagerNotReady));
}

/// Only a validated run asks the topology manager for a grant; a grant that arrives earlier only triggers validation.
/// spec: PF-CLM-03, PF-ADM-03
#[test]
fn only_a_validated_run_asks_for_the_claim() {
    let mut world = World::orders();
    world.group.status.active_site = None;
    world.annotate(PDX);
    assert_eq!(world.commands(), []);
    world.group.status.active_site = Some(site(IAD));
    world.deliver(facts::granted());
    assert_eq!(world.phase(), Phase::Admitting);
    assert_matches!(world.command(), Command::ProbeGrant(_));
}

/// A grant is rechecked against the object, so changes since the probes ran are taken into account. spec: PF-ADM-03
#[test]
fn a_grant_is_rechecked_against_the_object() {
    let mut world = World::at_phase(Phase::Admitting);
    world.group.status.active_site = None;
    world.deliver(facts::granted());
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
    world.deliver(facts::granted());
    assert_eq!(world.phase(), Phase::Admitting, "the same wait again is no acceptance");

    let mut world = World::at_phase(Phase::Admitting);
    groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
    world.group.status.active_site = Some(site(FRA));
    world.deliver(facts::granted());
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
    assert!(world.run().fence.is_none());
}

/// While the previous run's fence has not healed, a new request is rejected with only an Event, and the previous run's
/// status is kept. spec: PF-ADM-16
#[test]
fn a_leftover_fence_rejects_the_next_request() {
    let mut world = left_fenced();
    let (old, run_id) = (world.run().clone(), world.run().run_id);
    world.annotate(PDX);
    assert_eq!(*world.run(), old);
    assert!(!world.has_request());
    assert_eq!(
        world.last_event_message(EventReason::PlannedFailoverRejected),
        format!(
            "planned failover refused: planned failover {run_id} left source \"iad\" fenced and the fence has not healed \
             yet; the topology manager re-asserts it, or unfence it by hand, then re-annotate"
        )
    );
}

/// A request is admitted once the source or another primary is seen writable, a later failover is recorded, or the
/// fence was not the previous run's. spec: PF-ADM-16
#[test]
fn a_lifted_fence_does_not_reject_requests() {
    let mut opened = left_fenced();
    groups::status_of(&mut opened.group, IAD).state = SiteState::Writable;
    let mut others = World::left_fenced(UnfenceObstacle::FenceNotAttributable);
    assert_eq!(others.warnings(), [Warning::FenceNotAttributable]);
    groups::status_of(&mut others.group, IAD).state = SiteState::ReadOnly;
    let mut failed_over = left_fenced();
    groups::record_failover(&mut failed_over.group, PDX, 30);
    failed_over.group.status.active_site = Some(site(PDX));
    groups::status_of(&mut failed_over.group, PDX).state = SiteState::Writable;
    failed_over.advance_clock(400);
    let mut opened_elsewhere = left_fenced();
    opened_elsewhere.group.status.active_site = Some(site(PDX));
    groups::status_of(&mut opened_elsewhere.group, PDX).state = SiteState::Writable;
    for (mut world, target) in [
        (opened, PDX),
        (others, PDX),
        (failed_over, IAD),
        (opened_elsewhere, IAD),
    ] {
        world.annotate(target);
        assert_eq!(world.phase(), Phase::Admitting);
    }
}

fn left_fenced() -> World {
    let mut world = World::left_fenced(UnfenceObstacle::StatementsFailed);
    groups::status_of(&mut world.group, IAD).state = SiteState::ReadOnly;
    world
}

/// A run keeps the settings in effect when it was accepted, even if the spec is edited. spec: PF-SET-02
#[test]
fn an_edit_of_the_spec_does_not_change_a_run() {
    let mut world = World::at_phase(Phase::Fencing);
    let settings = world.run().settings.clone();
    world.group.spec.planned_failover.max_lag_wait = ConfigDuration::seconds(1);
    world.group.spec.planned_failover.drain_timeout = ConfigDuration::seconds(1);
    groups::with_cache(&mut world.group, bloodraven_types::enums::OnSyncTimeout::Fail);
    world.deliver(facts::fenced());
    world.deliver(facts::drained());
    assert_eq!(world.run().settings, settings);
    let Command::AwaitCatchUp(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!(command.deadline, at(300));
    world.deliver(facts::caught_up());
    assert_eq!(
        world.phase(),
        Phase::Promoting,
        "no cache at acceptance, no cache in the run"
    );
}

/// The public `validate` function applies the state machine's validation rules.
#[test]
fn validate_applies_the_state_machines_rules() {
    let mut group = groups::orders();
    assert_eq!(planned::validate(&group, &site(PDX), at(0)), Ok(()));
    groups::record_failover(&mut group, IAD, 0);
    assert_eq!(
        planned::validate(&group, &site(PDX), at(1)),
        Err(Refusal::Cooldown { until: at(300) })
    );
    group.annotations.insert(LAST_FAILOVER.to_owned(), "junk".to_owned());
    assert_eq!(
        planned::validate(&group, &site(PDX), at(1)),
        Err(Refusal::Cooldown { until: at(300) }),
        "an invalid copy beside a valid one is no change"
    );
}

/// A tick without a run, or a request whose annotation was removed, changes nothing.
#[test]
fn an_input_without_a_run_or_request_changes_nothing() {
    let mut world = World::orders();
    world.tick();
    world.write_request(PDX);
    let request = world.request();
    world.remove_request();
    world.input(request).unwrap();
    assert!(world.group.run().is_none() && world.writes == 0);
    assert!(world.group.annotation(PLANNED_FAILOVER).is_none());
    assert!(world.input(Input::Cancelled).is_err());
}
