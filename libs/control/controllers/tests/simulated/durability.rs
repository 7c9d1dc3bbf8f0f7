//! Persistently failing status writes in the simulation: when a run ends without its status, and that its result is not
//! lost.

use std::time::Duration;

use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::run::step::{Input, LogLine};
use bloodraven_sim::api::WriteFault;
use bloodraven_sim::fixture::{SOURCE, TARGET, uuid_of};
use bloodraven_sim::processes::STATUS_WRITER;
use bloodraven_sim::{Event, FaultPoint, Journal, Kind, World, WorldBuilder, Writer};
use bloodraven_types::fact::Refused;
use bloodraven_types::{EventReason, Fact, Group, Outcome, Phase, Reason, SiteName, TerminalMarker, annotation};
use futures::future::{Either, select};

use crate::common::{assert_took, before, ending};
use crate::scenario::{run_scenario, wait_for, wait_for_end, wait_for_phase};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Restart intervals of the status writer: never, and periodically.
const RESTART_INTERVALS: [Option<Duration>; 2] = [None, Some(Duration::from_secs(9))];

/// Runs `scenario` against a full deployment, restarting the status writer at the interval `every` until `until`.
pub(crate) fn run_with_restarts<T>(
    world: &World,
    every: Option<Duration>,
    until: Duration,
    scenario: impl Future<Output = T>,
) -> T {
    let ends = async {
        while let Some(every) = every.filter(|_| world.time.now() < until) {
            world.time.sleep(every).await;
            world.state().crash_process(STATUS_WRITER, 7);
        }
        world.state().release_processes();
        std::future::pending::<()>().await;
    };
    run_scenario(world, async {
        match select(Box::pin(scenario), Box::pin(ends)).await {
            Either::Left((output, _)) => output,
            Either::Right(((), _)) => unreachable!("the deployment never exits"),
        }
    })
}

/// Runs a failover whose status writes fail for `stalled` once it reaches `phase`.
fn run_with_stall(phase: Phase, stalled: Duration, ended_every: Option<Duration>) -> (World, Group) {
    let world = WorldBuilder::new(30).build();
    let group = run_with_restarts(&world, ended_every, 100 * SECOND, async {
        world.state().annotate(Some(TARGET));
        wait_for_phase(&world, phase).await;
        world.state().api.forbids_status = Some(403);
        world.time.sleep(stalled).await;
        world.state().api.forbids_status = None;
        wait_for_end(&world, 30).await;
        world.time.sleep(5 * SECOND).await;
        world.group()
    });
    (world, group)
}

/// The time and value of each write of the annotation `key`.
pub(crate) fn annotation_writes(journal: &Journal, key: &str) -> Vec<(Duration, Option<String>)> {
    let writes = journal.entries().iter().filter_map(|entry| match &entry.event {
        Event::Wrote { annotations, .. } => Some((entry.at, annotations.get(key)?.1.clone())),
        _ => None,
    });
    writes.collect()
}

/// In each phase, the marker is written two minutes after the first failed status write (ten seconds once the claim is
/// released), even across restarts. No server changes role afterwards, and once writes are permitted again the record
/// is written and the annotations are removed. spec: PF-DUR-03, PF-DUR-04, PF-DUR-05, PF-DUR-07, PF-DUR-12
#[test]
fn a_stalled_run_ends_without_its_status() {
    let fenced = (Outcome::SourceLeftFenced, Some(Reason::StatusStalled));
    let refused = (Outcome::NotStarted, Some(Reason::StatusStalled));
    let two_minutes = 119.0..=124.0;
    let cases = [
        (Phase::Admitting, refused, two_minutes.clone()),
        (Phase::Fencing, fenced, two_minutes.clone()),
        (Phase::Draining, fenced, two_minutes.clone()),
        (Phase::WaitingForLag, fenced, two_minutes),
        // The confirmation needs no status write, so only the bookkeeping stalls.
        (Phase::Promoting, (Outcome::Succeeded, None), 9.0..=12.0),
    ];
    for (phase, expected, seconds) in cases {
        for every in RESTART_INTERVALS {
            let (world, group) = run_with_stall(phase, 150 * SECOND, every);
            let journal = world.journal();
            let case = format!("{phase}, {every:?}\n{}", journal.text());
            assert_eq!(ending(&group), expected, "{case}");
            let stalls = annotation_writes(&journal, annotation::STALL_SINCE);
            let markers = annotation_writes(&journal, annotation::TERMINAL);
            assert_took(markers[0].0 - stalls[0].0, seconds.clone(), &case);
            let begun = stalls.iter().filter(|(_, value)| value.is_some());
            assert_eq!(begun.count(), 1, "never moved: {case}");
            assert_eq!(markers.len(), 2, "written once, removed once: {case}");
            let touched = journal.entries().iter().find(|entry| {
                let changes = |event: &Event| matches!(event, Event::Statement { kind, .. } if kind.changes_role());
                entry.at > markers[0].0 && changes(&entry.event)
            });
            assert_eq!(touched, None, "{case}");
            let left = group.annotations.keys().find(|key| key.contains("/planned-failover"));
            assert_eq!((left, holder(&group)), (None, Claim::Free), "{case}");
            assert_eq!(
                event_times(&journal, EventReason::PlannedFailoverStatusStalled).len(),
                1,
                "{case}"
            );
            assert_eq!(world.violations(), Vec::<String>::new(), "{case}");
            let recorded = group.status.last_failover.as_ref();
            let promoted = recorded.filter(|record| record.promotion_gtid_executed.is_some());
            let target = promoted.map(|record| record.target.clone());
            assert_eq!(
                target,
                (phase == Phase::Promoting).then(|| SiteName::new(TARGET)),
                "{case}"
            );
        }
    }
}

