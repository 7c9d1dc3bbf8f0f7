//! Names and statements for the guard that runs inside a server. The sidecar's `guard.sql` implements the guard.
//!
//! A read-only server accepts no writes, so the guard and the sidecar signal their state with user-level locks. A
//! running sidecar holds `bloodraven.lease`. The running guard event holds `bloodraven.guard`, and also
//! `bloodraven.fenced` while its fence is in effect. A sidecar holds `bloodraven.anew` to have the running event
//! replaced by a new execution.

use std::time::{Duration, Instant};

use bloodraven_ports::GuardObservation;

use crate::rows::{ResultSets, RowParseError, column, only_row};

/// The lock that a running sidecar holds on its server.
pub const GUARD_LOCK: &str = "bloodraven.lease";
/// The schema of the guard's event.
pub const GUARD_SCHEMA: &str = "bloodraven";
/// The guard's event.
pub const GUARD_EVENT: &str = "lease_guard";

/// Restarts the event scheduler, which releases its locks. A single statement, so that the scheduler is never left off.
pub(crate) const RESTART_EVENT_SCHEDULER: &str = "SET GLOBAL event_scheduler = OFF, GLOBAL event_scheduler = ON;";

/// Builds the query for the guard's state: whether its event is enabled, the scheduler is on, a sidecar holds its lock,
/// and the guard is watching. An event that is in another schema, is not enabled, or is invisible to the account counts
/// as missing. A read-only server counts as watched: it starts no events, but does so as soon as it becomes writable.
/// The event of an older release does not run continuously, so its last execution time is checked instead.
pub(crate) fn observation_query() -> String {
    format!(
        "SELECT COUNT(*) AS event_enabled, @@GLOBAL.event_scheduler = 'ON' AS scheduler_on, \
         IS_USED_LOCK('{GUARD_LOCK}') IS NOT NULL AS lock_held, \
         @@GLOBAL.read_only = 1 OR IS_USED_LOCK('bloodraven.guard') IS NOT NULL OR COALESCE(MAX(event_definition NOT LIKE '%bloodraven.guard%' \
         AND COALESCE(TIMESTAMPDIFF(SECOND, CONVERT_TZ(last_executed, time_zone, '+00:00'), UTC_TIMESTAMP()), 0) <= {MAX_EVENT_AGE_SECONDS}), 0) AS watches \
         FROM information_schema.events \
         WHERE event_schema = '{GUARD_SCHEMA}' AND event_name = '{GUARD_EVENT}' AND status = 'ENABLED'"
    )
}

/// Parses the result of [`observation_query`].
pub(crate) fn parse_observation(answer: &ResultSets) -> Result<GuardObservation, RowParseError> {
    let row = only_row(answer, 0)?;
    Ok(GuardObservation {
        event_enabled: column(row, "event_enabled")?,
        scheduler_on: column(row, "scheduler_on")?,
        lock_held: column(row, "lock_held")?,
        watches: column(row, "watches")?,
    })
}

/// Maximum age, in seconds, of the last execution of an event that is scheduled every second.
const MAX_EVENT_AGE_SECONDS: u32 = 5;

/// Builds the statement that reports to the guard how long writes remain allowed. The guard uses whichever of `left`
/// and `ends_at` expires first, because this statement may be delayed and the server's clock may be stepped back.
pub(crate) fn renewal_statement(left: Duration, ends_at: i128) -> String {
    format!(
        "SET SESSION sql_log_bin = 0, SESSION lock_wait_timeout = 1, SESSION innodb_lock_wait_timeout = 1; \
         INSERT INTO {GUARD_SCHEMA}.lease (id, server_uuid, renewals, left_ms, ends_at) \
         VALUES (1, @@server_uuid, 1, {}, '1970-01-01' + INTERVAL {ends_at} MICROSECOND) AS told ON DUPLICATE KEY UPDATE \
         renewals = lease.renewals + 1, server_uuid = told.server_uuid, left_ms = told.left_ms, ends_at = told.ends_at",
        left.as_millis()
    )
}

/// A reading of the server's clock, in microseconds since the Unix epoch, and the local time at which it arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerClock {
    pub(crate) reading: i64,
    pub(crate) received_at: Instant,
}

impl ServerClock {
    /// Returns a lower bound for the server's clock once `left` has passed. The clock had already advanced when the
    /// reading arrived.
    pub(crate) fn lower_bound_after(self, left: Duration) -> i128 {
        let micros = |span: Duration| i128::try_from(span.as_micros()).unwrap_or(i128::MAX / 4);
        i128::from(self.reading) + micros(self.received_at.elapsed()) + micros(left)
    }
}
