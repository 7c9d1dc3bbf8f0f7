//! The group of a world as its programs watch it.

use std::future::ready;
use std::sync::Arc;

use bloodraven_controllers::common::watched_groups::{self, GroupFeed, GroupNews};
use bloodraven_types::Group;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt, once, unfold};

use crate::bus::{Body, Inbox};
use crate::world::World;

/// The group as it is, and each version that the watch brings.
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

/// The same as news of a watch.
pub(super) fn news(world: &World, inbox: Inbox) -> impl Stream<Item = GroupNews> + use<> {
    versions(world, inbox).map(GroupNews::Applied)
}

/// Has the group looked after by the tasks that `begin` makes, with the loop that ships.
pub(super) async fn look_after(
    news: impl Stream<Item = GroupNews>,
    goes_on: fn(&Group, &Group) -> bool,
    mut begin: impl FnMut(&mut GroupFeed) -> Vec<BoxFuture<'static, ()>>,
) {
    let (begun, tasks) = mpsc::unbounded();
    let looked_after = watched_groups::look_after(news, goes_on, |feed| {
        for task in begin(feed) {
            // Whatever is begun is played as long as this loop lives.
            let _ = begun.unbounded_send(task);
        }
    });
    futures::join!(looked_after, tasks.for_each_concurrent(None, |task| task));
}
