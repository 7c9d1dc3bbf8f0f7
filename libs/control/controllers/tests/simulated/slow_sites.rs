//! Sites that respond, but slowly, simulated with all controllers running.

use std::time::Duration;

use bloodraven_sim::fixture::{SOURCE, TARGET};
use bloodraven_sim::{Fault, Kind, World, WorldBuilder};
use bloodraven_types::SiteState;
use bloodraven_types::group::SidecarSpec;

use crate::common::{crash_server, start_server};
use crate::scenario::{run_scenario_with_repairs, wait_for};

async fn wait_for_state(world: &World, site: &str, state: SiteState) {
    wait_for(world, 30, |group| {
        let mut sites = group.status.sites.iter();
        sites.any(|status| status.name == site && status.state == state)
    })
    .await;
}

/// A site whose logins take longer than a probe's deadline becomes reachable again after a restart.
#[test]
fn a_slow_login_does_not_keep_a_site_unreachable() {
    let world = WorldBuilder::new(1).build();
    run_scenario_with_repairs(&world, async {
        wait_for_state(&world, TARGET, SiteState::ReadOnly).await;
        crash_server(&world, TARGET);
        wait_for_state(&world, TARGET, SiteState::Unreachable).await;
        let login = Fault::Slow(Duration::from_millis(1_500));
        world.inject_faults(TARGET, Some(Kind::Open), 0, u32::MAX, login);
        start_server(&world, TARGET);
        wait_for_state(&world, TARGET, SiteState::ReadOnly).await;
    });
}

/// A former primary that returns is promoted if no other site can be, although each probe takes half a second.
#[test]
fn a_slow_former_primary_is_a_way_out() {
    let world = WorldBuilder::new(1).with_lease(SidecarSpec::default()).build();
    run_scenario_with_repairs(&world, async {
        // By then the sidecar holds the lease. This is virtual time.
        world.time.sleep(Duration::from_secs(12)).await;
        for site in [TARGET, SOURCE] {
            crash_server(&world, site);
            wait_for_state(&world, site, SiteState::Unreachable).await;
        }
        let response = Fault::Slow(Duration::from_millis(500));
        world.inject_faults(SOURCE, Some(Kind::Observe), 0, u32::MAX, response);
        start_server(&world, SOURCE);
        wait_for_state(&world, SOURCE, SiteState::Writable).await;
    });
    assert_eq!(world.violations(), Vec::<String>::new());
}
