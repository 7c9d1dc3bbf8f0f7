//! A subscription's unread messages, bounded in bytes.
//!
//! The client limits only the number of messages, and each may be 1 MiB. A dedicated task therefore drains the client's
//! queue without waiting for the reader.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_nats::{HeaderMap, Message};
use futures::{Stream, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::unconstrained;
use tokio::time::Instant;
use tracing::warn;

/// The size limit of a small message, in bytes. Small messages have their own budget, so large ones cannot crowd them
/// out.
pub(crate) const MAX_SMALL_MESSAGE_BYTES: usize = 8 << 10;
/// The byte budget for inquiries, which are tiny. A component may answer on two subjects per group.
pub(crate) const INQUIRY_BUDGET_BYTES: usize = 256 << 10;
/// Minimum interval between warnings about dropped messages.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// The memory that a parsed header occupies, however short it is.
const HEADER_BYTES: usize = 256;

/// Messages in arrival order. Dropping the backlog ends the subscription.
#[derive(Debug)]
pub(crate) struct Backlog {
    /// Boxed, because a channel allocates 32 slots at a time.
    messages: mpsc::UnboundedReceiver<(Box<Message>, OwnedSemaphorePermit)>,
    /// How many were dropped since the last warning.
    dropped: Arc<AtomicUsize>,
    warned: Option<Instant>,
}

impl Backlog {
    /// Buffers up to `room` bytes of small messages and the same amount of large ones, and drops the rest.
    pub(crate) fn of(subscription: impl Stream<Item = Message> + Send + 'static, room: usize) -> Self {
        let (sender, messages) = mpsc::unbounded_channel();
        let dropped = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&dropped);
        // Tokio would make the task yield after 128 messages, while the connection reads thousands per poll.
        tokio::spawn(unconstrained(async move {
            let [small, large] = [room; 2].map(|bytes| Arc::new(Semaphore::new(bytes)));
            let mut arriving = std::pin::pin!(subscription.take_until(sender.closed()));
            while let Some(mut message) = arriving.next().await {
                let room = if message.length > MAX_SMALL_MESSAGE_BYTES {
                    &large
                } else {
                    &small
                };
                if let Ok(permit) = Arc::clone(room).try_acquire_many_owned(memory_size(&message)) {
                    // The payload is a slice of the client's read buffer and would keep the whole buffer alive.
                    message.payload = message.payload.to_vec().into();
                    let _ = sender.send((Box::new(message), permit));
                } else {
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        }));
        Self {
            messages,
            dropped,
            warned: None,
        }
    }

    /// The next message, or `None` once the client is closed. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Message> {
        let (message, _) = self.messages.recv().await?;
        // Warn from the reader, because blocking log output must not stall the draining task.
        if self.warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            let count = self.dropped.swap(0, Ordering::Relaxed);
            if count > 0 {
                self.warned = Some(Instant::now());
                warn!(count, "dropped messages: the backlog of unread messages is full");
            }
        }
        Some(*message)
    }
}

/// The approximate memory used by a buffered message.
fn memory_size(message: &Message) -> u32 {
    let names = message.headers.iter().flat_map(HeaderMap::iter);
    let headers: usize = names.map(|(_, values)| values.len()).sum();
    u32::try_from(size_of::<Message>() + message.length + headers * HEADER_BYTES).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One poll drains a flood from the client's queue. Messages that fit are kept, a small message behind the flood
    /// survives, and reading frees space.
    #[tokio::test]
    async fn a_flood_is_cut_and_a_small_message_passes() {
        let message = |length| Message {
            subject: "flood".into(),
            reply: None,
            payload: vec![0; length].into(),
            headers: None,
            status: None,
            description: None,
            length,
        };
        let (client, mut queue) = mpsc::unbounded_channel();
        for length in [100_000; 300].into_iter().chain([MAX_SMALL_MESSAGE_BYTES]) {
            client.send(message(length)).unwrap();
        }
        let mut backlog = Backlog::of(futures::stream::poll_fn(move |cx| queue.poll_recv(cx)), 1 << 20);
        backlog.next().await.unwrap();
        let rest = std::iter::from_fn(|| backlog.messages.try_recv().ok());
        let sizes: Vec<_> = rest.map(|(message, _)| message.payload.len()).collect();
        assert_eq!(sizes, [[100_000; 9].as_slice(), &[MAX_SMALL_MESSAGE_BYTES]].concat());
        client.send(message(1_000_000)).unwrap();
        drop(client);
        assert_eq!(backlog.next().await.map(|message| message.length), Some(1_000_000));
    }
}
