//! Routes facts and changes to the task of their group: one group's inputs one at a time, groups in parallel.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bloodraven_types::GroupKey;

use super::group::RecordInput;
use super::record_writer::PendingFacts;
use crate::common::commands::Receipt;
use crate::common::mailboxes::{Mailbox, Mailboxes, Posted};

/// How many groups can have a task before the watch has shown them. Facts may be ahead of the watch; but each task takes memory and asks the
/// API server, also about a group that does not exist.
const MOST_UNSEEN: usize = 16;

/// What the task of a group reads. The caller of [`Router::post`] starts that task.
pub struct GroupInputs<R> {
    /// The group.
    pub key: GroupKey,
    /// Its facts and changes.
    pub mailbox: Mailbox<RecordInput<R>>,
    /// What its record writer may have a use for before its turn.
    pub pending: PendingFacts,
}

/// The tasks of all groups. When it is dropped, each ends after what waits for it.
pub struct Router<R> {
    mailboxes: Mailboxes<GroupKey, RecordInput<R>>,
    pending: HashMap<GroupKey, PendingFacts>,
    /// The groups whose task a fact has started, and that the watch has not shown since.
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
    /// Routes the input to its group's task, or gives what a task is to be started with. `now` is the monotonic time.
    #[must_use]
    pub fn post(&mut self, key: GroupKey, input: RecordInput<R>, now: Duration) -> Option<GroupInputs<R>> {
        match input {
            RecordInput::Fact { receipt, .. } if !self.admits(&key) => {
                // The task of a real group gives its commands again when it starts, and requests and losses are told until they are answered.
                tracing::debug!(group = %key, "dropped a fact about one of too many unknown groups");
                receipt.done();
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
            pending.note(about, fact, now);
        }
        match self.mailboxes.post(&key, input) {
            Posted::Taken => None,
            Posted::Full => {
                tracing::warn!(group = %key, "a group's mailbox is full; the message comes again");
                None
            }
            Posted::Opened(mailbox) => Some(GroupInputs { key, mailbox, pending }),
        }
    }

    /// Whether a fact about this group has a task, or may start one.
    fn admits(&mut self, key: &GroupKey) -> bool {
        if self.mailboxes.is_served(key) {
            return true;
        }
        self.unseen.retain(|key| self.mailboxes.is_served(key));
        self.unseen.len() < MOST_UNSEEN && self.unseen.insert(key.clone())
    }
}
