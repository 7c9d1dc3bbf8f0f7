//! Whole runs from the annotation to the end, simulated with every process of a deployment.

use std::time::Duration;

use bloodraven_ports::PodRole;
use bloodraven_sim::fixture::{SOURCE, TARGET};
use bloodraven_sim::{Event, Kind, Plan, Processes, World, WorldBuilder, Writer};
use bloodraven_types::{Group, Outcome, Phase, SiteName, annotation};

use crate::common::ending;

/// The status writer's writes before any run: one, for the conditions of the group that its watch lists.
pub(crate) const WRITES_AT_START: u32 = 1;

/// Runs `scenario` concurrently with every process of a deployment.
pub(crate) fn run_scenario<T>(world: &World, scenario: impl Future<Output = T>) -> T {
    let processes = Processes::new(world, Plan::default());
    world.run(processes.run_until(scenario)).unwrap()
}

/// Like `run_scenario`, with a topology manager that also makes automatic repairs as in production, such as
/// making a read-only primary writable.
pub(crate) fn run_scenario_with_repairs<T>(world: &World, scenario: impl Future<Output = T>) -> T {
    let plan = Plan {
        converges: true,
        ..Plan::default()
    };
    world.run(Processes::new(world, plan).run_until(scenario)).unwrap()
}

/// Runs a planned failover from its annotation to its end.
pub(crate) fn run_planned_failover(world: &World) -> Group {
    run_scenario(world, async {
        // By then every process has opened its sessions.
        world.time.sleep(Duration::from_secs(5)).await;
        world.state().annotate(Some(TARGET));
        wait_until_cleaned_up(world, Duration::from_secs(300)).await
    })
}

/// Waits until `reached` is true for the group, and fails after `seconds`.
pub(crate) async fn wait_for(world: &World, seconds: u32, reached: impl Fn(&Group) -> bool) {
    let end = world.time.now() + Duration::from_secs(1) * seconds;
    let mut group = world.group();
    while !reached(&group) {
        assert!(world.time.now() < end, "not reached\n{}", world.journal().text());
        world.time.sleep(Duration::from_millis(1)).await;
        // A copy for each millisecond would cost more than the simulation.
        if world.state().api.group().resource_version != group.resource_version {
            group = world.group();
        }
    }
}

/// Waits until the run is in `phase`.
pub(crate) async fn wait_for_phase(world: &World, phase: Phase) {
    wait_for(world, 60, |group| group.run().is_some_and(|run| run.phase == phase)).await;
}

/// Waits until the run has ended.
pub(crate) async fn wait_for_end(world: &World, seconds: u32) -> Group {
    let is_over = |group: &Group| group.run().is_some_and(|run| run.phase.is_terminal());
    wait_for(world, seconds, is_over).await;
    world.group()
}

/// Waits until the run has ended and its annotations are gone, at most for `limit`.
pub(crate) async fn wait_until_cleaned_up(world: &World, limit: Duration) -> Group {
    let end = world.time.now() + limit;
    while world.time.now() < end && !has_ended(world) {
        world.time.sleep(Duration::from_millis(50)).await;
    }
    world.group()
}

fn has_ended(world: &World) -> bool {
    let state = world.state();
    let group = state.api.group();
    let is_cleaned_up = [annotation::PLANNED_FAILOVER, annotation::CONFIRMED]
        .iter()
        .all(|key| group.annotation(key).is_none());
    is_cleaned_up && group.run().is_some_and(|run| run.phase.is_terminal())
}

/// A run commits each phase before its step, fences once, promotes once, publishes labels and DNS after the failover
/// record, and ends last. The outage contains three record commits and no timer wait, so it lasts only a few dozen
/// network hops. spec: PF-DUR-01, PF-FEN-01, PF-PRO-01, PF-PUB-01, PF-CLM-06; report: B22
#[test]
fn a_run_succeeds() {
    for seed in 0..50 {
        let world = WorldBuilder::new(seed).build();
        let group = run_planned_failover(&world);
        let journal = world.journal();
        let context = format!("seed {seed}\n{}", journal.text());
        assert_eq!(ending(&group), (Outcome::Succeeded, None), "{context}");
        assert_eq!(group.run().unwrap().phase, Phase::Succeeded);
        assert_eq!(world.violations(), Vec::<String>::new(), "{context}");
        let place = |matches: &dyn Fn(&Event) -> bool| journal.position(matches);
        let committed =
            |wanted: Phase| place(&|event| matches!(event, Event::Wrote { phase, .. } if *phase == Some(wanted)));
        let sent = |at: &str, wanted: Kind| {
            place(
                &|event| matches!(event, Event::Statement { site, kind, .. } if site.as_str() == at && *kind == wanted),
            )
        };
        let annotated = |key: &str| {
            place(&|event| matches!(event, Event::Wrote { annotations, .. } if annotations.contains_key(key)))
        };
        let target = SiteName::new(TARGET);
        let labelled =
            place(&|event| matches!(event, Event::Labelled(roles) if roles.get(&target) == Some(&PodRole::Primary)));
        let pointed = place(&|event| *event == Event::DnsUpdated(target.clone()));
        let given = [
            committed(Phase::Admitting),
            committed(Phase::Fencing),
            sent(SOURCE, Kind::SetSuperReadOnly),
            committed(Phase::Draining),
            committed(Phase::WaitingForLag),
            committed(Phase::Promoting),
            sent(TARGET, Kind::StopReplica),
            sent(TARGET, Kind::ResetReplicaAll),
            sent(TARGET, Kind::OpenForWrites),
            annotated(annotation::LAST_FAILOVER),
            labelled.min(pointed),
            labelled.max(pointed),
            annotated(annotation::CONFIRMED),
            committed(Phase::Publishing),
            committed(Phase::Succeeded),
        ];
        assert!(given[0].is_some() && given.is_sorted(), "{given:?}\n{context}");
        assert_eq!(journal.role_changes(SOURCE), [Kind::SetSuperReadOnly]);
        let steps = [Kind::StopReplica, Kind::ResetReplicaAll, Kind::OpenForWrites];
        assert_eq!(journal.role_changes(TARGET), steps);

        let outage = &journal.entries()[given[2].unwrap()..given[8].unwrap()];
        let of_the_record = |event: &Event| {
            matches!(
                event,
                Event::Wrote {
                    by: Writer::RecordWriter,
                    ..
                }
            )
        };
        let commits = outage.iter().filter(|entry| of_the_record(&entry.event));
        assert_eq!(commits.count(), 3, "{context}");
        let took = outage.last().unwrap().at - outage.first().unwrap().at;
        assert!(took < Duration::from_millis(60), "{took:?}\n{context}");
    }
}
