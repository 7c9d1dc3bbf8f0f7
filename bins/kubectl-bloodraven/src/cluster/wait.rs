//! Waits for a state of a group.

use std::time::Duration;

use anyhow::Context as _;
use bloodraven_types::Group;
use futures::StreamExt as _;

use super::api::ApiServer;

/// How long the topology manager may take to answer, and the new primary to appear in the status.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Watches a group until `find` returns something. `None` after `limit`.
pub(crate) async fn wait_for<T>(
    server: &ApiServer,
    name: &str,
    limit: Duration,
    mut find: impl FnMut(&Group) -> Option<T>,
) -> anyhow::Result<Option<T>> {
    let watched = async {
        let mut versions = std::pin::pin!(server.watch_group(name));
        loop {
            let group = versions.next().await.context("the watch has ended")??;
            if let Some(found) = find(&group.with_context(|| format!("the group {name} was deleted"))?) {
                return Ok(found);
            }
        }
    };
    tokio::time::timeout(limit, watched).await.ok().transpose()
}
