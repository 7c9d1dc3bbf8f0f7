//! Crash recovery: a kill after any write, or redelivered messages, lead to the same final record.

use bloodraven_failover::commands;
use bloodraven_group::run::step::Input;
use bloodraven_types::enums::OnCooldown;
use bloodraven_types::enums::OnSyncTimeout::{Fail, Proceed};
use bloodraven_types::fact::PromotionReach::{MayBeWritable, NothingWritten};
use bloodraven_types::{Fact, Group, GroupStatus, Phase, PlannedFailover, Reason, StepState};

use crate::kit::{IAD, World, facts, groups};

/// One step of a scenario.
#[derive(Clone)]
enum Event {
    Annotate(&'static str),
    Deliver(Fact),
    AdvanceClock(i64),
}
use Event::{AdvanceClock, Annotate, Deliver};

fn scenarios() -> Vec<(&'static str, World, Vec<Event>)> {
    let begin = || {
        vec![
            Annotate("pdx"),
            Deliver(facts::granted()),
            AdvanceClock(1),
            Deliver(facts::fenced()),
            Deliver(facts::drained()),
        ]
    };
    let with = |more: Vec<Event>| [begin(), more].concat();
    let mut deferred = World::orders();
    deferred.group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
    groups::record_failover(&mut deferred.group, IAD, -100);
    let mut unsettled = World::orders();
    unsettled.group.status.active_site = None;
    let end = vec![
        Deliver(facts::promoted()),
        Deliver(facts::published_dns(Some(StepState::Applied))),
    ];
    let cache = |fact| {
        with(vec![
            Deliver(facts::caught_up()),
            Deliver(facts::cache_offset(Some(7))),
            Deliver(facts::cache_synced(7)),
            Deliver(fact),
        ])
    };
    vec![
        (
            "succeeded",
            World::orders(),
            with([vec![Deliver(facts::caught_up())], end.clone()].concat()),
        ),
        (
            "succeeded with a cache",
            World::with_cache(Proceed),
            [cache(facts::cache_taken_over()), end.clone()].concat(),
        ),
        (
            "cache failed, proceed",
            World::with_cache(Proceed),
            [cache(facts::cache_failed(Reason::DragonflyPromotionFailed)), end].concat(),
        ),
        (
            "cache failed, fail",
            World::with_cache(Fail),
            [
                cache(facts::cache_failed(Reason::DragonflyPromotionFailed)),
                vec![Deliver(facts::unfenced())],
            ]
            .concat(),
        ),
        (
            "rolled back after the intent",
            World::orders(),
            with(vec![
                Deliver(facts::caught_up()),
                Deliver(facts::promotion_failed(Reason::PeerUnreadable, NothingWritten)),
                Deliver(facts::restored()),
                Deliver(facts::unfenced()),
            ]),
        ),
        (
            "held",
            World::orders(),
            with(vec![
                Deliver(facts::caught_up()),
                Deliver(facts::promotion_failed(Reason::ForeignWritable, MayBeWritable)),
            ]),
        ),
        (
            "deferred and cancelled",
            deferred.clone(),
            vec![
                Annotate("pdx"),
                AdvanceClock(50),
                AdvanceClock(300),
                Deliver(facts::granted()),
            ],
        ),
        (
            "refused",
            World::orders(),
            vec![Annotate("pdx"), Deliver(facts::refused(Reason::TargetUnhealthy))],
        ),
        ("refused at once", World::orders(), vec![Annotate("fra")]),
        (
            "never settled",
            unsettled,
            vec![Annotate("pdx"), AdvanceClock(60), AdvanceClock(60)],
        ),
    ]
}

impl World {
    /// Applies the event to the world and returns the resulting input.
    fn apply_event(&mut self, event: &Event) -> Input {
        match event {
            Annotate(value) => {
                self.write_request(value);
                self.request()
            }
            Deliver(fact) => self.input_of(fact.clone()),
            AdvanceClock(seconds) => {
                self.advance_clock(*seconds);
                Input::Tick
            }
        }
    }
}

/// The first action of the process that replaces a killed one.
#[derive(Clone, Copy, PartialEq)]
enum Successor {
    /// The successor receives the same message again.
    ReceivesAgain,
    /// The successor's timer fires before the message is redelivered.
    TicksFirst,
}

/// Runs a scenario. The process is killed after `kill_after` writes in total, which drops its pending follow-up input.
fn run_scenario(mut world: World, scenario: &[Event], kill_after: Option<u32>, successor: Successor) -> World {
    let mut killed = false;
    for event in scenario {
        let observed = world.apply_event(event);
        let mut next = Some(observed.clone());
        while let Some(input) = next.take() {
            let writes = world.writes;
            next = world.apply_first_write(input).unwrap_or(None);
            if !killed && world.writes > writes && kill_after == Some(world.writes) {
                killed = true;
                if successor == Successor::TicksFirst {
                    world.tick();
                }
                next = Some(observed.clone());
            }
        }
    }
    // A request is redelivered under the same ID for as long as its annotation exists.
    if world.has_request() {
        world.input(world.request()).unwrap();
    }
    // A starting process checks each group once.
    world.tick();
    world
}

/// After a kill following any write of any scenario, the successor ends with the same record, annotations and claim.
/// spec: PF-DUR-12, PF-DUR-01
#[test]
fn a_kill_after_any_write_does_not_change_the_outcome() {
    for (name, world, scenario) in scenarios() {
        let undisturbed = run_scenario(world.clone(), &scenario, None, Successor::ReceivesAgain);
        for kill_after in 1..=undisturbed.writes {
            for successor in [Successor::ReceivesAgain, Successor::TicksFirst] {
                let killed = run_scenario(world.clone(), &scenario, Some(kill_after), successor);
                let observed = |group: &Group| (group.status.clone(), group.annotations.clone());
                assert_eq!(
                    observed(&killed.group),
                    observed(&undisturbed.group),
                    "{name}, killed after write {kill_after}"
                );
            }
        }
    }
}

/// Redelivering all earlier messages at any point, in order, reversed and repeatedly, causes no write.
/// spec: PF-DUR-12 report: B52
#[test]
fn a_fact_may_be_redelivered_at_any_point() {
    for (name, mut world, scenario) in scenarios() {
        let mut observed = Vec::new();
        for event in &scenario {
            let input = world.apply_event(event);
            observed.push(input.clone());
            let _placed = world.input(input);
            let (group, writes) = (world.group.clone(), world.writes);
            for again in observed.iter().chain(observed.iter().rev()).chain(&observed) {
                let _dropped = world.input(again.clone());
            }
            assert_eq!((world.writes, &world.group), (writes, &group), "{name}");
        }
    }
}

/// The status survives a serialization round trip in every phase, so a restarted process reads the same run.
/// spec: PF-DUR-12
#[test]
fn a_restarted_process_reads_the_same_run() {
    for phase in Phase::ALL.iter().copied() {
        let status = World::at_phase(phase).group.status;
        let text = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<GroupStatus>(&text).unwrap(), status, "{phase}");
    }
}

