//! One group's tasks, with the clients of this program: the shipped loops, its sign of life, and looks for programs that reach no server.

use std::sync::Arc;

use bloodraven_bus::{Connection, Presence, answer_sites};
use bloodraven_controllers::common::probe;
use bloodraven_controllers::common::watched_groups::GroupFeed;
use bloodraven_controllers::topology_manager::group;
use bloodraven_controllers::topology_manager::steps::Generation;
use bloodraven_failover::detection::PrimarySight;
use bloodraven_ports::Actor;
use bloodraven_service::{SystemClock, Tasks};
use bloodraven_types::{Group, GroupKey, SiteName};
use bloodraven_worker::{DatabaseContext, GroupTools};
use futures::FutureExt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The answers to programs that ask whether the group is looked after.
struct PresenceAnswers {
    presence: Presence,
    clock: SystemClock,
}

impl group::Presence for PresenceAnswers {
    async fn answer(&mut self, is_ready: bool) -> bool {
        self.presence.answer(is_ready, &self.clock).await
    }
}

/// Begins to look after a group. The tasks end with the token, or when the feed is dropped.
pub(crate) fn spawn(
    tasks: &Tasks,
    tools: GroupTools,
    connection: Connection,
    feed: &mut GroupFeed,
    generation: Generation,
) {
    let key = feed.latest().key.clone();
    let looks = answer_looks(
        tools.ctx.clone(),
        connection.clone(),
        feed.subscribe(),
        tools.cancel.clone(),
    );
    tasks.spawn(format!("looks {key}"), looks);
    let presence = presence_answers(connection, key, tools.ctx.clock).boxed();
    let (seen, _) = watch::channel(PrimarySight::Undecided);
    for (name, task) in group::tasks(tools, || feed.subscribe(), generation, (presence, seen)) {
        tasks.spawn(Arc::<str>::from(name), task);
    }
}

async fn presence_answers(connection: Connection, key: GroupKey, clock: SystemClock) -> Option<PresenceAnswers> {
    match Presence::of(&connection, Actor::TopologyManager(&key)).await {
        Ok(presence) => Some(PresenceAnswers { presence, clock }),
        Err(error) => {
            tracing::error!(group = %key, %error, "programs that ask are not told that the group is looked after");
            None
        }
    }
}

/// Looks at the server of a site whenever a program that reaches none asks.
async fn answer_looks(
    ctx: DatabaseContext,
    connection: Connection,
    group: watch::Receiver<Arc<Group>>,
    cancel: CancellationToken,
) {
    let key = group.borrow().key.clone();
    let look = |site: SiteName| {
        let (ctx, group) = (ctx.clone(), group.borrow().clone());
        async move { probe::state_now(&ctx, &group, &site).await }
    };
    let mut gone = group.clone();
    let replaced = async { while gone.changed().await.is_ok() {} };
    let answered = async {
        tokio::select! {
            answered = answer_sites(&connection, &key, look) => answered,
            () = replaced => Ok(()),
        }
    };
    if let Some(Err(error)) = cancel.run_until_cancelled(Box::pin(answered)).await {
        tracing::error!(group = %key, %error, "programs that ask get no look at the group's servers");
    }
}
