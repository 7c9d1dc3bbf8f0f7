//! Random walks: any facts in any order at any time, while the group changes during the run.

use std::collections::BTreeSet;

use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::run::step::Effect;
use bloodraven_health::status::roles;
use bloodraven_types::enums::OnCooldown;
use bloodraven_types::enums::OnSyncTimeout::{Fail, Proceed};
use bloodraven_types::fact::PromotionReach::{MayBeWritable, NothingWritten, Writable};
use bloodraven_types::fact::{Fact, UnfenceObstacle};
use bloodraven_types::group::{ClaimKind, ClaimStatus};
use bloodraven_types::{Command, Outcome, Phase, Reason, RunId, SiteRole, SiteState, StepState, WaitReason};
use proptest::prelude::*;
use uuid::Uuid;

use crate::kit::{FRA, IAD, PDX, World, at, facts, groups, gtids, site};
use crate::pairs;

/// The facts that controllers may report in `phase`, with every reason. Facts that advance the run are repeated to make
/// them more likely.
fn possible_facts(phase: Phase) -> Vec<Fact> {
    use Reason::{AuthorityChanged, FenceFailed, LagTimeout, SourceLost, SourceUnfenced, TargetLost};
    let (continues, others) = match phase {
        Phase::Admitting => {
            let waiting =
                [WaitReason::PeerUnreadable, WaitReason::TargetNotReady].map(|reason| facts::waiting(reason, "fra"));
            let refused = [Reason::KeyringRotation, Reason::ConcurrentOperation].map(facts::refused);
            return [vec![facts::granted()], waiting.into(), refused.into()].concat();
        }
        Phase::Deferred | Phase::Succeeded | Phase::Failed => {
            return vec![Fact::Cancelled(bloodraven_types::fact::Cancelled {})];
        }
        Phase::Fencing => {
            let failed = [FenceFailed, AuthorityChanged, SourceLost].map(facts::fence_failed);
            let sets = ["", "mysqlsh"].map(facts::fenced_with);
            (facts::fenced(), [failed.to_vec(), sets.to_vec()].concat())
        }
        Phase::Draining => {
            let failed = [SourceLost, SourceUnfenced, AuthorityChanged].map(facts::drain_failed);
            (facts::drained(), failed.into())
        }
        Phase::WaitingForLag => {
            let failed = [LagTimeout, SourceLost, TargetLost, SourceUnfenced].map(facts::catch_up_failed);
            let sets = [String::new(), gtids(IAD, "1-101")].map(|set| facts::caught_up_with(&set));
            (facts::caught_up(), [failed.to_vec(), sets.to_vec()].concat())
        }
        Phase::WaitingForDragonflySync => {
            let offsets = [Some(7), None, Some(7)].map(facts::cache_offset);
            let ends = [
                facts::cache_synced(7),
                facts::cache_synced(7),
                facts::cache_failed(Reason::DragonflySyncTimeout),
            ];
            return [offsets, ends].concat();
        }
        Phase::PromotingDragonfly => {
            return vec![
                facts::cache_taken_over(),
                facts::cache_failed(Reason::DragonflyPromotionFailed),
            ];
        }
        Phase::Promoting => return promotions(),
        Phase::Publishing => return vec![facts::published()],
        Phase::RollingBack => {
            let failed = UNFENCE_OBSTACLES.map(facts::unfence_failed);
            return [failed.to_vec(), vec![facts::restored()], vec![facts::unfenced(); 3]].concat();
        }
    };
    [vec![continues; 8], others].concat()
}

const UNFENCE_OBSTACLES: [UnfenceObstacle; 7] = [
    UnfenceObstacle::TargetUnreadable,
    UnfenceObstacle::TargetHasOtherTransactions,
    UnfenceObstacle::BothWritable,
    UnfenceObstacle::ForeignWritable,
    UnfenceObstacle::SourceLost,
    UnfenceObstacle::FenceNotAttributable,
    UnfenceObstacle::StatementsFailed,
];

fn promotions() -> Vec<Fact> {
    let mut repeated_facts = vec![facts::promoted(); 8];
    repeated_facts.extend(vec![facts::published(); 8]);
    repeated_facts.extend([
        facts::published_dns(Some(StepState::Failed)),
        facts::promotion_failed(Reason::PromotionAborted, NothingWritten),
        facts::promotion_failed(Reason::PromotionUnconfirmed, MayBeWritable),
        facts::promotion_failed(Reason::ExecuteFailed, Writable),
    ]);
    for reason in pairs::reasons_for(Outcome::RolledBack) {
        for reached in [NothingWritten, NothingWritten, MayBeWritable, Writable] {
            repeated_facts.push(facts::promotion_failed(reason, reached));
        }
    }
    repeated_facts
}

/// The number of distinct choices for a step. Each encodes an action and its variant.
const CHOICES: usize = 32 * 720_720;

/// Takes one step of a walk. `choice` selects the action and its variant.
fn take_random_step(world: &mut World, choice: usize) {
    let (what, how) = (choice % 32, choice / 32);
    let phase = world.group.run().map(|run| run.phase);
    match what {
        0..=23 => {
            let repeated_facts = possible_facts(phase.unwrap_or(Phase::Deferred));
            let input = world.input_of(repeated_facts[how % repeated_facts.len()].clone());
            let _placed = world.input(input);
        }
        24 => {
            let all = facts::one_of_each();
            let input = world.input_of(all[how % all.len()].clone());
            let _placed = world.input(input);
        }
        25 | 26 => world.tick_after([0, 1, 5, 30, 130, 400, -3, 2][how % 8]),
        27 | 28 => {
            let values = [
                "pdx",
                "pdx",
                "pdx",
                "pdx:maxLagWait=30s",
                "iad",
                "fra",
                "pdx:colour=red",
                "pdx:expect=fra",
            ];
            world.annotate(values[how % values.len()]);
        }
        29 => {
            world.remove_request();
            world.tick();
        }
        30 if how.is_multiple_of(4) => world.write_request("pdx:colour=red"),
        _ => change_group(world, how),
    }
}

