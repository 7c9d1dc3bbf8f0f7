//! Tests of how a group's probes become its status and metrics.

use std::sync::{Mutex, PoisonError};

use bloodraven_gtid::GtidSet;
use bloodraven_reconcile::repair::reclone;
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::server::Server;
use bloodraven_sim::{World, WorldBuilder};
use bloodraven_types::annotation::EMERGENCY_WITHOUT_LEASE;
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState};
use bloodraven_types::group::{FailoverRecord, PlannedFailoverHold, SiteStatus};
use bloodraven_types::{Phase, Reason, Reassert, RecloneRequest, RunId, StepState, Timestamp};
use futures::FutureExt;
use futures::future::ready;
use uuid::Uuid;

use super::*;
use crate::common::probe;
use crate::topology_manager::observe::failover_slots::FailoverSlots;
use crate::topology_manager::site::UPDATE_QUEUE_CAPACITY;

/// Gets a presence request immediately, and records how many site updates are queued at that moment.
struct PresenceRecorder {
    news: mpsc::Sender<SiteUpdate>,
    waiting: Arc<Mutex<Option<usize>>>,
}

impl PresenceResponder for PresenceRecorder {
    async fn reply(&mut self, _: bool) -> bool {
        let waiting = UPDATE_QUEUE_CAPACITY - self.news.capacity();
        *self.waiting.lock().unwrap_or_else(PoisonError::into_inner) = Some(waiting);
        false
    }
}

fn context(world: &World) -> GroupContext<impl Ports, impl Bus, ()> {
    GroupContext {
        ctx: StepContext::new(world.database(), world.store(), world.clock()),
        bus: world.bus(),
        sidecars: (),
        latest_probes: LatestProbes::default(),
        slots: FailoverSlots::default(),
        controllers: Default::default(),
        pace: Pace::default(),
        ids: Arc::new(|| RunId::new(Uuid::from_u128(1))),
        owner: "topology-manager 1".to_owned(),
        report: Arc::new(|_, _| {}),
        cancel: CancellationToken::new(),
    }
}

/// A steady stream of site updates does not starve presence requests. spec: PF-DUR-09
#[test]
fn a_presence_request_is_answered_before_updates() {
    let world = WorldBuilder::new(1).build();
    let first = Arc::new(world.group());
    let (_sender, group) = watch::channel(Arc::clone(&first));
    let (sender, news) = mpsc::channel(UPDATE_QUEUE_CAPACITY);
    while sender.capacity() > 0 {
        let what = SiteChange::SemiSync(None);
        let piece = SiteUpdate {
            site: "iad".into(),
            change: what,
        };
        sender.try_send(piece).unwrap();
    }
    let waiting = Arc::default();
    let asked = PresenceRecorder {
        news: sender,
        waiting: Arc::clone(&waiting),
    };
    let (seen, updates) = (watch::channel(PrimaryState::Undecided).0, watch::channel(None).0);
    let topology = Topology::new(context(&world), group, &first, seen, updates);
    let presence = ready(Some(asked)).boxed();
    world
        .run(topology.run(news, presence, CancellationToken::new()))
        .unwrap();
    let waited = *waiting.lock().unwrap_or_else(PoisonError::into_inner);
    assert_eq!(waited, Some(UPDATE_QUEUE_CAPACITY));
}

