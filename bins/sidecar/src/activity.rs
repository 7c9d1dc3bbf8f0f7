//! Exports the local server's load as metrics, so that the dashboard and the alerts need no exporter.
//!
//! The sidecar outlives its server, whose counters then begin again. So it exports rates instead of counters.

use std::time::Duration;

use bloodraven_mysql::{Activity, LocalServer};
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(15);

const CONNECTIONS: &str = "bloodraven_mysql_connections";
const MAX_CONNECTIONS: &str = "bloodraven_mysql_max_connections";
const RUNNING: &str = "bloodraven_mysql_running_threads";
const LOCK_WAITS: &str = "bloodraven_mysql_lock_waits";
const LONGEST_LOCK_WAIT: &str = "bloodraven_mysql_longest_lock_wait_seconds";
const OLDEST_TRANSACTION: &str = "bloodraven_mysql_oldest_transaction_seconds";
const STATEMENTS: &str = "bloodraven_mysql_statements_per_second";
const SLOW_STATEMENTS: &str = "bloodraven_mysql_slow_statements_per_second";
const ROWS_READ: &str = "bloodraven_mysql_rows_read_per_second";
const PAGES_READ: &str = "bloodraven_mysql_disk_pages_read_per_second";

pub(crate) fn describe_metrics() {
    metrics::describe_gauge!(CONNECTIONS, "Open connections to the server.");
    metrics::describe_gauge!(MAX_CONNECTIONS, "The server's max_connections.");
    metrics::describe_gauge!(RUNNING, "Threads that are executing a statement.");
    metrics::describe_gauge!(
        LOCK_WAITS,
        "Sessions that wait for a row, table, metadata or backup lock."
    );
    metrics::describe_gauge!(LONGEST_LOCK_WAIT, "The longest current wait for such a lock.");
    metrics::describe_gauge!(OLDEST_TRANSACTION, "The age of the oldest open transaction.");
    metrics::describe_gauge!(
        STATEMENTS,
        "Statements that clients sent, over the last reading interval."
    );
    metrics::describe_gauge!(
        SLOW_STATEMENTS,
        "Statements that exceeded long_query_time, over the last reading interval."
    );
    metrics::describe_gauge!(ROWS_READ, "Rows that InnoDB read, over the last reading interval.");
    metrics::describe_gauge!(
        PAGES_READ,
        "Pages that were not in the buffer pool, over the last reading interval."
    );
}

/// Never returns.
pub(crate) async fn export(server: &LocalServer) {
    let mut previous: Option<(Instant, Activity)> = None;
    loop {
        let read = server.read_activity().await;
        let read = read.inspect_err(|error| tracing::debug!(%error, "cannot read the server's load"));
        let current = read.ok().map(|activity| (Instant::now(), activity));
        // An old value would keep an alert firing for a server that is down.
        let level = |field: fn(&Activity) -> f64| current.as_ref().map_or(f64::NAN, |(_, activity)| field(activity));
        let rate = |field: fn(&Activity) -> f64| {
            let rate = previous.zip(current).map(|((then, before), (now, after))| {
                (field(&after) - field(&before)) / now.duration_since(then).as_secs_f64()
            });
            rate.filter(|rate| *rate >= 0.0).unwrap_or(f64::NAN)
        };
        metrics::gauge!(CONNECTIONS).set(level(|activity| activity.connections));
        metrics::gauge!(MAX_CONNECTIONS).set(level(|activity| activity.max_connections));
        metrics::gauge!(RUNNING).set(level(|activity| activity.running));
        metrics::gauge!(LOCK_WAITS).set(level(|activity| activity.lock_waits));
        metrics::gauge!(LONGEST_LOCK_WAIT).set(level(|activity| activity.longest_lock_wait));
        metrics::gauge!(OLDEST_TRANSACTION).set(level(|activity| activity.oldest_transaction));
        metrics::gauge!(STATEMENTS).set(rate(|activity| activity.statements));
        metrics::gauge!(SLOW_STATEMENTS).set(rate(|activity| activity.slow_statements));
        metrics::gauge!(ROWS_READ).set(rate(|activity| activity.rows_read));
        metrics::gauge!(PAGES_READ).set(rate(|activity| activity.pages_read_from_disk));
        previous = current;
        sleep(INTERVAL).await;
    }
}
