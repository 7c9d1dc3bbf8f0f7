//! What the tests of procedures share: a run in its phase, a command of the record's own, its carrying out, and short names.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::Duration;

use bloodraven_controllers::common::step_context::Refused;
use bloodraven_controllers::{CancelFlag, GivenCommand};
use bloodraven_failover::Input;
use bloodraven_failover::claim::NotLive;
use bloodraven_ports::{ApplicationSession, BlockerKind, BlockingSession};
use bloodraven_sim::server::{Application, Link, Server};
use bloodraven_sim::setting::{PEER, SOURCE, TARGET, uuid_of};
use bloodraven_sim::{Fault, FaultPoint, Kind, Setting, SimContext, World, WorldState, processes};
use bloodraven_types::record::RunResult;
use bloodraven_types::{Command, Fact, Group, Outcome, Phase, Reason, SiteName, SiteRole, Warning};
use futures::future::{Either, select};

/// What a test does to a world.
pub(crate) type Trouble = fn(&World);

/// What happens to a server.
pub(crate) type Change = fn(&mut Server);

/// Between how many seconds something takes.
pub(crate) type Seconds = RangeInclusive<f64>;

/// A group with a site of each role, and a run that was brought to that phase.
pub(crate) fn run_in(phase: Phase) -> World {
    let world = Setting::new(1).with_reader().build();
    world.bring_to(phase);
    world
}

/// What the record asks for, in a process that has watched the run and has the first copy.
pub(crate) fn first_hand(world: &World) -> GivenCommand<Command> {
    let (about, command) = world.command().unwrap();
    GivenCommand {
        about,
        command,
        first_hand: true,
    }
}

/// What the record asks for, in a process that knows nothing of what an earlier one may have done.
pub(crate) fn after_a_crash(world: &World) -> GivenCommand<Command> {
    GivenCommand {
        first_hand: false,
        ..first_hand(world)
    }
}

/// Carries a command out in a new process.
pub(crate) fn perform(world: &World, given: GivenCommand<Command>) -> Result<Fact, Refused> {
    let ctx = world.step_context();
    world
        .run(processes::perform(world, &ctx, given, &CancelFlag::default()))
        .unwrap()
}

/// Carries out what the record asks for, as the first process that does.
pub(crate) fn carry_out(world: &World) -> Fact {
    perform(world, first_hand(world)).unwrap()
}

/// The same in a process that has looked at the servers before.
pub(crate) fn carry_out_in(world: &World, ctx: &SimContext) -> Fact {
    let cancel = CancelFlag::default();
    let performed = processes::perform(world, ctx, first_hand(world), &cancel);
    world.run(performed).unwrap().unwrap()
}

