//! Opens a session that accepts a table which is older than the primary's settings, or was created without them.
//!
//! The replication account may not change these settings for its session: that privilege would also let it forge GTIDs. But a session
//! begins with the global values, so the controllers' account turns them off for the moment of one login.

use anyhow::{Context as _, Result};
use bloodraven_mysql::Administrator;

use crate::clients::Clients;
use crate::sites::Server;
use crate::sql;

/// The setting that refuses some definitions.
pub(super) const STRICT_MODE: &[&str] = &["innodb_strict_mode"];
/// The settings that refuse a table without a primary key, or add a column to it.
pub(super) const PRIMARY_KEY: &[&str] = &["sql_require_primary_key", "sql_generate_invisible_primary_key"];

/// Whether `innodb_strict_mode` causes this error: a row that could be too large, or an option that InnoDB would ignore.
pub(super) fn is_caused_by_strict_mode(code: u16) -> bool {
    [1031, 1118, 1478].contains(&code)
}

/// A new session with the same server, without these settings. `None` if the present one has none of them.
pub(super) async fn reconnect(clients: &Clients, server: &mut Server, settings: &[&str]) -> Result<Option<Server>> {
    let query = format!(
        "SHOW VARIABLES WHERE variable_name IN ('{}') AND value = 'ON'",
        settings.join("', '")
    );
    if sql::rows(&mut server.session, &query).await?.is_empty() {
        return Ok(None);
    }
    let enabled = sql::rows(&mut server.session, &query.replacen("SHOW", "SHOW GLOBAL", 1)).await?;
    let names = Vec::from_iter(enabled.iter().map(|row| row.text("variable_name").to_owned()));
    let (clients, address, uuid) = (clients.clone(), server.address.clone(), server.uuid.clone());
    // A task of its own restores the values even if the caller is dropped.
    let login = tokio::spawn(async move {
        let set =
            |value: &str| String::from_iter(names.iter().map(|name| format!("SET GLOBAL {name} = {value}; "))) + "DO 0";
        let mut controller = Administrator::connect(&clients.mysql, &address).await?;
        controller.query(&set("OFF")).await?;
        let opened = Server::open(&clients, address, uuid).await;
        controller.query(&set("ON")).await?;
        controller.close().await;
        opened
    });
    let opened = login
        .await?
        .context("cannot open a session that accepts the table's definition")?;
    Ok(Some(opened))
}
