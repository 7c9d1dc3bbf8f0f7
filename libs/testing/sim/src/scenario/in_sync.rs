//! Scripts for the in-sync set: groups of two or three sites, mostly without a floor, through up to three rounds of faults.
//!
//! Each round is written as if `SOURCE` were the primary. When it begins, that name is swapped with the current primary's.

use std::time::Duration;

use bloodraven_group::run::follow_up;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Phase, SiteName};

use super::lease::{
    LeaseScenarioConfig, additional_fault, cuts, links_from_controllers, links_from_replicas, random_primary_loss,
    sidecar,
};
use super::script::{ScenarioKind, Script, one_of};
use super::service::FOREVER;
use crate::disturbance::{Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime};
use crate::fixture::{PEER, SOURCE, TARGET};
use crate::invariant::Invariant;
use crate::network::Node;
use crate::process_names::{
    LAG_WATCHER, PROBER, PROMOTER, STALE_PLANNERS, STATUS_WRITER, TOPOLOGY_MANAGER, sidecar_of,
};
use crate::random::Random;
use crate::sites::known_site;
use crate::statement::{Applied, Fault, Kind};
use crate::world::{World, WorldState};

const ROUND_LENGTH: Duration = Duration::from_secs(32);
/// Covers the longest backoffs: that of the wait count, and that of a failed reclone.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(240);
/// How long the group must stay whole.
const SETTLE_TIME: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The write outage that one lost node may cause.
const MAX_OUTAGE: Duration = Duration::from_secs(5);
/// The default of `spec.sidecar.leaseTimeout`.
const LEASE_SECONDS: u64 = 10;

/// The group of a script for the in-sync set, and what is expected of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InSyncConfig {
    /// Whether the group has no third site.
    pub has_two_sites: bool,
    /// Whether `spec.durability` is `SemiSync` rather than absent.
    pub has_floor: bool,
    /// The longest write outage, if the faults are ones that the group must ride out. Each round then begins with a whole
    /// group. Otherwise stale planners run too.
    pub max_outage: Option<Duration>,
}

/// Builds the disturbances of a script.
struct Faults {
    random: Random,
    replicas: &'static [&'static str],
    all: Vec<Disturbance>,
}

impl Script {
    /// Generates the in-sync set's script for a seed.
    pub fn for_in_sync(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x001a_5e71_a5e7);
        let has_two_sites = random.chance(400);
        let mut faults = Faults {
            random: random.fork(),
            replicas: if has_two_sites { &[TARGET] } else { &[TARGET, PEER] },
            all: Vec::new(),
        };
        let mut config = InSyncConfig {
            has_two_sites,
            has_floor: false,
            max_outage: None,
        };
        let mut lease_config = LeaseScenarioConfig {
            seconds: LEASE_SECONDS,
            failsafe: true,
            three_candidates: true,
            planned: None,
            semi_sync: Some(if !has_two_sites && random.chance(350) { 2 } else { 1 }),
        };
        let mut script = Self {
            kind: ScenarioKind::InSync,
            lag: random.duration(&(Duration::ZERO..=Duration::from_millis(40))),
            ..Self::without_faults(seed)
        };
        if seed.is_multiple_of(5) {
            // These sidecars poll the group, so for a moment they restore a count of 2 that was lowered to 1.
            let delay = Duration::from_secs(if lease_config.semi_sync > Some(1) { 3 } else { 0 });
            config.max_outage = Some(faults.add_tolerable_rounds() + delay);
            script.has_permanent_faults = true;
        } else {
            config.has_floor = !has_two_sites && random.chance(100);
            lease_config.seconds = one_of(&mut random, &[10, 10, 6, 3], LEASE_SECONDS);
            lease_config.failsafe = random.chance(750);
            lease_config.three_candidates = random.chance(850);
            script.lingering = 300;
            if random.chance(150) {
                script.lost = random.below(60);
                script.duplicate_per_mille = random.below(200);
                script.delay = random.duration(&(Duration::from_millis(1)..=Duration::from_millis(800)));
            }
            if random.chance(200) {
                script.failure_per_mille = random.below(200);
            }
            for _ in 0..3 {
                faults.add_hostile_round();
            }
        }
        Self {
            lease_config: Some(lease_config),
            in_sync: Some(config),
            disturbances: faults.all,
            ..script
        }
    }
}

impl Faults {
    fn millis(&mut self, from: u64, to: u64) -> Duration {
        (self.random).duration(&(Duration::from_millis(from)..=Duration::from_millis(to)))
    }

