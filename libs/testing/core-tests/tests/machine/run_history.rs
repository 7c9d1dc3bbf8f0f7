//! `status.history`: the phases of the latest runs in milliseconds, within a fixed size.

use std::time::Duration;

use bloodraven_failover::emergency::Input;
use bloodraven_failover::step;
use bloodraven_group::run::step::Verdict;
use bloodraven_health::status::operations::{MAX_OPERATIONS, latest_operations};
use bloodraven_health::status::run_history::{MAX_RUNS, latest_runs};
use bloodraven_types::emergency::{LeaseSight, PrimaryBack};
use bloodraven_types::enums::{EmergencyCause, EmergencyOutcome, EmergencyPhase};
use bloodraven_types::history::{OperationSummary, RunKind, RunSummary};
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{Group, Phase, RunId};
use uuid::Uuid;

use crate::kit::emergency::{EmergencyFixture, loss, loss_input, published};
use crate::kit::{IAD, PDX, World, at, facts, groups, gtids, server, site};

fn ended(id: u128, outcome: &str) -> RunSummary {
    let mut summary = RunSummary::new(RunId::new(Uuid::from_u128(id)), RunKind::Planned, at(0));
    summary.outcome = Some(outcome.to_owned());
    summary
}

/// Phases are recorded to the millisecond, and their starts do not decrease when the clock is set back.
#[test]
fn phases_are_recorded_in_milliseconds() {
    let mut world = World::at_phase(Phase::Admitting);
    for (fact, milliseconds) in [(facts::granted(), 95), (facts::fenced(), 40)] {
        let now = at(0).after(Duration::from_millis(milliseconds));
        let Ok(Verdict::Write(step)) = step(&world.group, world.input_of(fact), now) else {
            panic!("nothing was written");
        };
        world.commit(&step);
    }
    let summary = &world.group.status.history[0];
    assert_eq!(summary.phases, "Admitting=0,Fencing=95,Draining=95");
    assert_eq!(summary.write_outage, world.run().write_outage);
}

/// A new run displaces runs that changed nothing, and then the oldest.
#[test]
fn the_history_keeps_the_latest_failovers() {
    let mut world = World::orders();
    let failovers: Vec<RunSummary> = (901..).take(MAX_RUNS).map(|id| ended(id, "Succeeded")).collect();
    world.group.status.history = [&[ended(900, "NotStarted")], &failovers[..]].concat();
    world.annotate(PDX);
    let history = &world.group.status.history;
    assert_eq!(history[0].run_id, world.run().run_id);
    assert_eq!(history[1..], failovers[..MAX_RUNS - 1]);
}

/// A run that retries forever keeps a bounded list, which ends with its current phase.
#[test]
fn retries_do_not_grow_the_summary() {
    let mut summary = ended(1, "Promoted");
    for (second, phase) in (0..1_000).zip(["Surveying", "DrainingRelay"].into_iter().cycle()) {
        summary.enter_phase(phase, at(second));
    }
    let starts = summary.phase_starts();
    assert_eq!(starts[14..], [("Retrying", 14_000), ("DrainingRelay", 999_000)]);
}

/// An older release drops the history. Its run is still listed, without invented phases.
#[test]
fn a_run_without_a_summary_is_listed_from_its_record() {
    let mut world = World::at_phase(Phase::Fencing);
    world.group.status.history.clear();
    assert_eq!(latest_runs(&world.group.status)[0].run_id, world.run().run_id);
    world.deliver(facts::fenced());
    assert_eq!(world.group.status.history[0].phases, "");
}

/// Without semi-sync, an emergency failover that knows of no loss does not claim that there was none.
#[test]
fn an_asynchronous_emergency_failover_has_an_unknown_loss() {
    let mut fixture = EmergencyFixture::at_phase(EmergencyPhase::Publishing);
    fixture.deliver(published());
    let summary = &fixture.group.status.history[0];
    assert_eq!(summary.outcome.as_deref(), Some("Promoted"));
    assert_eq!(summary.phase_starts().last().unwrap().0, "Ended");
    assert_eq!(summary.lost_transaction_count, None);
}

/// The wait for a new group's first primary leaves no trace in the history.
#[test]
fn the_start_of_a_group_is_not_a_failover() {
    let mut fixture = EmergencyFixture::new();
    fixture.group.spec.write_lease.enabled = true;
    fixture.deliver(loss_input(7, loss(IAD, EmergencyCause::NoWriter, LeaseSight::None)));
    assert_eq!(fixture.group.status.history.len(), 1);
    fixture.deliver(Input::PrimaryRecovered(PrimaryBack { site: site(IAD) }));
    assert_eq!(fixture.outcome(), EmergencyOutcome::NotNeeded);
    assert_eq!(latest_runs(&fixture.group.status), []);
}

/// Records the operations at `second`, as the status writer does, and returns their kinds and outcomes.
fn record_operations(group: &mut Group, second: i64) -> Vec<String> {
    group.status.operations = latest_operations(group, at(second));
    let describe = |known: &OperationSummary| format!("{} {}", known.kind, known.outcome.as_deref().unwrap_or("-"));
    group.status.operations.iter().map(describe).collect()
}

fn set_clone(group: &mut Group, second: i64, phase: &str, discarded: Option<&str>) {
    let reclone = serde_json::json!({
        "site": PDX, "serverUUID": server(PDX), "phase": phase, "donor": IAD, "startTime": at(second), "automaticRetries": 0,
        "discardedGtid": discarded,
    });
    group.status.reclone = Some(serde_json::from_value(reclone).unwrap());
}

/// A saved tail counts as one rewind however long it stays in the status, and as none if a clone discarded it.
#[test]
fn a_tail_is_discarded_once() {
    let (mut group, tail) = (World::orders().group, gtids(PDX, "8-9"));
    let save = |group: &mut Group, id| {
        let saved = SavedTail::new(RunId::new(Uuid::from_u128(id)), tail.clone(), "/tail".to_owned());
        groups::status_of(group, PDX).saved_tail = Some(saved);
    };
    save(&mut group, 1);
    groups::status_of(&mut group, PDX).replicating = false;
    assert_eq!(record_operations(&mut group, 0), [""; 0]);
    groups::status_of(&mut group, PDX).replicating = true;
    for second in [1, 2] {
        assert_eq!(record_operations(&mut group, second), ["Rewind Succeeded"]);
    }
    save(&mut group, 2);
    set_clone(&mut group, 10, "Succeeded", Some(&tail));
    assert_eq!(
        record_operations(&mut group, 11),
        ["AutomaticClone Succeeded", "Rewind Succeeded"]
    );

    set_clone(&mut group, 20, "Cloning", None);
    assert_eq!(record_operations(&mut group, 20)[0], "AutomaticClone -");
    set_clone(&mut group, 21, "Failed", None);
    assert_eq!(
        record_operations(&mut group, 21)[..2],
        ["AutomaticClone Failed", "AutomaticClone Unknown"]
    );
    for second in 30..40 {
        set_clone(&mut group, second, "Succeeded", None);
        record_operations(&mut group, second);
    }
    assert_eq!(
        record_operations(&mut group, 50),
        ["AutomaticClone Succeeded"; MAX_OPERATIONS + 1]
    );
}
