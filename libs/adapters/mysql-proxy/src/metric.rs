//! The proxy's metrics.

use std::time::Duration;

const SESSIONS: &str = "bloodraven_proxy_sessions";
const PINNED_SESSIONS: &str = "bloodraven_proxy_pinned_sessions";
const HOLDING: &str = "bloodraven_proxy_holding";
const REGISTERED: &str = "bloodraven_proxy_registered";
const HOLD_SECONDS: &str = "bloodraven_proxy_hold_seconds";
const MOVES: &str = "bloodraven_proxy_moves_total";
const DROPPED: &str = "bloodraven_proxy_dropped_sessions_total";

/// Describes the proxy's metrics.
pub fn describe_metrics() {
    metrics::describe_gauge!(SESSIONS, "Open client connections.");
    metrics::describe_gauge!(
        PINNED_SESSIONS,
        "Sessions that have been unable to move for at least a second."
    );
    metrics::describe_gauge!(HOLDING, "1 while the proxy holds sessions for a failover.");
    metrics::describe_gauge!(
        REGISTERED,
        "1 while the proxy is registered on the primary, so that a planned failover waits for it."
    );
    metrics::describe_histogram!(
        HOLD_SECONDS,
        "How long a command waited for its session to be restored."
    );
    metrics::describe_counter!(MOVES, "Sessions that were restored on a new server connection.");
    metrics::describe_counter!(
        DROPPED,
        "Client connections that the proxy closed, by reason: connection-limit, hold-timeout, idle-pinned, not-restored or primary-lost."
    );
    metrics::counter!(MOVES).increment(0);
    // `increase()` misses the first value of a new series.
    for reason in [
        "connection-limit",
        "hold-timeout",
        "idle-pinned",
        "not-restored",
        "primary-lost",
    ] {
        metrics::counter!(DROPPED, "reason" => reason).increment(0);
    }
}

pub(crate) fn add_sessions(count: f64) {
    metrics::gauge!(SESSIONS).increment(count);
}

pub(crate) fn set_pinned(count: usize) {
    metrics::gauge!(PINNED_SESSIONS).set(u32::try_from(count).unwrap_or(u32::MAX));
}

pub(crate) fn set_holding(is_holding: bool) {
    metrics::gauge!(HOLDING).set(u8::from(is_holding));
}

pub(crate) fn set_registered(is_registered: bool) {
    metrics::gauge!(REGISTERED).set(u8::from(is_registered));
}

pub(crate) fn record_hold(length: Duration) {
    metrics::histogram!(HOLD_SECONDS).record(length);
}

pub(crate) fn count_move() {
    metrics::counter!(MOVES).increment(1);
}

pub(crate) fn count_dropped(reason: &'static str) {
    metrics::counter!(DROPPED, "reason" => reason).increment(1);
}
