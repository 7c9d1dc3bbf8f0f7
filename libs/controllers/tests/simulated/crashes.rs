//! Each procedure reaches the same result when it is killed at any await point and restarted by a process with no
//! memory.

use bloodraven_controllers::CancelFlag;
use bloodraven_failover::Input;
use bloodraven_failover::planned::PromotionFact;
use bloodraven_sim::processes::{self, EndedAfter};
use bloodraven_sim::setting::{SOURCE, TARGET};
use bloodraven_sim::{Kind, Setting, World};
use bloodraven_types::fact::{PromotionFailed, PromotionReach};
use bloodraven_types::{Fact, Phase, Reason};

use crate::common::{after_a_crash, application, carry_out, first_hand, perform, take_in};

/// More await points than any procedure has.
const AWAITS: u64 = 400;

/// Kills the procedure at each await point, in a new world each time, and lets a second process finish it. `is_whole`
/// checks the final state.
fn at_every_await(prepare: fn(u64) -> World, is_whole: fn(&World, &Fact) -> bool) {
    for polls in 0..AWAITS {
        let world = prepare(polls);
        // The servers notice only some of the killed process's sessions closing.
        world.state().lingering = 500;
        let ctx = world.step_context();
        let cancel = CancelFlag::default();
        let first = EndedAfter::after(polls, processes::perform(&world, &ctx, first_hand(&world), &cancel));
        let told = world.run(first).unwrap().map(Result::unwrap);
        drop(ctx);
        let is_over = told.is_some();
        let fact = told.unwrap_or_else(|| perform(&world, after_a_crash(&world)).unwrap());
        let case = format!("ended at await {polls}, {fact:?}\n{}", world.journal().text());
        assert!(is_whole(&world, &fact), "{case}");
        assert_eq!(world.violations(), Vec::<String>::new(), "{case}");
        if is_over {
            assert!(polls >= 8, "a procedure with {polls} awaits");
            return;
        }
    }
    panic!("a procedure with more than {AWAITS} awaits");
}

fn run_in(seed: u64, phase: Phase) -> World {
    let world = Setting::new(seed).build();
    world.bring_to(phase);
    world
}

fn is_fenced(world: &World, site: &str) -> bool {
    world.state().server(site).unwrap().super_read_only
}

/// After a crash at any point, the source ends up fenced and the target is untouched.
/// spec: PF-FEN-02, PF-FEN-05; report: B26
#[test]
fn a_fence_survives_every_crash() {
    at_every_await(
        |seed| run_in(seed, Phase::Fencing),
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
        let world = run_in(seed, Phase::Draining);
        let sessions = (0..5).map(|id| application(1_000 + id, true)).collect();
        world.state().change(SOURCE, |server| server.applications = sessions);
        world
    };
    at_every_await(busy, |world, fact| {
        let is_empty = world.state().server(SOURCE).unwrap().applications.is_empty();
        matches!(fact, Fact::Drained(drained) if drained.remaining_connections == Some(0)) && is_empty
    });
}

/// After a crash at any point, the target ends up writable and without a channel, and is made writable exactly once.
/// spec: PF-PRO-06, PF-PRO-01, X-AUTH-01; report: B26, B22
#[test]
fn a_promotion_survives_every_crash() {
    at_every_await(
        |seed| run_in(seed, Phase::Promoting),
        |world, fact| {
            let target = world.state().server(TARGET).unwrap().clone();
            let journal = world.journal();
            let once = journal.times(TARGET, Kind::OpenForWrites) == 1 && journal.role_changes(SOURCE).is_empty();
            matches!(fact, Fact::Promoted(_)) && target.serves_writes() && target.channels.is_empty() && once
        },
    );
}

fn going_back(seed: u64) -> World {
    let world = run_in(seed, Phase::Promoting);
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
fn a_restoration_survives_every_crash() {
    at_every_await(going_back, |world, fact| {
        matches!(fact, Fact::TargetRestored(target) if target.replicating && target.super_read_only)
            && is_fenced(world, TARGET)
    });
}

/// After a crash at any point, the source ends up writable and the target stays fenced. spec: PF-RBK-07; report: B22
#[test]
fn an_unfence_survives_every_crash() {
    let restored = |seed| {
        let world = going_back(seed);
        let fact = carry_out(&world);
        take_in(&world, fact);
        world
    };
    at_every_await(restored, |world, fact| {
        let takes_writes = world.state().server(SOURCE).unwrap().serves_writes();
        matches!(fact, Fact::Unfenced(_)) && takes_writes && is_fenced(world, TARGET)
    });
}
