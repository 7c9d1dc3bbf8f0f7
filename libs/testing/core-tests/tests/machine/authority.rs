//! Authority changes while a run holds the claim.

use std::assert_matches;

use bloodraven_group::history;
use bloodraven_group::ownership::claim::{NotLive, check_claimed};
use bloodraven_types::annotation::{LAST_FAILOVER, LAST_FAILOVER_TARGET};
use bloodraven_types::fact::PromotionReach::NothingWritten;
use bloodraven_types::{Outcome, Phase, Reason};

use crate::kit::{FRA, IAD, PDX, World, at, facts, groups};

fn record_other_failover(world: &mut World) {
    groups::annotate_failover(&mut world.group, &at(3).to_string(), FRA);
    world.bump_resource_version();
}

/// A failover recorded by another controller blocks all statements immediately, before the status writer reacts.
/// spec: PF-CLM-04, PF-CLM-05
#[test]
fn no_statement_is_sent_after_another_failover() {
    for phase in Phase::ALL.iter().copied().filter(|phase| phase.needs_claim()) {
        let mut world = World::at_phase(phase);
        assert_eq!(
            check_claimed(&world.group, &world.run_ref(), None, at(0)),
            Ok(()),
            "{phase}"
        );
        record_other_failover(&mut world);
        assert_matches!(
            check_claimed(&world.group, &world.run_ref(), None, at(0)),
            Err(NotLive::OtherFailoverRecorded { .. }),
            "{phase}"
        );
    }
}

/// If authority changes before the promotion intent, the run rolls back and may no longer lift the fence.
/// spec: PF-CLM-05, PF-RBK-06
#[test]
fn a_change_before_the_promotion_rolls_the_run_back() {
    for phase in [
        Phase::Fencing,
        Phase::Draining,
        Phase::WaitingForLag,
        Phase::WaitingForDragonflySync,
        Phase::PromotingDragonfly,
    ] {
        let mut world = World::at_phase(phase);
        record_other_failover(&mut world);
        world.tick();
        assert_eq!(world.phase(), Phase::RollingBack, "{phase}");
        assert_eq!(world.rollback_reason(), Reason::AuthorityChanged);
        let command = world.unfence_command();
        assert!(!command.attributable);
        assert_eq!(
            check_claimed(&world.group, &world.run_ref(), None, at(0)),
            Ok(()),
            "to look"
        );
        let revision = world.run().revision;
        world.tick();
        assert_eq!(world.run().revision, revision, "turned once");
        world.deliver(facts::unfenced());
        world.assert_ended(Outcome::RolledBack, Reason::AuthorityChanged);
    }
}

/// If authority changes after the promotion intent, the run ends with `ManualRecoveryRequired`.
/// spec: PF-CLM-05, PF-PRO-09
#[test]
fn a_change_after_the_promotion_intent_causes_a_hold() {
    let mut world = World::at_phase(Phase::Promoting);
    record_other_failover(&mut world);
    world.deliver(facts::promoted());
    world.assert_ended(Outcome::ManualRecoveryRequired, Reason::AuthorityChanged);
    assert_eq!(
        world.group.annotation(LAST_FAILOVER_TARGET),
        Some(FRA),
        "the other's record stays"
    );
}

/// The run's own failover record is not an authority change, but a foreign record that replaces it before the release
/// is. spec: PF-CLM-05, PF-CLM-06
#[test]
fn the_runs_own_record_is_not_an_authority_change() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promoted());
    assert!(history::has_no_other_failover(&world.group, world.run()));
    world.tick();
    assert_eq!(world.phase(), Phase::Promoting);
    groups::annotate_failover(&mut world.group, &at(30).to_string(), FRA);
    world.tick();
    world.assert_ended(Outcome::ManualRecoveryRequired, Reason::AuthorityChanged);
}

/// After an authority change, a rollback that has already checked the target leaves it alone, and one that has not
/// requires manual recovery. spec: PF-CLM-05, PF-PRO-09
#[test]
fn a_rollback_leaves_a_checked_target_alone() {
    let rolling_back = || {
        let mut world = World::at_phase(Phase::Promoting);
        world.deliver(facts::promotion_failed(Reason::PeerUnreadable, NothingWritten));
        world
    };
    let mut world = rolling_back();
    world.deliver(facts::restored());
    let before = world.run_ref();
    record_other_failover(&mut world);
    assert!(check_claimed(&world.group, &before, None, at(0)).is_err());
    world.tick();
    let command = world.unfence_command();
    assert!(!command.attributable);
    assert_eq!(command.target_server_uuid, None);

    let mut world = rolling_back();
    record_other_failover(&mut world);
    world.tick();
    world.assert_ended(Outcome::ManualRecoveryRequired, Reason::AuthorityChanged);
}

/// Removing the target site before the rollback has checked it leaves the promotion unconfirmed. spec: PF-CLM-07
#[test]
fn an_unchecked_target_is_unconfirmed() {
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promotion_failed(Reason::PeerUnreadable, NothingWritten));
    let mut checked = world.clone();
    world.drop_site(PDX);
    world.tick();
    world.assert_ended(Outcome::PromotedUnconfirmed, Reason::UnknownSite);
    checked.deliver(facts::restored());
    checked.drop_site(PDX);
    checked.tick();
    checked.assert_ended(Outcome::SourceLeftFenced, Reason::UnknownSite);
}

/// An invalid copy of the failover record is ignored while the valid copy is unchanged; with no valid copy, the check
/// fails closed. spec: PF-CLM-05
#[test]
fn an_invalid_copy_is_ignored_if_a_valid_one_exists() {
    let fencing = || {
        let mut world = World::orders();
        groups::record_failover(&mut world.group, IAD, -5000);
        world.annotate(PDX);
        world.deliver(facts::granted());
        world
    };
    for (time, target) in [("junk", IAD), ("2026-04-20T14:32:05Z", "gone")] {
        let mut world = fencing();
        groups::annotate_failover(&mut world.group, time, target);
        world.tick();
        assert_eq!(world.phase(), Phase::Fencing);
        world.group.status.last_failover = None;
        world.tick();
        assert_eq!(world.phase(), Phase::RollingBack);
    }
    let mut world = fencing();
    world.group.status.last_failover = None;
    world.tick();
    assert_eq!(world.phase(), Phase::RollingBack, "the record is gone");
}

/// A failover record with fractional seconds still matches after a serialization round trip. spec: PF-CLM-05
#[test]
fn fractional_seconds_survive_a_round_trip() {
    let mut world = World::orders();
    groups::annotate_failover(&mut world.group, "2026-04-19T09:10:44.731Z", IAD);
    world.annotate(PDX);
    world.deliver(facts::granted());
    let status = serde_json::to_value(&world.group.status).unwrap();
    world.group.status = serde_json::from_value(status).unwrap();
    world.tick();
    assert_eq!(world.phase(), Phase::Fencing);
    assert!(world.group.annotation(LAST_FAILOVER).is_some());
}
