//! Watches the groups, and runs the tasks that keep each group's labels, DNS record and taints in sync.

use bloodraven_controllers::common::watched_groups::supervise_groups;
use bloodraven_controllers::publisher::Kind;
use bloodraven_runtime::{BusOnlyConfig, Clients, watch_group_events};
use bloodraven_service::Context;

use crate::Publisher;

/// Watches the groups and publishes each as it changes.
pub(crate) fn spawn(context: &Context<BusOnlyConfig>, clients: &Clients, publisher: Publisher) {
    let news = watch_group_events(context, clients, "reconcile");
    let (cancel, tasks) = (context.cancel.clone(), context.tasks.clone());
    let published = supervise_groups(
        news,
        |_, _| true,
        move |feed| {
            for kind in Kind::ALL {
                let name = format!("{} of {}", kind.name(), feed.latest().key);
                let follow = publisher.clone().keep_in_sync(kind, feed.subscribe(), feed.pace());
                let cancel = cancel.clone();
                tasks.spawn(name, async move {
                    cancel.run_until_cancelled(follow).await;
                });
            }
        },
    );
    context.tasks.spawn_loop("reconcile", published);
}
