//! Background snapshots. A foreground `SAVE` would stop Valkey's reads, and keep Dragonfly from extending a pause.

use bloodraven_ports::CacheError;
use redis::cmd;

use crate::connections::Connection;
use crate::info::Info;
use crate::observe::{info, malformed, section};

/// Parts of the errors by which the engines report another snapshot, or a rewrite of the append-only file.
const BUSY_ERRORS: [&str; 3] = ["already in progress", "BGSAVE right now", "SAVING"];

pub(crate) async fn start(connection: &mut Connection) -> Result<bool, CacheError> {
    match connection.query(&cmd("BGSAVE"), "BGSAVE").await {
        Err(CacheError::Refused { detail, .. }) if BUSY_ERRORS.iter().any(|busy| detail.contains(busy)) => Ok(false),
        answer => answer.map(|_| true),
    }
}

pub(crate) async fn result(connection: &mut Connection) -> Result<Option<bool>, CacheError> {
    let answer = connection.query(&section("persistence"), "INFO").await?;
    let persistence = info(connection, &answer)?;
    parse_result(&persistence).ok_or_else(|| malformed(connection, "INFO persistence", "no state of BGSAVE".to_owned()))
}

fn parse_result(persistence: &Info) -> Option<Option<bool>> {
    // Dragonfly 1.40 never resets `rdb_bgsave_in_progress`, and does not update `rdb_last_bgsave_status`.
    if let Some(saving) = persistence.number("saving") {
        let is_written = persistence.number("last_success_save")? > persistence.number("last_failed_save")?;
        return Some((saving == 0).then_some(is_written));
    }
    let is_written = persistence.get("rdb_last_bgsave_status")? == "ok";
    Some((persistence.number("rdb_bgsave_in_progress")? == 0).then_some(is_written))
}
