//! An adaptive timeout for Lease requests.
//!
//! A short timeout detects a dead connection while there is still time to renew, but would make every request fail on
//! an API server that is merely slow. The timeout therefore follows the observed latency.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::failure::Failure;

/// The maximum timeout. With the default 10 s lease, a holder still has time to ask its peers after one request has
/// taken this long.
const MAX_TIMEOUT: Duration = Duration::from_secs(4);

/// Reads and writes are tracked separately, since admission webhooks and a slow etcd disk delay only writes.
#[derive(Clone, Debug)]
pub(crate) struct AdaptiveTimeout {
    shortest: Duration,
    read: Arc<Mutex<Duration>>,
    write: Arc<Mutex<Duration>>,
}

impl AdaptiveTimeout {
    pub(crate) fn new(shortest: Duration) -> Self {
        Self {
            shortest,
            read: Arc::new(Mutex::new(shortest)),
            write: Arc::new(Mutex::new(shortest)),
        }
    }

    /// Calls `send` with the current timeout for `method`, and adjusts the timeout to the observed latency.
    pub(crate) async fn run<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        method: http::Method,
        send: impl FnOnce(Duration) -> F,
    ) -> Result<T, Failure> {
        let current = if method == http::Method::GET {
            &self.read
        } else {
            &self.write
        };
        let load = |limit: &Mutex<Duration>| *limit.lock().unwrap_or_else(PoisonError::into_inner);
        // A write is never faster than a read.
        let limit = load(current).max(load(&self.read));
        let began = Instant::now();
        let answer = send(limit).await;
        *current.lock().unwrap_or_else(PoisonError::into_inner) = next_timeout(self.shortest, limit, began.elapsed());
        answer
    }
}

fn next_timeout(shortest: Duration, limit: Duration, took: Duration) -> Duration {
    let longest = MAX_TIMEOUT.max(shortest);
    if took < limit {
        (took * 2).clamp(shortest, longest)
    } else if limit < longest {
        longest
    } else {
        // The server is unreachable, not slow: a short request notices its return sooner.
        shortest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The timeout grows after a request times out, stays long while responses are slow, and resets after a fast
    /// response or a second timeout.
    #[test]
    fn the_timeout_follows_the_latency() {
        let second = Duration::from_secs(1);
        assert_eq!(next_timeout(second, second, second), MAX_TIMEOUT);
        assert_eq!(next_timeout(second, MAX_TIMEOUT, second * 3), MAX_TIMEOUT);
        assert_eq!(next_timeout(second, MAX_TIMEOUT, second / 100), second);
        assert_eq!(next_timeout(second, MAX_TIMEOUT, MAX_TIMEOUT), second);
    }
}
