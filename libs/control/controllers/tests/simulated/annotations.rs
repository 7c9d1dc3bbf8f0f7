//! Concurrent edits of the request annotation: a value written while another is evaluated survives and is evaluated
//! next.

use std::time::Duration;

use bloodraven_controllers::status_writer::record_writer::InputResult;
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, run_id};
use bloodraven_sim::journal::Entry;
use bloodraven_sim::processes::SimRecordWriter;
use bloodraven_sim::random::Random;
use bloodraven_sim::{Event, FaultPoint, World, WorldBuilder, Writer};
use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::enums::OnCooldown;
use bloodraven_types::fact::Requested;
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::{EventReason, Fact, Group, Outcome, Phase, PlannedFailover, Reason, Revision, RunRef, SiteName};

use crate::common::ending;
use crate::scenario::{WRITES_AT_START, run_scenario, wait_until_cleaned_up};

const INTERLEAVINGS: u64 = 1_000;

/// Runs `user` against a full deployment and returns the group once it has settled.
fn run_until_settled(world: &World, user: impl Future<Output = ()>) -> Group {
    run_scenario(world, async {
        user.await;
        wait_until_cleaned_up(world, Duration::from_secs(400)).await;
        // Long enough for a request to be redelivered and handled.
        world.time.sleep(Duration::from_secs(5)).await;
        world.group()
    })
}

/// A value written while the previous one is being removed survives, is evaluated next, and is rejected because a run
/// is in progress. spec: PF-REQ-08, PF-REQ-06; report: B59
#[test]
fn a_concurrently_written_value_survives() {
    let world = WorldBuilder::new(1).build();
    // The run's first write starts it, and the second removes the annotation.
    world.at_occurrence(FaultPoint::BeforeWrite, WRITES_AT_START + 1, |state| {
        state.annotate(Some(PEER))
    });
    let group = run_until_settled(&world, async { world.state().annotate(Some(TARGET)) });
    let journal = world.journal();
    assert_eq!(ending(&group), (Outcome::Succeeded, None));
    let position_of = |value: &str| {
        let fact = Fact::Requested(Requested {
            value: value.to_owned(),
        });
        journal.position(|event| matches!(event, Event::FactPublished(_, published) if *published == fact))
    };
    assert!(position_of(PEER) > position_of(TARGET));
    let rejected = journal.position(|event| {
        matches!(event, Event::Emitted(EventReason::PlannedFailoverRejected, message) if message.contains("still running"))
    });
    assert!(rejected > position_of(PEER), "{}", journal.text());
}

/// A huge annotation, of characters that grow sixfold in a message, is rejected and removed immediately, with an Event
/// that explains why.
#[test]
fn a_huge_value_is_rejected_immediately() {
    let world = WorldBuilder::new(4).build();
    let huge = "\u{1}".repeat(200 * 1024);
    let group = run_scenario(&world, async {
        world.state().annotate(Some(&huge));
        world.time.sleep(Duration::from_secs(5)).await;
        world.group()
    });
    assert_eq!(group.annotation(annotation::PLANNED_FAILOVER), None);
    let journal = world.journal();
    let refused = journal.position(|event| {
        matches!(event, Event::Emitted(EventReason::PlannedFailoverRejected, message) if message.contains("512 bytes"))
    });
    assert!(refused.is_some());
    let oversized = journal.position(
        |event| matches!(event, Event::FactPublished(_, Fact::Requested(request)) if request.value.len() > 1024),
    );
    assert_eq!(oversized, None);
}

/// Repeating a request after it succeeded removes the annotation with an Event and starts no second run.
/// spec: PF-REQ-05; report: B59
#[test]
fn an_already_satisfied_request_is_skipped() {
    let world = WorldBuilder::new(2).build();
    let group = run_until_settled(&world, async {
        world.state().annotate(Some(TARGET));
        wait_until_cleaned_up(&world, Duration::from_secs(60)).await;
        // The topology manager has seen the new primary by then.
        world.time.sleep(Duration::from_secs(12)).await;
        world.state().annotate(Some(TARGET));
        world.time.sleep(Duration::from_secs(5)).await;
    });
    let emitted = world.journal().emitted_events();
    let count = |reason| emitted.iter().filter(|one| **one == reason).count();
    assert_eq!(count(EventReason::PlannedFailoverSkipped), 1, "{emitted:?}");
    assert_eq!(count(EventReason::PlannedFailoverStarted), 1);
    assert_eq!(group.run().unwrap().phase, Phase::Succeeded);
    assert_eq!(group.annotation(annotation::PLANNED_FAILOVER), None);
}

/// A deferred request is canceled when the user removes its annotation. spec: PF-REQ-07; report: B59
#[test]
fn a_deferred_request_is_cancelled() {
    let world = WorldBuilder::new(3).build();
    let recorded = world.wall_clock();
    world.state().edit(|group| {
        group.spec.planned_failover.on_cooldown = OnCooldown::Defer;
        group.status.last_failover = Some(FailoverRecord {
            time: recorded,
            target: SiteName::new(SOURCE),
            promotion_gtid_executed: None,
            last_replica_session: None,
        });
    });
    let group = run_until_settled(&world, async {
        world.state().annotate(Some(TARGET));
        world.time.sleep(Duration::from_secs(3)).await;
        assert_eq!(world.group().run().unwrap().phase, Phase::Deferred);
        world.state().annotate(None);
    });
    assert_eq!(ending(&group), (Outcome::NotStarted, Some(Reason::Canceled)));
}

