//! Every process of a deployment as one task, with the shipped loops of libs/controllers, ended at any moment.

mod admission;
mod caches;
mod commands;
pub(crate) mod control;
mod groups;
mod labels;
mod process;
pub(crate) mod role;
mod sidecar;
mod topology;
mod writer;

use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bloodraven_controllers::common::commands::Work;
use bloodraven_types::SiteName;
use futures::future::{Either, LocalBoxFuture, select};
use futures::stream::{FuturesUnordered, StreamExt};

pub use admission::SimHolds;
pub use commands::perform;
pub use role::{
    ADMISSION, DRAGONFLY_PROMOTER, FENCER, LABELS, LAG_WATCHER, PROBER, PROMOTER, PUBLISHER, Plan, STATUS_WRITER,
    TOPOLOGY_MANAGER,
};
pub use writer::SimRecordWriter;

use crate::bus::{Inbox, Subscription};
use crate::cache::SimCaches;
use crate::random::Random;
use crate::world::World;
use commands::SimTopologyManager;
use process::Process;
pub(crate) use role::{ProcessContext, sidecar_of};

/// The processes of a deployment.
pub struct Processes {
    world: World,
    plan: Plan,
    random: Random,
    roles: Vec<LocalBoxFuture<'static, ()>>,
}

/// A future that is dropped once it has been polled so often: a process that is ended at one of its awaits. It has no
/// output then.
pub struct EndedAfter<F> {
    future: Option<Pin<Box<F>>>,
    polls: u64,
}

impl Processes {
    /// All processes, ready to begin.
    pub fn new(world: &World, plan: Plan) -> Self {
        let random = world.state().random.fork();
        let mut processes = Self {
            world: world.clone(),
            plan,
            random,
            roles: Vec::new(),
        };
        processes.hearing(STATUS_WRITER, Subscription::Facts, |role, inbox| {
            Box::pin(writer::run(role, inbox))
        });
        processes.hearing(ADMISSION, Subscription::Changes, |role, inbox| {
            Box::pin(admission::serve(role, inbox))
        });
        processes.carrying_out(FENCER, World::fencer);
        processes.carrying_out(LAG_WATCHER, World::lag_watcher);
        processes.carrying_out(PROMOTER, World::promoter);
        let commanded = processes.role(PROBER);
        let commands = commanded
            .world
            .listen(Subscription::Commands(<SimTopologyManager as Work>::COMMANDS));
        processes.carrying_out(PUBLISHER, World::publisher);
        if world.group().spec.dragonfly.is_some() {
            let role = processes.role(DRAGONFLY_PROMOTER);
            let commands = role.world.listen(Subscription::Commands(caches::Promoter::COMMANDS));
            processes.watching(role, commands, |role, commands, changes| {
                Box::pin(caches::serve(role, commands, changes))
            });
        }
        // One process looks after the group, and carries out commands in the role `commanded`.
        let manager = processes.role(TOPOLOGY_MANAGER);
        processes.watching(manager, commands, move |role, commands, changes| {
            Box::pin(topology::serve((role, changes), (commanded.clone(), commands)))
        });
        processes.hearing(LABELS, Subscription::Changes, |role, inbox| {
            Box::pin(labels::follow(role, inbox))
        });
        if world.group().spec.write_lease.enabled {
            processes.sidecars(world);
        }
        if let Some(pause) = processes.plan.client_pause.clone() {
            let role = processes.role("client");
            processes.roles.push(Box::pin(write(role, pause)));
        }
        processes
    }

    /// A sidecar beside every server, and the guard inside.
    fn sidecars(&mut self, world: &World) {
        let sites: Vec<SiteName> = world.state().servers.keys().cloned().collect();
        world.state().post_guards();
        for site in sites {
            let role = self.role(sidecar_of(&site));
            let beside =
                move |role| -> LocalBoxFuture<'static, ()> { Box::pin(sidecar::stand_beside(role, site.clone())) };
            let process = Process::new(role, Vec::new(), Box::new(beside));
            self.roles.push(Box::pin(process));
        }
    }

    /// Lets all processes act until `story` is over.
    pub async fn play<T>(self, story: impl Future<Output = T>) -> T {
        let mut roles: FuturesUnordered<_> = self.roles.into_iter().collect();
        let all_roles = async move { while roles.next().await.is_some() {} };
        let mut all_roles = Box::pin(all_roles);
        let story = Box::pin(story);
        match select(story, all_roles.as_mut()).await {
            Either::Left((output, _)) => output,
            Either::Right(((), story)) => story.await,
        }
    }

    fn role(&mut self, name: &'static str) -> ProcessContext {
        ProcessContext {
            world: self.world.seen_by(name),
            plan: self.plan.clone(),
            random: self.random.fork(),
            name,
        }
    }

    fn hearing(
        &mut self,
        name: &'static str,
        hears: Subscription,
        life: impl Fn(ProcessContext, Inbox) -> LocalBoxFuture<'static, ()> + 'static,
    ) {
        let role = self.role(name);
        let inbox = role.world.listen(hears);
        let heard = inbox.clone();
        let process = Process::new(role, vec![inbox], Box::new(move |role| life(role, heard.clone())));
        self.roles.push(Box::pin(process));
    }

    /// A process that takes commands and also watches the group.
    fn watching(
        &mut self,
        role: ProcessContext,
        commands: Inbox,
        life: impl Fn(ProcessContext, Inbox, Inbox) -> LocalBoxFuture<'static, ()> + 'static,
    ) {
        let changes = role.world.listen(Subscription::Changes);
        let inboxes = vec![commands.clone(), changes.clone()];
        let life = move |role| life(role, commands.clone(), changes.clone());
        self.roles.push(Box::pin(Process::new(role, inboxes, Box::new(life))));
    }

    fn carrying_out<W: Work>(&mut self, name: &'static str, work: fn(&World) -> W) {
        self.hearing(name, Subscription::Commands(W::COMMANDS), move |role, inbox| {
            let work = work(&role.world);
            Box::pin(commands::serve(role, inbox, work))
        });
    }
}

impl<F: Future> EndedAfter<F> {
    /// A future that ends at its await of that number, when it gets that far.
    pub fn after(polls: u64, future: F) -> Self {
        Self {
            future: Some(Box::pin(future)),
            polls,
        }
    }
}

impl<F: Future> Future for EndedAfter<F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(future) = &mut self.future else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        if self.polls == 0 {
            // Whatever it was doing is dropped here, as the end of a process drops it.
            self.future = None;
            return Poll::Ready(None);
        }
        self.polls -= 1;
        Poll::Pending
    }
}

/// Once the record has not moved for so long, clients write less often: a story's long waits cost little then.
const LIVELY: Duration = Duration::from_secs(4);
/// By how much less often.
const CALM: u32 = 40;

/// Clients that try every site.
async fn write(mut role: ProcessContext, pause: RangeInclusive<Duration>) {
    loop {
        let pause = role.random.duration(&pause);
        let lively = {
            let state = role.world.state();
            role.plan.restless || state.now() < state.api.changed_at + LIVELY
        };
        role.world.time.sleep(if lively { pause } else { pause * CALM }).await;
        SimCaches::of(&role.world).client_write();
        let mut state = role.world.state();
        let sites: Vec<_> = state
            .servers
            .values()
            .filter(|server| server.serves_writes())
            .map(|server| server.site.clone())
            .collect();
        for site in sites {
            state.client_write(&site);
        }
    }
}
