//! The connection IDs that sessions had on earlier server connections. A client may still pass one to `KILL`, although the
//! current primary may have given it to another session. Each proxy publishes its list there for the other proxies.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::mutex::lock;

/// The monitor's user variable with the IDs, which commas separate.
pub(crate) const VARIABLE: &str = "former_connection_ids";
/// How long an ID is kept after its session has ended, since a watchdog may not have noticed that yet.
const RETENTION: Duration = Duration::from_secs(600);
/// A proxy that is missing for this long is assumed to have stopped.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);

/// A session keeps one for each of its former IDs.
pub(crate) type Claim = Arc<()>;

/// Each ID's claim, and when it was last seen to be held.
#[derive(Default)]
pub(crate) struct FormerIds(Mutex<HashMap<u32, (Weak<()>, Instant)>>);

impl FormerIds {
    pub(crate) fn insert(&self, id: u32, now: Instant) -> Claim {
        let mut all = lock(&self.0);
        let claim = all.get(&id).and_then(|(claim, _)| claim.upgrade()).unwrap_or_default();
        all.insert(id, (Arc::downgrade(&claim), now));
        claim
    }

    /// `None` stands for any ID.
    pub(crate) fn contains(&self, id: Option<u32>) -> bool {
        let all = lock(&self.0);
        id.map_or(!all.is_empty(), |id| all.contains_key(&id))
    }

    /// Forgets the expired IDs, and returns the others.
    pub(crate) fn prune(&self, now: Instant) -> Vec<u32> {
        let mut all = lock(&self.0);
        all.retain(|_, (claim, held_at)| {
            if claim.strong_count() > 0 {
                *held_at = now;
            }
            now - *held_at < RETENTION
        });
        all.keys().copied().collect()
    }
}

/// Tracks whether all proxies have followed a move. The former IDs of one that has not are still unknown.
#[derive(Default)]
pub(crate) struct Peers {
    /// The largest recent number of proxies, and when it was last seen.
    expected: Option<(usize, Instant)>,
    pub(crate) are_missing: bool,
}

impl Peers {
    /// Records that this proxy has registered.
    pub(crate) fn record_arrival(&mut self, now: Instant) {
        self.expected = self.expected.map(|(count, _)| (count, now));
        self.are_missing = true;
    }

    pub(crate) fn record_count(&mut self, count: usize, now: Instant) {
        if self
            .expected
            .is_none_or(|(expected, at)| count >= expected || now >= at + PEER_TIMEOUT)
        {
            (self.expected, self.are_missing) = (Some((count, now)), false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a move, a proxy that left the old primary first is awaited until it arrives or the timeout expires.
    #[test]
    fn a_late_proxy_is_awaited() {
        let start = Instant::now();
        for (count, delay) in [(2, Duration::ZERO), (1, PEER_TIMEOUT)] {
            let mut peers = Peers::default();
            peers.record_count(2, start);
            peers.record_count(1, start);
            assert!(!peers.are_missing);
            peers.record_arrival(start + RETENTION);
            peers.record_count(1, start + RETENTION);
            assert!(peers.are_missing);
            peers.record_count(count, start + RETENTION + delay);
            assert!(!peers.are_missing);
        }
    }

    /// An ID that two sessions had on different servers expires only some time after both have ended.
    #[test]
    fn an_id_outlasts_its_sessions() {
        let (ids, start) = (FormerIds::default(), Instant::now());
        let first = ids.insert(7, start);
        drop(ids.insert(7, start));
        assert_eq!(ids.prune(start + RETENTION * 2), [7]);
        drop(first);
        assert_eq!(ids.prune(start + RETENTION * 5 / 2), [7]);
        assert!(ids.prune(start + RETENTION * 3).is_empty());
    }
}
