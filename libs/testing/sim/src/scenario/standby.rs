//! Standby scripts: the primary moves to a server outside the group and comes back, with faults at any time.
//!
//! ```text
//! spec.source ─► writes have stopped ─► the outside server takes over ─► the group follows it ─► cutover
//! ```
//!
//! Either [`cutover --from`](super::handover) makes both moves, or the administrator edits the spec and the outside server is a plain
//! one. That may fail over with a loss, or be lost for good.

use std::time::Duration;

use bloodraven_group::{primary, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_types::annotation::CUTOVER;
use bloodraven_types::source::{CutoverRequest, CutoverState, SourceSpec, SourceState};
use bloodraven_types::{ConfigDuration, SiteName};

use super::handover::Command;
use super::script::{ScenarioKind, Script, one_of, random_duration};
use crate::disturbance::{ApiFault, Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime};
use crate::fixture::{address, uuid_of};
use crate::invariant::Invariant;
use crate::network::Node;
use crate::process_names::{STATUS_WRITER, TOPOLOGY_MANAGER, sidecar_of};
use crate::random::Random;
use crate::server::{Link, Replica, Server};
use crate::sites::{OUTSIDE, PEER, SOURCE, TARGET};
use crate::statement::{Applied, Fault, Kind};
use crate::world::{World, WorldState};

const YIELD_AT: Duration = Duration::from_secs(5);
const CUTOVER_AT: Duration = Duration::from_secs(25);
/// The faults are cleared if a step takes this long, and the step must then complete in as much time again.
const STEP_TIMEOUT: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CHANGES: [Kind; 6] = [
    Kind::AcquireRoleLock,
    Kind::FollowSource,
    Kind::StopReplica,
    Kind::ResetReplicaAll,
    Kind::ProtectCommits,
    Kind::OpenForWrites,
];

/// What happens to the outside server while the group follows it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Survives,
    /// It is another group, which gives the primary back.
    Yields,
    /// Another server takes its address, without its latest transactions.
    FailsOver,
    Lost,
}

impl Script {
    /// Generates the standby script for a seed. One in eight has no faults.
    pub fn for_standby(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x57a_2db7);
        let mut script = Self {
            kind: ScenarioKind::Standby,
            disturbances: Vec::new(),
            ..Self::for_semi_sync(seed)
        };
        if let Some(config) = &mut script.lease_config {
            config.planned = None;
        }
        if seed.is_multiple_of(8) {
            return script.without_random_faults();
        }
        for _ in 0..=random.below(5) {
            let step = one_of(
                &mut random,
                &[YIELD_AT, YIELD_AT * 3, CUTOVER_AT, CUTOVER_AT],
                CUTOVER_AT,
            );
            let longest = Duration::from_millis(one_of(&mut random, &[1_100, 1_500, 6_000], 0));
            script.disturbances.push(Disturbance {
                when: StartTime::At(
                    step.saturating_sub(Duration::from_secs(1)) + random.duration(&(Duration::ZERO..=longest)),
                ),
                what: random_fault(&mut random),
            });
        }
        script
    }
}

