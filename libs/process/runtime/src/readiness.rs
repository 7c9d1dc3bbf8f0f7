//! The readiness check for the bus.

use std::time::Duration;

use bloodraven_bus::Connection;
use bloodraven_service::ReadinessCheck;

/// How often the connection is checked.
const BUS_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How soon the connection is checked again while it is down. A new process connects within milliseconds, and a restart
/// should take no longer than necessary.
const BUS_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The cause of a missing connection is diagnosed after every this many failed checks.
const FAILURES_PER_DIAGNOSIS: u32 = 40;

/// Keeps the readiness check in sync with the connection, for as long as the future is polled.
pub(crate) async fn track_bus_readiness(connection: &Connection, ready: &ReadinessCheck) {
    let (mut reported, mut failures): (Option<String>, u32) = (None, 0);
    loop {
        let is_connected = connection.is_connected();
        failures = if is_connected { 0 } else { failures.saturating_add(1) };
        // Diagnosis queries DNS, so it does not run on every check, or while the connection is first being established.
        if is_connected || failures % FAILURES_PER_DIAGNOSIS == 0 {
            let problem = connection.problem().await;
            if let Some(problem) = problem.as_ref().filter(|problem| reported.as_ref() != Some(problem)) {
                tracing::warn!(problem, "the bus is unavailable");
            }
            reported = problem;
        }
        let pause = if is_connected && reported.is_none() {
            ready.set_ready();
            BUS_CHECK_INTERVAL
        } else {
            let default_problem = || "the bus is not responding".to_owned();
            ready.set_unready(reported.clone().unwrap_or_else(default_problem));
            BUS_RETRY_INTERVAL
        };
        tokio::time::sleep(pause).await;
    }
}
