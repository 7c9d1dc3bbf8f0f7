//! Runs whose topology manager is absent or not ready.

use bloodraven_failover::planned::absence::ManagerLiveness;
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::run::follow_up;
use bloodraven_types::annotation::{CONFIRMED, MANAGER_ABSENT_SINCE};
use bloodraven_types::{EventReason, Outcome, Phase, Reason, WaitReason};

use crate::kit::{FRA, World, at, facts, groups, site};

/// If the manager of a run that holds the claim is absent, a fixed start time is recorded, an Event follows after 30
/// seconds, and after five minutes the run ends with the outcome for its phase, without probing any server.
/// spec: PF-DUR-09, PF-OBS-01, PF-OBS-04
#[test]
fn a_run_without_a_manager_ends_after_five_minutes() {
    for phase in Phase::ALL.iter().copied().filter(|phase| phase.needs_claim()) {
        let mut world = World::at_phase(phase);
        let run_id = world.run().run_id;
        world.report_manager_for(ManagerLiveness::Absent, 29);
        let since = format!("{run_id}:since=20260420T143200Z");
        assert_eq!(
            world.group.annotation(MANAGER_ABSENT_SINCE),
            Some(since.as_str()),
            "{phase}"
        );
        assert_eq!(
            world.count_events(EventReason::PlannedFailoverStalledManagerAbsent),
            0,
            "{phase}"
        );
        world.report_manager_for(ManagerLiveness::Absent, 0);
        assert_eq!(
            world.count_events(EventReason::PlannedFailoverStalledManagerAbsent),
            1,
            "{phase}"
        );
        world.report_manager_for(ManagerLiveness::Absent, 268);
        assert_eq!(world.group.annotation(MANAGER_ABSENT_SINCE), Some(since.as_str()));
        assert_eq!(world.phase(), phase, "299 seconds are not five minutes");
        world.report_manager_for(ManagerLiveness::Absent, 0);
        let expected = if phase == Phase::Promoting {
            (Outcome::PromotedUnconfirmed, Some(Reason::ManagerUnavailable))
        } else if phase == Phase::RollingBack {
            (Outcome::SourceLeftFenced, Some(Reason::TargetLost))
        } else {
            (Outcome::SourceLeftFenced, Some(Reason::ManagerUnavailable))
        };
        assert_eq!(world.ending(), expected, "{phase}");
        assert_eq!(holder(&world.group), Claim::Free);
        world.tick();
        assert_eq!(world.group.annotation(MANAGER_ABSENT_SINCE), None);
        let named = follow_up::fenced_source(&world.group).is_some();
        assert_eq!(named, phase != Phase::Promoting, "{phase}: named once a manager starts");
        assert_eq!(
            follow_up::unconfirmed_target(&world.group),
            None,
            "no controller probed the target"
        );
    }
}

/// A manager that returns in time resets the absence timer. spec: PF-DUR-09
#[test]
fn a_returning_manager_resets_the_timer() {
    for back in [ManagerLiveness::Ready, ManagerLiveness::NotReady] {
        let mut world = World::at_phase(Phase::WaitingForLag);
        world.report_manager_for(ManagerLiveness::Absent, 200);
        world.report_manager_for(back, 0);
        assert_eq!(world.group.annotation(MANAGER_ABSENT_SINCE), None);
        world.report_manager_for(ManagerLiveness::Absent, 200);
        assert_eq!(world.phase(), Phase::WaitingForLag);
    }
}

/// Without a manager, the terminal write applies a confirmed and recorded promotion and leaves publishing to the next
/// manager; another failover recorded during the run causes a hold instead. spec: PF-DUR-09, PF-PUB-03
#[test]
fn a_confirmed_promotion_succeeds_without_a_manager() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted_at(9));
    let mut contested = world.clone();
    world.report_manager_for(ManagerLiveness::Absent, 300);
    assert_eq!(world.ending(), (Outcome::Succeeded, None));
    assert!(world.run().message.contains("5m0s"));
    let record = world.group.status.last_failover.clone().unwrap();
    assert_eq!(
        (record.time, record.promotion_gtid_executed),
        (at(9), Some(facts::fenced_set()))
    );
    assert_eq!(world.run().dns, None);
    groups::annotate_failover(&mut contested.group, &at(20).to_string(), FRA);
    contested.report_manager_for(ManagerLiveness::Absent, 300);
    contested.assert_ended(Outcome::ManualRecoveryRequired, Reason::AuthorityChanged);
}

/// A run without the claim never times out on manager absence: an admitting run reports each wait reason once until the
/// manager responds, and released or finished runs need no manager. spec: PF-ADM-12, PF-DUR-09
#[test]
fn a_run_without_the_claim_waits_for_its_manager() {
    let mut world = World::at_phase(Phase::Admitting);
    for (manager, reason) in [
        (ManagerLiveness::Absent, WaitReason::ManagerAbsent),
        (ManagerLiveness::NotReady, WaitReason::ManagerNotReady),
    ] {
        let delayed = world.count_events(EventReason::PlannedFailoverAdmissionDelayed);
        world.report_manager_for(manager, 5);
        assert_eq!(world.run().admission.wait_reason, Some(reason));
        assert_eq!(
            world.count_events(EventReason::PlannedFailoverAdmissionDelayed),
            delayed + 1
        );
    }
    world.report_manager_for(ManagerLiveness::Ready, 5);
    assert_eq!(world.run().admission.wait_reason, None);
    world.deliver(facts::waiting(WaitReason::ManagerRetiring, "it ends"));
    world.report_manager_for(ManagerLiveness::Ready, 0);
    assert_eq!(world.run().admission.wait_reason, None, "its successor responds");
    world.deliver(facts::waiting(WaitReason::PeerUnreadable, "fra"));
    world.report_manager_for(ManagerLiveness::Ready, 0);
    assert_eq!(world.run().admission.wait_reason, Some(WaitReason::PeerUnreadable));
    for phase in [Phase::Deferred, Phase::Publishing, Phase::Succeeded, Phase::Failed] {
        let mut other = World::at_phase(phase);
        let before = other.group.clone();
        other.report_manager_for(ManagerLiveness::Absent, 400);
        assert_eq!(other.group, before, "{phase}");
    }
    let mut released = World::at_phase(Phase::Promoting);
    released.set_annotation(CONFIRMED, &format!("{}:since=20260420T143209Z", released.run().run_id));
    released.report_manager_for(ManagerLiveness::Absent, 400);
    assert_eq!(
        (released.phase(), released.run().target_site.clone()),
        (Phase::Promoting, site("pdx"))
    );
}
