//! Write outages and false loss reports, simulated with all controllers running.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_ports::{Bus, LeaseStore};
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, run_id, uuid_of};
use bloodraven_sim::network::Node;
use bloodraven_sim::server::Link;
use bloodraven_sim::{Event, Fault, Kind, Work, World, WorldBuilder};
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::enums::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::group::{ClaimStatus, FailoverRecord, PlannedFailoverHold, SidecarSpec};
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{
    EmergencyFailover, Epoch, EventReason, Fact, Group, LeaseState, Reason, Revision, RunId, RunRef, ServerUuid,
    SiteName, WriteLease, annotation,
};

use crate::common::{assert_took, crash_server, start_server};
use crate::scenario::{run_scenario, run_scenario_with_repairs, wait_for};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than any scenario here.
const FOREVER: Duration = Duration::from_secs(3_600);

fn world_with_lease(seed: u64) -> World {
    WorldBuilder::new(seed).with_lease(SidecarSpec::default()).build()
}

/// The site that accepts writes, if any.
fn writable_site(world: &World) -> Option<SiteName> {
    let state = world.state();
    let open = state.servers.values().find(|server| server.accepts_writes());
    open.map(|server| server.site.clone())
}

async fn lease(world: &World) -> WriteLease {
    loop {
        if let Ok(Some(lease)) = world.store().read_lease(&world.key()).await {
            return lease;
        }
        world.time.sleep(SECOND).await;
    }
}

fn outcome(group: &Group) -> Option<(EmergencyCause, EmergencyOutcome)> {
    let run = group.status.emergency.as_deref()?;
    Some((run.cause, run.result.as_ref()?.outcome))
}

/// Records a failover to the source at the current time.
fn record_recent_failover(world: &World) {
    let time = world.wall_clock();
    world.state().edit(|group| {
        group.status.last_failover = Some(FailoverRecord {
            time,
            target: SiteName::new(SOURCE),
            promotion_gtid_executed: None,
            last_replica_session: None,
        });
    });
}

/// Removes the primary's sidecar permanently, so that the guard fences a server that still responds. A failover is
/// recorded just before, to show that the cooldown does not apply.
async fn lose_sidecar(world: &World) {
    record_recent_failover(world);
    world.state().remove_process("sidecar-iad", FOREVER);
    wait_for(world, 60, |_| writable_site(world).is_none()).await;
}

/// Loses the primary while a backup on the only other candidate blocks stopping its applier. No controller may wait for
/// the backup.
fn lose_primary_under_backup(world: &World) {
    world.state().begin_work(TARGET, Work::Backup, FOREVER).unwrap();
    crash_server(world, SOURCE);
}

/// Simulates a power cut, after which every server except a non-promotable one restarts read-only.
async fn cut_power(world: &World) {
    [SOURCE, TARGET, PEER].iter().for_each(|site| crash_server(world, site));
    world.time.sleep(20 * SECOND).await;
    [SOURCE, TARGET].iter().for_each(|site| start_server(world, site));
}

/// A candidate with every committed transaction accepts writes again within the lease duration plus 15 s, whatever
/// happened to the other sites. spec: X-NOW-01
#[test]
fn a_write_outage_ends_within_its_limit() {
    type Loss = for<'a> fn(&'a World) -> futures::future::LocalBoxFuture<'a, ()>;
    let cases: [(&str, Loss, u32); 3] = [
        ("a lost sidecar", |world| Box::pin(lose_sidecar(world)), 25),
        (
            "a backup",
            |world| Box::pin(async { lose_primary_under_backup(world) }),
            25,
        ),
        ("a power cut", |world| Box::pin(cut_power(world)), 15),
    ];
    for (name, loss, seconds) in cases {
        for seed in 0..10 {
            let world = world_with_lease(seed);
            let site = run_scenario(&world, async {
                lease(&world).await;
                world.time.sleep(12 * SECOND).await;
                let last = world.state().commit(SOURCE).unwrap();
                world.time.sleep(SECOND).await;
                loss(&world).await;
                wait_for(&world, seconds, |_| writable_site(&world).is_some()).await;
                let site = writable_site(&world).unwrap();
                assert!(
                    world.state().server(site.as_str()).unwrap().has_executed(last),
                    "{name}, seed {seed}"
                );
                world.time.sleep(20 * SECOND).await;
                site
            });
            assert_ne!(site, SiteName::new(PEER), "{name}, seed {seed}");
            assert_eq!(world.violations(), Vec::<String>::new(), "{name}, seed {seed}");
            if name == "a lost sidecar" {
                assert_eq!(site, SiteName::new(TARGET), "seed {seed}");
                let expected = (EmergencyCause::NoWriter, EmergencyOutcome::Promoted);
                assert_eq!(outcome(&world.group()), Some(expected), "seed {seed}");
            }
        }
    }
}

