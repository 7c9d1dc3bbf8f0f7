//! A session behind the compose file's proxy, which has to outlive every failover of the test.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use bloodraven_chaos::environment::ComposeGroup;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder};
use tokio::time::timeout;

/// Longer than the proxy's `hold-timeout`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Session state that differs from the servers' default.
const TIME_ZONE: &str = "+05:45";

pub(super) struct ProxiedSession(Conn);

impl ProxiedSession {
    /// Logs in through the proxy's published port.
    pub(super) async fn open(group: &ComposeGroup<'_>, primary: &str) -> anyhow::Result<Self> {
        let address: SocketAddr = group
            .project
            .proxy_address()?
            .context("the project has no proxy")?
            .parse()?;
        let options = OptsBuilder::from_opts(group.client_opts(primary)?)
            .ip_or_hostname(address.ip().to_string())
            .tcp_port(address.port())
            .init(vec![format!("SET time_zone = '{TIME_ZONE}'")]);
        let login = timeout(RESPONSE_TIMEOUT, Conn::new(options))
            .await
            .context("the proxy does not respond")?;
        Ok(Self(login.context("logging in through the proxy")?))
    }

    /// Checks that the session is on `site`, and has kept its state.
    pub(super) async fn check_moved_to(&mut self, site: &str) -> anyhow::Result<()> {
        let query = self.0.query_first("SELECT @@report_host, @@time_zone");
        let found = timeout(RESPONSE_TIMEOUT, query)
            .await
            .context("the proxy does not respond")?;
        let found = found.with_context(|| format!("the proxied session did not survive the failover to {site}"))?;
        let expected = Some((site.to_owned(), TIME_ZONE.to_owned()));
        ensure!(
            found == expected,
            "the proxied session has the site and time zone {found:?}, expected {expected:?}"
        );
        println!("the proxied session moved to {site}");
        Ok(())
    }
}
