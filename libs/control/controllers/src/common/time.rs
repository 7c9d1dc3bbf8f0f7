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

/// Like [`timeout`], but does not blame the other side for this process's own delays. A timer that fires late shows how
/// long a task currently waits for a processor, and a request waits that long several times.
pub(crate) async fn timeout_allowing_for_load<C: Clock, F: Future>(
    clock: &C,
    within: Duration,
    future: F,
) -> Option<F::Output> {
    const NORMAL_LATENESS: Duration = Duration::from_millis(20);
    const WAITS_PER_REQUEST: u32 = 4;
    let (end, mut future) = (clock.monotonic() + within, pin!(future));
    if let Some(output) = timeout(clock, within, &mut future).await {
        return Some(output);
    }
    let lateness = clock.monotonic().saturating_sub(end);
    if lateness <= NORMAL_LATENESS {
        return None;
    }
    timeout(clock, lateness.min(within) * WAITS_PER_REQUEST, future).await
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_types::Timestamp;

    use super::*;

    /// The clock of a process in which every timer fires late.
    #[derive(Clone)]
    struct LateClock<C>(C, Duration);

    impl<C: Clock> Clock for LateClock<C> {
        fn now(&self) -> Timestamp {
            self.0.now()
        }

        fn monotonic(&self) -> Duration {
            self.0.monotonic()
        }

        async fn sleep(&self, duration: Duration) {
            self.0.sleep(duration + self.1).await;
        }
    }

    /// Only an overloaded process extends its timeout, and only in proportion to its own delay.
    #[test]
    fn only_an_overloaded_process_waits_longer() {
        let completes = |lateness, duration| {
            let world = WorldBuilder::new(1).build();
            let (clock, late) = (world.clock(), LateClock(world.clock(), Duration::from_millis(lateness)));
            let request = clock.sleep(Duration::from_millis(duration));
            let outcome = world.run(timeout_allowing_for_load(&late, Duration::from_secs(1), request));
            outcome.unwrap().is_some()
        };
        assert!(!completes(10, 1_030));
        assert!(completes(300, 2_400));
        assert!(!completes(300, 3_000));
    }
}