/// If a new group's first primary is unreachable before it was ever writable, the emergency failover has no lease to
/// revoke. Once the site responds, the run releases the claim so that the site can be made writable. spec: X-NOW-01
#[test]
fn an_emergency_failover_of_a_never_writable_group_ends() {
    let world = world_with_lease(5);
    crash_server(&world, SOURCE);
    record_recent_failover(&world);
    run_scenario_with_repairs(&world, async {
        world.time.sleep(5 * SECOND).await;
        let group = world.group();
        let about = RunRef {
            group: world.key(),
            uid: group.uid.clone(),
            run_id: run_id(78),
            revision: Revision::default(),
            epoch: group.epoch(),
        };
        let lost = PrimaryLost {
            cause: EmergencyCause::PrimaryUnreachable,
            source: Some(SiteName::new(SOURCE)),
            source_server_uuid: None,
            source_gtid_set: None,
            lease: LeaseSight::Lapsed,
            detail: "it does not answer".to_owned(),
            commits_blocked: false,
            last_working_unix_milliseconds: None,
        };
        world.bus().report_fact(&about, Fact::PrimaryLost(lost)).await.unwrap();
        let waits = |group: &Group| {
            let run = group.status.emergency.as_deref();
            run.is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::LeaseUnreachable))
        };
        wait_for(&world, 30, waits).await;
        let now = world.time.now();
        world.state().change(SOURCE, |server| {
            server.restart(now);
            server.link = Link::Up;
        });
        wait_for(&world, 30, |group| outcome(group).is_some()).await;
        let is_open = |group: &Group| writable_site(&world).is_some() && claim::holder(group) == Claim::Free;
        wait_for(&world, 15, is_open).await;
    });
    let expected = (EmergencyCause::PrimaryUnreachable, EmergencyOutcome::NotNeeded);
    assert_eq!(outcome(&world.group()), Some(expected));
    assert_eq!(claim::holder(&world.group()), Claim::Free);
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// If a new group's primary restarts before a write lease exists, the topology manager creates the lease and makes the
/// site writable, and the sidecar keeps renewing it. spec: PF-HEA-02, X-NOW-01
#[test]
fn a_primary_that_never_had_a_lease_is_made_writable_again() {
    for seed in 0..5 {
        let world = world_with_lease(seed);
        world.state().change(SOURCE, |server| server.restart(Duration::ZERO));
        record_recent_failover(&world);
        let held = run_scenario_with_repairs(&world, async {
            wait_for(&world, 15, |_| writable_site(&world).is_some()).await;
            // Long enough for an unrenewed lease to expire.
            world.time.sleep(30 * SECOND).await;
            lease(&world).await
        });
        assert_eq!(
            (held.state, held.holder.site),
            (LeaseState::Held, SiteName::new(SOURCE)),
            "seed {seed}"
        );
        assert_eq!(writable_site(&world), Some(SiteName::new(SOURCE)), "seed {seed}");
        assert_eq!(world.group().status.emergency, None, "seed {seed}");
        assert_eq!(world.violations(), Vec::<String>::new(), "seed {seed}");
    }
}

