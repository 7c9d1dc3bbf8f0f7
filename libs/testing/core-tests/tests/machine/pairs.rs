//! Every valid pair of outcome and reason, each produced by its real cause.

use std::collections::BTreeSet;

use bloodraven_failover::planned::absence::ManagerLiveness;
use bloodraven_types::enums::OnSyncTimeout::Fail;
use bloodraven_types::fact::PromotionReach::{MayBeWritable, NothingWritten, Writable};
use bloodraven_types::fact::{Fact, UnfenceObstacle};
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{Outcome, Phase, Reason, SiteRole, SiteState};
use serde_json::json;

use crate::kit::{Ending, FRA, IAD, PDX, World, at, facts, groups, site};

/// Every documented pair, except those with `InternalError`, which has its own test. A pair that no controller causes
/// does not belong in the list.
fn pairs() -> impl Iterator<Item = (Outcome, Reason)> {
    let reasons = Reason::ALL.iter().filter(|reason| **reason != Reason::InternalError);
    reasons.flat_map(|reason| reason.outcomes().iter().map(|outcome| (*outcome, *reason)))
}

/// The reasons that may accompany the outcome `wanted`.
pub(crate) fn reasons_for(wanted: Outcome) -> impl Iterator<Item = Reason> {
    pairs()
        .filter(move |(outcome, _)| *outcome == wanted)
        .map(|(_, reason)| reason)
}

/// Whether a run may end with this outcome and reason.
pub(crate) fn is_legal((outcome, reason): Ending) -> bool {
    let Some(reason) = reason else {
        return outcome == Outcome::Succeeded;
    };
    pairs().any(|pair| pair == (outcome, reason))
}

/// A request that is rejected immediately because of `change`.
fn refused(change: impl FnOnce(&mut World)) -> World {
    let mut world = World::orders();
    change(&mut world);
    world.annotate(PDX);
    world
}

/// The two endings of a run that `fact` rolls back: with the source writable again, and with the source left fenced.
fn rollback_endings(world: &World, fact: Fact) -> [World; 2] {
    let mut turned = world.clone();
    turned.deliver(fact);
    assert_eq!(turned.phase(), Phase::RollingBack);
    if turned.run().promotion.is_some() {
        turned.deliver(facts::restored());
    }
    let mut fenced = turned.clone();
    turned.deliver(facts::unfenced());
    fenced.deliver(facts::unfence_failed(UnfenceObstacle::StatementsFailed));
    [turned, fenced]
}

fn world_after_fact(phase: Phase, fact: Fact) -> World {
    let mut world = World::at_phase(phase);
    world.deliver(fact);
    world
}

/// A run whose status writes fail for two minutes.
fn stalled(phase: Phase, fact: &Fact) -> World {
    let mut world = World::at_phase(phase);
    world.stall_for(fact, 121);
    world.advance_clock(11);
    world.tick();
    world
}

/// A run whose topology manager is absent.
fn without_manager(phase: Phase) -> World {
    let mut world = World::at_phase(phase);
    world.report_manager_for(ManagerLiveness::Absent, 300);
    world
}

fn legacy(phase: &str) -> World {
    let mut world = World::orders();
    world.group.status.legacy_run = Some(json!({ "phase": phase, "targetSite": PDX }));
    world.tick();
    world
}

/// Requests that end without starting.
fn not_started() -> Vec<World> {
    let mut canceled = World::at_phase(Phase::Deferred);
    canceled.remove_request();
    canceled.tick();
    let mut malformed = World::at_phase(Phase::Deferred);
    malformed.write_request("pdx:maxLagWait=soon");
    malformed.tick_after(600);
    let mut promoted_meanwhile = World::at_phase(Phase::Admitting);
    promoted_meanwhile.group.status.active_site = Some(site(PDX));
    promoted_meanwhile.tick();
    let mut held_meanwhile = World::at_phase(Phase::Admitting);
    held_meanwhile.group.holds = vec![groups::deployment_hold("web", 60)];
    held_meanwhile.deliver(facts::granted());
    let mut expected_elsewhere = World::orders();
    expected_elsewhere.annotate(&format!("{PDX}:expect={FRA}"));
    let mut never_granted = World::at_phase(Phase::Admitting);
    never_granted.tick_after(120);
    let mut after_a_hold = world_after_fact(
        Phase::Promoting,
        facts::promotion_failed(Reason::ExecuteFailed, Writable),
    );
    after_a_hold.group.status.planned_failover = None;
    after_a_hold.annotate(PDX);
    vec![
        canceled,
        malformed,
        promoted_meanwhile,
        held_meanwhile,
        never_granted,
        after_a_hold,
        refused(|world| world.drop_site(PDX)),
        refused(|world| groups::spec_of(&mut world.group, PDX).role = SiteRole::DisasterRecovery),
        refused(|world| groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable),
        refused(|world| groups::status_of(&mut world.group, PDX).divergent_gtid = Some("x:1".to_owned())),
        refused(|world| {
            let rotation = groups::other_claim(ClaimKind::KeyringRotation);
            world.group.status.claim = Some(ClaimStatus {
                site: Some(site(PDX)),
                ..rotation
            });
        }),
        refused(|world| groups::record_failover(&mut world.group, IAD, -10)),
        refused(|world| groups::annotate_failover(&mut world.group, "yesterday", IAD)),
        expected_elsewhere,
        legacy("Pending"),
        stalled(Phase::Admitting, &facts::granted()),
    ]
}

