//! Under `SemiSync`, an emergency failover waits for every site that may have acknowledged a commit, and for no other.

use std::time::Duration;

use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::{Fault, FaultPoint, Kind, World, WorldBuilder};
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::enums::{EmergencyWaitReason, ReclonePhase};
use bloodraven_types::group::SidecarSpec;
use bloodraven_types::{ConfigDuration, Group, SiteName, SiteRole, SiteSpec};

use crate::common::{crash_server, start_server};
use crate::durability::SECOND;
use crate::scenario::{run_scenario_with_repairs, wait_for};

/// Long enough for the topology manager to check every site several times.
const SETTLING_PERIOD: Duration = Duration::from_secs(8);

/// A group whose fourth site is a reader. Its server has just started, so it does not acknowledge.
fn world_with_reader() -> World {
    let builder = WorldBuilder::new(3).with_reader().with_lease(SidecarSpec::default());
    let world = builder.with_semi_sync(1).build();
    start_server(&world, READER);
    world
}

/// A group of three sites, and the entry of a fourth server that is not in it.
fn world_with_spare() -> (World, SiteSpec) {
    let (world, mut spare) = (world_with_reader(), None);
    world.state().edit(|group| {
        spare = group.spec.sites.pop();
        group.status.sites.pop();
    });
    (world, spare.unwrap())
}

fn set_site(world: &World, site: &SiteSpec, role: SiteRole) {
    world.state().edit(|group| {
        group.spec.sites.retain(|other| other.name != site.name);
        group.spec.sites.push(SiteSpec { role, ..site.clone() });
        group.generation += 1;
    });
}

fn is_listed(group: &Group, site: &str) -> bool {
    group.status.semi_sync.as_ref().unwrap().ackers.contains(&site.into())
}

/// Turns acknowledgements on, as an option file or an administrator would.
fn acknowledge_unasked(world: &World, site: &str) {
    world.state().change(site, |server| {
        server.semi_sync_replica = Some(true);
        server
            .channels
            .iter_mut()
            .for_each(|channel| channel.acknowledges = true);
    });
}

async fn assert_fails_over(world: &World) {
    let has_moved = |group: &Group| {
        group
            .status
            .active_site
            .as_ref()
            .is_some_and(|site| site.as_str() != SOURCE)
    };
    wait_for(world, 25, has_moved).await;
}

async fn assert_waits_for(world: &World, site: &str) {
    world.time.sleep(40 * SECOND).await;
    let run = world.group().status.emergency.clone().unwrap();
    assert_eq!(run.wait_reason, Some(EmergencyWaitReason::AckersSilent), "{run:#?}");
    assert!(run.wait_detail.as_ref().unwrap().contains(site), "{run:#?}");
}

/// A site whose server has never responded is not waited for, whether it was added before or during the outage.
#[test]
fn a_site_that_never_started_is_not_waited_for() {
    for role in [SiteRole::PrimaryCandidate, SiteRole::DisasterRecovery] {
        for is_late in [false, true] {
            let (world, spare) = world_with_spare();
            crash_server(&world, READER);
            run_scenario_with_repairs(&world, async {
                world.time.sleep(SETTLING_PERIOD).await;
                if is_late {
                    crash_server(&world, SOURCE);
                }
                set_site(&world, &spare, role);
                if !is_late {
                    world.time.sleep(SETTLING_PERIOD).await;
                    crash_server(&world, SOURCE);
                }
                assert_fails_over(&world).await;
            });
        }
    }
}

/// A new site that responded, but never connected to the primary, is not waited for when it goes down with the primary.
#[test]
fn a_site_that_never_replicated_is_not_waited_for() {
    let (world, spare) = world_with_spare();
    world.state().change(READER, |server| server.channels.clear());
    world.inject_faults(READER, Some(Kind::ChangeSource), 0, 1_000, Fault::Refuse(1205));
    run_scenario_with_repairs(&world, async {
        world.time.sleep(SETTLING_PERIOD).await;
        set_site(&world, &spare, SiteRole::DisasterRecovery);
        world.time.sleep(SETTLING_PERIOD).await;
        [SOURCE, READER].iter().for_each(|site| crash_server(&world, site));
        assert_fails_over(&world).await;
    });
}

/// A reader that gets another role while it is down has still never acknowledged.
#[test]
fn a_former_reader_is_not_waited_for() {
    let world = world_with_reader();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(SETTLING_PERIOD).await;
        crash_server(&world, READER);
        set_site(&world, &world.group().spec.sites[3], SiteRole::DisasterRecovery);
        world.time.sleep(SETTLING_PERIOD).await;
        crash_server(&world, SOURCE);
        assert_fails_over(&world).await;
    });
}

/// A new site counts from the moment at which it may acknowledge.
#[test]
fn a_new_site_that_replicates_is_waited_for() {
    let (world, spare) = world_with_spare();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(SETTLING_PERIOD).await;
        set_site(&world, &spare, SiteRole::DisasterRecovery);
        wait_for(&world, 20, |_| {
            world.state().server(READER).unwrap().semi_sync_replica == Some(true)
        })
        .await;
        [SOURCE, READER].iter().for_each(|site| crash_server(&world, site));
        assert_waits_for(&world, READER).await;
    });
}