/// A new primary that hangs permanently while its sidecar runs loses its lease, and writes resume long before the
/// cooldown ends. spec: X-NOW-01
#[test]
fn a_primary_that_hangs_in_the_cooldown_is_replaced() {
    for seed in 0..10 {
        let world = world_with_lease(seed);
        run_scenario(&world, async {
            lease(&world).await;
            world.time.sleep(12 * SECOND).await;
            record_recent_failover(&world);
            world.state().change(SOURCE, |server| server.frozen = true);
            world.time.sleep(SECOND).await;
            // Two lease durations, the debounce, and the time for an emergency failover.
            wait_for(&world, 45, |_| writable_site(&world).is_some()).await;
        });
        assert_eq!(world.violations(), Vec::<String>::new(), "seed {seed}");
    }
}

/// A prepared XA transaction on a former primary that still responds is reported and delays the failover by no more
/// than the grace period. spec: X-FEN-04, X-NOW-01
#[test]
fn a_prepared_transaction_is_reported_and_not_waited_for() {
    let world = world_with_lease(5);
    run_scenario(&world, async {
        lease(&world).await;
        world.time.sleep(12 * SECOND).await;
        let prepared = Some(vec!["order-9".to_owned()]);
        world
            .state()
            .change(SOURCE, |server| server.examination.prepared = prepared);
        lose_sidecar(&world).await;
        wait_for(&world, 27, |_| writable_site(&world).is_some()).await;
    });
    assert_eq!(writable_site(&world), Some(SiteName::new(TARGET)));
    let named = |event: &Event| matches!(event, Event::Emitted(EventReason::DataLossDetected, message) if message.contains("order-9"));
    assert!(world.journal().position(named).is_some(), "{}", world.journal().text());
}

/// Reports a healthy primary as lost, as any bus client could. Asserts that the lease keeps its epoch, and returns its
/// state.
fn report_false_loss(source: Option<(&str, ServerUuid)>, epoch: impl Fn(&Group) -> Epoch) -> (World, LeaseState) {
    let world = world_with_lease(200);
    let scenario = async {
        lease(&world).await;
        world.time.sleep(5 * SECOND).await;
        let before = lease(&world).await;
        let claim = ClaimStatus {
            epoch: Epoch::new(3),
            ..ClaimStatus::default()
        };
        world.state().edit(|group| group.status.claim = Some(claim));
        let group = world.group();
        let about = RunRef {
            group: group.key.clone(),
            uid: group.uid.clone(),
            run_id: run_id(77),
            revision: Revision::default(),
            epoch: epoch(&group),
        };
        let lost = PrimaryLost {
            cause: EmergencyCause::PrimaryUnreachable,
            source: source.map(|(site, _)| SiteName::new(site)),
            source_server_uuid: source.map(|(_, server)| server),
            source_gtid_set: None,
            lease: LeaseSight::Lapsed,
            detail: "another client reports the loss".to_owned(),
            commits_blocked: false,
            last_working_unix_milliseconds: None,
        };
        world.bus().report_fact(&about, Fact::PrimaryLost(lost)).await.unwrap();
        world.time.sleep(30 * SECOND).await;
        let after = lease(&world).await;
        assert_eq!(
            after.epoch,
            before.epoch,
            "it was taken away\n{}",
            world.journal().text()
        );
        after.state
    };
    let state = run_scenario(&world, scenario);
    (world, state)
}

/// A loss report is verified against the recorded site and the lease holder, so a healthy primary keeps its lease and
/// stays writable, whoever sends the report and whichever site it names. A redelivered report from an earlier claim
/// epoch starts nothing. spec: X-SEC-03
#[test]
fn a_false_loss_report_causes_no_outage() {
    for source in [None, Some(SOURCE), Some(TARGET), Some("sjc")] {
        let (world, state) = report_false_loss(source.map(|site| (site, uuid_of(site))), |group| group.epoch());
        assert_eq!(state, LeaseState::Held, "{source:?}");
        let expected = (EmergencyCause::PrimaryUnreachable, EmergencyOutcome::NotNeeded);
        assert_eq!(outcome(&world.group()), Some(expected), "{source:?}");
        assert!(world.state().server(SOURCE).unwrap().accepts_writes(), "{source:?}");
    }
    let (world, _) = report_false_loss(None, |_| Epoch::new(2));
    assert_eq!(world.group().status.emergency, None);
}

