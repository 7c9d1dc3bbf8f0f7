//! Whether the bus can be used, as the readiness check tells it.

use std::time::Duration;

use bloodraven_bus::Connection;
use bloodraven_service::ReadinessCheck;

/// How often readiness looks at the connection.
const BUS_CHECK: Duration = Duration::from_secs(2);
/// How soon it looks again when there was none: a process that has just started is connected within milliseconds, and
/// its restart should not last longer than it has to.
const BUS_RETRY: Duration = Duration::from_millis(50);
/// After how many attempts without an answer the reason is looked for.
const LOOK_INTO_SILENCE: u32 = 40;

/// Keeps the check true to the connection, for as long as it is polled.
pub(crate) async fn follow_bus(connection: &Connection, ready: &ReadinessCheck) {
    let (mut told, mut silent): (Option<String>, u32) = (None, 0);
    loop {
        let answers = connection.is_connected();
        silent = if answers { 0 } else { silent.saturating_add(1) };
        // Name servers are not asked at each attempt, and not about a connection that is only being made.
        if answers || silent % LOOK_INTO_SILENCE == 0 {
            let problem = connection.problem().await;
            if let Some(problem) = problem.as_ref().filter(|problem| told.as_ref() != Some(problem)) {
                tracing::warn!(problem, "the bus cannot be used");
            }
            told = problem;
        }
        let pause = if answers && told.is_none() {
            ready.ready();
            BUS_CHECK
        } else {
            let silence = || "the bus does not answer".to_owned();
            ready.unready(told.clone().unwrap_or_else(silence));
            BUS_RETRY
        };
        tokio::time::sleep(pause).await;
    }
}
