//! Waits for the replicas of a lab, whose backlog would take CPU from the next measurement.

use anyhow::{Result, ensure};
use bloodraven_lab::Lab;
use mysql_async::prelude::Queryable as _;

use super::switchover::HOME;

const TIMEOUT_SECONDS: u32 = 1800;

/// Returns the GTID set of the first site, once every site has applied it.
pub(super) async fn wait_for_replicas(lab: &Lab) -> Result<String> {
    let executed: Option<String> = lab
        .mysql(HOME)
        .await?
        .query_first("SELECT @@GLOBAL.gtid_executed")
        .await?;
    for node in lab.sites() {
        let mut root = lab.mysql(&node.site).await?;
        let wait = root.exec_first("SELECT WAIT_FOR_EXECUTED_GTID_SET(?, ?)", (&executed, TIMEOUT_SECONDS));
        ensure!(wait.await? == Some(0), "{} has not caught up", node.site);
    }
    Ok(executed.unwrap_or_default())
}
