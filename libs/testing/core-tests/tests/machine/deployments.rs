//! Deployment holds, and the reservation that ordered updates and in-place restores refuse.

use std::assert_matches;
use std::time::Duration;

use bloodraven_group::history;
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::ownership::hold::{HoldWatch, check_stability, is_revoked, summarize_holds};
use bloodraven_group::run::step::Effect;
use bloodraven_types::enums::{DeferReason, OnCooldown, UnstableReason};
use bloodraven_types::group::{ClaimKind, FailoverRecord};
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{
    Command, ConfigDuration, EventReason, GroupKey, ObjectUid, Outcome, Phase, Reason, ResourceVersion, SiteState,
    WaitReason,
};

use crate::kit::{IAD, PDX, World, at, facts, groups, site};

fn world_with_hold(until: i64) -> World {
    let mut world = World::orders();
    world.group.holds = vec![groups::deployment_hold("web", until)];
    world.annotate(PDX);
    world
}

fn defer_reason(world: &World) -> Option<DeferReason> {
    assert_eq!(world.phase(), Phase::Deferred);
    world.run().admission.defer_reason
}

fn set_claim(world: &mut World, kind: ClaimKind) {
    world.group.status.claim = Some(groups::other_claim(kind));
}

/// A hold defers a request regardless of `onCooldown`, names the operation and instance, and is retried at the earliest
/// expiry. spec: PF-ADM-07, PF-OBS-03
#[test]
fn a_hold_defers_regardless_of_on_cooldown() {
    for on_cooldown in [OnCooldown::Reject, OnCooldown::Defer] {
        let mut world = World::orders();
        world.group.spec.planned_failover.on_cooldown = on_cooldown;
        // The hold is checked before the cooldown.
        groups::record_failover(&mut world.group, IAD, -10);
        world.group.holds = vec![groups::deployment_hold("web", 60), groups::deployment_hold("api", 40)];
        world.annotate(PDX);
        assert_eq!(defer_reason(&world), Some(DeferReason::DeploymentHold));
        assert_eq!(world.run().admission.retry_time, Some(at(40)));
        assert_eq!(world.run().admission.deadline_time, None);
        assert!(world.has_request(), "the annotation is kept");
        assert_eq!(holder(&world.group), Claim::Free, "it owns nothing");
        let message = world.last_event_message(EventReason::PlannedFailoverDeferred);
        for part in ["\"deploy\"", "\"web\"", "\"api\"", "ci"] {
            assert!(message.contains(part), "{message}");
        }
        let counted = Effect::Deferred {
            reason: DeferReason::DeploymentHold,
        };
        assert!(world.effects.contains(&counted));
    }
}

/// A renewal extends the wait without another Event, and once the hold is gone the run gets a new two-minute deadline.
/// spec: PF-ADM-07
#[test]
fn a_renewal_extends_the_wait() {
    let mut world = world_with_hold(30);
    world.tick_after(29);
    assert_eq!(world.run().admission.retry_time, Some(at(30)));
    world.group.holds = vec![groups::deployment_hold("web", 55)];
    world.tick_after(1);
    assert_eq!(defer_reason(&world), Some(DeferReason::DeploymentHold));
    assert_eq!(world.run().admission.retry_time, Some(at(55)));
    assert_eq!(world.count_events(EventReason::PlannedFailoverDeferred), 1);
    let revision = world.run().revision;
    // The hold is past its expiry time, but stays in effect until admission removes it.
    world.tick_after(30);
    world.tick_after(1);
    assert_eq!(defer_reason(&world), Some(DeferReason::DeploymentHold));
    assert_eq!(world.run().revision, revision, "nothing new is written");
    world.group.holds.clear();
    world.tick_after(1);
    assert_eq!(world.phase(), Phase::Admitting);
    assert_eq!(world.run().admission.deadline_time, Some(at(62 + 120)));
    assert_matches!(world.command(), Command::ProbeGrant(_));
}

/// A hold that is lifted early lets the run proceed when the request is next redelivered; until then, redelivery
/// changes nothing. spec: PF-ADM-07
#[test]
fn a_lifted_hold_is_not_waited_out() {
    let mut world = world_with_hold(60);
    let revision = world.run().revision;
    world.input(world.request()).unwrap();
    assert_eq!(world.run().revision, revision);
    world.group.holds.clear();
    world.tick_after(5);
    assert_eq!(world.phase(), Phase::Deferred, "admission has not reported it yet");
    world.input(world.request()).unwrap();
    assert_eq!(world.phase(), Phase::Admitting);
    assert!(!world.has_request(), "validated");
}