/// The status of the target and the peer after both were probed and `news` was applied to the target.
fn status_after(changes: [fn(&mut Server); 2], news: Option<SiteChange>) -> Vec<SiteStatus> {
    let world = WorldBuilder::new(1).build();
    let first = Arc::new(world.group());
    let (_sender, group) = watch::channel(Arc::clone(&first));
    let (seen, updates) = (watch::channel(PrimaryState::Undecided).0, watch::channel(None).0);
    let mut topology = Topology::new(context(&world), group, &first, seen, updates);
    for (site, change) in [TARGET, PEER].into_iter().zip(changes) {
        world.state().change(site, change);
        let ctx = topology.ctx.clone();
        let spec = first.site(&site.into()).unwrap();
        for _ in 0..2 {
            let look = world
                .run(probe::probe_for_detector(
                    &ctx,
                    &world.group(),
                    spec,
                    Duration::from_secs(1),
                ))
                .unwrap();
            topology.apply_probe(&spec.name, look, 0);
        }
        let state = ConvergenceState::Converged;
        let reason = ConvergenceReason::DirectSource;
        let converged = ConvergenceResult {
            state,
            reason,
            divergent: None,
            detail: None,
        };
        let what = SiteChange::Converged(SOURCE.into(), Box::new(converged));
        topology.apply_update(SiteUpdate {
            site: site.into(),
            change: what,
        });
    }
    if let Some(what) = news {
        topology.apply_update(SiteUpdate {
            site: TARGET.into(),
            change: what,
        });
    }
    let sites = topology.build_sites_update(&first).sites;
    let of = |name: &str| sites.iter().find(|site| site.name == name).unwrap().clone();
    vec![of(TARGET), of(PEER)]
}

/// Reads are not routed to a replica in `offline_mode`, and the status says why. spec: X-OFF-01, PF-TOP-05
#[test]
fn a_replica_in_offline_mode_serves_no_reads() {
    let sites = status_after([|server| server.offline_mode = true, |_| {}], None);
    assert_eq!(
        (sites[0].serves_reads, sites[1].serves_reads),
        (false, true),
        "{sites:?}"
    );
    let told = sites[0].message.as_deref().unwrap_or_default();
    assert!(told.contains("offline_mode=ON"), "{told}");
}

/// A replica that has the new primary's first transactions has not diverged, even though the former primary lacks them.
/// Its previous result is kept.
/// report: B10
#[test]
fn a_former_primary_proves_no_loss() {
    let world = WorldBuilder::new(1).build();
    let first = Arc::new(world.group());
    let (_sender, group) = watch::channel(Arc::clone(&first));
    let (seen, updates) = (watch::channel(PrimaryState::Undecided).0, watch::channel(None).0);
    let mut topology = Topology::new(context(&world), group, &first, seen, updates);
    for site in &first.spec.sites {
        let ctx = topology.ctx.clone();
        for _ in 0..2 {
            let look = world
                .run(probe::probe_for_detector(
                    &ctx,
                    &world.group(),
                    site,
                    Duration::from_secs(1),
                ))
                .unwrap();
            topology.apply_probe(&site.name, look, 0);
        }
    }
    let mut alone_by = |primary: &str, count: u64| {
        let divergent = format!("{}:1-{count}", uuid_of(PEER)).parse().unwrap();
        let converged = ConvergenceResult {
            state: ConvergenceState::Blocked,
            reason: ConvergenceReason::GTIDDiverged,
            divergent: Some(divergent),
            detail: None,
        };
        topology.apply_update(SiteUpdate {
            site: PEER.into(),
            change: SiteChange::Converged(primary.into(), Box::new(converged)),
        });
        let sites = topology.build_sites_update(&first).sites;
        let peer = sites.into_iter().find(|site| site.name == PEER).unwrap();
        peer.divergent_transaction_count
    };
    assert_eq!(alone_by(TARGET, 7), None);
    assert_eq!(alone_by(SOURCE, 2), Some(2));
    assert_eq!(alone_by(TARGET, 7), Some(2));
}

/// The status reports two sites that resolve to the same server. report: B73
#[test]
fn two_sites_with_one_server_are_reported() {
    let twin: fn(&mut Server) = |server| server.uuid = uuid_of("one");
    for site in status_after([twin, twin], None) {
        let told = site.message.unwrap_or_default();
        assert!(told.contains(&uuid_of("one").to_string()), "{}: {told}", site.name);
    }
}

