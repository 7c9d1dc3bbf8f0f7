//! Moving the primary away from a terminating pod.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::planned::termination::{
    HANDOVER_START_TIMEOUT, HANDOVER_TIMEOUT, TARGET_LOCK_TIMEOUT, stop_delay, target_locks_to_kill,
};
use bloodraven_failover::planned::triggers::{HANDOVER_ADMISSION_TIMEOUT, Trigger, for_termination};
use bloodraven_failover::planned::{Refusal, validate};
use bloodraven_types::annotation::{CANCEL, PLANNED_FAILOVER, PlannedFailoverRequest, TERMINATING_PRIMARY};
use bloodraven_types::enums::Check;
use bloodraven_types::preflight::Finding;
use bloodraven_types::{Phase, ProblemCode, SiteName, SiteRole, SiteState, WaitReason};

use crate::kit::{AMS, FRA, IAD, PDX, World, at, facts, groups, site};

fn trigger(world: &World, terminating: &[&str]) -> Option<Trigger> {
    for_termination(
        &world.group,
        &terminating.iter().copied().map(site).collect(),
        at(world.now),
    )
}

fn target(world: &World, terminating: &[&str]) -> Option<SiteName> {
    let trigger = trigger(world, terminating)?;
    Some(PlannedFailoverRequest::parse(trigger.request()?).unwrap().target)
}

/// The changes of a write that only sets or removes the annotation.
fn marking(value: Option<&str>) -> BTreeMap<String, Option<String>> {
    BTreeMap::from([(TERMINATING_PRIMARY.to_owned(), value.map(str::to_owned))])
}

/// A handover from `iad` to `pdx` that waits in admission.
fn waiting_handover(reason: WaitReason) -> World {
    let mut world = World::orders();
    world.set_annotation(TERMINATING_PRIMARY, IAD);
    let request = trigger(&world, &[IAD]).unwrap();
    world.annotate(request.request().unwrap());
    world.deliver(facts::waiting(reason, "not yet"));
    world
}

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap()
}

/// The primary waits briefly until its termination is noticed, and longer only if a candidate can take over.
#[test]
fn the_primary_waits_longer_once_a_handover_can_begin() {
    let mut world = World::orders();
    assert_eq!(stop_delay(&world.group, &site(IAD)), HANDOVER_START_TIMEOUT);
    world.set_annotation(TERMINATING_PRIMARY, IAD);
    assert_eq!(stop_delay(&world.group, &site(IAD)), HANDOVER_TIMEOUT);
    groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable;
    assert_eq!(stop_delay(&world.group, &site(FRA)), HANDOVER_START_TIMEOUT);
    assert_eq!(stop_delay(&world.group, &site(IAD)), HANDOVER_START_TIMEOUT);
}

/// Replicas, a former primary and a primary without another candidate stop immediately.
#[test]
fn a_server_with_nothing_to_hand_over_does_not_wait() {
    let mut world = World::orders();
    for name in [PDX, FRA, AMS] {
        assert_eq!(stop_delay(&world.group, &site(name)), Duration::ZERO, "{name}");
    }
    groups::spec_of(&mut world.group, PDX).role = SiteRole::DisasterRecovery;
    assert_eq!(stop_delay(&world.group, &site(IAD)), Duration::ZERO);
    let moved = World::at_phase(Phase::Succeeded);
    assert_eq!(stop_delay(&moved.group, &site(IAD)), Duration::ZERO);
}

/// While a run holds the claim, every server keeps running and no annotation is written.
#[test]
fn a_claimed_run_is_not_disturbed() {
    for phase in [Phase::Fencing, Phase::Draining, Phase::Promoting, Phase::RollingBack] {
        let mut world = World::at_phase(phase);
        world.set_annotation(TERMINATING_PRIMARY, IAD);
        assert_eq!(trigger(&world, &[IAD]), None, "{phase}");
        for name in [IAD, PDX, FRA] {
            assert_eq!(stop_delay(&world.group, &site(name)), HANDOVER_TIMEOUT, "{phase}");
        }
    }
}

/// One write marks the primary and requests a failover that applies only while it is the primary.
#[test]
fn only_a_terminating_primary_causes_a_request() {
    let world = World::orders();
    assert_eq!(trigger(&world, &[]), None);
    assert_eq!(trigger(&world, &[PDX, AMS]), None);
    let write = trigger(&world, &[IAD]).unwrap();
    assert_eq!(write.changes[TERMINATING_PRIMARY].as_deref(), Some(IAD));
    let request = PlannedFailoverRequest::parse(write.request().unwrap()).unwrap();
    assert_eq!((request.target, request.expect), (site(PDX), Some(site(IAD))));
    assert!(request.end_blockers);
}