/// Redelivering the request does not shorten a cooldown deferral. spec: PF-ADM-05
#[test]
fn a_cooldown_is_waited_out() {
    let mut world = World::at_phase(Phase::Deferred);
    world.input(world.request()).unwrap();
    assert_eq!(defer_reason(&world), Some(DeferReason::CooldownActive));
}

/// A hold does not bypass validation: an invalid request is still rejected once the hold is over. spec: PF-ADM-07
#[test]
fn a_hold_does_not_bypass_validation() {
    let mut world = world_with_hold(30);
    groups::status_of(&mut world.group, PDX).divergent_gtid = Some("x:1".to_owned());
    world.group.holds.clear();
    world.tick_after(30);
    world.assert_ended(Outcome::NotStarted, Reason::DivergentTarget);
    // A rejection that does not depend on the status is immediate.
    let mut world = World::orders();
    world.group.holds = vec![groups::deployment_hold("web", 60)];
    world.annotate("nowhere");
    world.assert_ended(Outcome::NotStarted, Reason::UnknownSite);
}

/// A hold found during `Admitting`, before validation or at the grant, ends the run. spec: PF-ADM-07, PF-ADM-02
#[test]
fn a_hold_found_while_admitting_ends_the_run() {
    let concurrent = (Outcome::NotStarted, Some(Reason::ConcurrentOperation));
    let mut world = World::at_phase(Phase::Admitting);
    world.group.holds = vec![groups::deployment_hold("web", 60)];
    world.deliver(facts::granted());
    assert_eq!(world.ending(), concurrent);
    assert!(world.run().message.contains("\"web\""), "{}", world.run().message);
    assert!(world.run().fence.is_none());

    let mut world = World::orders();
    world.group.status.active_site = None;
    world.annotate(PDX);
    world.group.status.active_site = Some(site(IAD));
    world.group.holds = vec![groups::deployment_hold("web", 60)];
    world.tick_after(1);
    assert_eq!(world.ending(), concurrent);
    assert!(!world.has_request());
}

/// A request stays deferred by a hold even while a failover is in flight. spec: PF-ADM-07, PF-ADM-10
#[test]
fn a_failover_in_flight_does_not_lift_a_hold() {
    let mut world = World::orders();
    world.group.status.active_site = None;
    world.group.holds = vec![groups::deployment_hold("web", 60)];
    world.annotate(PDX);
    assert_eq!(defer_reason(&world), Some(DeferReason::DeploymentHold));
    world.tick_after(10);
    assert_eq!(defer_reason(&world), Some(DeferReason::DeploymentHold));
    world.group.holds.clear();
    world.tick_after(1);
    assert_eq!(world.phase(), Phase::Admitting);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::AuthorityUnsettled));
}

/// When a hold ends during a cooldown, `Defer` reports the new deferral reason and `Reject` ends the run.
/// spec: PF-ADM-08
#[test]
fn a_deferral_with_a_new_reason_is_reported_again() {
    let mut world = World::orders();
    world.group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
    groups::record_failover(&mut world.group, IAD, -100);
    world.group.holds = vec![groups::deployment_hold("web", 30)];
    world.annotate(PDX);
    world.group.holds.clear();
    world.tick_after(30);
    assert_eq!(defer_reason(&world), Some(DeferReason::CooldownActive));
    assert_eq!(world.run().admission.retry_time, Some(at(200)));
    assert_eq!(world.count_events(EventReason::PlannedFailoverDeferred), 2);
    assert_eq!(world.count_events(EventReason::PlannedFailoverStarted), 0);
    // The reverse case: a deployment begins during the cooldown.
    world.group.holds = vec![groups::deployment_hold("api", 230)];
    world.tick_after(170);
    assert_eq!(defer_reason(&world), Some(DeferReason::DeploymentHold));
    assert_eq!(world.count_events(EventReason::PlannedFailoverDeferred), 3);
    world.group.holds.clear();
    world.tick_after(30);
    assert_eq!(world.phase(), Phase::Admitting);

    let mut world = World::orders();
    groups::record_failover(&mut world.group, IAD, -100);
    world.group.holds = vec![groups::deployment_hold("web", 30)];
    world.annotate(PDX);
    world.group.holds.clear();
    world.tick_after(30);
    world.assert_ended(Outcome::NotStarted, Reason::CooldownActive);
}

