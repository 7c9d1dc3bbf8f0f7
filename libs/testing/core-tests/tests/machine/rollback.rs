//! Rolling back a planned failover.

use std::assert_matches;

use bloodraven_group::run::step::Effect;
use bloodraven_types::fact::PromotionReach::NothingWritten;
use bloodraven_types::fact::{Fact, UnfenceFailed, UnfenceObstacle};
use bloodraven_types::{Command, EventReason, Outcome, Phase, Reason, Warning};

use crate::kit::{FRA, IAD, PDX, World, at, facts, server, site};
use crate::pairs;

/// A run that rolls back after its promotion intent.
fn rollback_from_promoting() -> World {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promotion_failed(Reason::PeerUnreadable, NothingWritten));
    world
}

/// The rollback's reason is recorded before any command, and the rollback has 30 seconds from then.
/// spec: PF-RBK-01, PF-DUR-01
#[test]
fn the_reason_is_recorded_before_any_command() {
    let mut world = World::at_phase(Phase::WaitingForLag);
    let writes = world.writes;
    world.advance_clock(10);
    world.deliver(facts::catch_up_failed(Reason::TargetLost));
    assert_eq!(world.writes, writes + 1);
    let rollback = world.run().rollback.as_ref().unwrap();
    assert_eq!((rollback.reason, rollback.intent_time), (Reason::TargetLost, at(10)));
    let command = world.unfence_command();
    assert_eq!(command.deadline, at(40));
    assert_eq!(command.source_server_uuid, server(IAD));
    assert!(command.attributable && command.retry);
    assert_eq!(world.count_events(EventReason::PlannedFailoverRollbackStarted), 1);
    assert!(EventReason::PlannedFailoverRollbackStarted.is_warning());
}

/// Any MySQL failure before a write to the target rolls the run back with its reason and is not attributed to the
/// cache. The target is restored first if a promotion was intended, and a lost source is probed only once.
/// spec: PF-LOS-01, PF-LOS-02, PF-LAG-01, PF-PRO-03, PF-PRO-04, PF-PRO-05, PF-PRO-07, PF-PRO-10
#[test]
fn a_failure_rolls_the_run_back_with_its_reason() {
    type MakeFact = fn(Reason) -> Fact;
    let ways: [(Phase, MakeFact); 6] = [
        (Phase::Fencing, facts::fence_failed),
        (Phase::Draining, facts::drain_failed),
        (Phase::WaitingForLag, facts::catch_up_failed),
        (Phase::WaitingForDragonflySync, facts::cache_failed),
        (Phase::PromotingDragonfly, facts::cache_failed),
        (Phase::Promoting, |reason| {
            facts::promotion_failed(reason, NothingWritten)
        }),
    ];
    let of_the_cache = [Reason::DragonflySyncTimeout, Reason::DragonflyPromotionFailed];
    let reasons = pairs::reasons_for(Outcome::RolledBack).filter(|reason| !of_the_cache.contains(reason));
    for (reason, (phase, report)) in reasons.flat_map(|reason| ways.map(|way| (reason, way))) {
        let mut world = World::at_phase(phase);
        world.deliver(report(reason));
        assert_eq!((world.phase(), world.rollback_reason()), (Phase::RollingBack, reason));
        assert!(world.group.status.planned_failover_hold.is_none());
        let cache = world.run().dragonfly.as_ref();
        assert!(cache.is_none_or(|cache| cache.reason.is_none()), "{phase} {reason}");
        if phase == Phase::Promoting {
            assert_matches!(world.command(), Command::RestoreTarget(_), "{reason}");
        } else {
            let unfence = world.unfence_command();
            assert_eq!(unfence.retry, reason != Reason::SourceLost, "{phase} {reason}");
            assert_eq!(unfence.target_server_uuid, None, "nothing was intended for it");
        }
    }
}

/// A confirmed unfence ends the run as `RolledBack`, with the rollback's reason. spec: PF-RBK-07, PF-RBK-03
#[test]
fn a_writable_source_ends_rolled_back() {
    for already_writable in [false, true] {
        let mut world = World::at_phase(Phase::RollingBack);
        world.deliver(facts::source_writable(IAD, already_writable, facts::target(true, true)));
        world.assert_ended(Outcome::RolledBack, Reason::TargetLost);
        assert_eq!(world.warnings(), []);
        assert_eq!(world.count_events(EventReason::PlannedFailoverFailed), 1);
        assert!(world.run().message.contains("\"iad\""));
    }
}

