//! Lets an operation outlast an outage of the bucket.

use std::time::Duration;

use bloodraven_bucket::Bucket;
use tokio::time::Instant;

use crate::progress::Progress;

/// For each request.
const MAX_OUTAGE: Duration = Duration::from_secs(180);
/// More than an archiver's longest delay between attempts, and its first write.
const ARCHIVER_RECOVERY: Duration = Duration::from_secs(30);
/// How often a waiting operation checks that the store accepts writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);

/// A client that waits for the store, and shows the reason as the operation's progress.
pub(crate) fn tolerate(bucket: &Bucket, progress: &Progress) -> Bucket {
    let progress = progress.clone();
    bucket.for_operation(MAX_OUTAGE, move |error| {
        tracing::warn!(%error, "waiting for the bucket");
        progress.report(format!("waiting for the bucket: {error}"));
    })
}

/// The end of a wait for an archiver. An archiver that could not write to the bucket is neither stuck nor gone.
pub(crate) struct Deadline {
    end: Instant,
    next_write: Instant,
}

impl Deadline {
    pub(crate) fn after(timeout: Duration) -> Self {
        Self {
            end: Instant::now() + timeout,
            next_write: Instant::now() + WRITE_INTERVAL,
        }
    }

    /// Stores throttle writes separately, so the caller's reads may not notice an outage.
    pub(crate) async fn has_expired(&mut self, bucket: &Bucket) -> bool {
        if Instant::now() >= self.next_write {
            // Only an outage matters here, and the client records it.
            let _ = bucket.prepare().await;
            self.next_write = Instant::now() + WRITE_INTERVAL;
        }
        Instant::now() > extend(self.end, bucket.last_outage())
    }
}

fn extend(deadline: Instant, last_outage: Option<Instant>) -> Instant {
    last_outage.map_or(deadline, |outage| {
        deadline.max(outage.min(deadline + MAX_OUTAGE) + ARCHIVER_RECOVERY)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archiver gets time to recover from an outage, but repeated outages do not prolong the wait for ever.
    #[test]
    fn an_outage_extends_a_deadline() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for (outage, expected) in [
            (None, 100),
            (Some(0), 100),
            (Some(90), 120),
            (Some(160), 190),
            (Some(9000), 310),
        ] {
            assert_eq!(extend(at(100), outage.map(at)), at(expected), "{outage:?}");
        }
    }
}