/// A server that was seen to acknowledge before it joined the group leaves the primary alone, even if it never responds afterwards.
#[test]
fn an_adopted_acknowledger_is_waited_for() {
    let (world, spare) = world_with_spare();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(SETTLING_PERIOD).await;
        acknowledge_unasked(&world, READER);
        world.time.sleep(SETTLING_PERIOD).await;
        [SOURCE, READER].iter().for_each(|site| crash_server(&world, site));
        set_site(&world, &spare, SiteRole::DisasterRecovery);
        assert_waits_for(&world, "is alone").await;
    });
}

/// A site that began to acknowledge unnoticed has no recorded start time, so it cannot prove that it still has every commit.
#[test]
fn an_unnoticed_acknowledger_is_waited_for() {
    let (world, spare) = world_with_spare();
    run_scenario_with_repairs(&world, async {
        world.time.sleep(SETTLING_PERIOD).await;
        acknowledge_unasked(&world, READER);
        for site in [TARGET, PEER] {
            world
                .state()
                .change(site, |server| server.channels[0].io_started = false);
        }
        let last = world.state().commit(SOURCE).unwrap();
        let has_it = |site| world.state().server(site).unwrap().has_executed(last);
        wait_for(&world, 1, |_| has_it(READER)).await;
        crash_server(&world, SOURCE);
        set_site(&world, &spare, SiteRole::DisasterRecovery);
        assert_waits_for(&world, READER).await;
    });
}

/// A new server that is configured to acknowledge is listed before it gets a channel.
#[test]
fn a_configured_server_is_listed_before_it_is_attached() {
    let (world, spare) = world_with_spare();
    world.state().change(READER, |server| server.channels.clear());
    acknowledge_unasked(&world, READER);
    world.at(FaultPoint::Before(SiteName::new(READER), Kind::ChangeSource), |state| {
        assert!(is_listed(state.api.group(), READER));
    });
    run_scenario_with_repairs(&world, async {
        world.time.sleep(SETTLING_PERIOD).await;
        set_site(&world, &spare, SiteRole::DisasterRecovery);
        wait_for(&world, 20, |_| {
            !world.state().server(READER).unwrap().channels.is_empty()
        })
        .await;
    });
}

/// An acknowledger that returns as a new server is waited for until other sites are seen to have all that it acknowledged.
#[test]
fn a_lost_volume_counts_until_it_is_covered() {
    for is_covered in [false, true] {
        let (world, spare) = world_with_spare();
        set_site(&world, &spare, SiteRole::DisasterRecovery);
        run_scenario_with_repairs(&world, async {
            world.time.sleep(SETTLING_PERIOD).await;
            world.inject_faults(READER, Some(Kind::ChangeSource), 0, 1_000, Fault::Refuse(1205));
            if !is_covered {
                world.inject_faults(SOURCE, Some(Kind::Executed), 0, 1_000, Fault::Refuse(1205));
            }
            world.state().change(READER, |server| {
                server.replace(uuid_of("new"));
                server.channels.clear();
            });
            start_server(&world, READER);
            world.time.sleep(SETTLING_PERIOD).await;
            [SOURCE, READER].iter().for_each(|site| crash_server(&world, site));
            if is_covered {
                assert_fails_over(&world).await;
            } else {
                assert_waits_for(&world, READER).await;
            }
        });
    }
}

/// A site is not waited for once its clone has begun, even if the reclone still holds the claim when the primary dies.
#[test]
fn a_site_that_is_recloned_is_not_waited_for() {
    let (world, spare) = world_with_spare();
    set_site(&world, &spare, SiteRole::DisasterRecovery);
    run_scenario_with_repairs(&world, async {
        world.time.sleep(SETTLING_PERIOD).await;
        let request = format!("{READER}:confirm=orders");
        world
            .state()
            .edit(|group| _ = group.annotations.insert(RECLONE_SITE.to_owned(), request));
        let phase = |group: &Group| group.status.reclone.as_ref().map(|reclone| reclone.phase);
        wait_for(&world, 20, |group| phase(group) == Some(ReclonePhase::Cloning)).await;
        crash_server(&world, SOURCE);
        assert_fails_over(&world).await;
    });
}

/// A former primary is not waited for while it has stayed down, and counts again once it has rejoined.
#[test]
fn a_former_primary_counts_only_after_it_has_rejoined() {
    for has_rejoined in [false, true] {
        let builder = WorldBuilder::new(3).with_reader().with_three_candidates();
        let world = builder.with_lease(SidecarSpec::default()).with_semi_sync(1).build();
        set_site(&world, &world.group().spec.sites[3], SiteRole::DisasterRecovery);
        world
            .state()
            .edit(|group| group.spec.failover_cooldown = ConfigDuration::seconds(0));
        run_scenario_with_repairs(&world, async {
            world.time.sleep(SETTLING_PERIOD).await;
            crash_server(&world, SOURCE);
            assert_fails_over(&world).await;
            if has_rejoined {
                start_server(&world, SOURCE);
            }
            world.time.sleep(2 * SETTLING_PERIOD).await;
            let second = world.group().status.active_site.clone().unwrap();
            crash_server(&world, second.as_str());
            if has_rejoined {
                crash_server(&world, SOURCE);
                assert_waits_for(&world, SOURCE).await;
            } else {
                wait_for(&world, 40, |group| {
                    (group.status.active_site.as_ref()).is_some_and(|site| *site != second)
                })
                .await;
            }
        });
    }
}