/// After a promotion intent, the target is restored and its state recorded before the source is unfenced.
/// spec: PF-RBK-02, PF-RBK-07
#[test]
fn the_target_is_restored_before_the_source_is_unfenced() {
    let mut world = rollback_from_promoting();
    let Command::RestoreTarget(command) = world.command() else {
        panic!("{:?}", world.command())
    };
    assert_eq!(command.target_server_uuid, server(PDX));
    assert_eq!(command.gtid_set, facts::fenced_set());
    world.deliver(facts::restored());
    let command = world.unfence_command();
    assert_eq!(command.target_server_uuid, Some(server(PDX)));
    let before = world.group.clone();
    world.deliver(Fact::TargetRestored(facts::target(false, false)));
    assert_eq!(world.group, before, "the first word on the target stays");
}

/// An incompletely restored target produces a warning. The `super_read_only=OFF` warning appears only if someone else
/// made the source writable, because Bloodraven never unfences beside such a target and a dead target accepts no
/// writes. spec: PF-RBK-03, PF-OBS-02
#[test]
fn an_incompletely_restored_target_is_a_warning() {
    use Warning::{TargetReplicationNotRestored, TargetSuperReadOnlyNotRestored};
    for target in [facts::target(true, false), facts::target(false, false)] {
        let mut world = rollback_from_promoting();
        world.deliver(Fact::TargetRestored(target));
        world.deliver(facts::unfenced());
        world.assert_ended(Outcome::RolledBack, Reason::PeerUnreadable);
        assert_eq!(world.warnings(), [TargetReplicationNotRestored]);
    }
    for (already_writable, target, warnings) in [
        (true, facts::target(true, false), vec![TargetReplicationNotRestored]),
        (
            true,
            facts::target(false, true),
            vec![TargetReplicationNotRestored, TargetSuperReadOnlyNotRestored],
        ),
        (false, facts::target(false, false), vec![TargetReplicationNotRestored]),
    ] {
        let mut world = rollback_from_promoting();
        world.deliver(facts::restored());
        world.deliver(facts::source_writable(IAD, already_writable, target));
        assert_eq!(world.warnings(), warnings, "found at the unfence");
    }
}

/// A writable source that has been replaced by another server produces a warning, and the target is left for a reclone.
/// spec: PF-RBK-08
#[test]
fn a_replaced_source_is_a_warning() {
    let mut world = World::at_phase(Phase::RollingBack);
    world.deliver(facts::source_writable("other", true, facts::target(true, true)));
    assert_eq!(world.ending().0, Outcome::RolledBack);
    assert_eq!(
        world.warnings(),
        [Warning::TargetReplicationNotRestored, Warning::SourceReplaced]
    );
}

/// Each rollback obstacle leads to its own outcome. spec: PF-RBK-02, PF-RBK-04, PF-RBK-05, PF-RBK-06, PF-LOS-01
#[test]
fn each_obstacle_has_its_outcome() {
    use Outcome::{ManualRecoveryRequired, PromotedUnconfirmed, SourceLeftFenced};
    use UnfenceObstacle::*;
    for (obstacle, outcome, reason) in [
        (TargetUnreadable, PromotedUnconfirmed, Reason::TargetLost),
        (
            TargetHasOtherTransactions,
            ManualRecoveryRequired,
            Reason::ExecuteFailed,
        ),
        (BothWritable, ManualRecoveryRequired, Reason::ForeignWritable),
        (ForeignWritable, SourceLeftFenced, Reason::ForeignWritable),
        (SourceLost, SourceLeftFenced, Reason::PeerUnreadable),
        (FenceNotAttributable, SourceLeftFenced, Reason::PeerUnreadable),
        (StatementsFailed, SourceLeftFenced, Reason::PeerUnreadable),
    ] {
        let mut world = rollback_from_promoting();
        world.deliver_all([facts::restored(), facts::unfence_failed(obstacle)]);
        assert_eq!(world.ending(), (outcome, Some(reason)), "{obstacle:?}");
        let not_ours = (obstacle == FenceNotAttributable).then_some(Warning::FenceNotAttributable);
        assert_eq!(world.warnings(), Vec::from_iter(not_ours), "{obstacle:?}");
        let held = world.group.status.planned_failover_hold.is_some();
        assert_eq!(held, outcome == ManualRecoveryRequired, "{obstacle:?}");
    }
}

/// A replaced source produces a warning even if it stays read-only. spec: PF-RBK-08, PF-OBS-02
#[test]
fn a_replaced_source_that_stays_fenced_is_a_warning() {
    for (found, warnings) in [
        (
            server("other"),
            vec![Warning::FenceNotAttributable, Warning::SourceReplaced],
        ),
        (server(IAD), vec![Warning::FenceNotAttributable]),
    ] {
        let mut world = World::at_phase(Phase::RollingBack);
        let failed = facts::unfence_failed_with_change(UnfenceObstacle::FenceNotAttributable, |failed| {
            failed.source_server_uuid = Some(found);
        });
        world.deliver(failed);
        assert_eq!(world.warnings(), warnings);
    }
}