/// A terminating candidate is never the target, and the target of a failed run is retried only if it is the last one.
#[test]
fn the_target_keeps_running_and_has_not_just_failed() {
    let (mut idle, mut failed) = (World::orders(), World::at_phase(Phase::Failed));
    assert_eq!(target(&idle, &[IAD, PDX]), None);
    assert_eq!(target(&failed, &[IAD]), Some(site(PDX)));
    for world in [&mut idle, &mut failed] {
        groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
    }
    assert_eq!(target(&idle, &[IAD]), Some(site(PDX)));
    assert_eq!(target(&idle, &[IAD, PDX]), Some(site(FRA)));
    assert_eq!(target(&failed, &[IAD]), Some(site(FRA)));
}

/// An administrator's pending request is not overwritten, and the annotation is written only once.
#[test]
fn a_pending_request_is_kept() {
    let mut world = World::orders();
    world.set_annotation(PLANNED_FAILOVER, PDX);
    assert_eq!(trigger(&world, &[IAD]).unwrap().changes, marking(Some(IAD)));
    world.set_annotation(TERMINATING_PRIMARY, IAD);
    assert_eq!(trigger(&world, &[IAD]), None);
}

/// The annotation is removed when the pod is gone, and when the primary has moved.
#[test]
fn the_annotation_is_removed_afterwards() {
    for (mut world, terminating) in [
        (World::orders(), vec![]),
        (World::at_phase(Phase::Succeeded), vec![IAD]),
    ] {
        world.set_annotation(TERMINATING_PRIMARY, IAD);
        assert_eq!(trigger(&world, &terminating).unwrap().changes, marking(None));
    }
}

/// The cooldown and deployment holds are ignored only while the annotation names the active site.
#[test]
fn only_the_active_site_bypasses_the_cooldown_and_holds() {
    let (mut cooling, mut held) = (World::orders(), World::orders());
    groups::record_failover(&mut cooling.group, IAD, -10);
    held.group.holds = vec![groups::deployment_hold("web", 60)];
    let check = |world: &mut World, named: &str| {
        world.set_annotation(TERMINATING_PRIMARY, named);
        validate(&world.group, &site(PDX), at(0))
    };
    assert_eq!(check(&mut cooling, PDX), Err(Refusal::Cooldown { until: at(290) }));
    assert_matches!(check(&mut held, PDX), Err(Refusal::Hold { .. }));
    assert_eq!(check(&mut cooling, IAD), Ok(()));
    assert_eq!(check(&mut held, IAD), Ok(()));
}

/// A run that the cooldown or a deployment has deferred resumes before its retry time.
#[test]
fn a_deferred_run_resumes() {
    let mut held = World::orders();
    held.group.holds = vec![groups::deployment_hold("web", 60)];
    held.annotate(PDX);
    for mut world in [held, World::at_phase(Phase::Deferred)] {
        world.tick_after(1);
        assert_eq!(world.phase(), Phase::Deferred);
        world.set_annotation(TERMINATING_PRIMARY, IAD);
        world.tick();
        assert_eq!(world.phase(), Phase::Admitting);
        assert!(world.run().admission.validation_time.is_some());
    }
}

/// A waiting run whose target is terminating too is canceled, once.
#[test]
fn a_run_to_a_terminating_target_is_canceled() {
    let mut world = World::at_phase(Phase::Admitting);
    groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
    world.set_annotation(TERMINATING_PRIMARY, IAD);
    assert_eq!(trigger(&world, &[IAD]), None);
    let run_id = world.run().run_id.to_string();
    let write = trigger(&world, &[IAD, PDX]).unwrap();
    assert_eq!(
        write.changes,
        BTreeMap::from([(CANCEL.to_owned(), Some(run_id.clone()))])
    );
    world.set_annotation(CANCEL, &run_id);
    assert_eq!(trigger(&world, &[IAD, PDX]), None);
}

/// A handover that keeps waiting in admission is repeated with another candidate, but only if there is one.
#[test]
fn a_waiting_handover_moves_on_to_another_candidate() {
    let mut world = waiting_handover(WaitReason::TargetNotReady);
    let timeout = seconds(HANDOVER_ADMISSION_TIMEOUT);
    groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
    world.advance_clock(timeout - 1);
    assert_eq!(trigger(&world, &[IAD]), None);
    world.advance_clock(1);
    assert_eq!(trigger(&world, &[IAD, FRA]), None);
    let cancellation = trigger(&world, &[IAD]).unwrap().changes[CANCEL].clone();
    world.set_annotation(CANCEL, &cancellation.unwrap());
    world.tick();
    assert_eq!(target(&world, &[IAD]), Some(site(FRA)));
}

