//! Starts one group's tasks with this binary's clients: the controller loops, presence replies, and site probes for
//! components that have no access to the servers.

use std::sync::Arc;

use bloodraven_bus::{Connection, Presence, serve_site_probes};
use bloodraven_controllers::common::probe;
use bloodraven_controllers::common::watched_groups::GroupFeed;
use bloodraven_controllers::topology_manager::group;
use bloodraven_controllers::topology_manager::steps::Generation;
use bloodraven_health::detection::PrimaryState;
use bloodraven_ports::Actor;
use bloodraven_runtime::{DatabaseContext, TopologyContext};
use bloodraven_service::{SystemClock, Tasks};
use bloodraven_types::{Group, GroupKey, SiteName};
use futures::FutureExt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Replies to components that ask whether the group has a topology manager.
struct PresenceResponder {
    presence: Presence,
    clock: SystemClock,
}

impl group::PresenceResponder for PresenceResponder {
    async fn reply(&mut self, is_ready: bool) -> bool {
        self.presence.respond(is_ready, &self.clock).await
    }
}

/// Starts managing a group. The tasks stop when the token is cancelled or the feed is dropped.
pub(crate) fn spawn(
    tasks: &Tasks,
    tools: TopologyContext,
    connection: Connection,
    feed: &mut GroupFeed,
    generation: Generation,
) {
    let key = feed.latest().key.clone();
    let looks = serve_probe_requests(
        tools.ctx.clone(),
        connection.clone(),
        feed.subscribe(),
        tools.cancel.clone(),
    );
    tasks.spawn(format!("looks {key}"), looks);
    let presence = presence_responder(connection, key, tools.ctx.clock).boxed();
    let (seen, _) = watch::channel(PrimaryState::Undecided);
    for (name, task) in group::create_tasks(tools, || feed.subscribe(), generation, presence, seen) {
        tasks.spawn(Arc::<str>::from(name), task);
    }
}

async fn presence_responder(connection: Connection, key: GroupKey, clock: SystemClock) -> Option<PresenceResponder> {
    match Presence::of(&connection, Actor::TopologyManager(&key)).await {
        Ok(presence) => Some(PresenceResponder { presence, clock }),
        Err(error) => {
            tracing::error!(group = %key, %error, "cannot subscribe to presence requests; the group will appear to have no topology manager");
            None
        }
    }
}

/// Probes a site's server on request, for components that have no access to the servers.
async fn serve_probe_requests(
    ctx: DatabaseContext,
    connection: Connection,
    group: watch::Receiver<Arc<Group>>,
    cancel: CancellationToken,
) {
    let key = group.borrow().key.clone();
    let look = |site: SiteName| {
        let (ctx, group) = (ctx.clone(), group.borrow().clone());
        // Boxed, because the queue of requests reserves the memory of one probe even while it is empty.
        Box::pin(async move { probe::probe_site_state(&ctx, &group, &site).await })
    };
    let mut gone = group.clone();
    let replaced = async { while gone.changed().await.is_ok() {} };
    let answered = async {
        tokio::select! {
            answered = serve_site_probes(&connection, &key, look) => answered,
            () = replaced => Ok(()),
        }
    };
    if let Some(Err(error)) = cancel.run_until_cancelled(Box::pin(answered)).await {
        tracing::error!(group = %key, %error, "cannot serve site probe requests from other components");
    }
}