/// The conditions behind alerts are reported on every probe: a run in progress, an automation hold, a site that needs a
/// reclone, and a reclone in progress. All are cleared when the group is no longer managed.
#[test]
fn ongoing_conditions_are_reported() {
    let world = WorldBuilder::new(1).build();
    let told = Arc::new(Mutex::new(Vec::new()));
    let listener = Arc::clone(&told);
    let mut context = context(&world);
    context.report = Arc::new(move |_, report| {
        let mut told = listener.lock().unwrap_or_else(PoisonError::into_inner);
        told.push(format!("{report:?}"));
    });
    let taken = || std::mem::take(&mut *told.lock().unwrap_or_else(PoisonError::into_inner));
    let first = Arc::new(world.group());
    let (_sender, group) = watch::channel(Arc::clone(&first));
    let (seen, updates) = (watch::channel(PrimaryState::Undecided).0, watch::channel(None).0);
    let mut topology = Topology::new(context, group, &first, seen, updates);

    topology.report_runs(&first);
    let idle = [
        "InFlight(\"planned\", false)",
        "InFlight(\"emergency\", false)",
        "Held(false)",
        "Standby(false, None)",
        "LateWrites(0)",
    ];
    assert_eq!(taken(), idle);
    let mut group = world.advance_to_phase(Phase::Promoting);
    topology.report_runs(&group);
    assert_eq!(taken()[0], "InFlight(\"planned\", true)");
    let run = group.run().unwrap();
    group.status.planned_failover_hold = Some(PlannedFailoverHold {
        run_id: run.run_id,
        reason: Reason::ForeignWritable,
        source_site: None,
        target_site: TARGET.into(),
        ambiguous_sites: Vec::new(),
        hold_time: world.wall_clock(),
    });
    topology.report_runs(&group);
    assert_eq!(taken()[2], "Held(true)");

    for site in &first.spec.sites {
        let ctx = topology.ctx.clone();
        for _ in 0..2 {
            let look = world
                .run(probe::probe_for_detector(&ctx, &group, site, Duration::from_secs(1)))
                .unwrap();
            topology.apply_probe(&site.name, look, 0);
        }
    }
    let purged = ConvergenceResult {
        state: ConvergenceState::Blocked,
        reason: ConvergenceReason::TransactionsPurged,
        divergent: None,
        detail: None,
    };
    topology.apply_update(SiteUpdate {
        site: PEER.into(),
        change: SiteChange::Converged(SOURCE.into(), Box::new(purged)),
    });
    let request = RecloneRequest::parse(&format!("{PEER}:confirm=orders")).unwrap();
    let survey = reclone::Survey {
        reservation: reclone::reservation::Reservation::default(),
        delay_seconds: 0,
        server_uuid: uuid_of(PEER),
        errant: GtidSet::default(),
        is_empty: false,
        is_deferred: false,
        primary: GtidSet::default(),
        donors: Vec::new(),
    };
    group.status.reclone = Some(Box::new(reclone::new_reclone(&request, &survey, world.wall_clock())));
    drop(taken());
    topology.publish_status(&group);
    let mut standing = taken();
    standing.retain(|report| report.contains("true"));
    let mut expected = vec!["UnlimitedLoss(true)".to_owned()];
    expected.extend(["NeedsReclone", "Recloning"].map(|what| format!("{what}({PEER:?}, true)")));
    assert_eq!(standing, expected);

    drop(topology);
    let ended = taken();
    assert!(ended.iter().all(|report| !report.contains("true")), "{ended:?}");
    for what in ["Held(false)".to_owned(), format!("NeedsReclone({PEER:?}, false)")] {
        assert!(ended.contains(&what), "{what}: {ended:?}");
    }
}