/// The same while something else happens, for as long as it takes.
pub(crate) fn carry_out_beside(world: &World, meanwhile: impl Future<Output = ()>) -> Fact {
    let (ctx, cancel) = (world.step_context(), CancelFlag::default());
    let performed = processes::perform(world, &ctx, first_hand(world), &cancel);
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

/// The same with sessions to a site that were sound a moment ago; it hangs now.
pub(crate) fn carry_out_beside_hung(world: &World, site: &'static str) -> Fact {
    let ctx = world.step_context();
    world.run(ctx.sessions.warm(&world.group())).unwrap();
    silence(world, site);
    carry_out_in(world, &ctx)
}

/// Takes a fact into the record.
pub(crate) fn take_in(world: &World, fact: Fact) -> Group {
    let run_id = world.group().run().unwrap().run_id;
    world.feed(Input::from_fact(run_id, fact).unwrap())
}

/// Carries out whatever the record asks for until it asks for nothing more, and says how the run ended.
pub(crate) fn to_the_end(world: &World) -> RunResult {
    while world.command().is_some() {
        match perform(world, first_hand(world)) {
            Ok(fact) => take_in(world, fact),
            // What comes of a step whose time is over is for the record alone to say.
            Err(Refused::NotLive(NotLive::DeadlinePassed { .. })) => world.feed(Input::Tick),
            Err(refused) => panic!("{refused:?}"),
        };
    }
    world.group().run().unwrap().result.clone().unwrap()
}

/// What the run has ended with.
pub(crate) fn ending(group: &Group) -> (Outcome, Option<Reason>) {
    let result = group.run().and_then(|run| run.result.clone()).unwrap();
    (result.outcome, result.reason)
}

/// A case twice: the source can be opened in the end, and it cannot.
pub(crate) fn opening_or_not<T: Clone>(case: T) -> [(T, bool); 2] {
    [(case.clone(), true), (case, false)]
}

/// The run goes back for that reason. Once every site answers again it ends with it and without a warning that is not true: with the source
/// open, or left fenced where it cannot be opened or another site takes writes.
pub(crate) fn assert_goes_back(world: &World, fact: Fact, reason: Reason, opens: bool) {
    let run = take_in(world, fact).run().unwrap().clone();
    assert_eq!((run.phase, run.rollback.unwrap().reason), (Phase::RollingBack, reason));
    for site in [SOURCE, TARGET, PEER] {
        world.heal(site);
        world.state().change(site, up);
    }
    if !opens {
        world.state().change(SOURCE, Server::fence);
        world.faults(SOURCE, Some(Kind::OpenForWrites), 0, u32::MAX, Fault::Refuse(1205));
    } else if matches!(reason, Reason::AuthorityChanged | Reason::SourceUnfenced) {
        // A fence that is not the run's is an administrator's to lift.
        open_source(world);
    }
    let result = to_the_end(world);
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

/// Before that statement at that site.
pub(crate) fn before(site: &str, kind: Kind) -> FaultPoint {
    FaultPoint::Before(SiteName::new(site), kind)
}

/// After that statement at that site.
pub(crate) fn after(site: &str, kind: Kind) -> FaultPoint {
    FaultPoint::After(SiteName::new(site), kind)
}

/// The server of a site is silent from now on.
pub(crate) fn silence(world: &World, site: &'static str) {
    world.state().change(site, silent);
}

/// It takes connections and answers nothing.
pub(crate) fn silent(server: &mut Server) {
    server.link = Link::Silent;
}

/// It answers again.
pub(crate) fn up(server: &mut Server) {
    server.link = Link::Up;
}

/// An earlier process has opened the target.
pub(crate) fn opened_before(world: &World) {
    world.state().change(TARGET, |server| {
        server.channels.clear();
        server.open();
    });
}

/// The source takes writes again.
pub(crate) fn open_source(world: &World) {
    world.state().change(SOURCE, Server::open);
}

/// Another server is in the place of the source.
pub(crate) fn replace_source(world: &World) {
    world.state().change(SOURCE, |server| server.replace(uuid_of("new")));
}

/// Another server is in the place of the target.
pub(crate) fn replace_target(world: &World) {
    world.state().change(TARGET, |server| server.replace(uuid_of("new")));
}

/// The target has a transaction that the source has not.
pub(crate) fn commit_on_target(world: &World) {
    world.state().commit(TARGET);
}

/// The target's site is no candidate any more.
pub(crate) fn demote_target(state: &mut WorldState) {
    state.edit(|group| {
        let mut sites = group.spec.sites.iter_mut();
        sites.find(|site| site.name.as_str() == TARGET).unwrap().role = SiteRole::DisasterRecovery;
    });
}

/// The target answers with a set that cannot be read.
pub(crate) fn tell_no_set(world: &World) {
    let tell = |server: &mut Server| server.told_set = Some("no set".to_owned());
    world.state().change(TARGET, tell);
}

/// The fenced set on the record cannot be read.
pub(crate) fn record_no_set(world: &World) {
    record_fenced_set(world, "no set");
}

/// The record says that the source had this set when it was fenced.
pub(crate) fn record_fenced_set(world: &World, set: &str) {
    world.state().edit(|group| {
        let fence = group.status.planned_failover.as_mut().unwrap().fence.as_mut();
        fence.unwrap().gtid_set = Some(set.to_owned());
    });
}

/// Another program moves the record on, so that no command of before is wanted any more.
pub(crate) fn move_record_on(group: &mut Group) {
    let run = group.status.planned_failover.as_mut().unwrap();
    run.revision = run.revision.next();
}

/// A session of an application, and whether the operator may end it.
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

/// The reason of a failed step, and whether something was sent.
pub(crate) fn failure(fact: &Fact) -> (Reason, bool) {
    match fact {
        Fact::FenceFailed(failed) | Fact::DrainFailed(failed) | Fact::CatchUpFailed(failed) => {
            (failed.reason, failed.sent)
        }
        other => panic!("{other:?} is no failed step"),
    }
}

/// The statements of a site without the looks that a session begins with.
pub(crate) fn statements(world: &World, site: &str) -> Vec<Kind> {
    let mut kinds = world.journal().statements(site);
    kinds.retain(|kind| *kind != Kind::Executed);
    kinds
}

/// What comes of an act, and how long it takes in the world.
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
