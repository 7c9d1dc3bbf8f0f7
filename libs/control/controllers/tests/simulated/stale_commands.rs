//! The claim is reread before each step, so a stale command changes no server.

use std::assert_matches;
use std::time::Duration;

use bloodraven_controllers::common::step_context::Refused;
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET};
use bloodraven_sim::{Event, Fault, FaultPoint, Kind, World};
use bloodraven_types::annotation::{self, RunSince};
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::{Group, Phase, Reason, SiteName};

use crate::common::{advance_revision, after, before, execute_command, first_hand_command, world_in_phase};
use crate::rollback::{rollback_from_gate, rollback_from_lag_wait};

/// A stale command is not started and sends no statement. spec: PF-CLM-04, PF-ADM-04; report: B30
#[test]
fn a_stale_command_is_not_started() {
    for phase in [Phase::Admitting, Phase::Fencing, Phase::WaitingForLag] {
        let world = world_in_phase(phase);
        let given = first_hand_command(&world);
        world.state().edit(advance_revision);
        assert_matches!(execute_command(&world, given), Err(Refused::NotLive(_)), "{phase}");
        let statement = world
            .journal()
            .position(|event| matches!(event, Event::Statement { .. }));
        assert_eq!(statement, None, "{phase}");
    }
}

/// Applies `change` to the group at `point`, asserts that the step is refused, and returns the role changes sent to
/// `site`.
fn statements_sent_until(world: &World, point: FaultPoint, change: fn(&mut Group), site: &str) -> Vec<Kind> {
    let case = format!("{point:?}");
    world.at(point, move |state| state.edit(change));
    let outcome = execute_command(world, first_hand_command(world));
    assert_matches!(outcome, Err(Refused::NotLive(_)), "{case}: {outcome:?}");
    world.journal().role_changes(site)
}

/// If the record advances at any point before the fence, the source is untouched; during a rollback, neither the source
/// nor the target is touched, even behind a slow site. spec: PF-CLM-04, X-AUTH-01; report: B30
#[test]
fn the_source_is_neither_fenced_nor_unfenced() {
    for point in [
        before(SOURCE, Kind::AcquireRoleLock),
        after(SOURCE, Kind::AcquireRoleLock),
    ] {
        let world = world_in_phase(Phase::Fencing);
        assert_eq!(statements_sent_until(&world, point, advance_revision, SOURCE), []);
    }
    for (site, kind) in [
        (SOURCE, Kind::AcquireRoleLock),
        (SOURCE, Kind::Observe),
        (PEER, Kind::Observe),
    ] {
        let world = rollback_from_lag_wait(Reason::LagTimeout);
        delay_responses(&world, PEER);
        assert_eq!(
            statements_sent_until(&world, before(site, kind), advance_revision, SOURCE),
            []
        );
    }
    let world = rollback_from_gate(Reason::PromotionAborted);
    assert_eq!(
        statements_sent_until(&world, before(SOURCE, Kind::Observe), advance_revision, TARGET),
        []
    );
}

/// The target stays read-only if, at any point before the write, the record advances (even while a slow peer delays the
/// gate), another failover is recorded, the claim is released or the group is recreated.
/// spec: PF-CLM-04, PF-CLM-05, PF-CLM-08; report: B30
#[test]
fn the_target_stays_read_only() {
    let others: [fn(&mut Group); 4] = [advance_revision, record_a_failover, release_the_claim, recreate_group];
    for other in others {
        for point in [
            before(TARGET, Kind::AcquireRoleLock),
            after(TARGET, Kind::AcquireRoleLock),
            after(TARGET, Kind::StopReplica),
            after(TARGET, Kind::ResetReplicaAll),
        ] {
            let world = world_in_phase(Phase::Promoting);
            let sent = statements_sent_until(&world, point, other, TARGET);
            assert!(!sent.contains(&Kind::OpenForWrites), "{sent:?}");
        }
    }
    let world = world_in_phase(Phase::Promoting);
    delay_responses(&world, PEER);
    let sent = statements_sent_until(&world, before(PEER, Kind::Observe), advance_revision, TARGET);
    assert!(!sent.contains(&Kind::OpenForWrites), "{sent:?}");
}

fn delay_responses(world: &World, site: &str) {
    world.inject_fault(site, Kind::Observe, Fault::Slow(Duration::from_millis(800)));
}

fn record_a_failover(group: &mut Group) {
    group.status.last_failover = Some(FailoverRecord {
        time: group.run().unwrap().start_time.after(Duration::from_secs(1)),
        target: SiteName::new(SOURCE),
        promotion_gtid_executed: None,
        last_replica_session: None,
    });
}

fn release_the_claim(group: &mut Group) {
    let run = group.run().unwrap();
    let confirmed = RunSince {
        run_id: run.run_id,
        since: run.start_time,
    };
    group
        .annotations
        .insert(annotation::CONFIRMED.to_owned(), confirmed.to_string());
}

fn recreate_group(group: &mut Group) {
    group.uid = "uid-2".into();
}