/// During a hold, a dead primary is reported continuously under one ID and with nearly constant text, so users see one
/// emergency failover and the run history is not flooded. After the acknowledgement that run promotes a site, and the
/// next loss gets a new ID.
#[test]
fn a_persistent_loss_is_one_emergency_failover() {
    let world = world_with_lease(300);
    let ended = run_scenario(&world, async {
        lease(&world).await;
        world.time.sleep(12 * SECOND).await;
        let hold_time = world.wall_clock();
        world.state().edit(|group| {
            group.status.planned_failover_hold = Some(PlannedFailoverHold {
                run_id: run_id(7),
                reason: Reason::ForeignWritable,
                source_site: Some(SiteName::new(SOURCE)),
                target_site: SiteName::new(TARGET),
                ambiguous_sites: Vec::new(),
                hold_time,
            });
        });
        crash_server(&world, SOURCE);
        world.time.sleep(60 * SECOND).await;
        let (key, value) = (annotation::ACKNOWLEDGE_HOLD.to_owned(), run_id(7).to_string());
        world.state().edit(|group| _ = group.annotations.insert(key, value));
        wait_for(&world, 60, |group| outcome(group).is_some()).await;
        let first = world.group().status.emergency.unwrap().run_id;
        world.state().change(SOURCE, |server| server.link = Link::Up);
        world.time.sleep(30 * SECOND).await;
        crash_server(&world, TARGET);
        wait_for(&world, 60, |group| {
            group.status.emergency.as_deref().unwrap().run_id != first
        })
        .await;
        first
    });
    let journal = world.journal();
    let mut reported: Vec<(RunId, &PrimaryLost)> = Vec::new();
    let mut times = 0;
    for entry in journal.entries() {
        let Event::FactPublished(about, Fact::PrimaryLost(lost)) = &entry.event else {
            continue;
        };
        times += 1;
        if reported.last() != Some(&(about.run_id, lost)) {
            reported.push((about.run_id, lost));
        }
    }
    let ids: BTreeSet<RunId> = reported.iter().map(|(id, _)| *id).collect();
    assert!(ids.contains(&ended) && ids.len() == 2, "{reported:#?}");
    assert!(times > 30 && reported.len() < 10, "{times} times: {reported:#?}");
}

/// An isolated primary that one replica still hears counts as alive until its lease expires. The failover then does not
/// wait out the lease a second time, even if the API server was briefly unreachable or acknowledges writes only after
/// the next lease read. spec: X-LEASE-01, X-NOW-01
#[test]
fn an_expired_lease_is_not_waited_for_again() {
    for seed in 0..10 {
        for (was_silent, answers_late) in [(false, false), (true, false), (false, true)] {
            let world = world_with_lease(seed);
            let took = run_scenario(&world, async {
                lease(&world).await;
                world.time.sleep(12 * SECOND).await;
                isolate_except_one_replica(&world);
                let began = world.time.now();
                if answers_late {
                    world.state().api.lease_late = Duration::from_millis(700);
                }
                if was_silent {
                    world.time.sleep(7 * SECOND).await;
                    for component in ["prober", "topology-manager"] {
                        world.state().network.cut(Node::Process(component), Node::Api);
                    }
                    world.time.sleep(SECOND).await;
                    for component in ["prober", "topology-manager"] {
                        world.state().network.restore(Node::Process(component), Node::Api);
                    }
                }
                wait_for(&world, 60, |_| world.state().server(TARGET).unwrap().accepts_writes()).await;
                world.time.now() - began
            });
            // The lease duration, its margin, a probe and a revocation, plus the time in which the lease was
            // unreadable.
            let bounds = match (was_silent, answers_late) {
                (false, false) => 9.0..=15.0,
                (false, true) => 9.0..=18.0,
                (true, _) => 9.0..=19.0,
            };
            assert_took(took, bounds, "until the other candidate is open");
            assert_eq!(world.violations(), Vec::<String>::new(), "seed {seed}");
        }
    }
}

