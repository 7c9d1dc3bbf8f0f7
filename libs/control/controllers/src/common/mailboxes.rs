//! The mailboxes of tasks that each serve one group.

use std::collections::HashMap;
use std::hash::Hash;

use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc::{self, error::TrySendError};

/// How many messages of one group can be queued. Further messages are left on the stream, which redelivers them.
const CAPACITY: usize = 256;

/// The messages for one task. The stream ends when the [`Mailboxes`] are dropped.
pub type Mailbox<M> = BoxStream<'static, M>;

/// The result of posting a message.
#[must_use]
pub enum PostResult<M> {
    /// The message is queued.
    Queued,
    /// The mailbox is full.
    Full,
    /// No task was serving the key. The caller must start one with this mailbox, which contains the message.
    Opened(Mailbox<M>),
}

/// The mailboxes by key. Messages are boxed because a channel allocates space for 32 at a time.
pub struct Mailboxes<K, M>(HashMap<K, mpsc::Sender<Box<M>>>);

impl<K, M> Default for Mailboxes<K, M> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Clone + Eq + Hash, M: Send + 'static> Mailboxes<K, M> {
    /// Puts a message into the mailbox of the task that serves `key`.
    pub fn post(&mut self, key: &K, message: M) -> PostResult<M> {
        let Some(sender) = self.0.get(key) else {
            return self.open(key, message);
        };
        match sender.try_send(Box::new(message)) {
            Ok(()) => PostResult::Queued,
            Err(TrySendError::Full(_)) => PostResult::Full,
            Err(TrySendError::Closed(message)) => self.open(key, *message),
        }
    }

    /// Creates a mailbox with its first message, and removes the mailboxes of tasks that have exited.
    fn open(&mut self, key: &K, first: M) -> PostResult<M> {
        self.0.retain(|_, sender| !sender.is_closed());
        let (sender, mut receiver) = mpsc::channel(CAPACITY);
        self.0.insert(key.clone(), sender);
        let later = stream::poll_fn(move |context| receiver.poll_recv(context)).map(|message| *message);
        PostResult::Opened(stream::iter([first]).chain(later).boxed())
    }

    /// Whether a task serves `key`.
    pub fn is_served(&self, key: &K) -> bool {
        self.0.get(key).is_some_and(|sender| !sender.is_closed())
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::{CAPACITY, Mailboxes, PostResult};

    /// A full mailbox keeps its order and does not block other mailboxes, and a task that has exited is replaced.
    #[test]
    fn each_key_has_a_bounded_mailbox() {
        let mut all = Mailboxes::default();
        let PostResult::Opened(orders) = all.post(&"orders", 0) else {
            panic!("the first message opens no mailbox");
        };
        assert!((1..=CAPACITY).all(|number| matches!(all.post(&"orders", number), PostResult::Queued)));
        assert!(matches!(all.post(&"orders", 0), PostResult::Full));
        for _ in 0..2 {
            assert!(matches!(all.post(&"carts", 0), PostResult::Opened(_)));
        }
        drop(all);
        assert_eq!(orders.collect().now_or_never(), Some(Vec::from_iter(0..=CAPACITY)));
    }
}
