//! Routes facts and changes to the task of their group: one group's inputs one at a time, groups in parallel.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bloodraven_types::GroupKey;

use super::group::RecordInput;
use super::record_writer::PendingFacts;
use crate::common::commands::Receipt;
use crate::common::mailboxes::{Mailbox, Mailboxes, PostResult};

/// How many groups can have a task before the watch has reported them. Facts may be ahead of the watch, but each task
/// uses memory and queries the API server, even for a group that does not exist.
const MAX_UNSEEN_GROUPS: usize = 16;

/// The inputs of a group's task. The caller of [`Router::post`] starts that task.
pub struct GroupInputs<R> {
    /// The group.
    pub key: GroupKey,
    /// Its facts and changes.
    pub mailbox: Mailbox<RecordInput<R>>,
    /// Queued facts that its record writer may use ahead of their turn.
    pub pending: PendingFacts,
}

/// The tasks of all groups. When the router is dropped, each task exits after processing its queue.
pub struct Router<R> {
    mailboxes: Mailboxes<GroupKey, RecordInput<R>>,
    pending: HashMap<GroupKey, PendingFacts>,
    /// Groups whose task was started by a fact, and that the watch has not reported since.
    unseen: HashSet<GroupKey>,
}

impl<R> Default for Router<R> {
    fn default() -> Self {
        Self {
            mailboxes: Mailboxes::default(),
            pending: HashMap::new(),
            unseen: HashSet::new(),
        }
    }
}

impl<R: Receipt> Router<R> {
    /// Routes the input to its group's task, or returns the inputs to start a new task with. `now` is the monotonic
    /// time.
    #[must_use]
    pub fn post(&mut self, key: GroupKey, input: RecordInput<R>, now: Duration) -> Option<GroupInputs<R>> {
        match input {
            RecordInput::Fact { receipt, .. } if !self.can_route(&key) => {
                // Dropping is safe: a real group's task resends its commands when it starts, and requests and losses
                // are repeated until they are answered.
                tracing::debug!(group = %key, "dropped a fact about one of too many unknown groups");
                receipt.ack();
                return None;
            }
            RecordInput::Deleted | RecordInput::Unreadable(_) if !self.pending.contains_key(&key) => return None,
            RecordInput::Changed(_) => drop(self.unseen.remove(&key)),
            RecordInput::Fact { .. } | RecordInput::Deleted | RecordInput::Unreadable(_) => {}
        }
        if !self.mailboxes.is_served(&key) {
            self.pending.retain(|key, _| self.mailboxes.is_served(key));
        }
        let pending = self.pending.entry(key.clone()).or_default().clone();
        if let RecordInput::Fact { about, fact, .. } = &input {
            pending.push(about, fact, now);
        }
        match self.mailboxes.post(&key, input) {
            PostResult::Queued => None,
            PostResult::Full => {
                tracing::warn!(group = %key, "the group's mailbox is full; the message will be redelivered");
                None
            }
            PostResult::Opened(mailbox) => Some(GroupInputs { key, mailbox, pending }),
        }
    }

    /// Whether a fact about this group has a task, or may start one.
    fn can_route(&mut self, key: &GroupKey) -> bool {
        if self.mailboxes.is_served(key) {
            return true;
        }
        self.unseen.retain(|key| self.mailboxes.is_served(key));
        self.unseen.len() < MAX_UNSEEN_GROUPS && self.unseen.insert(key.clone())
    }
}
