//! Reads the proxies that are registered on a server. [`bloodraven_ports::proxy`] describes the protocol.

use std::time::Duration;

use bloodraven_ports::proxy::{ProxyReport, REPORT_VARIABLE, RegisteredProxy, lock_names};
use mysql_async::Row;

use crate::rows::{ResultSets, RowParseError, column, rows};

/// A list of SQL expressions: for each lock, the connection ID of the proxy that holds it, or `NULL`.
pub(crate) fn lock_holders() -> String {
    let holders: Vec<String> = lock_names().map(|name| format!("IS_USED_LOCK('{name}')")).collect();
    holders.join(", ")
}

/// Whether any proxy is registered. Needs neither a privilege nor the Performance Schema.
pub(crate) fn has_proxies_column() -> String {
    format!("COALESCE({}) IS NOT NULL AS has_proxies", lock_holders())
}

/// Lists the reports of the registered proxies.
pub(crate) fn reports_query() -> String {
    format!(
        "SELECT CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS UNSIGNED) AS now, LEFT(v.variable_value, 65536) AS report \
         FROM performance_schema.user_variables_by_thread v STRAIGHT_JOIN performance_schema.threads t ON t.thread_id = v.thread_id \
         WHERE v.variable_name = '{REPORT_VARIABLE}' AND t.processlist_id IN ({})",
        lock_holders()
    )
}

pub(crate) fn parse_reports(answer: &ResultSets) -> Result<Vec<RegisteredProxy>, RowParseError> {
    rows(answer, 0).iter().map(parse_report).collect()
}

fn parse_report(row: &Row) -> Result<RegisteredProxy, RowParseError> {
    let now: u64 = column(row, "now")?;
    let value = column::<Option<Vec<u8>>>(row, "report")?.unwrap_or_default();
    let value = String::from_utf8_lossy(&value);
    let (written, report) = value.split_once(' ').unwrap_or_default();
    Ok(RegisteredProxy {
        age: written
            .parse()
            .map_or(Duration::MAX, |written| Duration::from_millis(now.abs_diff(written))),
        report: ProxyReport::decode(report),
    })
}
