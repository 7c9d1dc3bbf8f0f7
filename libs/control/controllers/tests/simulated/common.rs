//! Shared helpers for the procedure tests: preparing a run, executing its commands, and injecting faults.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::Duration;

use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::{CancelFlag, ReceivedCommand};
use bloodraven_group::ownership::claim::NotLive;
use bloodraven_group::run::step::Input;
use bloodraven_ports::{ApplicationSession, BlockerKind, BlockingSession};
use bloodraven_sim::fixture::{PEER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::server::{Application, Link, Server};
use bloodraven_sim::{Fault, FaultPoint, Kind, SimContext, World, WorldBuilder, WorldState, processes};
use bloodraven_types::record::RunResult;
use bloodraven_types::{Command, Fact, Group, Outcome, Phase, Reason, SiteName, SiteRole, Warning};
use futures::future::{Either, select};

/// A fault that a test injects into a world.
pub(crate) type InjectFault = fn(&World);

/// A change that a test makes to a server.
pub(crate) type Change = fn(&mut Server);

/// An expected duration range, in seconds.
pub(crate) type Seconds = RangeInclusive<f64>;

/// Fences the server, as a restart would, and makes it refuse connections.
pub(crate) fn crash_server(world: &World, site: &str) {
    world.state().change(site, |server| {
        server.fence();
        server.disconnect();
        server.link = Link::Refusing;
    });
}

/// Starts a server that has crashed. It is read-only.
pub(crate) fn start_server(world: &World, site: &str) {
    let now = world.time.now();
    world.state().change(site, |server| {
        server.restart(now);
        server.link = Link::Up;
    });
}

/// A group with a site of each role, and a run advanced to `phase`.
pub(crate) fn world_in_phase(phase: Phase) -> World {
    let world = WorldBuilder::new(1).with_reader().build();
    world.advance_to_phase(phase);
    world
}

/// The record's command, as received by a process that has watched the run and has the first copy.
pub(crate) fn first_hand_command(world: &World) -> ReceivedCommand<Command> {
    let (about, command) = world.command().unwrap();
    ReceivedCommand {
        about,
        command,
        first_hand: true,
    }
}

/// The record's command, as received by a process that cannot know what its predecessor did.
pub(crate) fn redelivered_command(world: &World) -> ReceivedCommand<Command> {
    ReceivedCommand {
        first_hand: false,
        ..first_hand_command(world)
    }
}

/// Executes a command in a new process.
pub(crate) fn execute_command(world: &World, given: ReceivedCommand<Command>) -> Result<Fact, Refused> {
    let ctx = world.step_context();
    world
        .run(processes::execute(world, &ctx, given, &CancelFlag::default()))
        .unwrap()
}

/// Executes the record's command as the first process to do so.
pub(crate) fn execute(world: &World) -> Fact {
    execute_command(world, first_hand_command(world)).unwrap()
}

/// Like `execute`, in a process that has probed the servers before.
pub(crate) fn execute_in(world: &World, ctx: &SimContext) -> Fact {
    let cancel = CancelFlag::default();
    let performed = processes::execute(world, ctx, first_hand_command(world), &cancel);
    world.run(performed).unwrap().unwrap()
}

/// Like `execute`, while `meanwhile` runs concurrently until the command completes.
pub(crate) fn execute_concurrently(world: &World, meanwhile: impl Future<Output = ()>) -> Fact {
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let performed = processes::execute(world, &ctx, first_hand_command(world), &cancel);
    let meanwhile = async {
        meanwhile.await;
        std::future::pending::<()>().await;
    };
    let first = async {
        match select(pin!(performed), pin!(meanwhile)).await {
            Either::Left((fact, _)) => fact.unwrap(),
            Either::Right(((), _)) => unreachable!("it is pending"),
        }
    };
    world.run(first).unwrap()
}

/// Like `execute`, with warm sessions to a site that has just started to hang.
pub(crate) fn execute_with_hung_site(world: &World, site: &'static str) -> Fact {
    let ctx = world.step_context();
    world.run(ctx.sessions.warm(&world.group())).unwrap();
    make_unresponsive(world, site);
    execute_in(world, &ctx)
}

/// Applies a fact to the record.
pub(crate) fn apply_fact(world: &World, fact: Fact) -> Group {
    let run_id = world.group().run().unwrap().run_id;
    world.feed(Input::from_fact(run_id, fact).unwrap())
}

/// Executes the record's commands until there are none left, and returns the run's result.
pub(crate) fn run_to_completion(world: &World) -> RunResult {
    while world.command().is_some() {
        match execute_command(world, first_hand_command(world)) {
            Ok(fact) => apply_fact(world, fact),
            // Only the record decides the result of a step that is past its deadline.
            Err(Refused::NotLive(NotLive::DeadlinePassed { .. })) => world.feed(Input::Tick),
            Err(refused) => panic!("{refused:?}"),
        };
    }
    world.group().run().unwrap().result.clone().unwrap()
}

/// The run's outcome and reason.
pub(crate) fn ending(group: &Group) -> (Outcome, Option<Reason>) {
    let result = group.run().and_then(|run| run.result.clone()).unwrap();
    (result.outcome, result.reason)
}

/// Two variants of a case: one where the source can be made writable again, and one where it cannot.
pub(crate) fn with_and_without_unfence<T: Clone>(case: T) -> [(T, bool); 2] {
    [(case.clone(), true), (case, false)]
}

/// Asserts that `fact` rolls the run back for `reason`. Once every site responds again, the run must end with that
/// reason and no false warning: with the source writable, or left fenced if it cannot be unfenced or another site is
/// writable.
pub(crate) fn assert_rolls_back(world: &World, fact: Fact, reason: Reason, opens: bool) {
    let run = apply_fact(world, fact).run().unwrap().clone();
    assert_eq!((run.phase, run.rollback.unwrap().reason), (Phase::RollingBack, reason));
    for site in [SOURCE, TARGET, PEER] {
        world.clear_faults(site);
        world.state().change(site, resume_server);
    }
    if !opens {
        world.state().change(SOURCE, Server::fence);
        world.inject_faults(SOURCE, Some(Kind::OpenForWrites), 0, u32::MAX, Fault::Refuse(1205));
    } else if matches!(reason, Reason::AuthorityChanged | Reason::SourceUnfenced) {
        // Only an administrator may lift a fence that is not the run's.
        make_source_writable(world);
    }
    let result = run_to_completion(world);
    let outcome = if opens && reason != Reason::ForeignWritable {
        Outcome::RolledBack
    } else {
        Outcome::SourceLeftFenced
    };
    assert_eq!((result.outcome, result.reason), (outcome, Some(reason)), "{result:?}");
    let possible = [
        Warning::TargetReplicationNotRestored,
        Warning::FenceNotAttributable,
        Warning::SourceReplaced,
    ];
    assert!(result.warnings.iter().all(|one| possible.contains(one)), "{result:?}");
}

/// The fault point before a statement of `kind` at `site`.
pub(crate) fn before(site: &str, kind: Kind) -> FaultPoint {
    FaultPoint::Before(SiteName::new(site), kind)
}

/// The fault point after a statement of `kind` at `site`.
pub(crate) fn after(site: &str, kind: Kind) -> FaultPoint {
    FaultPoint::After(SiteName::new(site), kind)
}

/// Makes a site's server unresponsive.
pub(crate) fn make_unresponsive(world: &World, site: &'static str) {
    world.state().change(site, hang_server);
}

/// Makes the server accept connections but never respond.
pub(crate) fn hang_server(server: &mut Server) {
    server.link = Link::Unresponsive;
}

/// Makes the server respond again.
pub(crate) fn resume_server(server: &mut Server) {
    server.link = Link::Up;
}

/// Makes the target writable, as an earlier process would have.
pub(crate) fn make_target_writable(world: &World) {
    world.state().change(TARGET, |server| {
        server.channels.clear();
        server.open();
    });
}

/// Makes the source writable again.
pub(crate) fn make_source_writable(world: &World) {
    world.state().change(SOURCE, Server::open);
}

/// Replaces the source with another server.
pub(crate) fn replace_source(world: &World) {
    world.state().change(SOURCE, |server| server.replace(uuid_of("new")));
}

/// Replaces the target with another server.
pub(crate) fn replace_target(world: &World) {
    world.state().change(TARGET, |server| server.replace(uuid_of("new")));
}

/// Commits an errant transaction on the target.
pub(crate) fn commit_on_target(world: &World) {
    world.state().commit(TARGET);
}

/// Changes the target site's role so that it is no longer a candidate.
pub(crate) fn demote_target(state: &mut WorldState) {
    state.edit(|group| {
        let mut sites = group.spec.sites.iter_mut();
        sites.find(|site| site.name.as_str() == TARGET).unwrap().role = SiteRole::DisasterRecovery;
    });
}

/// Makes the target report an unparsable GTID set.
pub(crate) fn report_invalid_gtid_set(world: &World) {
    let corrupt = |server: &mut Server| server.gtid_set_override = Some("no set".to_owned());
    world.state().change(TARGET, corrupt);
}

/// Makes the recorded fenced set unparsable.
pub(crate) fn record_invalid_gtid_set(world: &World) {
    record_fenced_set(world, "no set");
}

/// Overwrites the recorded fenced set.
pub(crate) fn record_fenced_set(world: &World, set: &str) {
    world.state().edit(|group| {
        let fence = group.status.planned_failover.as_mut().unwrap().fence.as_mut();
        fence.unwrap().gtid_set = Some(set.to_owned());
    });
}

/// Advances the record's revision as another controller would, which makes all earlier commands stale.
pub(crate) fn advance_revision(group: &mut Group) {
    let run = group.status.planned_failover.as_mut().unwrap();
    run.revision = run.revision.next();
}

/// An application session. `killable` says whether the operator may kill it.
pub(crate) fn application(id: u64, killable: bool) -> Application {
    Application {
        session: ApplicationSession {
            id,
            user: "orders".to_owned(),
            host: "198.51.100.7".to_owned(),
            seconds: 3,
        },
        killable,
        blocks_applier: false,
    }
}

/// A session that a fence would wait for.
pub(crate) fn blocker() -> BlockingSession {
    BlockingSession {
        id: 77,
        user: "batch".to_owned(),
        kind: BlockerKind::Statement,
        holds_up_fence: true,
        what: "UPDATE orders".to_owned(),
        seconds: 12,
    }
}

/// The reason of a failed step, and whether its statement was sent.
pub(crate) fn failure(fact: &Fact) -> (Reason, bool) {
    match fact {
        Fact::FenceFailed(failed) | Fact::DrainFailed(failed) | Fact::CatchUpFailed(failed) => {
            (failed.reason, failed.sent)
        }
        other => panic!("{other:?} is no failed step"),
    }
}

/// The statements sent to a site, without the `Executed` queries that start each session.
pub(crate) fn statements(world: &World, site: &str) -> Vec<Kind> {
    let mut kinds = world.journal().statements(site);
    kinds.retain(|kind| *kind != Kind::Executed);
    kinds
}

/// Runs `act` and returns its result and its duration in simulated time.
pub(crate) fn timed<T>(world: &World, act: impl FnOnce() -> T) -> (T, Duration) {
    let began = world.time.now();
    let output = act();
    (output, world.time.now() - began)
}

#[track_caller]
pub(crate) fn assert_took(took: Duration, seconds: Seconds, case: &str) {
    assert!(
        seconds.contains(&took.as_secs_f64()),
        "{case}: {took:?} is not within {seconds:?}"
    );
}
