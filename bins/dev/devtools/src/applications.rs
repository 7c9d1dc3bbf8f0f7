//! The applications of a benchmark: idle sessions, the write load, and the probes that time an outage.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_lab::{AfterRejection, Lab, MysqlAccount, Wait, Writer, WriterOptions};
use bloodraven_stack::ledger_report::Options;
use futures::{StreamExt, TryStreamExt};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};

/// A probe's pause after an acknowledged write.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// A probe's pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// How many writes of a probe show that a server is steady, before and after a failover.
const STEADY_WRITES: usize = 20;
/// How long to wait for those writes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The rate that one writer of the load is expected to reach.
const INSERTS_PER_WRITER: u32 = 250;
const CONCURRENT_LOGINS: usize = 8;
pub(crate) const CREATE_PROBE_TABLE: &str =
    "CREATE TABLE IF NOT EXISTS app.probe (id BIGINT AUTO_INCREMENT PRIMARY KEY)";

/// An application that inserts rows as fast as the intervals allow, and records when each is acknowledged.
pub(crate) struct Probe {
    writers: Vec<Writer>,
}

impl Probe {
    /// Keeps a connection to each address, and returns when writes are steady. The probe's table must exist.
    pub(crate) async fn start(lab: &Lab, addresses: &[SocketAddr]) -> anyhow::Result<Self> {
        let servers = addresses
            .iter()
            .map(|address| lab.mysql_opts_at(*address, MysqlAccount::App));
        let options = WriterOptions {
            interval: WRITE_INTERVAL,
            retry_interval: RETRY_INTERVAL,
            after_rejection: AfterRejection::Continue,
        };
        Self::start_on(servers.collect(), options).await
    }

    /// The same for any servers, at any pace.
    pub(crate) async fn start_on(servers: Vec<Opts>, options: WriterOptions) -> anyhow::Result<Self> {
        let insert = |_| "INSERT INTO app.probe VALUES ()".to_owned();
        let writers = servers.into_iter().map(|server| Writer::start(server, options, insert));
        let probe = Self {
            writers: writers.collect(),
        };
        probe.wait_for_steady_writes().await?;
        Ok(probe)
    }

    /// Waits until the last of the servers accepts writes.
    pub(crate) async fn wait_for_last_server(&self) -> anyhow::Result<()> {
        let last = self.writers.last().context("the probe has no server")?;
        Ok(last.wait_for_writes(1, WRITE_TIMEOUT).await?)
    }

    /// Waits until writes are steady again, and returns the longest gap between two of them since `start`.
    pub(crate) async fn longest_gap_since(self, start: Instant) -> anyhow::Result<Duration> {
        self.wait_for_steady_writes().await?;
        let mut times = Vec::new();
        for writer in &self.writers {
            times.extend(writer.log().acknowledged.iter().map(|write| write.acknowledged_at));
        }
        times.sort_unstable();
        longest_gap(&times, start).context("no write was acknowledged")
    }

    async fn wait_for_steady_writes(&self) -> anyhow::Result<()> {
        let count = || -> usize { self.writers.iter().map(|writer| writer.log().acknowledged.len()).sum() };
        let wanted = count() + STEADY_WRITES;
        let wait = Wait::new("steady writes", WRITE_TIMEOUT).every(WRITE_INTERVAL);
        while count() < wanted {
            wait.retry().await?;
        }
        Ok(())
    }
}

fn longest_gap(times: &[Instant], start: Instant) -> Option<Duration> {
    let gaps = times.iter().zip(times.iter().skip(1));
    gaps.filter(|(_, end)| **end > start)
        .map(|(begin, end)| *end - *begin)
        .max()
}

/// Creates the probes' table on the primary.
pub(crate) async fn create_probe_table(lab: &Lab, primary: &str) -> anyhow::Result<()> {
    Ok(lab.mysql(primary).await?.query_drop(CREATE_PROBE_TABLE).await?)
}

/// Opens sessions that do nothing, like the spare connections of a pool.
pub(crate) async fn open_idle_sessions(lab: &Lab, site: &str, count: u32) -> anyhow::Result<Vec<Conn>> {
    let options = lab.mysql_opts(site, MysqlAccount::App)?;
    let logins = futures::stream::iter(0..count).map(|_| Conn::new(options.clone()));
    let sessions = logins.buffer_unordered(CONCURRENT_LOGINS).try_collect().await;
    sessions.context("opening idle sessions")
}

/// The ledger's options for a load of `inserts_per_s` on whichever address accepts writes.
pub(crate) fn load_options(lab: &Lab, addresses: &[SocketAddr], inserts_per_s: u32) -> Options {
    let account = lab.mysql_account(MysqlAccount::App);
    let endpoints = addresses.iter().map(ToString::to_string).collect();
    let writers = inserts_per_s.div_ceil(INSERTS_PER_WRITER).max(4);
    Options {
        writers: writers as usize,
        tick: Duration::from_secs(writers.into()) / inserts_per_s,
        ..Options::new(endpoints, account.user.clone(), account.password.clone().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A gap counts in full if it ends after the start, and not at all otherwise.
    #[test]
    fn the_longest_gap_may_begin_before_the_start() {
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);
        let times = [0, 500, 505, 600, 610].map(at);
        assert_eq!(longest_gap(&times, at(510)), Some(Duration::from_millis(95)));
        assert_eq!(longest_gap(&times, at(610)), None);
    }
}
