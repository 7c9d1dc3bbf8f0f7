//! The connections between the caches of a group.

use std::time::Duration;

use anyhow::Context;
use bloodraven_lab::Wait;
use redis::{Client, Connection, RedisError, cmd};

use super::group::{ComposeGroup, POLL_INTERVAL, WAIT_TIMEOUT};
use super::pods::SITES;

const PORT: u16 = 6379;
/// The timeout for one response from a cache.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

impl ComposeGroup<'_> {
    /// Forces Valkey replicas to reconnect, and waits until all links are up. Valkey keeps a connection through a
    /// partition, and TCP backoff can stall it for as long again, so one scenario's fault would leak into the next.
    pub(crate) async fn reconnect_caches(&self) -> anyhow::Result<()> {
        let wait = Wait::new("the caches to replicate", WAIT_TIMEOUT).every(POLL_INTERVAL);
        loop {
            let result = self.try_reconnect_caches(&wait).await;
            // The promoter disconnects every client of a former master, including this one.
            let disconnected = |error: &anyhow::Error| error.downcast_ref().is_some_and(RedisError::is_io_error);
            if !result.as_ref().is_err_and(disconnected) || wait.retry().await.is_err() {
                return result;
            }
        }
    }

    async fn try_reconnect_caches(&self, wait: &Wait) -> anyhow::Result<()> {
        let mut caches = Vec::new();
        for site in SITES {
            let mut cache = self.cache(site).with_context(|| format!("the cache of {site}"))?;
            if cmd("INFO").query::<String>(&mut cache)?.contains("dragonfly_version") {
                continue;
            }
            // Kill the connection at both ends. A master would keep listing the stalled connection and wait for it in a
            // handover.
            for end in ["master", "replica"] {
                cmd("CLIENT").arg(&["KILL", "TYPE", end]).exec(&mut cache)?;
            }
            caches.push((site, cache));
        }
        for (site, mut cache) in caches {
            while cmd("INFO")
                .query::<String>(&mut cache)?
                .contains("master_link_status:down")
            {
                wait.retry_after(format!("the cache of {site} is not replicating"))
                    .await?;
            }
        }
        Ok(())
    }

    fn cache(&self, site: &str) -> anyhow::Result<Connection> {
        let settings = std::fs::read_to_string(self.project.volume("caches")?.join("valkey.conf"))?;
        let password = settings.lines().find_map(|line| line.strip_prefix("requirepass "));
        let client = Client::open((self.own_address(site)?.ip().to_string(), PORT))?;
        let mut cache = client.get_connection_with_timeout(RESPONSE_TIMEOUT)?;
        cache.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        cmd("AUTH")
            .arg(password.context("valkey.conf has no password")?)
            .exec(&mut cache)?;
        Ok(cache)
    }
}
