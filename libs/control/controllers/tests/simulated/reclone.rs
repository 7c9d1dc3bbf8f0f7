//! Recloning a site in the simulation: its prerequisites, what it leaves untouched, and recovery from failures.

use std::time::Duration;

use bloodraven_controllers::replica::converge;
use bloodraven_controllers::topology_manager::repair::reclone::{RecloneProgress, advance, begin};
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_group::site_data;
use bloodraven_ports::{DatabaseSession as _, ServerAddress};
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::{Fault, Kind, World, WorldBuilder};
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::fitness::FullCopy;
use bloodraven_types::group::{ClaimKind, ClaimStatus, Condition, FailoverRecord, HELD_CONDITION};
use bloodraven_types::{EventReason, Group, Reclone, SiteName};

const OWNER: &str = "topology-manager 1";

/// A world in which the peer has an errant transaction and its reclone is requested.
fn diverged_world(seed: u64) -> World {
    diverged_world_with(WorldBuilder::new(seed))
}

fn diverged_world_with(setting: WorldBuilder) -> World {
    let world = setting.build();
    world.state().commit(PEER);
    let own = format!("{}:1", uuid_of(PEER));
    world.state().edit(|group| {
        let site = group.status.sites.iter_mut().find(|site| site.name == PEER);
        site.unwrap().divergent_gtid = Some(own.clone());
        for site in &mut group.status.sites {
            site.full_copy = Some(FullCopy::Original);
        }
        let value = format!("{PEER}:gtidPrefix={}", uuid_of(PEER));
        group.annotations.insert(RECLONE_SITE.to_owned(), value);
    });
    world
}

fn begin_reclone(world: &World) {
    let (ctx, key) = (world.step_context(), world.key());
    world.run(begin(&ctx, &key, OWNER)).unwrap().unwrap();
}

fn step(world: &World) -> Option<RecloneProgress> {
    let (ctx, key) = (world.step_context(), world.key());
    world.run(advance(&ctx, &key, OWNER)).unwrap().ok()
}

/// Advances the reclone until it ends, with convergence passes while the site rejoins.
fn run_to_completion(world: &World) -> Reclone {
    for _ in 0..60 {
        step(world);
        let group = world.group();
        let reclone = group.status.reclone.as_deref().cloned().unwrap();
        if reclone.phase.is_terminal() {
            return reclone;
        }
        if reclone.phase == ReclonePhase::Rejoining {
            let ctx = world.step_context();
            let site = |name: &str| group.site(&SiteName::new(name)).unwrap();
            world.run(converge(&ctx, &group, site(SOURCE), site(PEER))).unwrap();
        }
        world.run(world.time.sleep(Duration::from_secs(1))).unwrap();
    }
    panic!("it does not end: {:#?}", world.group().status.reclone);
}

fn executed(world: &World, site: &str) -> bloodraven_gtid::GtidSet {
    world.state().server(site).unwrap().executed().clone()
}

