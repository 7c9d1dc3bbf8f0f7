//! Limits a listener's connections without letting one client lock the others out.
//!
//! A new connection is never refused, because idle ones could then keep the listener full. It instead displaces the
//! oldest connection of the client that has the most.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures::channel::oneshot;
use futures::future::{Either, select};

/// The open connections of one listener, by client. Clones share them.
#[derive(Clone, Debug)]
pub struct ConnectionLimit<K> {
    total: usize,
    per_client: usize,
    /// Oldest first.
    open: Arc<Mutex<Vec<OpenConnection<K>>>>,
}

#[derive(Debug)]
struct OpenConnection<K> {
    client: K,
    /// Dropped to displace the connection.
    keep: oneshot::Sender<()>,
}

/// One connection's place. Dropping it frees the place.
#[derive(Debug)]
pub struct ConnectionSlot(oneshot::Receiver<()>);

impl<K: Ord> ConnectionLimit<K> {
    /// Creates a limit of `total` connections, and of `per_client` for each client.
    pub fn new(total: usize, per_client: usize) -> Self {
        Self {
            total,
            per_client,
            open: Arc::default(),
        }
    }

    /// Gives a new connection a place.
    pub fn admit(&self, client: K) -> ConnectionSlot {
        let (keep, displaced) = oneshot::channel();
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|connection| !connection.keep.is_canceled());
        open.push(OpenConnection { client, keep });
        let mut counts: BTreeMap<&K, usize> = BTreeMap::new();
        for connection in open.iter() {
            *counts.entry(&connection.client).or_default() += 1;
        }
        let most = counts.values().copied().max().unwrap_or_default();
        let oldest = open
            .iter()
            .position(|connection| counts.get(&connection.client) == Some(&most));
        if let Some(oldest) = oldest.filter(|_| most > self.per_client || open.len() > self.total) {
            open.remove(oldest);
        }
        ConnectionSlot(displaced)
    }
}

impl ConnectionSlot {
    /// Runs `work`, or returns `None` as soon as the connection is displaced.
    pub async fn run<F: Future>(self, work: F) -> Option<F::Output> {
        match select(self.0, Box::pin(work)).await {
            Either::Left(_) => None,
            Either::Right((output, _)) => Some(output),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn survivors(limit: &ConnectionLimit<char>, clients: &str) -> String {
        let slots: Vec<_> = clients.chars().map(|client| (client, limit.admit(client))).collect();
        let outcomes = slots
            .into_iter()
            .map(|(client, slot)| slot.run(async move { client }).now_or_never());
        outcomes.map(|outcome| outcome.flatten().unwrap_or('-')).collect()
    }

    /// The client with the most connections loses its oldest, and closed connections free their places.
    #[test]
    fn the_largest_client_is_displaced() {
        let limit = ConnectionLimit::new(4, 2);
        assert_eq!(survivors(&limit, "abbbb"), "a--bb");
        assert_eq!(survivors(&limit, "abbcd"), "a-bcd");
        assert_eq!(survivors(&limit, "abcde"), "-bcde");
    }
}
