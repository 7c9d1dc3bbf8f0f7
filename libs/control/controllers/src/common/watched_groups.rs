//! The groups that a controller manages. Each group's tasks receive its latest version, and exit when it is deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use bloodraven_types::{Group, GroupKey};
use futures::stream::{Stream, StreamExt};
use tokio::sync::watch;

use super::pace::Pace;

/// A watch event about a group.
#[derive(Clone, Debug)]
pub enum GroupWatchEvent {
    /// The group was created or changed.
    Applied(Arc<Group>),
    /// The group was deleted, or is no longer managed.
    Deleted(GroupKey),
    /// The group exists, but this version of the controller cannot parse it.
    Unreadable {
        /// The group.
        key: GroupKey,
        /// The parse error.
        problem: String,
    },
}

/// The managed groups.
#[derive(Default)]
struct WatchedGroups {
    feeds: BTreeMap<GroupKey, GroupFeed>,
    /// The pace that the next new group gets.
    next_pace: Pace,
}

/// Delivers the latest version of one group to its tasks. Dropping it makes them exit at their next check.
pub struct GroupFeed {
    latest: Arc<Group>,
    senders: Vec<watch::Sender<Arc<Group>>>,
    pace: Pace,
}

/// Delivers groups to their tasks until `events` ends, then stops the tasks. `start_tasks` is called for each new
/// group, and again when `can_keep_tasks` rejects a new version.
///
/// An unreadable group keeps its tasks, with the last readable version, because their work is still needed.
pub async fn supervise_groups(
    events: impl Stream<Item = GroupWatchEvent>,
    can_keep_tasks: impl Fn(&Group, &Group) -> bool,
    mut start_tasks: impl FnMut(&mut GroupFeed),
) {
    let mut groups = WatchedGroups::default();
    let mut events = std::pin::pin!(events);
    while let Some(event) = events.next().await {
        match event {
            GroupWatchEvent::Applied(group) => groups
                .handle_applied(group, &can_keep_tasks)
                .into_iter()
                .for_each(&mut start_tasks),
            GroupWatchEvent::Deleted(key) => groups.handle_deleted(&key),
            GroupWatchEvent::Unreadable { key, problem } => {
                tracing::warn!(group = %key, problem, "cannot parse the group; keeping its last readable version");
            }
        }
    }
}

impl WatchedGroups {
    /// Delivers a version to the group's tasks if `can_keep_tasks` accepts the old and new versions. Otherwise, or for
    /// a new group, stops any old tasks and returns the feed to start new ones with.
    fn handle_applied(
        &mut self,
        group: Arc<Group>,
        can_keep_tasks: impl FnOnce(&Group, &Group) -> bool,
    ) -> Option<&mut GroupFeed> {
        if let Some(feed) = self.feeds.get_mut(&group.key)
            && can_keep_tasks(&feed.latest, &group)
        {
            for sender in &feed.senders {
                sender.send_replace(Arc::clone(&group));
            }
            feed.latest = group;
            return None;
        }
        let pace = self.feeds.remove(&group.key).map(|feed| feed.pace).unwrap_or_else(|| {
            let successor = self.next_pace.successor();
            std::mem::replace(&mut self.next_pace, successor)
        });
        pace.set_group_count(self.feeds.len() + 1);
        let feed = GroupFeed {
            latest: Arc::clone(&group),
            senders: Vec::new(),
            pace,
        };
        Some(self.feeds.entry(group.key.clone()).insert_entry(feed).into_mut())
    }

    /// Stops the tasks of a deleted group.
    fn handle_deleted(&mut self, key: &GroupKey) {
        self.feeds.remove(key);
        self.next_pace.set_group_count(self.feeds.len());
    }
}

impl GroupFeed {
    /// The latest version of the group.
    pub const fn latest(&self) -> &Arc<Group> {
        &self.latest
    }

    /// The pace of the group's periodic work.
    pub fn pace(&self) -> Pace {
        self.pace.clone()
    }

    /// A receiver for one task. Each task has its own channel, because tokio wakes the receivers of one channel in
    /// random order and a simulation run must be reproducible.
    pub fn subscribe(&mut self) -> watch::Receiver<Arc<Group>> {
        let (sender, receiver) = watch::channel(Arc::clone(&self.latest));
        self.senders.push(sender);
        receiver
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use bloodraven_sim::WorldBuilder;
    use futures::FutureExt;
    use futures::stream;

    use super::*;

    /// The tasks of an unreadable group keep running and continue with its next readable version. The tasks of a
    /// deleted group exit.
    #[test]
    fn an_unreadable_group_keeps_its_tasks() {
        let group = Arc::new(WorldBuilder::new(1).build().group());
        let unreadable = GroupWatchEvent::Unreadable {
            key: group.key.clone(),
            problem: "status.plannedFailover.phase: unknown word".to_owned(),
        };
        let applied = GroupWatchEvent::Applied(Arc::clone(&group));
        let gone = GroupWatchEvent::Deleted(group.key.clone());
        let events = [applied.clone(), unreadable.clone(), applied, gone, unreadable];
        let tasks = RefCell::new(Vec::<watch::Receiver<_>>::new());
        let mut alive = Vec::new();
        let events = stream::iter(events).inspect(|_| {
            let tasks = tasks.borrow();
            alive.push(tasks.iter().filter(|task| task.has_changed().is_ok()).count());
        });
        let supervised = supervise_groups(events, |_, _| true, |feed| tasks.borrow_mut().push(feed.subscribe()));
        assert_eq!(supervised.now_or_never(), Some(()));
        assert_eq!(alive, [0, 1, 1, 1, 0]);
    }
}