    fn seconds(&mut self, from: u64, to: u64) -> Duration {
        self.millis(from * 1_000, to * 1_000)
    }

    /// A delay that usually ends within the step that triggered it.
    fn shortly(&mut self) -> Duration {
        let longest = one_of(&mut self.random, &[15, 60, 400, 2_000], 60);
        self.millis(0, longest)
    }

    fn replica(&mut self) -> &'static str {
        one_of(&mut self.random, self.replicas, TARGET)
    }

    fn add(&mut self, when: StartTime, what: DisturbanceKind) {
        self.all.push(Disturbance { when, what });
    }

    fn on_server(&mut self, when: StartTime, site: &'static str, fault: ServerFault) {
        self.add(when, DisturbanceKind::Server(site, fault));
    }

    fn begin_round(&mut self) -> Duration {
        self.add(StartTime::At(Duration::ZERO), DisturbanceKind::NextRound);
        self.seconds(4, 7)
    }

    /// The site's mysqld crashes and refuses connections, or its node is lost and responds to nothing.
    fn stop(&mut self, when: StartTime, site: &'static str, length: Duration) {
        // Under load, a primary is lost with commits that no replica has received.
        if let StartTime::At(at) = when
            && site == SOURCE
            && self.random.chance(500)
        {
            let lead = self.millis(0, 200);
            self.on_server(
                StartTime::At(at.saturating_sub(lead)),
                site,
                ServerFault::SlowDisk(lead * 2, lead),
            );
        }
        let fault = if self.random.chance(600) {
            ServerFault::NodeLost(length)
        } else {
            ServerFault::Down(length)
        };
        self.on_server(when, site, fault);
    }

    fn cut_replica(&mut self, when: StartTime, replica: &str, length: Duration) {
        let [primary, replica] = [SOURCE, replica].map(|site| Node::Site(SiteName::new(site)));
        self.add(when, DisturbanceKind::Cut(primary, replica, length));
    }

    /// Adds faults after which writes must resume without a person. Returns the longest outage that they may cause.
    fn add_tolerable_rounds(&mut self) -> Duration {
        let at = self.begin_round();
        let (when, length) = (StartTime::At(at), self.seconds(8, 20));
        // Within the cooldown, a primary is replaced only once its lease is about to expire.
        let in_cooldown = MAX_OUTAGE + Duration::from_secs(LEASE_SECONDS);
        match self.random.below(7) {
            0 => self.stop(when, SOURCE, length),
            1 => {
                let replica = self.replica();
                self.stop(when, replica, length);
            }
            2 => self.replicas.iter().for_each(|site| self.stop(when, site, length)),
            3 => {
                self.all.extend(cuts(when, length, &links_from_replicas()));
                // Only the waiting commits show this fault, and MySQL lists them after a second.
                return MAX_OUTAGE + Duration::from_secs(2);
            }
            // A lone primary keeps its lease although the controllers cannot reach it.
            4 => {
                (self.replicas.iter()).for_each(|site| self.stop(when, site, length + ROUND_LENGTH));
                let later = StartTime::At(at + MAX_OUTAGE * 2);
                self.all.extend(cuts(later, length, &links_from_controllers()));
            }
            5 if self.replicas.len() > 1 => {
                self.stop(when, SOURCE, FOREVER);
                let at = self.begin_round();
                self.stop(StartTime::At(at), SOURCE, FOREVER);
                return in_cooldown;
            }
            _ => {
                self.stop(when, SOURCE, length);
                for _ in 0..2 {
                    let (at, length) = (self.begin_round(), self.seconds(14, 20));
                    self.stop(StartTime::At(at), SOURCE, length);
                }
                return in_cooldown;
            }
        }
        MAX_OUTAGE
    }

    fn add_hostile_round(&mut self) {
        let at = self.begin_round();
        match self.random.below(16) {
            0..=2 => {
                let length = self.seconds(5, 20);
                self.stop(StartTime::At(at), SOURCE, length);
            }
            3 | 4 => self.all.extend(random_primary_loss(&mut self.random, at)),
            5 | 6 => self.lose_replicas_then_primary(at),
            7 => self.lose_relay_log_then_primary(at),
            8..=10 => self.disturb_verification(at),
            11 => self.lose_target_in_promotion(at),
            12 => self.lose_successor_before_catch_up(at),
            13 => self.isolate_primary(at),
            14 => self.fail_over_on_request(at),
            _ => self.roll_out(at),
        }
        for _ in 0..self.random.below(3) {
            if self.random.chance(500) {
                self.all.extend(additional_fault(&mut self.random, at));
            } else {
                let when = StartTime::At(self.seconds(1, 20));
                self.disturb_replica(when);
            }
        }
    }

    fn disturb_replica(&mut self, when: StartTime) {
        let (site, length) = (self.replica(), self.seconds(1, 12));
        let fault = match self.random.below(6) {
            0 => return self.stop(when, site, length),
            1 => return self.cut_replica(when, site, length),
            2 => ServerFault::Restarted,
            3 => ServerFault::Frozen(length),
            4 => ServerFault::Lag(self.seconds(1, 8), length),
            _ => ServerFault::SlowLink(self.millis(20, 400), length),
        };
        self.on_server(when, site, fault);
    }

    /// The primary is lost before, while or after it begins to run alone.
    fn lose_replicas_then_primary(&mut self, at: Duration) {
        for site in self.replicas {
            let (when, length) = (StartTime::At(at + self.shortly()), self.seconds(3, 16));
            match self.random.below(4) {
                0 | 1 => self.stop(when, site, length),
                2 => self.cut_replica(when, site, length),
                // It returns with its settings, and acknowledges unnoticed.
                _ => self.on_server(when, site, ServerFault::Frozen(length)),
            }
        }
        let (when, length) = (StartTime::At(at + self.seconds(0, 10)), self.seconds(0, 15));
        self.stop(when, SOURCE, length);
    }

    /// The replicas restart with acknowledged transactions in their relay logs, and have fetched only a few of them again when
    /// the primary is lost. The controllers may not have seen the primary commit them.
    fn lose_relay_log_then_primary(&mut self, at: Duration) {
        let (restart, length) = (at + self.seconds(1, 3), self.seconds(6, 15));
        if self.random.chance(700) {
            self.all
                .extend(cuts(StartTime::At(at), length, &links_from_controllers()));
        }
        for site in self.replicas {
            let gap = self.millis(30, 300);
            self.on_server(StartTime::At(at), site, ServerFault::Lag(length, length));
            self.on_server(StartTime::At(restart), site, ServerFault::SlowLink(gap, length));
            self.on_server(StartTime::At(restart), site, ServerFault::Restarted);
        }
        let when = StartTime::At(restart + self.millis(0, 1_500));
        self.stop(when, SOURCE, length);
    }

    /// The replicas leave and return, and another fault follows just after the primary's count is raised again.
    fn disturb_verification(&mut self, at: Duration) {
        let (when, away, length) = (StartTime::At(at), self.seconds(2, 7), self.seconds(15, 22));
        for site in self.replicas {
            if self.random.chance(700) {
                self.on_server(when, site, ServerFault::Down(away));
            } else {
                self.cut_replica(when, site, away);
            }
            let fault = match self.random.below(4) {
                0 => ServerFault::SlowLink(self.millis(10, 80), length),
                1 | 2 => ServerFault::Lag(self.millis(100, 1_500), length),
                _ => continue,
            };
            self.on_server(when, site, fault);
        }
        if self.random.chance(400) {
            let flush = self.millis(20, 700);
            self.on_server(when, SOURCE, ServerFault::SlowDisk(flush, length));
        }
        if self.random.chance(400) {
            let missing = ProcessFault::Missing(self.seconds(3, 8));
            self.add(
                StartTime::At(at + away),
                DisturbanceKind::Process(TOPOLOGY_MANAGER, missing),
            );
        }
        let (when, length) = (StartTime::CountRaised(self.shortly()), self.seconds(2, 12));
        match self.random.below(5) {
            0 => self.on_server(when, SOURCE, ServerFault::Restarted),
            1 => self.stop(when, SOURCE, length),
            2 | 3 => self.replicas.iter().for_each(|site| self.stop(when, site, length)),
            _ => self.disturb_replica(when),
        }
    }

    /// The target accepts writes, and is lost before its promotion is recorded. The former primary may be back by then.
    fn lose_target_in_promotion(&mut self, at: Duration) {
        let length = self.seconds(4, 9);
        self.stop(StartTime::At(at), SOURCE, length);
        if self.random.chance(600) {
            let unanswered = ServerFault::Statements {
                kind: Some(Kind::OpenForWrites),
                skip: 0,
                times: 1,
                fault: Fault::Unsettled(Applied::Before),
            };
            self.on_server(StartTime::At(at), TARGET, unanswered);
        }
        if self.random.chance(600) {
            let when = StartTime::During(EmergencyPhase::Promoting, self.millis(5, 400));
            let process = one_of(&mut self.random, &[PROMOTER, STATUS_WRITER], PROMOTER);
            let missing = ProcessFault::Missing(self.seconds(1, 8));
            self.add(when, DisturbanceKind::Process(process, missing));
        }
        if self.random.chance(700) {
            let when = StartTime::During(EmergencyPhase::Promoting, self.millis(60, 1_500));
            let length = self.seconds(0, 12);
            self.stop(when, TARGET, length);
        }
    }

    /// The site that a failover makes writable, which may be the restarted primary, is lost while a replica still lacks part of
    /// the promotion's GTID set.
    fn lose_successor_before_catch_up(&mut self, at: Duration) {
        let (behind, length) = (
            StartTime::At(at.saturating_sub(Duration::from_secs(3))),
            self.seconds(10, 20),
        );
        let successor = if self.replicas.len() > 1 && self.random.chance(500) {
            let gap = self.millis(300, 1_500);
            self.on_server(behind, PEER, ServerFault::SlowLink(gap, length));
            self.stop(StartTime::At(at), SOURCE, length);
            TARGET
        } else {
            let at = at + self.seconds(2, 4);
            for site in self.replicas {
                self.cut_replica(behind, site, length);
            }
            let down = self.seconds(0, 6);
            self.stop(StartTime::At(at), SOURCE, down);
            SOURCE
        };
        let when = StartTime::During(EmergencyPhase::Promoting, self.shortly());
        self.stop(when, successor, length);
        if self.random.chance(500) {
            self.add(
                when,
                DisturbanceKind::Process(TOPOLOGY_MANAGER, ProcessFault::Crashed(0)),
            );
        }
    }

    /// Only clients and stale planners reach the primary, whose commits wait.
    fn isolate_primary(&mut self, at: Duration) {
        let mut links = [links_from_controllers(), links_from_replicas()].concat();
        if self.random.chance(500) {
            links.push((sidecar(SOURCE), Node::Api));
        }
        let (when, length) = (StartTime::At(at), self.seconds(6, 20));
        self.all.extend(cuts(when, length, &links));
        // The planners would otherwise let the primary run alone before a failover begins.
        for planner in STALE_PLANNERS {
            let frozen = ProcessFault::Stopped(self.seconds(2, 7));
            self.add(when, DisturbanceKind::Process(planner, frozen));
        }
        // The former primary may then be the only writable site.
        if self.random.chance(400) {
            let (when, length) = (StartTime::At(at + self.seconds(4, 10)), self.seconds(0, 8));
            self.stop(when, TARGET, length);
        }
    }

    fn fail_over_on_request(&mut self, at: Duration) {
        let request = ObjectChange::Request(self.replica().to_owned());
        self.add(StartTime::At(at), DisturbanceKind::Object(request));
        let phases = [
            Phase::Fencing,
            Phase::WaitingForLag,
            Phase::Promoting,
            Phase::Publishing,
        ];
        let when = StartTime::In(one_of(&mut self.random, &phases, Phase::Promoting), self.shortly());
        let length = self.seconds(1, 12);
        match self.random.below(4) {
            0 => self.stop(when, SOURCE, length),
            1 => {
                let processes = [STATUS_WRITER, PROMOTER, LAG_WATCHER, PROBER];
                let process = one_of(&mut self.random, &processes, STATUS_WRITER);
                self.add(when, DisturbanceKind::Process(process, ProcessFault::Stopped(length)));
            }
            _ => {}
        }
        self.disturb_replica(when);
    }

    /// A replica's pod terminates and restarts, with or without a rollout's claim.
    fn roll_out(&mut self, at: Duration) {
        let (site, notice, down) = (self.replica(), self.seconds(0, 4), self.seconds(1, 6));
        if self.random.chance(500) {
            let claim = ObjectChange::Claimed(ClaimKind::Update, notice + down * 2);
            self.add(StartTime::At(at), DisturbanceKind::Object(claim));
        }
        let terminating = ObjectChange::Terminating(site, notice + down / 2);
        self.add(StartTime::At(at), DisturbanceKind::Object(terminating));
        self.on_server(StartTime::At(at + notice), site, ServerFault::Down(down));
        if self.random.chance(500) {
            let (when, length) = (StartTime::At(at + self.seconds(0, 12)), self.seconds(1, 12));
            self.stop(when, SOURCE, length);
        }
    }
}