/// The status shows when a sidecar's certificate expires.
#[test]
fn the_end_of_a_certificate_is_in_the_status() {
    let end = Timestamp::from_unix_seconds(2_000_000_000);
    let sites = status_after([|_| {}, |_| {}], Some(SiteChange::Certificate(end)));
    assert_eq!(
        (sites[0].sidecar_certificate_end, sites[1].sidecar_certificate_end),
        (Some(end), None)
    );
}

/// A lost primary that has just been replaced is not reported again while the last probe of its successor predates the
/// promotion. If the successor stays read-only, the loss is reported again.
#[test]
fn a_replaced_primary_is_not_lost_a_second_time() {
    let world = WorldBuilder::new(1).build();
    let mut group = world.group();
    // No sidecar runs here, so there is no lease.
    group.spec.write_lease.enabled = false;
    group
        .annotations
        .insert(EMERGENCY_WITHOUT_LEASE.to_owned(), "true".to_owned());
    let (_sender, watched) = watch::channel(Arc::new(group.clone()));
    let (seen, updates) = (watch::channel(PrimaryState::Undecided).0, watch::channel(None).0);
    let mut topology = Topology::new(context(&world), watched, &group, seen, updates);
    for site in &group.spec.sites {
        let look = match site.name.as_str() {
            SOURCE => ProbeOutcome::Unresponsive("refused".to_owned()),
            _ => world
                .run(probe::probe_for_detector(
                    &topology.ctx,
                    &group,
                    site,
                    Duration::from_secs(1),
                ))
                .unwrap(),
        };
        for _ in 0..group.spec.failure_threshold {
            topology.apply_probe(&site.name, look.clone(), 0);
        }
    }
    let mut told_after = |group: &Group, seconds| {
        world.run(world.time.sleep(Duration::from_secs(seconds))).unwrap();
        world
            .run(
                topology
                    .losses
                    .evaluate_primary(group, &mut topology.sites, &topology.fitness),
            )
            .unwrap();
        world.journal().facts().len()
    };
    assert_eq!(told_after(&group, 30), 1);
    group.status.last_failover = Some(FailoverRecord {
        time: world.wall_clock(),
        target: TARGET.into(),
        promotion_gtid_executed: None,
        last_replica_session: None,
    });
    assert_eq!(told_after(&group, 2), 1);
    assert_eq!(told_after(&group, 30), 2);
}

/// A new group has been without a writer for long when its primary is first made writable. Probes from before that
/// start no emergency failover, which would also start the cooldown.
#[test]
fn a_reasserted_primary_is_not_reported_as_lost() {
    let world = WorldBuilder::new(1).build();
    let mut group = world.group();
    group.spec.write_lease.enabled = true;
    let (_sender, watched) = watch::channel(Arc::new(group.clone()));
    let (seen, updates) = (watch::channel(PrimaryState::Undecided).0, watch::channel(None).0);
    let mut topology = Topology::new(context(&world), watched, &group, seen, updates);
    for site in &group.spec.sites {
        let mut server = world
            .run(probe::probe_site(&topology.ctx, &group, site))
            .unwrap()
            .unwrap();
        (server.read_only, server.super_read_only) = (true, true);
        topology.apply_probe(&site.name, ProbeOutcome::Responded(Box::new(server)), 0);
    }
    let mut reports_after = |group: &Group, seconds| {
        world.run(world.time.sleep(Duration::from_secs(seconds))).unwrap();
        world
            .run(
                topology
                    .losses
                    .evaluate_primary(group, &mut topology.sites, &topology.fitness),
            )
            .unwrap();
        world.journal().facts().len()
    };
    assert_eq!([0, 30].map(|seconds| reports_after(&group, seconds)), [0, 1]);
    group.status.reassert = Some(Box::new(Reassert {
        site: SOURCE.into(),
        server_uuid: uuid_of(SOURCE),
        run_id: None,
        time: world.wall_clock(),
        state: StepState::Applied,
    }));
    assert_eq!([2, 30].map(|seconds| reports_after(&group, seconds)), [1, 2]);
}
