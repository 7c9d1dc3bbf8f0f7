//! The queries that several parts of the backups share.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow};
use bloodraven_archive::TableSelector;
use bloodraven_mysql::Administrator;
pub(crate) use bloodraven_mysql_admin::query::*;
use bloodraven_mysql_admin::table::Table;
pub(crate) use bloodraven_types::sql::identifier;

/// The libraries of the plugins that tables and logged statements can name, separated by semicolons. The others, such as for
/// replication or auditing, would only hinder a scratch server.
pub(crate) const REPLAY_PLUGINS: &str = "SELECT GROUP_CONCAT(DISTINCT plugin_library SEPARATOR ';') FROM information_schema.plugins \
     WHERE plugin_status = 'ACTIVE' AND plugin_type IN ('AUTHENTICATION', 'FTPARSER', 'STORAGE ENGINE')";

pub(crate) fn is_among(table: &Table, selectors: &[TableSelector]) -> bool {
    (selectors.iter()).any(|selector| selector.selects(&table.schema, &table.name))
}

/// Whether `ALTER TABLE … DISCARD TABLESPACE` has taken the table's rows away.
pub(crate) async fn is_discarded(session: &mut Administrator, table: &Table) -> bool {
    /// `ER_TABLESPACE_DISCARDED`.
    const DISCARDED: u16 = 1814;
    let read = refusal(session, &format!("SELECT COUNT(*) FROM {}", table.quoted())).await;
    matches!(read, Ok(Some((DISCARDED, _))))
}

/// Reads the result of [`REPLAY_PLUGINS`].
pub(crate) fn split_plugins(libraries: &str) -> BTreeSet<String> {
    libraries.split_terminator(';').map(str::to_owned).collect()
}

/// A `server_id` that is very unlikely to be in use.
pub(crate) fn unused_server_id() -> Result<u32> {
    Ok(getrandom::u32().map_err(|error| anyhow!("cannot get a random number: {error}"))? | (1 << 31))
}

/// The offsets of the server's `SYSTEM` time zone in January and July, in minutes.
pub(crate) async fn time_zone_offsets(session: &mut Administrator) -> Result<[i32; 2]> {
    let offset = |day| format!("TIMESTAMPDIFF(MINUTE, '{day}', CONVERT_TZ('{day}', '+00:00', 'SYSTEM'))");
    Ok([
        value(session, &offset("2025-01-01")).await?,
        value(session, &offset("2025-07-01")).await?,
    ])
}
