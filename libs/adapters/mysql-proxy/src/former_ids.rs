//! The connection IDs that sessions had on earlier server connections. A client may still pass one to `KILL`, although the
//! current primary may have given it to another session. Each proxy publishes its list there, and adopts those of the
//! others, so that the IDs outlast a rolling restart.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::mutex::lock;

/// The monitor's user variable with the result of [`FormerIds::publish`].
pub(crate) const VARIABLE: &str = "former_connection_ids";
/// How long an ID is kept after its session has ended, since a watchdog may not have noticed that yet.
const RETENTION: Duration = Duration::from_secs(600);
/// A proxy that is missing for this long is assumed to have stopped.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);

/// A session keeps one for each of its former IDs.
pub(crate) type Claim = Arc<()>;

/// Each ID's claim, and when it expires unless that is still held.
#[derive(Default)]
pub(crate) struct FormerIds(Mutex<HashMap<u32, (Weak<()>, Instant)>>);

impl FormerIds {
    pub(crate) fn insert(&self, id: u32, now: Instant) -> Claim {
        let mut all = lock(&self.0);
        let claim = all.get(&id).and_then(|(claim, _)| claim.upgrade()).unwrap_or_default();
        all.insert(id, (Arc::downgrade(&claim), now + RETENTION));
        claim
    }

    /// `None` stands for any ID.
    pub(crate) fn contains(&self, id: Option<u32>) -> bool {
        let all = lock(&self.0);
        id.map_or(!all.is_empty(), |id| all.contains_key(&id))
    }

    /// Forgets the expired IDs, and lists the others as `,<id>/<minutes left>`. The minutes are rounded down, so that two proxies
    /// cannot keep an ID alive for each other.
    pub(crate) fn publish(&self, now: Instant) -> String {
        let mut all = lock(&self.0);
        all.retain(|_, (claim, expiry)| {
            if claim.strong_count() > 0 {
                *expiry = now + RETENTION;
            }
            now < *expiry
        });
        all.iter()
            .map(|(id, (_, expiry))| format!(",{id}/{}", (*expiry - now).as_secs() / 60))
            .collect()
    }

    /// Adds the IDs that a proxy has published. The list may be as old as [`PEER_TIMEOUT`].
    pub(crate) fn adopt(&self, list: &str, now: Instant) {
        let parse = |entry: &str| {
            let (id, minutes) = entry.split_once('/')?;
            let left = Duration::from_secs(u64::from(minutes.parse::<u8>().ok()?) * 60);
            Some((id.parse().ok()?, now + left.checked_sub(PEER_TIMEOUT)?))
        };
        let mut all = lock(&self.0);
        for (id, published) in list.split(',').filter_map(parse) {
            let (_, expiry) = all.entry(id).or_insert((Weak::new(), published));
            *expiry = published.max(*expiry);
        }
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

    /// An ID outlasts the proxy that had it, and still expires while two others exchange their lists.
    #[test]
    fn adopted_ids_expire() {
        let (proxies, start) = ([FormerIds::default(), FormerIds::default()], Instant::now());
        let mut lists = ",7/10".to_owned();
        for second in 0..=600 {
            let now = start + Duration::from_secs(second);
            proxies.iter().for_each(|proxy| proxy.adopt(&lists, now));
            lists = proxies.iter().map(|proxy| proxy.publish(now)).collect();
            assert_eq!(proxies[1].contains(Some(7)), second < 570, "{second}");
        }
    }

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
        assert_eq!(ids.publish(start + RETENTION * 2), ",7/10");
        drop(first);
        assert_eq!(ids.publish(start + RETENTION * 5 / 2), ",7/5");
        assert!(ids.publish(start + RETENTION * 3).is_empty());
    }
}