/// While an update or a restore refuses the reservation, a deferred run stays deferred and reports why; rejections that
/// do not depend on the status are immediate. spec: PF-ADM-09, PF-ADM-12
#[test]
fn a_refused_reservation_is_waited_for() {
    for (kind, reason) in [
        (ClaimKind::Update, WaitReason::UpdateInFlight),
        (ClaimKind::Restore, WaitReason::RestoreInFlight),
    ] {
        let mut world = world_with_hold(30);
        world.group.holds.clear();
        set_claim(&mut world, kind);
        for _ in 0..5 {
            world.tick_after(30);
        }
        assert_eq!(defer_reason(&world), Some(DeferReason::DeploymentHold));
        assert_eq!(world.run().admission.wait_reason, Some(reason));
        assert_eq!(
            world.run().message,
            format!("deferred; admission waiting ({reason}): the claim is held for {kind} by another-program")
        );
        assert_eq!(world.count_events(EventReason::PlannedFailoverAdmissionDelayed), 1);
        world.group.status.claim = None;
        world.tick_after(1);
        assert_eq!(world.phase(), Phase::Admitting);
        assert_eq!(world.run().admission.wait_reason, None);
    }
    let mut world = World::orders();
    set_claim(&mut world, ClaimKind::Update);
    world.annotate("nowhere");
    world.assert_ended(Outcome::NotStarted, Reason::UnknownSite);
}

/// While an update or a restore restarts the sites, a request waits instead of being rejected on site status, because
/// the target may be down for its update and the primary may move. spec: PF-ADM-09, PF-ADM-12, PF-REQ-10
#[test]
fn a_site_that_is_being_updated_is_waited_for() {
    for kind in [ClaimKind::Update, ClaimKind::Restore] {
        for (target, then) in [(PDX, None), (IAD, Some(Reason::AlreadyActive))] {
            let mut world = World::orders();
            set_claim(&mut world, kind);
            groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable;
            world.annotate(target);
            world.tick_after(1);
            assert_eq!(world.phase(), Phase::Admitting, "{kind} {target}");
            assert!(world.run().admission.wait_reason.is_some());
            assert!(world.has_request());
            world.group.status.claim = None;
            groups::status_of(&mut world.group, PDX).state = SiteState::ReadOnly;
            world.tick_after(1);
            let ended = world.run().result.as_ref().map(|result| result.reason);
            assert_eq!(ended, then.map(Some), "{kind} {target}");
            assert!(!world.has_request());
        }
        let mut world = World::at_phase(Phase::Admitting);
        set_claim(&mut world, kind);
        groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable;
        world.tick_after(1);
        assert_eq!(world.phase(), Phase::Admitting, "a run that was validated before");
    }
}

/// Actors that ignore deployment holds do not keep a run deferred: the run waits for them in `Admitting`, under its
/// deadline. spec: PF-ADM-09, PF-ADM-12
#[test]
fn other_actors_are_waited_for_in_admitting() {
    for kind in [ClaimKind::Emergency, ClaimKind::Bootstrap, ClaimKind::Recovery] {
        let mut world = world_with_hold(30);
        world.group.holds.clear();
        set_claim(&mut world, kind);
        world.tick_after(30);
        assert_eq!(world.phase(), Phase::Admitting, "{kind}");
        assert!(world.run().admission.wait_reason.is_some());
    }
}

fn lease(version: &str, duration: u64) -> DeploymentHold {
    DeploymentHold {
        name: "hold.deploy.web.orders".to_owned(),
        uid: ObjectUid::new("lease-1"),
        resource_version: ResourceVersion::new(version),
        group: GroupKey::new("shop", "orders"),
        group_uid: Some(ObjectUid::new("uid-1")),
        operation: "deploy".to_owned(),
        instance: "web".to_owned(),
        holder: "ci".to_owned(),
        duration: ConfigDuration::seconds(duration),
        topology_generation: 3,
        since: None,
    }
}

/// A hold expires once this process has observed the same version for the full duration on its monotonic clock,
/// regardless of the wall clock; a renewal or a watcher restart resets the timer. report: B42
#[test]
fn expiry_uses_the_monotonic_clock() {
    let seconds = Duration::from_secs;
    let mut watch = HoldWatch::default();
    assert_eq!(watch.remaining_time(&lease("7", 30), seconds(100), at(0)), seconds(30));
    for wall in [-3600, 3600, -300, 86_400] {
        assert_eq!(
            watch.remaining_time(&lease("7", 30), seconds(129), at(wall)),
            seconds(1)
        );
        assert_eq!(watch.with_expiry(&lease("7", 30), seconds(129), at(wall)).until, at(30));
    }
    assert_eq!(
        watch.remaining_time(&lease("7", 30), seconds(130), at(0)),
        Duration::ZERO
    );
    assert_eq!(
        watch.remaining_time(&lease("8", 30), seconds(140), at(500)),
        seconds(30),
        "renewed"
    );
    assert_eq!(watch.with_expiry(&lease("8", 30), seconds(141), at(0)).until, at(530));
    let mut restarted = HoldWatch::default();
    assert_eq!(
        restarted.remaining_time(&lease("8", 30), seconds(5), at(0)),
        seconds(30)
    );
    watch.retain([]);
    assert_eq!(
        watch.remaining_time(&lease("8", 30), seconds(900), at(0)),
        seconds(30),
        "forgotten"
    );
}

