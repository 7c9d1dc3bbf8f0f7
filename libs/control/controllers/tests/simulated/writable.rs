//! The checks that every procedure makes before a server becomes writable.

use std::time::Duration;

use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::{CancelFlag, ReceivedCommand};
use bloodraven_failover::emergency;
use bloodraven_sim::fixture::{SOURCE, TARGET};
use bloodraven_sim::server::Link;
use bloodraven_sim::{Kind, World, WorldBuilder, processes};
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::SidecarSpec;
use bloodraven_types::{Fact, Outcome, Reason, RunRef};

use crate::common::{
    InjectFault, make_unresponsive, record_invalid_gtid_set, report_invalid_gtid_set, run_to_completion,
};
use crate::rollback::rollback_from_lag_wait;
use crate::scenario::{run_scenario, wait_for};

const SECOND: Duration = Duration::from_secs(1);

/// An emergency failover whose promoter has not started yet.
fn world_before_emergency_promotion() -> World {
    let world = WorldBuilder::new(1).with_lease(SidecarSpec::default()).build();
    run_scenario(&world, async {
        world.time.sleep(15 * SECOND).await;
        world.state().remove_process("promoter", 3_600 * SECOND);
        world.state().change(SOURCE, |server| {
            server.fence();
            server.disconnect();
            server.link = Link::Refusing;
        });
        wait_for(&world, 60, |group| {
            let run = group.status.emergency.as_ref();
            run.is_some_and(|run| run.phase == EmergencyPhase::Promoting)
        })
        .await;
    });
    world
}

/// Promotes the target. If `loses_claim`, the record moves on shortly after the target was detached.
fn promote(world: &World, loses_claim: bool) -> Result<Fact, Refused> {
    let group = world.group();
    let run = group.status.emergency.as_deref().unwrap();
    let given = ReceivedCommand {
        about: RunRef {
            group: group.key.clone(),
            uid: group.uid.clone(),
            run_id: run.run_id,
            revision: run.revision,
            epoch: group.epoch(),
        },
        command: emergency::commands(&group).pop().unwrap(),
        first_hand: true,
    };
    let move_on = async {
        wait_for(world, 10, |_| world.state().server(TARGET).unwrap().channels.is_empty()).await;
        world.time.sleep(Duration::from_millis(150)).await;
        if loses_claim {
            world.state().edit(|group| {
                let run = group.status.emergency.as_mut().unwrap();
                run.revision = run.revision.next();
            });
        }
    };
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let promotion = processes::execute(world, &ctx, given, &cancel);
    world.run(futures::future::join(promotion, move_on)).unwrap().0
}

/// An emergency failover that loses its claim during the gate's probes, or while the lease is written, leaves the
/// target read-only. spec: X-AUTH-02, PF-CLM-04
#[test]
fn an_emergency_failover_reads_its_claim_again() {
    let delays: [(&str, InjectFault); 2] = [
        ("a slow probe", |world| make_unresponsive(world, SOURCE)),
        ("a slow lease", |world| {
            world.state().api.lease_late = Duration::from_millis(300)
        }),
    ];
    for (name, delay) in delays {
        for loses_claim in [false, true] {
            let world = world_before_emergency_promotion();
            delay(&world);
            let outcome = promote(&world, loses_claim);
            assert_eq!(
                matches!(outcome, Err(Refused::NotLive(_))),
                loses_claim,
                "{name}: {outcome:?}"
            );
            let sent = world.journal().role_changes(TARGET);
            assert_eq!(sent.contains(&Kind::OpenForWrites), !loses_claim, "{name}: {sent:?}");
        }
    }
}

/// A GTID set that cannot be parsed does not prove that the source has lost nothing. spec: PF-RBK-02
#[test]
fn a_rollback_does_not_take_an_invalid_set_for_an_empty_one() {
    let world = rollback_from_lag_wait(Reason::InvalidGTID);
    record_invalid_gtid_set(&world);
    report_invalid_gtid_set(&world);
    assert_eq!(run_to_completion(&world).outcome, Outcome::SourceLeftFenced);
}
