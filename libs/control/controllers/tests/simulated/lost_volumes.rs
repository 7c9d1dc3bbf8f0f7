//! Groups of two sites on the default durability that lose a volume, simulated with all controllers running.

use std::time::Duration;

use bloodraven_sim::fixture::{SOURCE, TARGET, address, uuid_of};
use bloodraven_sim::server::Server;
use bloodraven_sim::{Kind, World, WorldBuilder, WorldState};
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::group::SidecarSpec;

use crate::common::{after, crash_server, start_server};
use crate::scenario::{run_scenario_with_repairs, wait_for};

/// By then the sidecar holds the lease. This is virtual time.
const STARTUP: Duration = Duration::from_secs(12);

fn two_sites() -> World {
    let builder = WorldBuilder::new(1).with_two_sites().with_lease(SidecarSpec::default());
    builder.with_semi_sync(1).without_floor().build()
}

fn start_on_empty_volume(state: &mut WorldState, site: &str) {
    state.change(site, |server| {
        let mut empty = Server::new(site.into(), address(site), uuid_of("new"));
        (empty.examination.semi_sync, empty.semi_sync_replica) = (server.examination.semi_sync, Some(false));
        empty.restart(Duration::ZERO);
        *server = empty;
    });
}

/// A target that accepts a write, and loses its volume before it confirms its promotion, is a lone primary that was lost. Its
/// predecessor lacks that write, so it is not promoted without a person.
#[test]
fn a_target_that_loses_its_volume_counts_as_a_lost_primary() {
    let world = two_sites();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(STARTUP).await;
        world.at(after(TARGET, Kind::OpenForWrites), |state| {
            assert!(state.client_write(&TARGET.into()).is_some());
            start_on_empty_volume(state, TARGET);
        });
        crash_server(&world, SOURCE);
        wait_for(&world, 60, |_| {
            world.state().server(TARGET).unwrap().uuid == uuid_of("new")
        })
        .await;
        start_server(&world, SOURCE);
        world.time.sleep(Duration::from_secs(60)).await;
    });
    assert_eq!(world.violations(), Vec::<String>::new());
    let run = world.group().status.emergency.unwrap();
    assert_eq!(run.wait_reason, Some(EmergencyWaitReason::AckersSilent), "{run:#?}");
    assert!(!world.state().server(SOURCE).unwrap().accepts_writes());
}
