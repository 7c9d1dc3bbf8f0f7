//! Lets an operation outlast an outage of the bucket.

use std::time::Duration;

use bloodraven_bucket::Bucket;
use tokio::time::Instant;

use crate::progress::Progress;

/// For each request.
const MAX_OUTAGE: Duration = Duration::from_secs(180);
/// More than an archiver's longest delay between attempts, and its first write.
const ARCHIVER_RECOVERY: Duration = Duration::from_secs(30);

/// A client that waits for the store, and shows the reason as the operation's progress.
pub(crate) fn tolerate(bucket: &Bucket, progress: &Progress) -> Bucket {
    let progress = progress.clone();
    bucket.for_operation(MAX_OUTAGE, move |error| {
        tracing::warn!(%error, "waiting for the bucket");
        progress.report(format!("waiting for the bucket: {error}"));
    })
}

/// Whether a wait for an archiver is over. An archiver that could not reach the bucket is neither stuck nor gone.
pub(crate) fn has_expired(deadline: Instant, bucket: &Bucket) -> bool {
    Instant::now() > extend(deadline, bucket.last_outage())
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
