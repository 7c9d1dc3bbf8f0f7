//! Every phase against every input: the result is a write, a no-op, or a rejection that changes nothing, and never a
//! panic.

use bloodraven_failover::step;
use bloodraven_group::run::step::{Input, Verdict};
use bloodraven_types::record::PlannedFailover;
use bloodraven_types::{Outcome, Phase, Reason};

use crate::kit::{World, at, facts};

/// The facts that a phase accepts, besides ticks and requests, which every phase accepts.
fn accepted_facts(phase: Phase) -> &'static [&'static str] {
    match phase {
        Phase::Admitting => &["granted", "waiting", "refused"],
        Phase::Deferred => &["cancelled"],
        Phase::Fencing => &["fenced", "fence-failed"],
        Phase::Draining => &["drained", "drain-failed"],
        Phase::WaitingForLag => &["caught-up", "lagging", "catch-up-failed"],
        Phase::WaitingForDragonflySync | Phase::PromotingDragonfly => {
            &["cache-offset", "cache-synced", "cache-taken-over", "cache-failed"]
        }
        Phase::Promoting => &["promoted", "promotion-failed", "published"],
        Phase::Publishing => &["published"],
        Phase::RollingBack => &["target-restored", "unfenced", "unfence-failed"],
        Phase::Succeeded | Phase::Failed => &[],
    }
}

/// Each phase accepts only its own facts, at any time, and without a run only a request is accepted. spec: PF-DUR-12
#[test]
fn each_phase_accepts_only_its_own_facts() {
    for phase in Phase::ALL.iter().copied() {
        let world = World::at_phase(phase);
        for fact in facts::one_of_each() {
            let name = fact.name();
            for seconds in [-1000, 0, 50, 1_000_000] {
                let verdict = step(&world.group, world.input_of(fact.clone()), at(seconds));
                let expected = accepted_facts(phase).contains(&name) || name == "requested";
                assert_eq!(verdict.is_ok(), expected, "{phase} {name}: {verdict:?}");
                if let Err(illegal) = verdict {
                    assert_eq!(illegal.phase, Some(phase));
                    assert!(illegal.to_string().contains(illegal.input), "{illegal}");
                }
            }
        }
        for seconds in [-1000, 0, 50, 1_000_000] {
            assert!(step(&world.group, Input::Tick, at(seconds)).is_ok(), "{phase}");
        }
    }
    let facts = facts::one_of_each().into_iter();
    facts
        .filter(|fact| fact.name() != "requested")
        .for_each(|fact| World::orders().assert_rejected(fact));
}

/// A takeover result before the takeover was requested, or an offset report after it, changes nothing.
#[test]
fn cache_facts_of_the_other_phase_change_nothing() {
    let late = [
        (Phase::WaitingForDragonflySync, "cache-taken-over"),
        (Phase::PromotingDragonfly, "cache-offset"),
        (Phase::PromotingDragonfly, "cache-synced"),
    ];
    for (phase, name) in late {
        let world = World::at_phase(phase);
        let fact = facts::one_of_each()
            .into_iter()
            .find(|fact| fact.name() == name)
            .unwrap();
        let verdict = step(&world.group, world.input_of(fact), at(0));
        assert_eq!(verdict, Ok(Verdict::nothing()), "{phase} {name}");
    }
}

/// A finished run ignores every fact, in order, reversed and repeated, without a write. report: B52
#[test]
fn an_ended_run_ignores_every_fact() {
    for phase in [Phase::Succeeded, Phase::Failed] {
        let mut world = World::at_phase(phase);
        world.tick();
        let (group, effects, writes) = (world.group.clone(), world.effects.len(), world.writes);
        let all = facts::one_of_each();
        for fact in all.iter().chain(all.iter().rev()).chain(&all) {
            let input = world.input_of(fact.clone());
            let _dropped = world.input(input);
            world.tick_after(100);
            assert_eq!(world.commands(), []);
        }
        assert_eq!((world.effects.len(), world.writes), (effects, writes), "{phase}");
        assert_eq!(world.group, group);
    }
}

/// A record that lacks the data its phase depends on ends with `InternalError` and yields no promotion command.
/// spec: PF-OBS-01
#[test]
fn an_inconsistent_record_ends_the_run() {
    type CorruptRecord = fn(&mut PlannedFailover);
    let breaks: [(Phase, CorruptRecord); 8] = [
        (Phase::Fencing, |run| run.fence = None),
        (Phase::Draining, |run| run.drain = None),
        (Phase::WaitingForLag, |run| run.lag_wait = None),
        (Phase::WaitingForDragonflySync, |run| run.dragonfly = None),
        (Phase::PromotingDragonfly, |run| {
            run.dragonfly.as_mut().unwrap().takeover = None;
        }),
        (Phase::PromotingDragonfly, |run| run.settings.dragonfly = None),
        (Phase::Promoting, |run| run.promotion = None),
        (Phase::RollingBack, |run| run.rollback = None),
    ];
    for (phase, break_it) in breaks {
        let mut world = World::at_phase(phase);
        break_it(world.run_mut());
        assert!(
            !world.commands().iter().any(|command| command.name() == "promote"),
            "{phase}"
        );
        world.tick();
        let outcome = if phase == Phase::Promoting {
            Outcome::PromotedUnconfirmed
        } else {
            Outcome::SourceLeftFenced
        };
        assert_eq!(world.ending(), (outcome, Some(Reason::InternalError)), "{phase}");
    }
}
