//! Sessions for the queries of a restore that no port has.

use anyhow::{Context as _, Result, ensure};
use bloodraven_mysql::Administrator;
use bloodraven_types::sql::system_schemas;
use tokio::time::timeout;

use super::attempt::{STATEMENT_TIMEOUT, options};
use crate::sql;
use crate::task::Task;

pub(super) type Site<'a> = bloodraven_controllers::restore::Site<'a, Task>;

pub(super) async fn connect(site: &Site<'_>) -> Result<Administrator> {
    Ok(Administrator::connect(&options(site.attempt), &site.address).await?)
}

pub(super) async fn connect_as_replica(site: &Site<'_>) -> Result<Administrator> {
    let mut session = Administrator::connect_as_replica(&options(site.attempt), &site.client_address).await?;
    let server: String = sql::value(&mut session, "@@server_uuid").await?;
    ensure!(
        server == site.seen.server_uuid.to_string(),
        "its port and its adminPort lead to different servers"
    );
    Ok(session)
}

pub(super) async fn read_variables(site: &Site<'_>, names: &[&'static str]) -> Result<Vec<(&'static str, String)>> {
    let columns = Vec::from_iter(names.iter().map(|name| format!("@@GLOBAL.{name} AS {name}"))).join(", ");
    let read = async { sql::row(&mut connect(site).await?, &format!("SELECT {columns}")).await };
    let row = timeout(STATEMENT_TIMEOUT, read)
        .await
        .context("the server does not respond")??;
    names.iter().map(|name| Ok((*name, row.get(name)?))).collect()
}

pub(super) async fn has_tables(site: &Site<'_>) -> Result<bool> {
    let query = format!(
        "EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema NOT IN {})",
        system_schemas()
    );
    let read = async { sql::value::<u8>(&mut connect(site).await?, &query).await };
    Ok(timeout(STATEMENT_TIMEOUT, read)
        .await
        .context("the server does not respond")??
        == 1)
}

/// A clone of encrypted data would fail after it has dropped the site's own. A server that encrypts its redo log has a working key.
pub(super) async fn require_keyring(site: &Site<'_>) -> Result<()> {
    let found = read_variables(site, &["innodb_redo_log_encrypt"]).await?;
    ensure!(
        found.iter().all(|(_, value)| value == "1"),
        "the restored data is encrypted, but the server has innodb_redo_log_encrypt=OFF; complete the rollout, or enable that setting"
    );
    Ok(())
}
