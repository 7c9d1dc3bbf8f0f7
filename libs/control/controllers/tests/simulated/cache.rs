//! The dragonfly promoter and its `CacheReconciler` in the simulation: a takeover's preconditions and failure modes.

mod reconciler;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bloodraven_controllers::CancelFlag;
use bloodraven_controllers::common::commands::CommandHandler as _;
use bloodraven_controllers::dragonfly_promoter::{CacheContext, CacheReconciler, DragonflyPromoter, check_cache};
use bloodraven_ports::{CacheLabels, CachePod, CachePublication, Clock as _, PublicationError};
use bloodraven_sim::SimPorts;
use bloodraven_sim::cache::{CacheReachability, SimCacheServer, SimCaches, TakeoverFault};
use bloodraven_sim::clock::SimClock;
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET};
use bloodraven_sim::processes::CrashAfter;
use bloodraven_sim::{World, WorldBuilder};
use bloodraven_types::cache::{CacheInquiry, CacheSiteRole, StaleReason};
use bloodraven_types::enums::OnSyncTimeout::{self, Fail, Proceed};
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::record::{OffsetState, Sessions};
use bloodraven_types::{Fact, Group, Outcome, Phase, Reason, SiteName, Warning};

use crate::common::{
    apply_fact, ending, execute, first_hand_command, make_unresponsive, redelivered_command, run_to_completion,
};

/// The cache pods' labels, with injectable lost writes.
#[derive(Clone)]
struct Labels {
    caches: SimCaches,
    /// The number of upcoming writes to lose.
    lost: Arc<AtomicU32>,
    /// Whether every pod was deleted.
    deleted: Arc<AtomicBool>,
    /// How long the API server takes to list pods.
    list_time: Duration,
    clock: SimClock,
}

impl CachePublication for Labels {
    async fn cache_pods(&self, group: &Group, site: &SiteName) -> Result<Vec<CachePod>, PublicationError> {
        self.clock.sleep(self.list_time).await;
        if self.deleted.load(Ordering::Relaxed) {
            return Ok(Vec::new());
        }
        self.caches.cache_pods(group, site).await
    }
    async fn set_cache_labels(
        &self,
        group: &Group,
        labels: &BTreeMap<SiteName, CacheLabels>,
    ) -> Result<u32, PublicationError> {
        let one_less = |left: u32| left.checked_sub(1);
        let lost = self.lost.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        if lost.is_ok() {
            return Ok(0);
        }
        self.caches.set_cache_labels(group, labels).await
    }
}

type Promoter = DragonflyPromoter<SimCaches, Labels, SimPorts>;

/// A world with caches, for testing the cache phases of a run.
struct CacheFixture {
    world: World,
    caches: SimCaches,
    labels: Labels,
}

impl CacheFixture {
    fn new(policy: OnSyncTimeout) -> Self {
        let world = WorldBuilder::new(1).with_cache(policy).build();
        let caches = SimCaches::of(&world);
        let labels = Labels {
            caches: caches.clone(),
            lost: Arc::default(),
            deleted: Arc::default(),
            list_time: Duration::ZERO,
            clock: world.step_context().clock,
        };
        Self { world, caches, labels }
    }

    /// A newly started promoter process.
    fn promoter(&self) -> Promoter {
        DragonflyPromoter(CacheContext {
            cache: self.caches.clone(),
            labels: self.labels.clone(),
            ctx: self.world.step_context(),
            gate: Default::default(),
            takeovers: Default::default(),
        })
    }

    /// Executes the record's command. Returns `None` if the process was killed at await point number `awaits`.
    fn execute_until_killed(&self, promoter: &Promoter, is_first_hand: bool, awaits: u64) -> Option<Fact> {
        let given = if is_first_hand {
            first_hand_command(&self.world)
        } else {
            redelivered_command(&self.world)
        };
        let act = async {
            let about = given.about.clone();
            let fact = promoter.execute(given, CancelFlag::default()).await.unwrap();
            promoter.follow_up(&about, &fact).await;
            fact
        };
        self.world.run(CrashAfter::after(awaits, act)).unwrap()
    }

    /// Executes the record's command to completion, as the first process to do so.
    fn execute(&self, promoter: &Promoter) -> Fact {
        self.execute_until_killed(promoter, true, u64::MAX).unwrap()
    }