fn random_fault(random: &mut Random) -> DisturbanceKind {
    let (site, length) = (
        one_of(random, &[SOURCE, SOURCE, TARGET, PEER], SOURCE),
        random_duration(random),
    );
    let process = one_of(
        random,
        &[
            TOPOLOGY_MANAGER,
            TOPOLOGY_MANAGER,
            STATUS_WRITER,
            sidecar_of(&site.into()),
        ],
        TOPOLOGY_MANAGER,
    );
    let on_server = |fault| DisturbanceKind::Server(site, fault);
    match random.below(16) {
        0 | 1 => DisturbanceKind::Process(process, ProcessFault::Crashed(random.below(200))),
        2 => DisturbanceKind::Process(process, ProcessFault::Stopped(length)),
        3 => DisturbanceKind::Process(process, ProcessFault::Missing(length)),
        4 => DisturbanceKind::Process(TOPOLOGY_MANAGER, ProcessFault::TakenOver(length)),
        5 => DisturbanceKind::Api(ApiFault::Unresponsive(length)),
        6 => DisturbanceKind::Cut(Node::Process(process), Node::Api, length),
        7 => DisturbanceKind::Cut(
            Node::Process(TOPOLOGY_MANAGER),
            Node::Site(one_of(random, &[site, OUTSIDE], site).into()),
            length,
        ),
        8 => DisturbanceKind::Cut(Node::Site(site.into()), Node::Site(OUTSIDE.into()), length),
        9 => on_server(ServerFault::Restarted),
        10 => on_server(ServerFault::Down(length)),
        11 => on_server(ServerFault::Hung(length)),
        12 => on_server(ServerFault::Lag(length / 4, length)),
        13 => DisturbanceKind::Object(ObjectChange::Request(
            one_of(random, &[TARGET, SOURCE], TARGET).to_owned(),
        )),
        _ => {
            let kind = one_of(random, &CHANGES, Kind::FollowSource);
            let fault = match random.below(3) {
                0 => Fault::Refuse(1205),
                1 => Fault::Killed {
                    applied: random.chance(500),
                },
                // The adapter writes this statement so that it fails if it arrives after its timeout.
                _ if kind == Kind::OpenForWrites => Fault::Unsettled(Applied::Before),
                _ => Fault::Unsettled(Applied::Later(length / 8)),
            };
            on_server(ServerFault::Statements {
                kind: Some(kind),
                skip: 0,
                times: 1,
                fault,
            })
        }
    }
}

/// Adds the outside server, as a replica of the primary.
pub(super) fn add_outside_server(state: &mut WorldState) {
    let mut server = Server::new(SiteName::new(OUTSIDE), address(OUTSIDE), uuid_of(OUTSIDE));
    if let Some(primary) = state.servers.get(&SOURCE.into()) {
        server.executed.clone_from(&primary.executed);
    }
    server.fence();
    server.channels = vec![Replica::running(address(SOURCE), Duration::from_millis(20))];
    state.servers.insert(server.site.clone(), server);
}

/// Plays the administrator and the other group, until the cutover.
pub(super) async fn drive(world: &World, script: &Script) {
    let fate = one_of(
        &mut Random::new(script.seed),
        &[Fate::Survives, Fate::Yields, Fate::FailsOver, Fate::Lost],
        Fate::Survives,
    );
    world.time.sleep_until(YIELD_AT).await;
    let mut command = Command::new(&world.state(), script.seed);
    if fate != Fate::Yields {
        let (host, port) = address(OUTSIDE);
        (world.state()).edit(|group| group.spec.source = Some(SourceSpec::new(host, port, "source".to_owned())));
    }
    let move_out = |state: &mut WorldState| {
        let stopped = if fate == Fate::Yields {
            command.move_out(state)
        } else {
            last_transactions(state)
        };
        stopped.is_some_and(|stopped| take_over(state, &stopped))
    };
    if !complete(world, "the move to the outside server", move_out).await {
        return;
    }
    let is_following = |state: &mut WorldState| {
        standby::status(state.api.group()).is_some_and(|status| status.state == SourceState::Following)
    };
    if !complete(world, "following the source", is_following).await {
        return;
    }
    let earlier = world.state().servers.get(&OUTSIDE.into()).cloned();
    world.time.sleep(YIELD_AT).await;
    match earlier.filter(|_| fate == Fate::FailsOver) {
        Some(earlier) => fail_over(&mut world.state(), earlier),
        None if fate == Fate::Lost => world.state().change(OUTSIDE, |server| {
            server.fence();
            // No fault that is cleared brings it back.
            (server.link, server.address.1) = (Link::Refusing, 0);
        }),
        None => {}
    }
    let (stops_at, mut attempts) = (world.time.now().max(CUTOVER_AT), 0);
    world
        .time
        .sleep_until(stops_at.saturating_sub(Duration::from_secs(2)))
        .await;
    let mut command = Command::new(&world.state(), script.seed);
    let cut_over = |state: &mut WorldState| {
        if fate == Fate::Yields {
            command.move_back(state);
        } else {
            if state.now() >= stops_at {
                state.change(OUTSIDE, Server::fence);
            }
            request_cutover(state, &mut attempts, fate);
        }
        !standby::is_standby(state.api.group())
    };
    complete(world, "the cutover", cut_over).await;
    world.time.sleep(YIELD_AT * 2).await;
    world.state().clear_all_faults();
}

