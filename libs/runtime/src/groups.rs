//! The stream of group events for a controller that manages every group.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::watched_groups::GroupNews;
use bloodraven_kubernetes::{GroupEvent, watch_groups};
use bloodraven_service::Context;
use bloodraven_service::config::Config;
use futures::stream::{Stream, StreamExt, unfold};

use crate::clients::Clients;

/// The consuming loop is alive while it waits for an event, or asks for the next one within this time.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);

/// Streams the events of every group until the process stops. The controller becomes ready once all groups have been
/// listed. `heartbeat` names the consuming loop.
pub fn group_news<C: Config>(
    context: &Context<C>,
    clients: &Clients,
    heartbeat: &'static str,
) -> impl Stream<Item = GroupNews> + Send + use<C> {
    let ready = context.health.check("groups");
    let heartbeat = context.health.heartbeat(heartbeat, HEARTBEAT_TIMEOUT);
    let events = watch_groups(clients.client.clone(), clients.namespace.as_deref());
    let watch = (events, context.cancel.clone(), ready, heartbeat);
    unfold(watch, |(mut events, cancel, ready, heartbeat)| async move {
        let news = loop {
            match heartbeat.idle(cancel.run_until_cancelled(events.next())).await?? {
                GroupEvent::Listed => ready.ready(),
                GroupEvent::Applied(group) => break GroupNews::Applied(Arc::from(group)),
                GroupEvent::Deleted { key, .. } => break GroupNews::Gone(key),
                GroupEvent::Unreadable { key, problem } => break GroupNews::Unreadable { key, problem },
            }
        };
        Some((news, (events, cancel, ready, heartbeat)))
    })
}