/// A run that leaves the source fenced also warns if the target is not replicating. spec: PF-RBK-02, PF-OBS-02
#[test]
fn a_target_without_a_channel_is_reported() {
    let mut world = World::at_phase(Phase::RollingBack);
    let failed = facts::unfence_failed_with_change(UnfenceObstacle::StatementsFailed, |failed| {
        failed.target_replicating = false;
    });
    world.deliver(failed);
    assert_eq!(world.warnings(), [Warning::TargetReplicationNotRestored]);

    let mut world = rollback_from_promoting();
    world.deliver(Fact::TargetRestored(facts::target(true, false)));
    world.deliver(facts::unfence_failed(UnfenceObstacle::StatementsFailed));
    assert_eq!(world.warnings(), [Warning::TargetReplicationNotRestored]);
}

/// A run that may not lift the fence ends with recovery instructions. spec: PF-RBK-06
#[test]
fn an_unattributable_fence_comes_with_advice() {
    let mut world = World::at_phase(Phase::RollingBack);
    world.deliver(facts::unfence_failed(UnfenceObstacle::FenceNotAttributable));
    let advice = "check which site is writable; if none is, unfence the site with the most complete GTID set by hand \
                  (confirm no other site is writable first); re-annotate only once a site is writable";
    assert!(world.run().message.contains(advice), "{}", world.run().message);
    assert!(
        world
            .last_event_message(EventReason::PlannedFailoverFailed)
            .contains(advice)
    );
}

/// Two writable sites after a promotion intent cause a hold that names both. spec: PF-RBK-04, PF-HLD-01
#[test]
fn two_writable_sites_cause_a_hold() {
    let mut world = rollback_from_promoting();
    world.deliver(facts::restored());
    world.deliver(Fact::UnfenceFailed(UnfenceFailed {
        cause: UnfenceObstacle::BothWritable,
        detail: "the rollback found another writable site beside the writable source".to_owned(),
        target_replicating: false,
        ambiguous_sites: vec![site(FRA)],
        source_server_uuid: None,
    }));
    let hold = world.hold();
    assert_eq!(hold.reason, Reason::ForeignWritable);
    assert_eq!(hold.ambiguous_sites, [site(IAD), site(PDX), site(FRA)]);
    assert!(
        world
            .run()
            .message
            .contains("the rollback found another writable site beside the writable source")
    );
}

/// A rollback that gets no response within 30 seconds plus a grace period leaves the source fenced, or the promotion
/// unconfirmed if it was intended and the target was not checked. spec: PF-RBK-01, PF-RBK-02
#[test]
fn a_rollback_without_a_response_times_out() {
    let mut world = World::at_phase(Phase::RollingBack);
    world.tick_after(32);
    assert_eq!(world.phase(), Phase::RollingBack);
    world.tick_after(1);
    world.assert_ended(Outcome::SourceLeftFenced, Reason::TargetLost);

    let mut world = rollback_from_promoting();
    world.tick_after(33);
    world.assert_ended(Outcome::PromotedUnconfirmed, Reason::TargetLost);

    let mut world = rollback_from_promoting();
    world.deliver(facts::restored());
    world.tick_after(33);
    world.assert_ended(Outcome::SourceLeftFenced, Reason::PeerUnreadable);
}

/// A lost source is left fenced, unless it turns out to be writable. spec: PF-LOS-01
#[test]
fn a_lost_source_is_left_fenced_unless_it_is_writable() {
    let mut world = World::at_phase(Phase::Draining);
    world.deliver(facts::drain_failed(Reason::SourceLost));
    let mut back = world.clone();
    world.deliver(facts::unfence_failed(UnfenceObstacle::SourceLost));
    world.assert_ended(Outcome::SourceLeftFenced, Reason::SourceLost);
    back.deliver(facts::source_writable(IAD, true, facts::target(true, true)));
    back.assert_ended(Outcome::RolledBack, Reason::SourceLost);
}

/// A completed rollback releases the claim and reports why. spec: PF-CLM-01
#[test]
fn every_outcome_releases_the_claim() {
    let mut world = World::at_phase(Phase::RollingBack);
    let epoch = world.group.epoch();
    world.deliver(facts::unfenced());
    let claim = world.group.status.claim.as_ref().unwrap();
    assert_eq!((claim.kind, claim.holder.as_deref(), claim.epoch), (None, None, epoch));
    let released = Effect::Released { why: "terminalRecord" };
    assert!(world.effects.contains(&released));
}