/// Runs that roll back before anything was written to their target.
fn rolled_back_runs() -> Vec<World> {
    let cached = |phase| {
        let mut world = World::at_phase(phase);
        let run = world.run_mut();
        run.settings.dragonfly.as_mut().unwrap().on_sync_timeout = Fail;
        world
    };
    let of = |phase| World::at_phase(phase);
    let nothing = |reason| facts::promotion_failed(reason, NothingWritten);
    let ways = [
        (of(Phase::Fencing), facts::fence_failed(Reason::AuthorityChanged)),
        (of(Phase::Fencing), facts::fence_failed(Reason::FenceFailed)),
        (of(Phase::Fencing), facts::fenced_with("no set")),
        (of(Phase::Draining), facts::drain_failed(Reason::SourceLost)),
        (of(Phase::Draining), facts::drain_failed(Reason::SourceUnfenced)),
        (of(Phase::WaitingForLag), facts::catch_up_failed(Reason::TargetLost)),
        (of(Phase::WaitingForLag), facts::catch_up_failed(Reason::LagTimeout)),
        (
            of(Phase::WaitingForLag),
            facts::catch_up_failed(Reason::DivergentTarget),
        ),
        (
            cached(Phase::WaitingForDragonflySync),
            facts::cache_failed(Reason::DragonflySyncTimeout),
        ),
        (
            cached(Phase::PromotingDragonfly),
            facts::cache_failed(Reason::DragonflyPromotionFailed),
        ),
        (of(Phase::Promoting), nothing(Reason::ForeignWritable)),
        (of(Phase::Promoting), nothing(Reason::TargetNotPromotable)),
        (of(Phase::Promoting), nothing(Reason::PeerUnreadable)),
        (of(Phase::Promoting), nothing(Reason::TargetChanged)),
        (of(Phase::Promoting), nothing(Reason::PromotionAborted)),
    ];
    ways.into_iter()
        .flat_map(|(world, fact)| rollback_endings(&world, fact))
        .collect()
}

/// Runs that end without a rollback, or whose rollback meets another problem.
fn other_endings() -> Vec<World> {
    let removed = |phase| {
        let mut world = World::at_phase(phase);
        world.drop_site(IAD);
        world.tick();
        world
    };
    let opened = |reason| world_after_fact(Phase::Promoting, facts::promotion_failed(reason, MayBeWritable));
    let mut moved = World::at_phase(Phase::Promoting);
    groups::annotate_failover(&mut moved.group, &at(5).to_string(), FRA);
    moved.tick();
    let mut unconfirmed = World::at_phase(Phase::Promoting);
    unconfirmed.tick_after(600);
    vec![
        removed(Phase::Draining),
        removed(Phase::Promoting),
        moved,
        unconfirmed,
        world_after_fact(
            Phase::RollingBack,
            facts::unfence_failed(UnfenceObstacle::ForeignWritable),
        ),
        opened(Reason::SourceLost),
        opened(Reason::TargetLost),
        opened(Reason::PeerUnreadable),
        opened(Reason::ForeignWritable),
        opened(Reason::ExecuteFailed),
        without_manager(Phase::Draining),
        without_manager(Phase::Promoting),
        legacy("Draining"),
        legacy("Promoting"),
        stalled(Phase::Fencing, &facts::fence_failed(Reason::FenceFailed)),
        stalled(Phase::Draining, &facts::drained()),
        stalled(
            Phase::Promoting,
            &facts::promotion_failed(Reason::PeerUnreadable, NothingWritten),
        ),
    ]
}

/// The causes here produce every documented pair and no other. `cargo xtask reference` checks that a controller really
/// reports each fact used here. spec: PF-OBS-01
#[test]
fn every_documented_outcome_and_reason_is_produced() {
    let wanted: BTreeSet<(Outcome, Reason)> = pairs().collect();
    let worlds = [not_started(), rolled_back_runs(), other_endings()];
    let made: BTreeSet<(Outcome, Reason)> = worlds
        .iter()
        .flatten()
        .map(|world| {
            let (outcome, reason) = world.ending();
            (outcome, reason.unwrap())
        })
        .collect();
    let missing: Vec<_> = wanted.difference(&made).collect();
    let unknown: Vec<_> = made.difference(&wanted).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "missing {missing:?}, unknown {unknown:?}"
    );
}