/// A hold's duration is clamped to a minimum and a maximum, whatever its Lease specifies. spec: PF-TOP-07
#[test]
fn a_holds_duration_is_clamped() {
    let mut watch = HoldWatch::default();
    let mut left = |duration| {
        watch.retain([]);
        watch
            .remaining_time(&lease("1", duration), Duration::ZERO, at(0))
            .as_secs()
    };
    assert_eq!((left(0), left(60), left(1_000_000)), (5, 60, 120));
}

/// A recorded failover revokes the holds taken before it, but never a newer hold, even with a stale read of the group.
/// spec: PF-TOP-07, PF-CLM-08
#[test]
fn a_topology_change_revokes_the_holds_before_it() {
    let mut group = groups::orders();
    group.status.topology_generation = 2;
    assert!(
        !is_revoked(&lease("1", 30), &group),
        "a read from before the hold was taken"
    );
    group.status.topology_generation = 3;
    assert!(!is_revoked(&lease("1", 30), &group));
    let failover = |seconds, target| FailoverRecord {
        time: at(seconds),
        target: site(target),
        promotion_gtid_executed: None,
        last_replica_session: None,
    };
    history::store_failover_record(&mut group.status, failover(9, PDX));
    assert_eq!(group.status.topology_generation, 4);
    assert!(is_revoked(&lease("1", 30), &group));
    history::store_failover_record(&mut group.status, failover(9, PDX));
    history::store_failover_record(&mut group.status, failover(5, IAD));
    assert_eq!(
        group.status.topology_generation, 4,
        "no news and older news are no change"
    );
    assert_eq!(group.status.last_failover.as_ref().unwrap().target, site(PDX));
    group.uid = ObjectUid::new("uid-2");
    assert!(!is_revoked(&lease("1", 30), &group), "the hold is of another object");
}

/// A successful run increments the topology generation once, and a failed run does not. spec: PF-TOP-07, PF-PUB-01
#[test]
fn a_succeeded_run_is_one_topology_change() {
    let world = World::at_phase(Phase::Succeeded);
    assert_eq!(world.group.status.topology_generation, 1);
    let failed = World::at_phase(Phase::Failed);
    assert_eq!(failed.group.status.topology_generation, 0);
}

/// A group is unstable for deployments during a run, a hold or a claim, or without a settled primary; a deferred run
/// does not count, because it waits for the deployment. spec: PF-OBS-07, PF-CLM-03
#[test]
fn deployments_get_the_reason_a_group_is_unstable() {
    let reason = |world: &World| check_stability(&world.group, at(world.now)).map_err(|unstable| unstable.reason);
    for phase in Phase::ALL.iter().copied() {
        let world = World::at_phase(phase);
        let expected = if phase.is_terminal() || phase == Phase::Deferred {
            Ok(())
        } else {
            Err(UnstableReason::PlannedFailover)
        };
        let found = reason(&world);
        // A fresh failover record that names a not yet active site is reported as unsettled authority, not as a run.
        assert!(
            found == expected || (phase == Phase::Succeeded && found == Err(UnstableReason::AuthorityUnsettled)),
            "{phase}: {found:?}"
        );
    }
    let mut world = World::orders();
    assert_eq!(reason(&world), Ok(()));
    world.group.status.planned_failover_hold = Some(groups::hold(bloodraven_types::RunId::new(uuid::Uuid::nil())));
    assert_eq!(reason(&world), Err(UnstableReason::AutomaticFailoverHeld));
    let mut world = World::orders();
    set_claim(&mut world, ClaimKind::Update);
    assert_eq!(reason(&world), Err(UnstableReason::ClaimHeld));
    let mut world = World::orders();
    world.group.status.active_site = None;
    assert_eq!(reason(&world), Err(UnstableReason::AuthorityUnsettled));
}

/// Without a hold there is nothing to wait for.
#[test]
fn a_group_without_holds_does_not_wait() {
    assert_eq!(summarize_holds(&groups::orders()), None);
}