/// Repeats `step` until it is done. Returns whether it is.
async fn complete(world: &World, what: &str, mut step: impl FnMut(&mut WorldState) -> bool) -> bool {
    for _ in 0..2 {
        let end = world.time.now() + STEP_TIMEOUT;
        while world.time.now() < end {
            if step(&mut world.state()) {
                return true;
            }
            world.time.sleep(POLL_INTERVAL).await;
        }
        world.state().clear_all_faults();
    }
    let mut state = world.state();
    let status = state.api.group().status.source.clone();
    state.record_violation(
        Invariant::Completion,
        format_args!("{what} does not complete: {status:?}"),
    );
    false
}

/// What the group says that its last primary had.
fn last_transactions(state: &WorldState) -> Option<GtidSet> {
    let stopped = standby::status(state.api.group())?.writes_stopped.as_ref()?;
    stopped.gtid_executed.as_ref()?.parse().ok()
}

/// Makes the outside server writable once it has these transactions. Until then it follows the head.
fn take_over(state: &mut WorldState, stopped: &GtidSet) -> bool {
    let group = state.api.group();
    let head = primary::head(group).and_then(|head| state.servers.get(head));
    let (head, now) = (head.cloned(), state.now());
    let Some((head, server)) = head.zip(state.server(OUTSIDE)) else {
        return false;
    };
    let history = stopped.union(&head.executed);
    // It has what an emergency failover has left behind. A group would report that, and be seeded again.
    if !history.contains(&server.executed) {
        server.become_clone_of(&head, now);
    }
    if !server.executed.contains(&history) {
        if server.channels.iter().all(|channel| channel.source != head.address) {
            server.channels = vec![Replica::running(head.address, Duration::ZERO)];
        }
        return false;
    }
    server.channels.clear();
    server.open();
    true
}

/// Replaces the outside server with an earlier copy. Its own failover is to blame for the writes that it lacks.
fn fail_over(state: &mut WorldState, mut successor: Server) {
    successor.replace(uuid_of("successor"));
    state
        .history
        .acknowledged
        .retain(|write| successor.has_executed(write.transaction));
    state.change(OUTSIDE, |server| *server = successor);
}

/// Requests the cutover, and again after a refusal. The administrator accepts a loss once the source has stopped.
fn request_cutover(state: &mut WorldState, attempts: &mut u32, fate: Fate) {
    let last = standby::status(state.api.group()).and_then(|status| status.cutover.as_ref());
    let has_failed = last.is_some_and(|last| last.state == CutoverState::Failed && last.id == attempts.to_string());
    let is_stopped = state
        .servers
        .get(&OUTSIDE.into())
        .is_some_and(|server| server.read_only);
    if *attempts > 0 && !(has_failed && is_stopped) {
        return;
    }
    let mut request = CutoverRequest {
        accept_loss: *attempts > 0 && fate != Fate::Survives,
        ..CutoverRequest::default()
    };
    *attempts += 1;
    (request.id, request.generation, request.timeout) = (attempts.to_string(), 1, Some(ConfigDuration::seconds(30)));
    if request.accept_loss {
        let origins = [uuid_of(OUTSIDE), uuid_of("successor")];
        for write in &mut state.history.acknowledged {
            write.is_exempt |= origins.contains(&write.transaction.origin) || fate == Fate::Lost;
        }
    }
    state.edit(|group| drop(group.annotations.insert(CUTOVER.to_owned(), request.to_string())));
}

/// How the group's time as a standby has ended.
pub(super) fn summarize(state: &WorldState) -> &'static str {
    let status = state.api.group().status.source.as_deref();
    match status.and_then(|status| status.cutover.as_ref()) {
        Some(cutover) if cutover.state == CutoverState::Succeeded && cutover.forced => "forced",
        Some(cutover) if cutover.state == CutoverState::Succeeded => "proven",
        Some(_) | None => "not cut over",
    }
}
