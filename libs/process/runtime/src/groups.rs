//! The watches of a controller that manages every group.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::watched_groups::GroupWatchEvent;
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_kubernetes::{GroupEvent, watch_groups, watch_write_leases};
use bloodraven_service::config::Config;
use bloodraven_service::{BoxError, Context};
use futures::stream::{Stream, StreamExt, unfold};

use crate::clients::{Clients, connect_to_api_server};

/// The consuming loop is alive while it waits for an event, or asks for the next one within this time.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);

/// Streams the events of every group until the process stops. The controller becomes ready once all groups have been
/// listed. `heartbeat` names the consuming loop.
pub fn watch_group_events<C: Config>(
    context: &Context<C>,
    clients: &Clients,
    heartbeat: &'static str,
) -> impl Stream<Item = GroupWatchEvent> + Send + use<C> {
    let ready = context.health.register_check("groups");
    let heartbeat = context.health.register_heartbeat(heartbeat, HEARTBEAT_TIMEOUT);
    let events = watch_groups(clients.client.clone(), clients.namespace.as_deref());
    let watch = (events, context.cancel.clone(), ready, heartbeat);
    unfold(watch, |(mut events, cancel, ready, heartbeat)| async move {
        let news = loop {
            match heartbeat
                .beat_while_waiting(cancel.run_until_cancelled(events.next()))
                .await??
            {
                GroupEvent::Listed => ready.set_ready(),
                GroupEvent::Applied(group) => break GroupWatchEvent::Applied(Arc::from(group)),
                GroupEvent::Deleted { key, .. } => break GroupWatchEvent::Deleted(key),
                GroupEvent::Unreadable { key, problem } => break GroupWatchEvent::Unreadable { key, problem },
            }
        };
        Some((news, (events, cancel, ready, heartbeat)))
    })
}

/// Follows every group's write lease until the process stops, also while it stands by. A leader often dies together with
/// a primary, and its successor then knows how long that primary's lease has gone without a renewal.
pub fn follow_write_leases<C: Config>(context: &Context<C>, latest_probes: LatestProbes) {
    let shared = context.with_config(Arc::new(context.config.common().clone()));
    context.tasks.spawn_loop("leases", async move {
        let follow = async {
            let client = connect_to_api_server(&shared).await?;
            let changes = watch_write_leases(client, shared.config.kubernetes.namespace.as_deref());
            latest_probes.follow_leases(changes, &shared.clock).await;
            Ok::<(), BoxError>(())
        };
        shared.cancel.run_until_cancelled(follow).await.unwrap_or(Ok(()))
    });
}