/// Changes the group during the run.
fn change_group(world: &mut World, how: usize) {
    let second = at(world.now).to_string();
    match how % 28 {
        0 => world.group.status.active_site = None,
        1 => world.group.status.active_site = Some(site(PDX)),
        2..=6 => world.group.status.active_site = Some(site(IAD)),
        7 => groups::status_of(&mut world.group, PDX).state = SiteState::Unreachable,
        8..=11 => groups::status_of(&mut world.group, PDX).state = SiteState::ReadOnly,
        12 => groups::annotate_failover(&mut world.group, &second, FRA),
        13 => groups::annotate_failover(&mut world.group, "junk", FRA),
        14 | 15 => world.group.annotations.clear(),
        16 => world.group.spec.planned_failover.on_cooldown = OnCooldown::Defer,
        17 => world.group.spec.planned_failover.on_cooldown = OnCooldown::Reject,
        18 => groups::with_cache(&mut world.group, Fail),
        19 => groups::with_cache(&mut world.group, Proceed),
        20 if how.is_multiple_of(3) => {
            let waits = world.group.run().is_none_or(|run| !run.phase.needs_claim());
            world.group.status.planned_failover_hold = waits.then(|| groups::hold(RunId::new(Uuid::from_u128(5))));
        }
        20 => world.group.status.planned_failover_hold = None,
        21 => groups::status_of(&mut world.group, IAD).state = SiteState::Writable,
        22 => groups::status_of(&mut world.group, PDX).divergent_gtid = Some("x:1".to_owned()),
        23 => groups::status_of(&mut world.group, PDX).divergent_gtid = None,
        24 => {
            world.drop_site(PDX);
            world.tick();
            world.group.spec.sites = groups::orders().spec.sites;
        }
        // An emergency failover takes a free claim, and later releases it.
        26 if holder(&world.group) == Claim::Free => {
            let epoch = world.group.epoch().next();
            world.group.status.claim = Some(ClaimStatus {
                epoch,
                ..groups::other_claim(ClaimKind::Emergency)
            });
        }
        26 | 27 => {
            if let (Claim::Other { .. }, Some(claim)) = (holder(&world.group), &mut world.group.status.claim) {
                claim.kind = None;
            }
        }
        _ => {
            let candidate = groups::spec_of(&mut world.group, FRA);
            candidate.role = SiteRole::PrimaryCandidate;
        }
    }
    world.bump_resource_version();
}

/// Asserts the invariants after each step. `World` itself checks each write's revision and epoch, that others' fields
/// and claims are untouched, and that a terminal record is final.
fn assert_invariants(world: &World) {
    let Some(run) = world.group.run() else { return };
    let fence = run.fence.as_ref();
    let applied = fence.is_some_and(|fence| fence.state == StepState::Applied && fence.gtid_set.is_some());
    let promotes = world
        .commands()
        .iter()
        .any(|command| matches!(command, Command::Promote(_)));
    assert!(applied || !promotes, "{run:?}");
    assert_eq!(run.phase.is_terminal(), run.result.is_some());
    if let Some(result) = &run.result {
        assert!(pairs::is_legal(world.ending()), "{result:?}");
        assert_eq!(result.outcome == Outcome::Succeeded, run.phase == Phase::Succeeded);
        assert_eq!(world.commands(), []);
        assert!(!matches!(holder(&world.group), Claim::Planned { .. }));
    } else {
        assert!(world.group.status.planned_failover_hold.is_none() || !run.phase.needs_claim());
    }
    let roles = roles::published_roles(&world.group).into_values();
    assert!(roles.filter(|role| *role == roles::PublishedRole::Primary).count() <= 1);
}

/// The initial world: a group with a cache, without one, or in a cooldown that defers requests.
fn initial_world(of: usize) -> World {
    match of {
        0 => World::with_cache(Fail),
        1 => World::with_cache(Proceed),
        2 => {
            let mut world = World::orders();
            world.group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
            groups::record_failover(&mut world.group, IAD, -100);
            world
        }
        _ => World::orders(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// For any facts, order and timing, with another controller competing for the claim: no step panics, each write
    /// adds one revision and each claim one epoch, the run never takes or releases another's claim, only a new request
    /// replaces a finished run, and every ending is reported and documented.
    /// spec: PF-DUR-01, PF-CLM-01, PF-OBS-01 report: B37
    #[test]
    fn random_walks_keep_the_invariants(begins in 0_usize..6, choices in prop::collection::vec(0_usize..CHOICES, 1..200)) {
        let mut world = initial_world(begins);
        let mut ended = BTreeSet::new();
        for choice in choices {
            take_random_step(&mut world, choice);
            assert_invariants(&world);
            ended.extend(world.group.run().filter(|run| run.result.is_some()).map(|run| run.run_id));
        }
        let is_timed_end = |effect: &&Effect| matches!(effect, Effect::Ended { duration: Some(_), .. });
        prop_assert!(world.effects.iter().filter(is_timed_end).count() >= ended.len());
    }
}
