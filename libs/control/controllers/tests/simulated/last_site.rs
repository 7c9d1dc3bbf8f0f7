//! Both candidates are lost, and an administrator promotes the DisasterRecovery site.

use bloodraven_sim::fixture::{PEER, SOURCE, TARGET};
use bloodraven_sim::{World, WorldBuilder};
use bloodraven_types::SiteRole;
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::group::SidecarSpec;

use crate::common::crash_server;
use crate::durability::SECOND;
use crate::scenario::{run_scenario_with_repairs, wait_for};

const CONFIRMATION: &str = "bloodraven.shipstream.io/emergency-confirm-stopped";

fn confirm(world: &World, run: String) {
    world
        .state()
        .edit(|group| _ = group.annotations.insert(CONFIRMATION.to_owned(), run));
}

/// Makes the peer a candidate, and returns the ID of the emergency failover once it has waited for long.
async fn wait_for_consent(world: &World) -> String {
    world.state().edit(|group| {
        group.spec.sites[2].role = SiteRole::PrimaryCandidate;
        group.generation += 1;
    });
    world.time.sleep(40 * SECOND).await;
    let run = world.group().status.emergency.clone().unwrap();
    assert_eq!(run.wait_reason, Some(EmergencyWaitReason::ConsentMissing), "{run:#?}");
    run.run_id.to_string()
}

/// The lost candidates might keep each other's lease alive, so only a confirmation for this very run ends the wait.
#[test]
fn the_last_site_is_promoted_only_after_a_confirmation() {
    let world = WorldBuilder::new(2).with_lease(SidecarSpec::default()).build();
    let is_promoted = || world.state().server(PEER).unwrap().accepts_writes();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(12 * SECOND).await;
        for (site, sidecar) in [(SOURCE, "sidecar-iad"), (TARGET, "sidecar-pdx")] {
            world.state().remove_process(sidecar, 3_600 * SECOND);
            crash_server(&world, site);
        }
        confirm(&world, bloodraven_sim::fixture::run_id(7).to_string());
        let run = wait_for_consent(&world).await;
        assert!(!is_promoted());
        confirm(&world, run);
        wait_for(&world, 20, |_| is_promoted()).await;
    });
    assert_eq!(world.violations(), Vec::<String>::new());
}