/// A diverged site is cloned from the other replica and follows the primary again, the discarded set is recorded, and
/// no other site changes role. spec: PF-TOP-03
#[test]
fn a_diverged_site_replicates_again() {
    let world = diverged_world(1);
    begin_reclone(&world);
    assert_eq!(world.group().annotation(RECLONE_SITE), None);
    let reclone = run_to_completion(&world);
    assert_eq!(reclone.phase, ReclonePhase::Succeeded, "{reclone:#?}");
    assert_eq!(reclone.donor, Some(SiteName::new(TARGET)));
    assert_eq!(reclone.discarded_gtid, Some(format!("{}:1", uuid_of(PEER))));
    assert_eq!(executed(&world, PEER), executed(&world, SOURCE));
    assert!(world.state().server(PEER).unwrap().super_read_only);
    assert_eq!(holder(&world.group()), Claim::Free);
    assert!(world.journal().role_changes(SOURCE).is_empty());
    assert!(world.journal().role_changes(TARGET).is_empty());
    let emitted = world.journal().emitted_events();
    assert!(emitted.contains(&EventReason::RecloneRequested) && emitted.contains(&EventReason::RecoveryComplete));
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// The primary gets the discarded GTIDs only after the site is marked, so the site never passes as a sound replica.
#[test]
fn a_site_is_marked_before_its_gtids_are_reserved() {
    let world = diverged_world(3);
    let discarded = executed(&world, PEER).subtract(&executed(&world, SOURCE));
    begin_reclone(&world);
    step(&world);
    assert!(site_data::has_discarded_data(&executed(&world, PEER)));
    assert!(world.state().server(PEER).unwrap().super_read_only);
    assert!(!executed(&world, SOURCE).contains(&discarded));
    assert_eq!(run_to_completion(&world).phase, ReclonePhase::Succeeded);
    assert!(executed(&world, SOURCE).contains(&discarded) && executed(&world, PEER).contains(&discarded));
}

/// A reclone is refused while a replica of the primary has the same errant transaction, because it would hide that.
#[test]
fn a_reservation_hides_no_divergence_of_a_replica() {
    let world = diverged_world(4);
    let errant = executed(&world, PEER).subtract(&executed(&world, SOURCE));
    let (ctx, group) = (world.step_context(), world.group());
    let copy = async {
        let address = ServerAddress::administrative(&group, group.site(&TARGET.into()).unwrap());
        ctx.sessions
            .take(&address)
            .await?
            .commit_empty_transactions(&errant)
            .await
    };
    world.run(copy).unwrap().unwrap();
    begin_reclone(&world);
    assert_eq!(world.group().status.reclone, None);
    assert!(world.journal().emitted_events().contains(&EventReason::RecloneRejected));
}

/// A request is not lost if another controller writes the status right after the annotation is removed. spec: PF-TOP-03
#[test]
fn a_request_survives_a_concurrent_status_write() {
    let world = diverged_world(20);
    let (ctx, key) = (world.step_context(), world.key());
    let write_over = async {
        for _ in 0..3 {
            while world.group().annotation(RECLONE_SITE).is_some() {
                world.time.sleep(Duration::from_micros(50)).await;
            }
            world.state().edit(|group| group.status.topology_generation += 1);
            world.time.sleep(Duration::from_millis(2)).await;
        }
    };
    let (begun, ()) = world
        .run(async { futures::join!(begin(&ctx, &key, OWNER), write_over) })
        .unwrap();
    begun.unwrap();
    assert!(world.group().status.reclone.is_some());
}

/// A refused clone leaves the site fenced, and is retried from the record. report: B42
#[test]
fn a_refused_clone_is_retried() {
    let world = diverged_world(2);
    begin_reclone(&world);
    assert_eq!(step(&world), Some(RecloneProgress::Waiting), "the site is marked");
    world.inject_fault(PEER, Kind::CloneFrom, Fault::Refuse(3862));
    assert_eq!(step(&world), None);
    assert!(
        world.state().server(PEER).unwrap().super_read_only,
        "it is fenced again"
    );
    let reclone = run_to_completion(&world);
    assert_eq!((reclone.phase, reclone.attempts), (ReclonePhase::Succeeded, 2));
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// If an emergency failover promotes a site after its clone, the reclone succeeds and the site stays writable.
#[test]
fn a_promotion_after_the_clone_completes_the_reclone() {
    let world = diverged_world(4);
    begin_reclone(&world);
    let reclone = || world.group().status.reclone.unwrap();
    while reclone().phase != ReclonePhase::Rejoining {
        step(&world);
        world.run(world.time.sleep(Duration::from_secs(1))).unwrap();
    }
    world.state().change(SOURCE, |server| server.super_read_only = true);
    world.state().change(PEER, |server| {
        server.read_only = false;
        server.super_read_only = false;
    });
    world
        .state()
        .edit(|group| group.status.active_site = Some(SiteName::new(PEER)));
    let overdue = world.group().spec.clone_timeout.get();
    world.run(world.time.sleep(overdue)).unwrap();
    step(&world);
    assert_eq!(reclone().phase, ReclonePhase::Succeeded, "{:#?}", reclone());
    assert!(!world.state().server(PEER).unwrap().super_read_only);
}

/// A site promoted before its data was replaced is never fenced by the clone timeout, whether the promotion is in
/// progress, unobserved or known; the reclone fails once the promotion is known.
#[test]
fn a_site_promoted_before_its_clone_stays_writable() {
    type Case = (&'static str, fn(&mut Group), ReclonePhase);
    let cases: [Case; 4] = [
        ("no controller has reported it yet", |_| {}, ReclonePhase::Failed),
        (
            "a run is opening it",
            |group| {
                group.status.claim = Some(ClaimStatus {
                    kind: Some(ClaimKind::Emergency),
                    holder: Some("an emergency".to_owned()),
                    ..ClaimStatus::default()
                });
            },
            ReclonePhase::Preparing,
        ),
        (
            "the promotion is on the record",
            |group| {
                group.status.last_failover = Some(FailoverRecord {
                    time: group.status.reclone.as_ref().unwrap().start_time,
                    target: SiteName::new(PEER),
                    promotion_gtid_executed: None,
                    last_replica_session: None,
                });
            },
            ReclonePhase::Failed,
        ),
        (
            "it was seen to accept writes",
            |group| group.status.active_site = Some(SiteName::new(PEER)),
            ReclonePhase::Failed,
        ),
    ];
    for (name, change, phase) in cases {
        let world = diverged_world_with(WorldBuilder::new(5).with_three_candidates());
        begin_reclone(&world);
        world.state().change(SOURCE, |server| server.super_read_only = true);
        world.state().change(PEER, |server| {
            server.read_only = false;
            server.super_read_only = false;
        });
        world.state().edit(change);
        let overdue = world.group().spec.clone_timeout.get();
        world.run(world.time.sleep(overdue)).unwrap();
        step(&world);
        assert_eq!(world.group().status.reclone.unwrap().phase, phase, "{name}");
        assert!(!world.state().server(PEER).unwrap().super_read_only, "{name}");
    }
}

/// An automation hold may last for days, so an overdue clone still fails during one, and its site is fenced again and
/// reopened to readers.
#[test]
fn an_overdue_clone_fails_during_a_hold() {
    let world = diverged_world_with(WorldBuilder::new(6).with_three_candidates());
    begin_reclone(&world);
    world.state().edit(|group| {
        let since = group.status.reclone.as_ref().unwrap().start_time;
        group.status.conditions.push(Condition {
            kind: HELD_CONDITION.to_owned(),
            status: "True".to_owned(),
            reason: "ManualRecoveryRequired".to_owned(),
            message: String::new(),
            observed_generation: None,
            last_transition_time: since,
        });
    });
    // The state that a clone leaves behind when its session is killed.
    world.state().change(PEER, |server| {
        server.super_read_only = false;
        server.offline_mode = true;
    });
    let overdue = world.group().spec.clone_timeout.get();
    world.run(world.time.sleep(overdue)).unwrap();
    step(&world);
    let reclone = world.group().status.reclone.unwrap();
    assert_eq!(reclone.phase, ReclonePhase::Failed, "{reclone:#?}");
    let mut state = world.state();
    let server = state.server(PEER).unwrap();
    assert_eq!(
        (server.read_only, server.super_read_only, server.offline_mode),
        (true, true, false)
    );
}

/// An overdue reclone that loses its claim while it takes the role lock does not fence the site, which may be the new owner's
/// primary by then. spec: X-AUTH-01
#[test]
fn a_reclone_without_its_claim_fences_nothing() {
    let world = diverged_world(6);
    begin_reclone(&world);
    world
        .run(world.time.sleep(world.group().spec.clone_timeout.get()))
        .unwrap();
    world.at(crate::common::before(PEER, Kind::AcquireRoleLock), |state| {
        state.edit(|group| group.status.claim.as_mut().unwrap().holder = Some("another".to_owned()));
    });
    assert_eq!(step(&world), None);
    assert_eq!(world.journal().count_applied(PEER, Kind::AcquireRoleLock), 1);
    assert_eq!(world.journal().role_changes(PEER), []);
}

/// A request to reclone the primary is rejected with an Event, and no role-changing statement is sent.
#[test]
fn the_primarys_data_is_never_replaced() {
    let world = WorldBuilder::new(3).build();
    world.state().edit(|group| {
        let value = format!("{SOURCE}:confirm={}", group.key.name);
        group.annotations.insert(RECLONE_SITE.to_owned(), value);
    });
    begin_reclone(&world);
    assert!(world.journal().emitted_events().contains(&EventReason::RecloneRejected));
    assert_eq!(
        (world.group().annotation(RECLONE_SITE), world.group().status.reclone),
        (None, None)
    );
    assert!(world.journal().role_changes(SOURCE).is_empty());
}

/// A site whose receiver has stopped since the request, as after an interrupted attempt, is cloned only if another replica
/// has its acknowledged transactions. spec: X-LAST-01
#[test]
fn a_stopped_receiver_does_not_skip_the_second_copy_check() {
    for (has_copy, phase) in [(true, ReclonePhase::Cloning), (false, ReclonePhase::Failed)] {
        let world = WorldBuilder::new(7).with_semi_sync(1).build();
        world.state().edit(|group| {
            let value = format!("{PEER}:confirm={}", group.key.name);
            group.annotations.insert(RECLONE_SITE.to_owned(), value);
        });
        begin_reclone(&world);
        world
            .state()
            .change(TARGET, |server| server.channels[0].io_started = has_copy);
        world.state().commit(SOURCE);
        world.run(world.time.sleep(Duration::from_secs(1))).unwrap();
        world
            .state()
            .change(PEER, |server| server.channels[0].io_started = false);
        step(&world);
        let reclone = world.group().status.reclone.unwrap();
        assert_eq!(reclone.phase, phase, "{reclone:#?}");
        if !has_copy {
            assert!(reclone.message.contains("the only replica that has"), "{reclone:#?}");
            assert_eq!(world.journal().count_applied(PEER, Kind::PrepareForClone), 0);
        }
    }
}
