//! Timeouts on the ports' clock, so that a simulation controls time.

use std::pin::pin;
use std::time::Duration;

use bloodraven_ports::Clock;
use futures::future::{Either, select};

/// The future's output, or `None` if it does not complete in time.
pub async fn timeout<C: Clock, F: Future>(clock: &C, within: Duration, future: F) -> Option<F::Output> {
    match select(pin!(future), pin!(clock.sleep(within))).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(((), _)) => None,
    }
}
