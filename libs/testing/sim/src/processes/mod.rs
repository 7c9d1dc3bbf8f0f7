//! Runs all processes of a deployment in one task, using the production loops of libs/control/controllers. Any process can be
//! crashed at any await.

mod admission;
mod caches;
mod commands;
mod context;
mod groups;
mod labels;
mod process;
mod restore;
mod sidecar;
mod stale_planner;
mod topology;
mod writer;

use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bloodraven_controllers::common::commands::CommandHandler;
use bloodraven_types::SiteName;
use futures::future::{Either, LocalBoxFuture, select};
use futures::stream::{FuturesUnordered, StreamExt};

pub use crate::process_names::{
    ADMISSION, DRAGONFLY_PROMOTER, FENCER, LABELS, LAG_WATCHER, PROBER, PROMOTER, PUBLISHER, RESTORE, STATUS_WRITER,
    TOPOLOGY_MANAGER,
};
pub use admission::SimHolds;
pub use commands::execute;
pub use context::Plan;
pub use writer::SimRecordWriter;

use crate::bus::{Inbox, Subscription};
use crate::cache::SimCaches;
use crate::process_names::{STALE_PLANNERS, sidecar_of};
use crate::random::Random;
use crate::world::World;
use commands::SimTopologyManager;
use context::ProcessContext;
use process::Process;

/// The processes of a deployment.
pub struct Processes {
    world: World,
    plan: Plan,
    random: Random,
    roles: Vec<LocalBoxFuture<'static, ()>>,
}

/// A future that is dropped after a given number of polls, to simulate a crash at an await. It then yields `None`.
pub struct CrashAfter<F> {
    future: Option<Pin<Box<F>>>,
    polls: u64,
}

impl Processes {
    /// Creates all processes without starting them.
    pub fn new(world: &World, plan: Plan) -> Self {
        let random = world.state().random.fork();
        let mut processes = Self {
            world: world.clone(),
            plan,
            random,
            roles: Vec::new(),
        };
        processes.add_subscriber(STATUS_WRITER, Subscription::Facts, |role, inbox| {
            Box::pin(writer::run(role, inbox))
        });
        processes.add_subscriber(ADMISSION, Subscription::Changes, |role, inbox| {
            Box::pin(admission::serve(role, inbox))
        });
        processes.add_executor(FENCER, World::fencer);
        processes.add_executor(LAG_WATCHER, World::lag_watcher);
        processes.add_executor(PROMOTER, World::promoter);
        let commanded = processes.process_context(PROBER);
        let commands = commanded
            .world
            .subscribe(Subscription::Commands(<SimTopologyManager as CommandHandler>::COMMANDS));
        processes.add_executor(PUBLISHER, World::publisher);
        if world.group().spec.dragonfly.is_some() {
            let role = processes.process_context(DRAGONFLY_PROMOTER);
            let commands = role.world.subscribe(Subscription::Commands(caches::Promoter::COMMANDS));
            processes.add_watcher(role, commands, |role, commands, changes| {
                Box::pin(caches::serve(role, commands, changes))
            });
        }
        // One process both manages the group and, in the role `commanded`, executes commands.
        let manager = processes.process_context(TOPOLOGY_MANAGER);
        processes.add_watcher(manager, commands, move |role, commands, changes| {
            Box::pin(topology::serve(role, changes, commanded.clone(), commands))
        });
        processes.add_subscriber(LABELS, Subscription::Changes, |role, inbox| {
            Box::pin(labels::run(role, inbox))
        });
        if world.group().spec.write_lease.enabled {
            processes.add_sidecars(world);
        }
        if processes.plan.restores {
            processes.add_subscriber(RESTORE, Subscription::Changes, |role, inbox| {
                Box::pin(restore::serve(role, inbox))
            });
        }
        let has_stale_planners = world.state().has_stale_planners;
        for name in STALE_PLANNERS.into_iter().filter(|_| has_stale_planners) {
            let role = processes.process_context(name);
            let process = Process::new(role, Vec::new(), Box::new(|role| Box::pin(stale_planner::run(role))));
            processes.roles.push(Box::pin(process));
        }
        if let Some(pause) = processes.plan.client_pause.clone() {
            let role = processes.process_context("client");
            processes.roles.push(Box::pin(write(role, pause)));
        }
        processes
    }