/// Commands depend only on the run's record, annotations and claim, not on the rest of the object. spec: PF-DUR-12
#[test]
fn commands_are_a_function_of_the_record() {
    for phase in Phase::ALL.iter().copied() {
        let world = World::at_phase(phase);
        let before = commands(&world.group);
        let mut other = world.group.clone();
        other.status.active_site = None;
        other.status.sites.clear();
        other.status.conditions.clear();
        other.generation += 1;
        other.spec.poll_interval = bloodraven_types::ConfigDuration::seconds(60);
        other
            .annotations
            .insert("other.example/note".to_owned(), "hello".to_owned());
        assert_eq!(commands(&other), before, "{phase}");
        assert_eq!(before, commands(&world.group), "{phase}: asked twice");
    }
}

/// Each status write increments the run's revision by one. spec: PF-DUR-01
#[test]
fn the_revision_counts_the_status_writes() {
    let revisions = |run: &PlannedFailover| run.revision.get();
    let world = World::at_phase(Phase::Succeeded);
    // Admitting, Fencing, Draining, WaitingForLag, Promoting, Publishing, Succeeded.
    assert_eq!(revisions(world.run()), 7);
    assert_eq!(revisions(World::at_phase(Phase::RollingBack).run()), 5);
    assert_eq!(revisions(World::at_phase(Phase::PromotingDragonfly).run()), 7);
}