/// While a user edits the annotation concurrently, the record writer removes only the value that it evaluated or a
/// duplicate of the run's own, and every value is eventually handled. spec: PF-REQ-08, PF-REQ-06; report: B59
#[test]
fn concurrent_edits_lose_no_request() {
    for seed in 0..INTERLEAVINGS {
        let world = WorldBuilder::new(seed).build();
        let mut random = Random::new(seed);
        let user = random.fork();
        world
            .run(async {
                let mut writer = world.writer();
                let judge = async {
                    for round in 0..20 {
                        Box::pin(evaluate_once(&world, &mut writer, &mut random, round)).await;
                    }
                };
                futures::join!(judge, change_annotation_randomly(&world, user));
                for round in 20..24 {
                    Box::pin(evaluate_once(&world, &mut writer, &mut random, round)).await;
                }
            })
            .unwrap();
        let (group, journal_text) = (world.group(), world.journal().text());
        assert_eq!(
            group.annotation(annotation::PLANNED_FAILOVER),
            None,
            "seed {seed}: {journal_text}"
        );
    }
}

/// Reads the annotation, evaluates it after a short delay, and checks which values were removed meanwhile.
async fn evaluate_once(world: &World, writer: &mut SimRecordWriter, random: &mut Random, round: u32) {
    let group = world.group();
    let Some(value) = group.annotation(annotation::PLANNED_FAILOVER).map(str::to_owned) else {
        world.time.sleep(Duration::from_millis(5)).await;
        return;
    };
    let pause = random.duration(&(Duration::ZERO..=Duration::from_millis(15)));
    world.time.sleep(pause).await;
    if round >= 20 || random.chance(700) {
        // Otherwise the record writer keeps its stale copy, and the version check on its write detects the change.
        writer.handle_change(&world.group().into());
    }
    let about = RunRef {
        group: group.key.clone(),
        uid: group.uid.clone(),
        run_id: run_id(u128::from(round) + 1),
        revision: Revision::default(),
        epoch: group.epoch(),
    };
    let before = world.journal().entries().len();
    let fact = Fact::Requested(Requested { value: value.clone() });
    assert_eq!(writer.handle_fact(&about, fact).await, InputResult::Done);
    let journal = world.journal();
    for removed in removals(&journal.entries()[before..]) {
        let copy = world.group().run().is_some_and(|run| is_duplicate(run, removed));
        let journal_text = journal.text();
        assert!(
            *removed == value || copy,
            "{removed:?} was removed while {value:?} was evaluated\n{journal_text}"
        );
    }
}

/// The values that the record writer removed.
fn removals(entries: &[Entry]) -> Vec<&String> {
    let removed = entries.iter().filter_map(|entry| match &entry.event {
        Event::Wrote {
            by: Writer::RecordWriter,
            annotations,
            ..
        } => match annotations.get(annotation::PLANNED_FAILOVER) {
            Some((Some(removed), None)) => Some(removed),
            _ => None,
        },
        _ => None,
    });
    removed.collect()
}

/// Whether `value` duplicates the run's own request.
fn is_duplicate(run: &PlannedFailover, value: &str) -> bool {
    PlannedFailoverRequest::parse(value).is_ok_and(|request| {
        let wait = request.max_lag_wait;
        request.target == run.target_site && wait.is_none_or(|wait| wait == run.settings.max_lag_wait)
    })
}

/// With a full deployment and concurrent edits during whole runs, every request is handled and no invariant is
/// violated. spec: PF-REQ-08, PF-REQ-06; report: B59
#[test]
fn edits_during_runs_violate_no_invariant() {
    for seed in 0..50 {
        let world = WorldBuilder::new(seed).build();
        let group = run_until_settled(&world, change_annotation_randomly(&world, Random::new(seed)));
        let (left, journal_text) = (group.annotation(annotation::PLANNED_FAILOVER), world.journal().text());
        assert_eq!(left, None, "seed {seed}: {journal_text}");
        assert_eq!(world.violations(), Vec::<String>::new(), "seed {seed}");
    }
}

/// Changes the annotation six times within the duration of a run.
async fn change_annotation_randomly(world: &World, mut random: Random) {
    for change in 0..6_u64 {
        let value = match random.below(6) {
            0 => None,
            1 => Some(TARGET.to_owned()),
            2 => Some(format!("{PEER}:maxLagWait={}s", 10 + change)),
            3 => Some(format!("no site:{change}")),
            // The unique `maxLagWait` makes each of these a distinct request.
            _ => Some(format!("{TARGET}:maxLagWait={}s", 10 + change)),
        };
        world.state().annotate(value.as_deref());
        let pause = random.duration(&(Duration::ZERO..=Duration::from_millis(40)));
        let long = random.chance(150);
        world.time.sleep(if long { pause * 50 } else { pause }).await;
    }
}