/// The times at which Events with the reason `wanted` were emitted.
pub(crate) fn event_times(journal: &Journal, wanted: EventReason) -> Vec<Duration> {
    let events = journal.entries().iter().filter_map(|entry| match &entry.event {
        Event::Emitted(reason, _) if *reason == wanted => Some(entry.at),
        _ => None,
    });
    events.collect()
}

/// If the fencer reports that it sent nothing, a stalled run ends as `RolledBack`, whichever write failed last, because
/// the source was never fenced. spec: PF-DUR-04
#[test]
fn a_stalled_run_without_a_fence_is_rolled_back() {
    for every in RESTART_INTERVALS {
        let world = WorldBuilder::new(43).build();
        let group = run_with_restarts(&world, every, 100 * SECOND, async {
            world.state().annotate(Some(TARGET));
            // The source is replaced by another server right after the fence intent.
            world.at(before(SOURCE, Kind::AcquireRoleLock), |state| {
                state.change(SOURCE, |server| server.replace(uuid_of("new")));
                state.api.forbids_status = Some(403);
            });
            wait_for_phase(&world, Phase::Fencing).await;
            world.time.sleep(150 * SECOND).await;
            world.state().api.forbids_status = None;
            wait_for_end(&world, 30).await
        });
        let journal_text = world.journal().text();
        assert_eq!(
            ending(&group),
            (Outcome::RolledBack, Some(Reason::StatusStalled)),
            "{every:?}\n{journal_text}"
        );
        assert!(world.journal().role_changes(SOURCE).is_empty());
    }
}

/// If write permission returns in time, the first successful write removes the stall annotation and the run succeeds.
/// spec: PF-DUR-03
#[test]
fn a_stall_that_ends_in_time_is_forgotten() {
    let (world, group) = run_with_stall(Phase::Draining, 60 * SECOND, None);
    let journal = world.journal();
    assert_eq!(ending(&group), (Outcome::Succeeded, None), "{}", journal.text());
    let stalls = annotation_writes(&journal, annotation::STALL_SINCE);
    let begun: Vec<bool> = stalls.iter().map(|(_, value)| value.is_some()).collect();
    assert_eq!(begun, [true, false]);
    assert!(annotation_writes(&journal, annotation::TERMINAL).is_empty());
}

/// A write counts as failed only if all three attempts of a pass conflict. spec: PF-DUR-03
#[test]
fn three_conflicts_in_a_pass_are_a_failure() {
    for (conflicts, fails) in [(2_u32, false), (3, true)] {
        let world = WorldBuilder::new(42).build();
        world.advance_to_phase(Phase::Admitting);
        for number in 0..conflicts {
            world.at_occurrence(FaultPoint::BeforeWrite, number, move |state| {
                state.edit(|group| _ = group.annotations.insert(format!("example.org/{number}"), String::new()));
            });
        }
        let refused = Fact::Refused(Refused {
            reason: Reason::TargetUnhealthy,
            detail: "injected".to_owned(),
        });
        let input = Input::from_fact(world.group().run().unwrap().run_id, refused).unwrap();
        world.run(world.writer().handle_input(input)).unwrap();
        let began = world.group().annotation(annotation::STALL_SINCE).is_some();
        assert_eq!(began, fails, "{conflicts}\n{}", world.journal().text());
    }
}

