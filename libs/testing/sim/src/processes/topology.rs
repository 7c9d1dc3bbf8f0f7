//! The topology manager process, with its production loops.

use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_controllers::common::watched_groups::GroupFeed;
use bloodraven_controllers::topology_manager::can_keep_tasks;
use bloodraven_controllers::topology_manager::group::{self, GroupContext, PresenceResponder, Task};
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_controllers::topology_manager::observe::failover_slots::FailoverSlots;
use bloodraven_controllers::topology_manager::steps::Steps;
use bloodraven_health::detection::PrimaryState;
use bloodraven_types::RunId;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use uuid::Uuid;

use super::commands;
use super::context::ProcessContext;
use super::groups::{manage_group, watch_events};
use crate::bus::Inbox;
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::world::World;

/// A stub: the simulated bus responds to presence checks on behalf of running processes.
struct SimPresence;

impl PresenceResponder for SimPresence {
    async fn reply(&mut self, _: bool) -> bool {
        std::future::pending().await
    }
}

/// Runs the process until it exits: the group's tasks, and the command executor, which checks commands against those
/// tasks' probes and actions.
pub(super) async fn serve(mut role: ProcessContext, changes: Inbox, commanded: ProcessContext, commands: Inbox) {
    let world = role.world.clone();
    let (steps, latest_probes) = (Steps::default(), LatestProbes::default());
    let believes = world.state().has_mutant(Mutant::ToldLossBelieved);
    let checked_against = if believes {
        LatestProbes::default()
    } else {
        latest_probes.clone()
    };
    let work = commanded.world.topology_manager(steps.clone(), checked_against);
    let owner = format!("topology-manager-{}", role.random.next());
    let tasks = manage_group(watch_events(&world, changes), can_keep_tasks, |feed| {
        begin(&mut role, &steps, &latest_probes, &owner, feed)
    });
    let (store, clock) = (world.store(), world.clock());
    let leases = latest_probes.follow_leases(store.watch_lease(), &clock);
    let serving = async { futures::join!(tasks, commands::serve(commanded, commands, work)) };
    futures::future::select(Box::pin(serving), Box::pin(leases)).await;
}

fn begin(
    role: &mut ProcessContext,
    steps: &Steps,
    latest_probes: &LatestProbes,
    owner: &str,
    feed: &mut GroupFeed,
) -> Vec<BoxFuture<'static, ()>> {
    let world = role.world.clone();
    let random = Mutex::new(role.random.fork());
    let ids = move || {
        let mut random = random.lock().unwrap_or_else(PoisonError::into_inner);
        RunId::new(Uuid::from_u64_pair(random.next(), random.next()))
    };
    let context = GroupContext {
        ctx: world.step_context(),
        bus: world.bus(),
        sidecars: world.sidecars(),
        latest_probes: latest_probes.clone(),
        slots: FailoverSlots::default(),
        controllers: Default::default(),
        pace: feed.pace(),
        ids: Arc::new(ids),
        owner: owner.to_owned(),
        report: Arc::new(|_, _| {}),
        cancel: Default::default(),
    };
    let (seen, state_changes) = watch::channel(PrimaryState::Undecided);
    let presence = async { Some(SimPresence) }.boxed();
    let generation = steps.start_generation(&feed.latest().key);
    let begun = group::create_tasks(context, || feed.subscribe(), generation, presence, seen);
    let changes_servers = |name: &str| {
        ["follower", "repairs", "reclones", "events"]
            .iter()
            .any(|task| name.starts_with(task))
    };
    let wanted = |(name, _): &Task| role.plan.converges || !changes_servers(name);
    let tasks = begun.into_iter().filter(wanted).map(|(_, task)| task);
    tasks
        .chain([record_primary_change(world, state_changes).boxed()])
        .collect()
}

/// Records each change in the topology manager's view of the primary.
async fn record_primary_change(world: World, mut primary_sight: watch::Receiver<PrimaryState>) {
    while primary_sight.changed().await.is_ok() {
        let name = match &*primary_sight.borrow_and_update() {
            PrimaryState::Present(site) => format!("Present {site}"),
            PrimaryState::Undecided => "Undecided".to_owned(),
            PrimaryState::Alive { site, .. } => format!("Alive {site}"),
            PrimaryState::Lost(lost) => format!("Lost {:?} {:?}", lost.cause, lost.lease),
            PrimaryState::NoPrimary => "NoPrimary".to_owned(),
            PrimaryState::TotalLoss => "TotalLoss".to_owned(),
            PrimaryState::SplitBrain(_) => "SplitBrain".to_owned(),
            PrimaryState::ForeignWritable(_) => "ForeignWritable".to_owned(),
        };
        // The repairer waits on the same channel, which wakes its receivers in random order.
        world.time.sleep(std::time::Duration::from_micros(1)).await;
        let mut state = world.state();
        if state.history.primary_state.as_ref() != Some(&name) {
            state.record_event(|| Event::PrimaryObserved(name.clone()));
            state.history.primary_state = Some(name);
        }
    }
}
