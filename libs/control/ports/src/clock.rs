//! The clock port, which lets simulations control time.

use std::future::Future;
use std::time::Duration;

use bloodraven_types::Timestamp;

/// Wall-clock time for records, monotonic time for timeouts, and sleeping.
pub trait Clock: Clone + Send + Sync + 'static {
    /// The wall-clock time. Use it for records, and never compare it with another machine's clock.
    fn now(&self) -> Timestamp;

    /// The monotonic time since an arbitrary start.
    fn monotonic(&self) -> Duration;

    /// Completes after `duration`.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;
}