    /// A run advanced to its takeover, and the process that captured the offset.
    fn about_to_take_over() -> (Self, Promoter) {
        let fixture = Self::new(Proceed);
        fixture.world.advance_to_phase(Phase::WaitingForDragonflySync);
        let promoter = fixture.promoter();
        let captured = fixture.execute(&promoter);
        let group = apply_fact(&fixture.world, captured);
        assert_eq!(group.run().unwrap().phase, Phase::PromotingDragonfly);
        (fixture, promoter)
    }

    fn change(&self, site: &str, change: impl FnOnce(&mut SimCacheServer)) {
        change(self.caches.state().servers.get_mut(&SiteName::new(site)).unwrap());
    }

    /// The number of takeovers requested.
    fn takeover_count(&self) -> u32 {
        self.caches.state().takeover_requests.values().sum()
    }

    fn wait(&self, seconds: u64) {
        let pause = self.world.time.sleep(Duration::from_secs(seconds));
        self.world.run(pause).unwrap();
    }

    fn run_reconciler(&self, passes: u32) {
        let DragonflyPromoter(ctx) = self.promoter();
        let mut reconciler = CacheReconciler::default();
        for _ in 0..passes {
            let group = self.world.group();
            self.world.run(reconciler.reconcile(&ctx, &group)).unwrap();
            self.caches.client_write();
            self.wait(1);
        }
    }
}

/// A takeover succeeds only on a reply that its own process received. After a crash at any await point, the successor
/// requests no second takeover and reports failure, the source regains its traffic label, and no session is reported
/// lost. spec: PF-DFY-03, PF-DFY-04, PF-DFY-06, PF-DFY-08; report: B64, B65
#[test]
fn a_takeover_survives_every_crash() {
    for awaits in 0..200 {
        let (fixture, promoter) = CacheFixture::about_to_take_over();
        let received = fixture.execute_until_killed(&promoter, true, awaits);
        let is_over = received.is_some();
        let fact = received.unwrap_or_else(|| {
            fixture
                .execute_until_killed(&fixture.promoter(), false, u64::MAX)
                .unwrap()
        });
        if let Fact::CacheFailed(failed) = &fact {
            assert_eq!(failed.reason, Reason::DragonflyPromotionFailed);
        }
        assert_eq!(matches!(fact, Fact::CacheTakenOver(_)), is_over, "{awaits}: {fact:?}");
        let run = apply_fact(&fixture.world, fact).run().unwrap().clone();
        assert_eq!(
            run.dragonfly.unwrap().sessions,
            is_over.then_some(Sessions::Preserved),
            "{awaits}"
        );
        assert_eq!(fixture.caches.violations(), Vec::<String>::new(), "{awaits}");
        assert!(fixture.takeover_count() <= 1, "{awaits}");
        let caches = fixture.caches.state();
        if is_over {
            let target = &caches.servers[&SiteName::new(TARGET)];
            assert!(target.replica_of.is_none() && target.offset == caches.acknowledged);
            assert!(awaits >= 10, "{awaits}");
            return;
        }
        let source = caches.labels.get(&SiteName::new(SOURCE));
        assert!(
            source.is_none_or(|labels| labels.traffic),
            "{awaits}: clients have lost their cache"
        );
    }
    panic!("a takeover with more awaits than expected");
}

/// An unreadable offset is reported as unavailable, and a lagging target is waited for until the sync times out.
/// spec: PF-DFY-01, PF-DFY-02
#[test]
fn the_offset_is_captured_and_waited_for() {
    let fixture = CacheFixture::new(Fail);
    fixture.world.advance_to_phase(Phase::WaitingForDragonflySync);
    fixture.change(SOURCE, |server| server.reachability = CacheReachability::Unresponsive);
    let fact = fixture.execute(&fixture.promoter());
    let run = apply_fact(&fixture.world, fact).run().unwrap().clone();
    assert_eq!(run.phase, Phase::RollingBack);
    let offset_state = run.dragonfly.unwrap().source_offset_state;
    assert_eq!(offset_state, Some(OffsetState::Unavailable));

    let fixture = CacheFixture::new(Fail);
    fixture.world.advance_to_phase(Phase::WaitingForDragonflySync);
    fixture.change(TARGET, |server| server.offset = 3);
    let promoter = fixture.promoter();
    for expected in ["cache-offset", "cache-failed"] {
        let fact = fixture.execute(&promoter);
        assert_eq!(fact.name(), expected);
        apply_fact(&fixture.world, fact);
    }
    let run = fixture.world.group().run().unwrap().clone();
    assert_eq!(run.rollback.unwrap().reason, Reason::DragonflySyncTimeout);
}