    /// Adds a sidecar and a guard for every server.
    fn add_sidecars(&mut self, world: &World) {
        let sites: Vec<SiteName> = world.group().spec.sites.iter().map(|site| site.name.clone()).collect();
        world.state().start_guards();
        for site in sites {
            let role = self.process_context(sidecar_of(&site));
            let factory =
                move |role| -> LocalBoxFuture<'static, ()> { Box::pin(sidecar::run_sidecar(role, site.clone())) };
            let process = Process::new(role, Vec::new(), Box::new(factory));
            self.roles.push(Box::pin(process));
        }
    }

    /// Runs all processes until `driver` completes.
    pub async fn run_until<T>(self, driver: impl Future<Output = T>) -> T {
        let mut roles: FuturesUnordered<_> = self.roles.into_iter().collect();
        let all_roles = async move { while roles.next().await.is_some() {} };
        let mut all_roles = Box::pin(all_roles);
        let driver = Box::pin(driver);
        match select(driver, all_roles.as_mut()).await {
            Either::Left((output, _)) => output,
            Either::Right(((), driver)) => driver.await,
        }
    }

    fn process_context(&mut self, name: &'static str) -> ProcessContext {
        ProcessContext {
            world: self.world.for_process(name),
            plan: self.plan.clone(),
            random: self.random.fork(),
            name,
        }
    }

    fn add_subscriber(
        &mut self,
        name: &'static str,
        subscription: Subscription,
        task: impl Fn(ProcessContext, Inbox) -> LocalBoxFuture<'static, ()> + 'static,
    ) {
        let role = self.process_context(name);
        let inbox = role.world.subscribe(subscription);
        let process_inbox = inbox.clone();
        let process = Process::new(
            role,
            vec![inbox],
            Box::new(move |role| task(role, process_inbox.clone())),
        );
        self.roles.push(Box::pin(process));
    }

    /// Adds a process that receives commands and also watches the group.
    fn add_watcher(
        &mut self,
        role: ProcessContext,
        commands: Inbox,
        task: impl Fn(ProcessContext, Inbox, Inbox) -> LocalBoxFuture<'static, ()> + 'static,
    ) {
        let changes = role.world.subscribe(Subscription::Changes);
        let inboxes = vec![commands.clone(), changes.clone()];
        let task = move |role| task(role, commands.clone(), changes.clone());
        self.roles.push(Box::pin(Process::new(role, inboxes, Box::new(task))));
    }

    fn add_executor<W: CommandHandler>(&mut self, name: &'static str, work: fn(&World) -> W) {
        self.add_subscriber(name, Subscription::Commands(W::COMMANDS), move |role, inbox| {
            let work = work(&role.world);
            Box::pin(commands::serve(role, inbox, work))
        });
    }
}

impl<F: Future> CrashAfter<F> {
    /// Wraps `future` so that it is dropped at await number `polls`, unless it completes first.
    pub fn after(polls: u64, future: F) -> Self {
        Self {
            future: Some(Box::pin(future)),
            polls,
        }
    }
}

impl<F: Future> Future for CrashAfter<F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(future) = &mut self.future else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        if self.polls == 0 {
            // Drop the work in progress, as a crash would.
            self.future = None;
            return Poll::Ready(None);
        }
        self.polls -= 1;
        Poll::Pending
    }
}

/// Clients write less often once the record has been unchanged this long, which makes long waits cheap to simulate.
const CLIENT_IDLE_DELAY: Duration = Duration::from_secs(4);
/// The factor by which idle clients slow down.
const IDLE_SLOWDOWN_FACTOR: u32 = 40;

/// Simulates clients that write to every writable site.
async fn write(mut role: ProcessContext, pause: RangeInclusive<Duration>) {
    loop {
        let pause = role.random.duration(&pause);
        let is_active = {
            let state = role.world.state();
            role.plan.writes_at_full_rate || state.now() < state.api.changed_at + CLIENT_IDLE_DELAY
        };
        role.world
            .time
            .sleep(if is_active { pause } else { pause * IDLE_SLOWDOWN_FACTOR })
            .await;
        SimCaches::of(&role.world).client_write();
        let mut state = role.world.state();
        let sites: Vec<_> = state
            .servers
            .values()
            .filter(|server| server.accepts_writes())
            .map(|server| server.site.clone())
            .collect();
        for site in sites {
            state.client_write(&site);
        }
    }
}