/// Runs the rounds, clears the faults unless they are permanent, and checks that the group becomes whole.
pub(super) async fn drive(world: &World, script: &Script) {
    let max_outage = script.in_sync.and_then(|config| config.max_outage);
    let rounds = script.disturbances.split(|one| one.what == DisturbanceKind::NextRound);
    for round in rounds.filter(|round| !round.is_empty()) {
        let began = world.time.now();
        world.state().schedule_round(round);
        while world.time.now() < began + ROUND_LENGTH {
            poll(world, max_outage).await;
            if !world.state().violations().is_empty() {
                return;
            }
        }
        if max_outage.is_some() {
            await_whole_group(world, max_outage).await;
        }
    }
    if !script.has_permanent_faults {
        world.state().clear_all_faults();
    }
    await_whole_group(world, max_outage).await;
}

async fn poll(world: &World, max_outage: Option<Duration>) {
    world.time.sleep(POLL_INTERVAL).await;
    if let Some(limit) = max_outage {
        world.state().check_write_outage(limit);
    }
}

async fn await_whole_group(world: &World, max_outage: Option<Duration>) {
    let (end, mut troubled_at) = (world.time.now() + RECOVERY_TIMEOUT, world.time.now());
    loop {
        poll(world, max_outage).await;
        let mut state = world.state();
        let group = state.api.group();
        let is_running = group.status.emergency.as_deref().is_some_and(|run| run.is_live())
            || group.run().is_some_and(|run| !run.phase.is_terminal());
        let shortfall = state.describe_shortfall(max_outage.is_some());
        if shortfall.is_some() || is_running {
            troubled_at = state.now();
        }
        if state.now() >= troubled_at + SETTLE_TIME || !state.violations().is_empty() {
            return;
        }
        if state.now() >= end {
            // A floor can stop writes for good, once too many sites have diverged.
            let needs_person = group.status.planned_failover_hold.is_some()
                || follow_up::unattributed_fence(group).is_some()
                || group.spec.min_wait_count() > 0;
            if let Some(shortfall) = shortfall.filter(|_| !needs_person) {
                state.record_violation(Invariant::GroupRecovers, shortfall);
            }
            return;
        }
    }
}