/// No cache failure after admission delays MySQL by more than two seconds. spec: PF-DFY-01, PF-DFY-03
#[test]
fn a_failing_cache_adds_at_most_two_seconds() {
    type InjectFault = fn(&CacheFixture);
    let faults: [InjectFault; 7] = [
        |fixture| fixture.change(TARGET, |server| server.reachability = CacheReachability::Gone),
        |fixture| fixture.change(TARGET, |server| server.reachability = CacheReachability::Unresponsive),
        |fixture| fixture.change(SOURCE, |server| server.reachability = CacheReachability::Gone),
        |fixture| fixture.change(SOURCE, |server| server.reachability = CacheReachability::Unresponsive),
        |fixture| fixture.change(TARGET, |server| server.offset = 3),
        |fixture| fixture.caches.state().takeover = Some(TakeoverFault::Never),
        |fixture| fixture.caches.state().takeover = Some(TakeoverFault::Late(Duration::from_secs(20))),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        for steps_before in [0, 1] {
            let fixture = CacheFixture::new(Proceed);
            fixture.world.advance_to_phase(Phase::WaitingForDragonflySync);
            let (promoter, began) = (fixture.promoter(), fixture.world.wall_clock());
            for step in 0.. {
                if step == steps_before {
                    fault(&fixture);
                }
                if apply_fact(&fixture.world, fixture.execute(&promoter))
                    .run()
                    .unwrap()
                    .phase
                    == Phase::Promoting
                {
                    break;
                }
            }
            let added = fixture.world.wall_clock().since(began);
            assert!(
                added <= Duration::from_secs(2),
                "trouble {number} after {steps_before} steps: {added:?}"
            );
        }
    }
}

/// A target that keeps making progress is waited for well beyond the timeout for a stalled one. spec: PF-DFY-01
#[test]
fn a_target_that_makes_progress_is_waited_for() {
    let fixture = CacheFixture::new(Fail);
    fixture.world.advance_to_phase(Phase::WaitingForDragonflySync);
    fixture.change(TARGET, |server| server.offset = 0);
    let promoter = fixture.promoter();
    apply_fact(&fixture.world, fixture.execute(&promoter));
    let applying = async {
        for _ in 0..10 {
            fixture.world.time.sleep(Duration::from_millis(700)).await;
            fixture.change(TARGET, |server| server.offset += 1);
        }
    };
    let waiting = promoter.execute(first_hand_command(&fixture.world), CancelFlag::default());
    let (fact, ()) = fixture.world.run(async { futures::join!(waiting, applying) }).unwrap();
    assert_eq!(fact.unwrap().name(), "cache-synced");
}

/// When the target stalls, sessions count as lost only if the source has died. spec: PF-DFY-08
#[test]
fn sessions_are_lost_only_on_evidence() {
    for (source, expected) in [
        (CacheReachability::Responsive, None),
        (CacheReachability::Unresponsive, None),
        (CacheReachability::Gone, Some(Sessions::Lost)),
    ] {
        let fixture = CacheFixture::new(Proceed);
        fixture.world.advance_to_phase(Phase::WaitingForDragonflySync);
        fixture.change(TARGET, |server| server.offset = 3);
        let promoter = fixture.promoter();
        apply_fact(&fixture.world, fixture.execute(&promoter));
        fixture.change(SOURCE, |server| server.reachability = source);
        let run = apply_fact(&fixture.world, fixture.execute(&promoter))
            .run()
            .unwrap()
            .clone();
        assert_eq!(
            (run.phase, run.dragonfly.unwrap().sessions),
            (Phase::Promoting, expected)
        );
    }
}

/// No takeover is requested if the target is already a master, the source is not one, or the source restarted since its
/// offset was captured and emptied its replica, however many writes followed. spec: PF-DFY-05; report: B66
#[test]
fn another_master_is_not_taken_over() {
    type InjectFault = fn(&CacheFixture);
    let follow: InjectFault = |fixture| fixture.change(SOURCE, |source| source.replica_of = Some(SiteName::new(PEER)));
    let lead: InjectFault = |fixture| fixture.change(TARGET, |target| target.replica_of = None);
    let cases = [
        ("no master", follow, ""),
        ("no replica", lead, ""),
        ("restarted", restart_caches, "not the server whose offset was captured"),
    ];
    for (name, fault, detail) in cases {
        let (fixture, promoter) = CacheFixture::about_to_take_over();
        fault(&fixture);
        let Fact::CacheFailed(failed) = fixture.execute(&promoter) else {
            panic!("{name}")
        };
        assert!(failed.detail.contains(detail), "{name}: {failed:?}");
        assert_eq!(fixture.takeover_count(), 0, "{name}");
    }
}