/// Replicas without the group's data are still recognized after the primary is lost, and are promoted only if an
/// administrator names one. report: B14
#[test]
fn a_site_without_the_data_is_not_promoted_automatically() {
    let world = world_with_lease(3);
    for site in [TARGET, PEER] {
        world.state().change(site, |server| server.has_tables = false);
    }
    let group = run_scenario_with_repairs(&world, async {
        lease(&world).await;
        world.time.sleep(15 * SECOND).await;
        crash_server(&world, SOURCE);
        world.time.sleep(60 * SECOND).await;
        assert_eq!(writable_site(&world), None, "{}", world.journal().text());
        let group = world.group();
        let run_id = group.status.emergency.as_ref().unwrap().run_id;
        let choice = format!("{run_id}:site={TARGET}");
        world.state().edit(|group| {
            group
                .annotations
                .insert(annotation::EMERGENCY_CHOICE.to_owned(), choice);
        });
        wait_for(&world, 60, |_| writable_site(&world).is_some()).await;
        group
    });
    let reason = group.status.emergency.unwrap().wait_reason;
    assert_eq!(reason, Some(EmergencyWaitReason::IncomparableCandidates));
    assert_eq!(writable_site(&world), Some(TARGET.into()));
}

/// Partitions the primary so that it reaches only its clients and one replica.
fn isolate_except_one_replica(world: &World) {
    let site = Node::Site(SiteName::new(SOURCE));
    let sidecar = Node::Process("sidecar-iad");
    let controllers = ["prober", "promoter", "topology-manager", "lag-watcher"];
    let mut ways: Vec<(Node, Node)> = controllers
        .map(|component| (Node::Process(component), site.clone()))
        .to_vec();
    ways.push((sidecar.clone(), Node::Api));
    ways.push((sidecar, Node::Process("sidecar-pdx")));
    ways.push((site, Node::Site(SiteName::new(TARGET))));
    for (one, other) in ways {
        let mut state = world.state();
        state.network.cut(one.clone(), other.clone());
        state.network.cut(other, one);
    }
}

/// A target that the promoter cannot reach and has not made writable is abandoned after three seconds so that an equal
/// site can be tried, because the usual ten seconds are too long during a write outage. spec: X-NOW-01
#[test]
fn an_unreachable_read_only_target_is_abandoned_quickly() {
    let world = world_with_lease(70);
    let took = run_scenario(&world, async {
        lease(&world).await;
        world.time.sleep(5 * SECOND).await;
        let (promoter, target) = (Node::Process("promoter"), Node::Site(SiteName::new(TARGET)));
        world.state().network.cut(promoter, target);
        world.state().change(SOURCE, |server| server.link = Link::Refusing);
        let run = |group: &Group| group.status.emergency.as_deref().cloned();
        let promotes = |group: &Group| run(group).is_some_and(|run| run.phase == EmergencyPhase::Promoting);
        wait_for(&world, 60, promotes).await;
        let began = world.time.now();
        let unreachable = Some(EmergencyWaitReason::TargetUnreachable);
        wait_for(&world, 60, |group| {
            run(group).is_some_and(|run| run.wait_reason == unreachable)
        })
        .await;
        world.time.now() - began
    });
    assert_took(took, 3.0..=7.0, "until the target is abandoned");
}

/// A lost primary that returns during a promotion and sends its extra transactions leaves no replica ahead of the new
/// primary, which that replica could then not follow. spec: PF-TOP-01, PF-TOP-04
#[test]
fn a_returning_primary_makes_no_replica_diverge() {
    for delay in (0..100).step_by(5).map(Duration::from_millis) {
        let world = world_with_lease(400);
        let tail = run_scenario_with_repairs(&world, async {
            lease(&world).await;
            world.time.sleep(12 * SECOND).await;
            crash_server(&world, SOURCE);
            let mut tail = None;
            let now = world.time.now();
            world.state().change(SOURCE, |server| tail = Some(server.commit(now)));
            let promotes = |group: &Group| {
                let run = group.status.emergency.as_deref();
                run.is_some_and(|run| run.phase == EmergencyPhase::Promoting)
            };
            wait_for(&world, 60, promotes).await;
            world.time.sleep(delay).await;
            world.state().change(SOURCE, |server| server.link = Link::Up);
            wait_for(&world, 60, |group| outcome(group).is_some()).await;
            world.time.sleep(10 * SECOND).await;
            tail.unwrap()
        });
        let has = |site| world.state().server(site).unwrap().has_executed(tail);
        assert!(!has(PEER) || has(TARGET), "{delay:?}\n{}", world.journal().text());
    }
}