/// How often the primary has moved, and whether the group is whole.
pub(super) fn summarize(state: &WorldState) -> String {
    let moves = state.history.term.as_ref().map_or(0, |term| term.moves.min(3));
    let end = match (state.describe_shortfall(true), state.describe_shortfall(false)) {
        (None, _) => "whole",
        (Some(_), None) => "a site has diverged",
        (Some(_), Some(_)) => "needs a person",
    };
    format!("{moves} failovers, {end}")
}

impl WorldState {
    fn schedule_round(&mut self, round: &[Disturbance]) {
        let term = self.history.term.as_ref();
        let primary = term.and_then(|term| known_site(&term.site)).unwrap_or(SOURCE);
        self.triggers.clear();
        for Disturbance { when, what } in round {
            self.arm(*when, with_primary(what.clone(), primary));
        }
    }
}

/// The disturbance with `SOURCE` and `primary` swapped.
fn with_primary(mut what: DisturbanceKind, primary: &'static str) -> DisturbanceKind {
    let swap = |name: &str| {
        let sidecars = [SOURCE, primary].map(|site| sidecar_of(&SiteName::new(site)));
        let mut pairs = [[SOURCE, primary], sidecars]
            .into_iter()
            .flat_map(|[a, b]| [(a, b), (b, a)]);
        pairs.find(|(from, _)| *from == name).map(|(_, to)| to)
    };
    if let DisturbanceKind::Server(name, _)
    | DisturbanceKind::Process(name, _)
    | DisturbanceKind::Object(ObjectChange::Terminating(name, _)) = &mut what
    {
        *name = swap(name).unwrap_or(name);
    } else if let DisturbanceKind::Object(ObjectChange::Request(site)) = &mut what {
        *site = swap(site).unwrap_or(site).to_owned();
    } else if let DisturbanceKind::Cut(from, to, _) = &mut what {
        for node in [from, to] {
            match node {
                Node::Process(name) => *name = swap(name).unwrap_or(name),
                Node::Site(site) => *site = SiteName::new(swap(site.as_str()).unwrap_or(site.as_str())),
                Node::Api | Node::Bus => {}
            }
        }
    }
    what
}
