//! Convergence keeps a relay log unless it has the evidence to discard it.

use std::time::Duration;

use bloodraven_controllers::replica::converge;
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, address};
use bloodraven_sim::server::Replica;
use bloodraven_sim::{Kind, World, WorldBuilder};
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::{ProblemCode, SiteName};

/// A `SemiSync` group in which the `slow` sites have received a commit and not applied it.
fn world_with_backlog(slow: &[&str]) -> World {
    let world = WorldBuilder::new(1).with_semi_sync(1).build();
    for site in slow {
        world
            .state()
            .change(site, |server| server.channels[0].lag = Duration::from_secs(3_600));
    }
    world.state().commit(SOURCE);
    world.run(world.time.sleep(Duration::from_secs(1))).unwrap();
    world
}

/// Damages the peer's channel, runs a pass, and returns whether the pass deleted the relay log.
fn is_discarded_after(world: &World, damage: impl FnOnce(&mut Replica)) -> bool {
    world.state().change(PEER, |server| {
        assert!(!server.executed().contains(&server.channels[0].received));
        damage(&mut server.channels[0]);
    });
    let (group, ctx) = (world.group(), world.step_context());
    let site = |name: &str| group.site(&SiteName::new(name)).unwrap();
    world
        .run(converge(&ctx, &group, site(SOURCE), site(PEER)))
        .unwrap()
        .unwrap();
    world.journal().role_changes(PEER).contains(&Kind::ChangeSource)
}

fn fail_applier_on_old_source(channel: &mut Replica) {
    channel.source = address(TARGET);
    channel.sql_error = Some("1062: duplicate entry".to_owned());
}

/// Stopped threads, a lost connection, a rejected password and a new source are repaired with the relay log in place.
/// spec: X-LAST-01
#[test]
fn routine_repairs_keep_the_relay_log() {
    let faults: [fn(&mut Replica); 5] = [
        Replica::stop,
        |channel| channel.sql_started = false,
        |channel| channel.io_error = Some("2003: cannot connect".to_owned()),
        |channel| channel.io_error = Some("1045: access denied".to_owned()),
        |channel| {
            channel.stop();
            channel.source = address(TARGET);
        },
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let world = world_with_backlog(&[TARGET, PEER]);
        assert!(!is_discarded_after(&world, fault), "{index}");
        let channel = world.state().server(PEER).unwrap().channels[0].clone();
        assert!(
            channel.io_started && channel.sql_started && channel.io_error.is_none(),
            "{index}"
        );
        assert_eq!(channel.source, address(SOURCE), "{index}");
    }
}

/// The relay log of a failing applier is discarded only after a fit replica has executed its transactions.
/// spec: X-LAST-01
#[test]
fn only_a_fit_replica_makes_a_relay_log_redundant() {
    assert!(is_discarded_after(
        &world_with_backlog(&[PEER]),
        fail_applier_on_old_source
    ));
    assert!(!is_discarded_after(
        &world_with_backlog(&[TARGET, PEER]),
        fail_applier_on_old_source
    ));

    let world = world_with_backlog(&[PEER]);
    world.state().edit(|group| {
        let target = group.status.sites.iter_mut().find(|site| site.name == TARGET).unwrap();
        target.problems = vec![SiteProblem::new(
            ProblemCode::ReplicationFilter,
            &[SiteJob::Donor],
            "filter",
        )];
    });
    assert!(!is_discarded_after(&world, fail_applier_on_old_source));
}

/// A relay log that cannot be read is fetched again.
#[test]
fn a_corrupt_relay_log_is_replaced() {
    let corrupt = |channel: &mut Replica| channel.sql_error = Some("13121: relay log read failure".to_owned());
    assert!(is_discarded_after(&world_with_backlog(&[TARGET, PEER]), corrupt));
}