/// A candidate that gave up its data for an unfinished clone does not delay the promotion of another site.
/// spec: X-NOW-01
#[test]
fn a_site_without_data_does_not_delay_a_promotion() {
    let lease_of_group = WorldBuilder::new(500).with_lease(SidecarSpec::default());
    let world = lease_of_group.with_three_candidates().build();
    run_scenario(&world, async {
        lease(&world).await;
        world.time.sleep(12 * SECOND).await;
        world.state().change(PEER, |server| server.preload(GIVEN_UP, 1));
        crash_server(&world, SOURCE);
        wait_for(&world, 60, |_| writable_site(&world).is_some()).await;
    });
    assert_eq!(writable_site(&world), Some(SiteName::new(TARGET)));
}

/// While the lease of a partitioned primary runs out, the receivers that are cut off from it are stopped. One that has
/// regained contact keeps receiving until the promotion.
#[test]
fn only_disconnected_receivers_are_stopped_before_the_lease_expires() {
    let world = world_with_lease(1);
    let [source, peer] = [SOURCE, PEER].map(|site| Node::Site(SiteName::new(site)));
    run_scenario(&world, async {
        lease(&world).await;
        world.time.sleep(12 * SECOND).await;
        isolate_except_one_replica(&world);
        world.state().network.cut(source.clone(), peer.clone());
        let is_waiting = |run: &EmergencyFailover| run.phase == EmergencyPhase::WaitingForLease;
        wait_for(&world, 60, |group| {
            group.status.emergency.as_deref().is_some_and(is_waiting)
        })
        .await;
        world.state().network.restore(source.clone(), peer.clone());
        wait_for(&world, 60, |_| world.state().server(TARGET).unwrap().accepts_writes()).await;
    });
    let journal = world.journal();
    let events = journal.entries().iter().map(|entry| &entry.event);
    let waiting = events.take_while(|event| !matches!(event, Event::FactPublished(_, Fact::WriterStopped(_))));
    let stopped = waiting.filter_map(|event| match event {
        Event::Statement {
            site,
            kind: Kind::StopReceiver,
            ..
        } => Some(site.as_str()),
        _ => None,
    });
    assert_eq!(stopped.collect::<BTreeSet<_>>(), [TARGET].into());
    assert_eq!(world.violations(), Vec::<String>::new());
}

/// A target that keeps refusing the relay drain is reported and surveyed again, and is promoted with its relay log applied
/// once the refusals end. spec: X-NOW-01
#[test]
fn a_lasting_refusal_ends_the_relay_drain() {
    let world = world_with_lease(600);
    let last = run_scenario(&world, async {
        lease(&world).await;
        world.time.sleep(12 * SECOND).await;
        let refuse = |kind| world.inject_faults(TARGET, Some(kind), 0, u32::MAX, Fault::Refuse(1227));
        refuse(Kind::ApplyRelayLog);
        world
            .state()
            .change(TARGET, |server| server.channels[0].sql_started = false);
        let last = world.state().commit(SOURCE).unwrap();
        world.time.sleep(SECOND).await;
        crash_server(&world, SOURCE);
        let is_draining = |run: &EmergencyFailover| run.phase == EmergencyPhase::DrainingRelay;
        wait_for(&world, 60, |group| {
            group.status.emergency.as_deref().is_some_and(is_draining)
        })
        .await;
        refuse(Kind::AcquireRoleLock);
        let began = world.time.now();
        let has_failed = |run: &EmergencyFailover| run.wait_reason == Some(EmergencyWaitReason::RelayNotApplied);
        wait_for(&world, 60, |group| {
            group.status.emergency.as_deref().is_some_and(has_failed)
        })
        .await;
        assert_took(world.time.now() - began, 29.0..=35.0, "until the drain ends");
        world.clear_faults(TARGET);
        wait_for(&world, 60, |_| writable_site(&world).is_some()).await;
        last
    });
    assert!(world.state().server(TARGET).unwrap().has_executed(last));
}
