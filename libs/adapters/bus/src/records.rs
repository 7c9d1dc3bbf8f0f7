//! The feed of committed records, which keeps only the latest record of each group.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bloodraven_messages::v1::Message;
use bloodraven_types::GroupKey;
use tokio::sync::Notify;

/// How many groups can have an unread record. Beyond that, a group is skipped until its next record.
const MAX_GROUPS: usize = 10_000;

/// Committed records as they are announced. A newer record replaces an unread one of the same group. Use the feed only
/// to warm up and to notice that a run has advanced: announcements can be lost and are not stored.
#[derive(Clone, Debug, Default)]
pub struct RecordFeed {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Keyed by group and by whether the record is for an emergency failover. A group may have one of each.
    latest: Mutex<BTreeMap<(GroupKey, bool), Message>>,
    arrived: Notify,
}

impl RecordFeed {
    /// The next record. Cancel safe. One reader only.
    pub async fn next(&self) -> Message {
        loop {
            // `notify_one` stores a permit if the reader is not waiting, so a record that arrives after this check is
            // not missed.
            if let Some((_, message)) = self.lock().pop_first() {
                return message;
            }
            self.shared.arrived.notified().await;
        }
    }

    pub(crate) fn put(&self, message: Message) {
        let mut latest = self.lock();
        let key = (message.about.group.clone(), message.payload.is_of_emergency());
        if latest.len() < MAX_GROUPS || latest.contains_key(&key) {
            latest.insert(key, message);
        }
        drop(latest);
        self.shared.arrived.notify_one();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<(GroupKey, bool), Message>> {
        // The map is consistent after every statement, so a poisoned lock is safe to use.
        self.shared.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