/// A status write that is in flight when the marker is written can never commit, because the marker fences it.
/// spec: PF-DUR-04, PF-DUR-02
#[test]
fn the_marker_fences_late_status_writes() {
    let world = WorldBuilder::new(43).build();
    let group = run_scenario(&world, async {
        world.state().annotate(Some(TARGET));
        wait_for_phase(&world, Phase::Draining).await;
        let next = world.state().api.writes();
        world.state().api.forbids_status = Some(500);
        for number in next..next + 600 {
            let late = WriteFault::LateCommit(Duration::from_millis(u64::from(number % 40)));
            world.state().api.faults.insert(number, late);
        }
        wait_for(&world, 200, |group| TerminalMarker::of(group).is_some()).await;
        world.state().api.forbids_status = None;
        world.state().api.faults.clear();
        wait_for_end(&world, 60).await
    });
    assert_eq!(ending(&group), (Outcome::SourceLeftFenced, Some(Reason::StatusStalled)));
    let journal = world.journal();
    let marked = annotation_writes(&journal, annotation::TERMINAL)[0].0;
    let late = journal.entries().iter().find(|entry| {
        let moved = |phase: &Option<Phase>| !matches!(phase, Some(Phase::Draining | Phase::Failed));
        entry.at > marked
            && matches!(&entry.event, Event::Wrote { by: Writer::RecordWriter, phase, .. } if moved(phase))
    });
    assert_eq!(late, None, "{}", journal.text());
}

/// If annotations cannot be written either, the run keeps its claim and emits an Event periodically. It ends once
/// anything is writable again, and its terminal record is then retried every ten seconds, not at every poll.
/// spec: PF-DUR-04, PF-DUR-07, PF-OBS-04
#[test]
fn a_run_keeps_its_claim_while_every_write_fails() {
    let world = WorldBuilder::new(44).build();
    let scenario = async {
        world.state().annotate(Some(TARGET));
        wait_for_phase(&world, Phase::Draining).await;
        world.state().api.forbids_status = Some(403);
        world.state().api.forbids_annotations = Some(403);
        world.time.sleep(200 * SECOND).await;
        let run_id = world.group().run().unwrap().run_id;
        assert_eq!(holder(&world.group()), Claim::Planned { run_id });
        let journal = world.journal();
        let emitted = journal.entries().iter().filter(|entry| {
            let expected_text = "the operator cannot write MysqlFailoverGroup default/orders";
            matches!(&entry.event, Event::Emitted(EventReason::PlannedFailoverStatusStalled, message) if message == expected_text)
        });
        let emitted = emitted.count();
        assert!((5..=25).contains(&emitted), "{emitted}");
        world.state().api.forbids_annotations = None;
        wait_for(&world, 200, |group| TerminalMarker::of(group).is_some()).await;
        let before = world.state().api.writes();
        world.time.sleep(100 * SECOND).await;
        world.state().api.writes() - before
    };
    let attempts = run_scenario(&world, scenario);
    // The group's conditions are refused too, and are retried at the same rate.
    assert!((18..=22).contains(&attempts), "{attempts}");
}

/// If an administrator removes the marker, no controller touches a server for the run again, and its record is still
/// written. spec: PF-DUR-07
#[test]
fn a_removed_marker_still_gets_its_record() {
    for every in RESTART_INTERVALS {
        let world = WorldBuilder::new(45).build();
        let group = run_with_restarts(&world, every, 300 * SECOND, async {
            world.state().annotate(Some(TARGET));
            wait_for_phase(&world, Phase::WaitingForLag).await;
            world.state().api.forbids_status = Some(422);
            wait_for(&world, 200, |group| TerminalMarker::of(group).is_some()).await;
            world
                .state()
                .edit(|group| _ = group.annotations.remove(annotation::TERMINAL));
            world.time.sleep(60 * SECOND).await;
            world.state().api.forbids_status = None;
            wait_for_end(&world, 30).await
        });
        let journal = world.journal();
        assert_eq!(ending(&group), (Outcome::SourceLeftFenced, Some(Reason::StatusStalled)));
        assert_eq!(
            journal.role_changes(SOURCE),
            [Kind::SetSuperReadOnly],
            "{}",
            journal.text()
        );
        assert_eq!(journal.role_changes(TARGET), [], "{}", journal.text());
    }
}

/// A confirmation that the API server keeps refusing is logged once, and the run succeeds when it is accepted.
#[test]
fn a_refused_confirmation_is_logged() {
    let world = WorldBuilder::new(30).build();
    let group = run_scenario(&world, async {
        world.state().annotate(Some(TARGET));
        let is_recorded = |group: &Group| group.annotation(annotation::LAST_FAILOVER_TARGET) == Some(TARGET);
        wait_for(&world, 60, is_recorded).await;
        world.state().api.forbids_annotations = Some(403);
        world.time.sleep(8 * SECOND).await;
        world.state().api.forbids_annotations = None;
        wait_for_end(&world, 30).await;
        world.group()
    });
    let journal = world.journal();
    let is_report = |event: &Event| matches!(event, Event::Logged(LogLine::ConfirmationNotRecorded { .. }));
    let reports = journal.entries().iter().filter(|entry| is_report(&entry.event));
    assert_eq!(reports.count(), 1, "{}", journal.text());
    assert_eq!(ending(&group), (Outcome::Succeeded, None));
}
