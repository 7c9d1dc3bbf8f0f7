//! Each procedure reaches the same result when it is killed at any await point and restarted by a process with no
//! memory.

use bloodraven_controllers::CancelFlag;
use bloodraven_group::run::step::{Input, PromotionFact};
use bloodraven_sim::fixture::{SOURCE, TARGET};
use bloodraven_sim::processes::{self, CrashAfter};
use bloodraven_sim::{Kind, World, WorldBuilder};
use bloodraven_types::fact::{PromotionFailed, PromotionReach};
use bloodraven_types::{Fact, Phase, Reason};

use crate::common::{application, apply_fact, execute, execute_command, first_hand_command, redelivered_command};

/// More await points than any procedure has.
const MAX_AWAIT_POINTS: u64 = 400;

/// Kills the procedure at each await point, in a new world each time, and lets a second process finish it. `is_whole`
/// checks the final state.
fn crash_at_every_await(prepare: fn(u64) -> World, is_whole: fn(&World, &Fact) -> bool) {
    for polls in 0..MAX_AWAIT_POINTS {
        let world = prepare(polls);
        // The servers notice only some of the killed process's sessions closing.
        world.state().lingering = 500;
        let ctx = world.step_context();
        let cancel = CancelFlag::default();
        let first = CrashAfter::after(
            polls,
            processes::execute(&world, &ctx, first_hand_command(&world), &cancel),
        );
        let reported = world.run(first).unwrap().map(Result::unwrap);
        drop(ctx);
        let is_over = reported.is_some();
        let fact = reported.unwrap_or_else(|| execute_command(&world, redelivered_command(&world)).unwrap());
        let case = format!("ended at await {polls}, {fact:?}\n{}", world.journal().text());
        assert!(is_whole(&world, &fact), "{case}");
        assert_eq!(world.violations(), Vec::<String>::new(), "{case}");
        if is_over {
            assert!(polls >= 8, "a procedure with {polls} awaits");
            return;
        }
    }
    panic!("a procedure with more than {MAX_AWAIT_POINTS} awaits");
}

fn world_in_phase(seed: u64, phase: Phase) -> World {
    let world = WorldBuilder::new(seed).build();
    world.advance_to_phase(phase);
    world
}

fn is_fenced(world: &World, site: &str) -> bool {
    world.state().server(site).unwrap().super_read_only
}

/// After a crash at any point, the source ends up fenced and the target is untouched.
/// spec: PF-FEN-02, PF-FEN-05; report: B26
#[test]
fn a_fence_survives_every_crash() {
    crash_at_every_await(
        |seed| world_in_phase(seed, Phase::Fencing),
        |world, fact| {
            let left_alone = world.journal().role_changes(TARGET).is_empty();
            matches!(fact, Fact::Fenced(_)) && is_fenced(world, SOURCE) && left_alone
        },
    );
}

/// After a crash at any point, the drain still leaves no session. spec: PF-DRN-01
#[test]
fn a_drain_survives_every_crash() {
    let busy = |seed| {
        let world = world_in_phase(seed, Phase::Draining);
        let sessions = (0..5).map(|id| application(1_000 + id, true)).collect();
        world.state().change(SOURCE, |server| server.applications = sessions);
        world
    };
    crash_at_every_await(busy, |world, fact| {
        let is_empty = world.state().server(SOURCE).unwrap().applications.is_empty();
        matches!(fact, Fact::Drained(drained) if drained.remaining_connections == Some(0)) && is_empty
    });
}

/// After a crash at any point, the target ends up writable and without a channel, and is made writable exactly once.
/// spec: PF-PRO-06, PF-PRO-01, X-AUTH-01; report: B26, B22
#[test]
fn a_promotion_survives_every_crash() {
    crash_at_every_await(
        |seed| world_in_phase(seed, Phase::Promoting),
        |world, fact| {
            let target = world.state().server(TARGET).unwrap().clone();
            let journal = world.journal();
            let once =
                journal.count_applied(TARGET, Kind::OpenForWrites) == 1 && journal.role_changes(SOURCE).is_empty();
            matches!(fact, Fact::Promoted(_)) && target.accepts_writes() && target.channels.is_empty() && once
        },
    );
}

fn world_rolling_back(seed: u64) -> World {
    let world = world_in_phase(seed, Phase::Promoting);
    world.state().change(TARGET, |server| {
        server.channels.clear();
        server.super_read_only = false;
    });
    world.feed(Input::Promotion(PromotionFact::Failed(PromotionFailed {
        reason: Reason::PromotionAborted,
        detail: "as the test wants it".to_owned(),
        reached: PromotionReach::NothingWritten,
        ambiguous_sites: Vec::new(),
    })));
    world
}

/// After a crash at any point, the restored target ends up fenced and replicating. spec: PF-RBK-03, PF-RBK-07
#[test]
fn restoring_the_target_survives_every_crash() {
    crash_at_every_await(world_rolling_back, |world, fact| {
        matches!(fact, Fact::TargetRestored(target) if target.replicating && target.super_read_only)
            && is_fenced(world, TARGET)
    });
}

/// After a crash at any point, the source ends up writable and the target stays fenced. spec: PF-RBK-07; report: B22
#[test]
fn an_unfence_survives_every_crash() {
    let restored = |seed| {
        let world = world_rolling_back(seed);
        let fact = execute(&world);
        apply_fact(&world, fact);
        world
    };
    crash_at_every_await(restored, |world, fact| {
        let accepts_writes = world.state().server(SOURCE).unwrap().accepts_writes();
        matches!(fact, Fact::Unfenced(_)) && accepts_writes && is_fenced(world, TARGET)
    });
}