fn restart_caches(fixture: &CacheFixture) {
    for site in [SOURCE, TARGET] {
        fixture.change(site, |server| (server.replication_id, server.offset) = (99, 5_000));
    }
}

/// The process that just synchronized the caches may request the takeover on any copy of the command; another process,
/// or the same one later, may not, because it cannot know whether the takeover was already requested.
/// spec: PF-DFY-04, report: B64
#[test]
fn the_process_that_synchronized_accepts_a_redelivered_command() {
    for (seconds, same, asks) in [(0, true, true), (5, true, false), (0, false, false)] {
        let (fixture, promoter) = CacheFixture::about_to_take_over();
        fixture.wait(seconds);
        let promoter = if same { promoter } else { fixture.promoter() };
        let fact = fixture.execute_until_killed(&promoter, false, u64::MAX).unwrap();
        let case = format!("after {seconds} s, the same process: {same}: {fact:?}");
        assert_eq!(matches!(fact, Fact::CacheTakenOver(_)), asks, "{case}");
        assert_eq!(fixture.takeover_count(), u32::from(asks), "{case}");
    }
}

/// A takeover that could not finish within its phase is not started, because the cache would move after the run had
/// continued without it. spec: PF-DFY-07
#[test]
fn a_takeover_that_cannot_finish_in_time_is_not_started() {
    for (seconds, begun) in [(67, true), (70, false)] {
        let (fixture, promoter) = CacheFixture::about_to_take_over();
        fixture.wait(seconds);
        let fact = fixture.execute(&promoter);
        assert_eq!(fixture.takeover_count(), u32::from(begun), "{seconds} s");
        match fact {
            Fact::CacheTakenOver(_) => assert!(begun, "{seconds} s"),
            Fact::CacheFailed(failed) => assert!(failed.deferred && !begun, "{failed:?}"),
            other => panic!("{other:?}"),
        }
    }
}

/// The Service ends up pointing only to the target, even if removing the source's label failed earlier, because the
/// source may restart with stale data. spec: PF-DFY-03, report: B67
#[test]
fn the_old_master_is_removed_from_the_service() {
    let (fixture, promoter) = CacheFixture::about_to_take_over();
    let shown = CacheLabels {
        role: CacheSiteRole::Master,
        traffic: true,
    };
    let source = SiteName::new(SOURCE);
    fixture.caches.state().labels.insert(source.clone(), shown);
    fixture.labels.lost.store(1, Ordering::Relaxed);
    assert_eq!(fixture.execute(&promoter).name(), "cache-taken-over");
    let caches = fixture.caches.state();
    assert!(!caches.labels[&source].traffic && caches.labels[&SiteName::new(TARGET)].traffic);
}

/// A process that was paused after a takeover, or got the reply late, does not change a later run's labels.
/// spec: PF-DFY-06
#[test]
fn a_later_runs_labels_are_left_alone() {
    let slow = Some(TakeoverFault::Slow(Duration::from_secs(5)));
    for (takeover, stands_still) in [(None, 1), (slow, 0)] {
        let (fixture, promoter) = CacheFixture::about_to_take_over();
        fixture.caches.state().takeover = takeover;
        let given = first_hand_command(&fixture.world);
        let about = given.about.clone();
        let taken = promoter.execute(given, CancelFlag::default());
        let fact = fixture.world.run(taken).unwrap().unwrap();
        assert_eq!(fact.name(), "cache-taken-over");
        let before = fixture.caches.state().labels.clone();
        fixture.wait(stands_still);
        fixture.world.state().edit(|group| group.status.planned_failover = None);
        fixture.world.run(promoter.follow_up(&about, &fact)).unwrap();
        assert_eq!(fixture.caches.state().labels, before);
    }
}

/// A run that moved the cache but not MySQL ends with a warning. spec: PF-DFY-09, PF-OBS-02
#[test]
fn a_cache_that_moved_without_mysql_is_reported() {
    let (fixture, promoter) = CacheFixture::about_to_take_over();
    let moved = fixture.execute(&promoter);
    assert_eq!(apply_fact(&fixture.world, moved).run().unwrap().phase, Phase::Promoting);
    make_unresponsive(&fixture.world, PEER);
    let result = run_to_completion(&fixture.world);
    assert_eq!(
        ending(&fixture.world.group()),
        (Outcome::RolledBack, Some(Reason::PeerUnreadable))
    );
    assert!(result.warnings.contains(&Warning::DragonflySessionsLost), "{result:?}");
}
