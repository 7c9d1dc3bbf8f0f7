//! The mailboxes of tasks that each serve one group, and the acknowledgement of what is put into them.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use bloodraven_bus::Delivery;
use bloodraven_controllers::common::commands::Receipt;
use bloodraven_controllers::status_writer::group::LaterReceipt;
use tokio::sync::mpsc;

/// How many messages of one group can wait; more are left to the stream, which brings them again.
const MAILBOX: usize = 256;

/// The acknowledgement of a message of the bus.
pub struct Acknowledgement(pub Delivery);

impl Receipt for Acknowledgement {
    fn done(self) {
        self.0.done();
    }
}

impl LaterReceipt for Acknowledgement {
    fn later(self, delay: Duration) {
        self.0.later(delay);
    }
}

/// What became of a message for a task.
pub enum Posted<M> {
    /// It waits for the task.
    Taken,
    /// The mailbox is full.
    Full,
    /// No task serves the key, or the one that did has ended.
    NoTask(M),
}

/// The mailboxes, by what their tasks serve.
pub struct Mailboxes<K, M>(HashMap<K, mpsc::Sender<M>>);

impl<K, M> Default for Mailboxes<K, M> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Eq + Hash, M> Mailboxes<K, M> {
    /// Puts a message into the mailbox of the task that serves `key`.
    pub fn post(&self, key: &K, message: M) -> Posted<M> {
        let Some(mailbox) = self.0.get(key) else {
            return Posted::NoTask(message);
        };
        match mailbox.try_send(message) {
            Ok(()) => Posted::Taken,
            Err(mpsc::error::TrySendError::Full(_)) => Posted::Full,
            Err(mpsc::error::TrySendError::Closed(message)) => Posted::NoTask(message),
        }
    }

    /// Makes the mailbox of a task that is about to begin, with its first message in it. Those of tasks that have ended go.
    pub fn open(&mut self, key: K, first: M) -> mpsc::Receiver<M> {
        self.0.retain(|_, mailbox| !mailbox.is_closed());
        let (mailbox, messages) = mpsc::channel(MAILBOX);
        if mailbox.try_send(first).is_ok() {
            self.0.insert(key, mailbox);
        }
        messages
    }

    /// Whether a task serves `key`.
    pub fn is_served(&self, key: &K) -> bool {
        self.0.get(key).is_some_and(|mailbox| !mailbox.is_closed())
    }

    /// Lets each task end once it has served what waits.
    pub fn close(&mut self) {
        self.0.clear();
    }
}