/// If backups lock every candidate, the handover stays with the last one until its backup may be killed.
#[test]
fn a_handover_does_not_alternate_between_locked_candidates() {
    for (priorities, is_canceled) in [([PDX, FRA], true), ([FRA, PDX], false)] {
        let mut world = waiting_handover(WaitReason::FenceWouldBlock);
        groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
        for name in priorities {
            groups::status_of(&mut world.group, name).seconds_behind_source = Some(0);
        }
        world.group.spec.split_brain_policy.site_priorities = priorities.map(site).to_vec();
        world.advance_clock(seconds(TARGET_LOCK_TIMEOUT) + 1);
        assert_eq!(trigger(&world, &[IAD]).is_some(), is_canceled, "{priorities:?}");
        world.advance_clock(seconds(HANDOVER_ADMISSION_TIMEOUT));
        assert!(trigger(&world, &[IAD]).is_some());
    }
}

/// A lagging target is given up only for a candidate with at most half its lag.
#[test]
fn a_handover_does_not_alternate_between_lagging_candidates() {
    let mut world = waiting_handover(WaitReason::TargetLagging);
    groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
    groups::status_of(&mut world.group, PDX).seconds_behind_source = Some(8);
    world.advance_clock(seconds(HANDOVER_ADMISSION_TIMEOUT));
    for (lag, is_canceled) in [(7, false), (4, true)] {
        groups::status_of(&mut world.group, FRA).seconds_behind_source = Some(lag);
        assert_eq!(trigger(&world, &[IAD]).is_some(), is_canceled, "{lag}");
    }
}

/// A failure of the second-best candidate leads to the third, and an old failure does not affect the choice.
#[test]
fn retries_reach_every_candidate() {
    let mut world = World::at_phase(Phase::Failed);
    for name in [PDX, FRA, AMS] {
        groups::spec_of(&mut world.group, name).role = SiteRole::PrimaryCandidate;
        groups::status_of(&mut world.group, name).seconds_behind_source = Some(0);
    }
    world.group.spec.split_brain_policy.site_priorities = vec![site(FRA), site(PDX)];
    assert_eq!(target(&world, &[IAD]), Some(site(AMS)));
    world.advance_clock(seconds(HANDOVER_TIMEOUT));
    assert_eq!(target(&world, &[IAD]), Some(site(FRA)));
}

/// A backup on the target is killed only for a terminating primary, as the last obstacle, and after the other
/// candidates had their turn.
#[test]
fn a_backup_on_the_target_is_killed_as_a_last_resort() {
    let mut world = waiting_handover(WaitReason::FenceWouldBlock);
    let findings = [
        Finding::blocks(Check::BackupLockHeld, "a backup").at(&site(PDX)),
        Finding::blocks(Check::PreparedTransactions, "an XA transaction").at(&site(IAD)),
    ];
    let backup = &findings[..1];
    let kills = |world: &World, findings| target_locks_to_kill(&world.group, findings, at(world.now)).len();
    assert_eq!(kills(&world, backup), 0);
    world.advance_clock(seconds(HANDOVER_ADMISSION_TIMEOUT));
    assert_eq!(kills(&world, backup), 1);
    assert_eq!(kills(&world, &findings), 0);
    groups::spec_of(&mut world.group, FRA).role = SiteRole::PrimaryCandidate;
    assert_eq!(kills(&world, backup), 0);
    world.advance_clock(seconds(TARGET_LOCK_TIMEOUT));
    assert_eq!(kills(&world, backup), 1);
    world.group.annotations.remove(TERMINATING_PRIMARY);
    assert_eq!(kills(&world, backup), 0);
}

/// A stopped primary with unlogged writes keeps its mark for a limited time, during which the emergency failover waits for it.
#[test]
fn a_primary_with_unlogged_writes_is_awaited_for_a_while() {
    use bloodraven_failover::planned::termination::RETURN_TIMEOUT;
    use bloodraven_types::fitness::SiteProblem;

    let mut group =
        crate::kit::emergency::EmergencyFixture::at_phase(bloodraven_types::enums::EmergencyPhase::Detected).group;
    group.annotations.insert(TERMINATING_PRIMARY.to_owned(), IAD.to_owned());
    let start = group.status.emergency.as_ref().unwrap().start_time;
    let changes = |group: &bloodraven_types::Group, delay| {
        for_termination(group, &[].into(), start.after(delay)).map(|trigger| trigger.changes)
    };
    assert_eq!(changes(&group, Duration::ZERO), Some(marking(None)));
    groups::status_of(&mut group, IAD).problems = vec![SiteProblem::new(ProblemCode::UnloggedWrites, &[], "")];
    assert_eq!(changes(&group, RETURN_TIMEOUT / 2), None);
    assert_eq!(changes(&group, RETURN_TIMEOUT), Some(marking(None)));
}
