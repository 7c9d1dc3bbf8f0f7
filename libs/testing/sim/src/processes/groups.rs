//! The simulated watch on the group.

use std::future::ready;
use std::sync::Arc;

use bloodraven_controllers::common::watched_groups::{self, GroupFeed, GroupWatchEvent};
use bloodraven_types::Group;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt, once, unfold};

use crate::bus::{Body, Inbox};
use crate::world::World;

/// Streams the current group, then each version from the watch.
pub(super) fn versions(world: &World, inbox: Inbox) -> impl Stream<Item = Arc<Group>> + use<> {
    let changes = unfold(inbox, |inbox| async move {
        loop {
            if let Body::Changed(group) = inbox.next().await.body {
                return Some((group, inbox));
            }
        }
    });
    once(ready(Arc::new(world.group()))).chain(changes)
}

/// Streams the same versions as watch events.
pub(super) fn watch_events(world: &World, inbox: Inbox) -> impl Stream<Item = GroupWatchEvent> + use<> {
    versions(world, inbox).map(GroupWatchEvent::Applied)
}

/// Runs the production loop that manages a group, with the tasks that `begin` creates.
pub(super) async fn manage_group(
    group_events: impl Stream<Item = GroupWatchEvent>,
    should_continue: fn(&Group, &Group) -> bool,
    mut begin: impl FnMut(&mut GroupFeed) -> Vec<BoxFuture<'static, ()>>,
) {
    let (begun, tasks) = mpsc::unbounded();
    let supervised = watched_groups::supervise_groups(group_events, should_continue, |feed| {
        for task in begin(feed) {
            // The receiver lives as long as this loop, so every task is run.
            let _ = begun.unbounded_send(task);
        }
    });
    futures::join!(supervised, tasks.for_each_concurrent(None, |task| task));
}
