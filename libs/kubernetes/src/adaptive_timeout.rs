//! The timeout for requests about a Lease.
//!
//! A short timeout notices a dead connection while there is still time to renew. But a request that is always abandoned never succeeds on
//! an API server that is merely slow. So the timeout follows the latency that was observed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::failure::Failure;

/// The longest timeout. A holder with the default lease of 10 s can still ask its peers after one request has taken this long.
const LONGEST: Duration = Duration::from_secs(4);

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

    /// Calls `send` with the timeout for a request of this method, and learns from how long it took.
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
        let of = |limit: &Mutex<Duration>| *limit.lock().unwrap_or_else(PoisonError::into_inner);
        // A write is never faster than a read.
        let limit = of(current).max(of(&self.read));
        let began = Instant::now();
        let answer = send(limit).await;
        *current.lock().unwrap_or_else(PoisonError::into_inner) = next(self.shortest, limit, began.elapsed());
        answer
    }
}

fn next(shortest: Duration, limit: Duration, took: Duration) -> Duration {
    let longest = LONGEST.max(shortest);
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

    /// The timeout grows after a timeout, stays long while answers are slow, and is short again after a fast answer or a second timeout.
    #[test]
    fn the_timeout_follows_the_latency() {
        let second = Duration::from_secs(1);
        assert_eq!(next(second, second, second), LONGEST);
        assert_eq!(next(second, LONGEST, second * 3), LONGEST);
        assert_eq!(next(second, LONGEST, second / 100), second);
        assert_eq!(next(second, LONGEST, LONGEST), second);
    }
}
