//! A read-only session on one site. Each has its own connection, so that the sites work in parallel.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bloodraven_prerequisites::Table;
use bloodraven_types::source::accounts::parse_grants;
use bloodraven_types::sql::quoted;
use bloodraven_types::sql::result::Row;
use bloodraven_types::{ServerUuid, SiteName};

use crate::servers::client::{Client, Refusal, Target};

/// Values must have the same text on every site. The timeouts release our locks if this process freezes.
const SETTINGS: &str = "SET SESSION time_zone = '+00:00', transaction_isolation = 'REPEATABLE-READ', completion_type = NO_CHAIN, \
     sql_select_limit = 18446744073709551615, sql_big_selects = 1, max_execution_time = 60000, lock_wait_timeout = 1, \
     innodb_lock_wait_timeout = 1, sql_mode = ALLOW_INVALID_DATES /*!80030 , show_gipk_in_create_table_and_information_schema = ON */";
/// Ends a transaction or a table lock, and with it the need for a short `wait_timeout`.
pub(super) const RELEASE: &str = "ROLLBACK; UNLOCK TABLES; SET SESSION wait_timeout = 86400";
/// Without any of these, some objects would be invisible or unreadable.
const PRIVILEGES: [&str; 4] = ["SELECT", "LOCK TABLES", "TRIGGER", "EVENT"];
/// The `max_execution_time` of the settings. The server must enforce it, because a query outlives its client.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How much longer than its query a server may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Session {
    pub(super) site: SiteName,
    server: ServerUuid,
    target: Target,
    /// `None` until the next query connects.
    client: Option<Client>,
}

impl Session {
    pub(super) const fn new(site: SiteName, server: ServerUuid, target: Target) -> Self {
        Self {
            site,
            server,
            target,
            client: None,
        }
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        let (mut client, site) = (Client::default(), &self.site);
        client.connect(&self.target).await?;
        client.query(site, SETTINGS).await?;
        let server = client.query(site, "SELECT @@server_uuid AS uuid").await?.concat();
        let server = first(&server, "uuid");
        ensure!(
            server == self.server.to_string(),
            "it has server_uuid {server}, but the group's status has {}",
            self.server
        );
        let grants = client.query(site, "SHOW GRANTS").await?.concat();
        let grants = parse_grants(&grants);
        ensure!(
            PRIVILEGES.iter().all(|name| grants.has_everywhere(name)),
            "the account cannot see all objects; grant it {} on *.*, without partial revokes",
            PRIVILEGES.join(", ")
        );
        Ok(client)
    }

    /// The rows of all the statements. After an error, the session has no transaction and no lock.
    pub(super) async fn query(&mut self, text: &str) -> anyhow::Result<Table> {
        self.query_within(text, QUERY_TIMEOUT).await
    }

    /// The same, for statements that have their own time limit.
    pub(super) async fn query_within(&mut self, text: &str, limit: Duration) -> anyhow::Result<Table> {
        let attempt = async {
            let mut client = match self.client.take() {
                Some(client) => client,
                None => self.connect().await?,
            };
            let outcome = client.query(&self.site, text).await;
            if outcome.is_ok() || client.query(&self.site, RELEASE).await.is_ok() {
                self.client = Some(client);
            }
            anyhow::Ok(outcome?.concat())
        };
        let outcome = tokio::time::timeout(limit + RESPONSE_TIMEOUT, attempt).await;
        outcome
            .context("no response")
            .flatten()
            .with_context(|| format!("site {}", self.site))
    }

    /// Ends any transaction and lock. If that fails, the connection is closed, which has the same effect.
    pub(super) async fn release(&mut self) {
        if self.client.is_some() {
            drop(self.query(RELEASE).await);
        }
    }

    /// The transactions that a query can see. A commit becomes visible just before it moves from the first set to the second.
    pub(super) async fn position(&mut self) -> anyhow::Result<String> {
        let owned = "SELECT REGEXP_REPLACE(CONVERT(@@GLOBAL.gtid_owned USING utf8mb4), '#[0-9]+', '') AS gtids";
        let rows = self
            .query(&format!("{owned}; SELECT @@GLOBAL.gtid_executed AS gtids"))
            .await?;
        let sets = rows.iter().map(|row| text(row, "gtids")).filter(|set| !set.is_empty());
        Ok(sets.collect::<Vec<_>>().join(","))
    }

    /// Returns whether the server has reached `position` in time.
    pub(super) async fn wait_for(&mut self, position: &str, limit: Duration) -> anyhow::Result<bool> {
        let started = Instant::now();
        loop {
            // Short queries keep a forwarded port from being closed as idle. A timeout of 0 would mean none.
            let step = limit.saturating_sub(started.elapsed()).as_secs_f64().clamp(0.001, 5.0);
            let wait = format!(
                "SELECT WAIT_FOR_EXECUTED_GTID_SET({}, {step}) AS timed_out",
                quoted(position)
            );
            let is_reached = first(
                &self.query_within(&wait, Duration::from_secs_f64(step)).await?,
                "timed_out",
            ) == "0";
            if is_reached || started.elapsed() >= limit {
                return Ok(is_reached);
            }
        }
    }

    /// After a failover, another site can be ahead of this one, and a difference proves nothing.
    pub(super) async fn check_is_primary(&mut self, is_head: bool) -> anyhow::Result<()> {
        // No site gets ahead of a standby's head until that is repointed to one of them.
        if is_head {
            let channel = self.query("SHOW REPLICA STATUS").await?;
            let is_repointed = !channel.is_empty() && first(&channel, "source_retry_count") != "1";
            ensure!(
                !is_repointed,
                "site {} is no longer the head; repeat the command",
                self.site
            );
        } else if first(
            &self.query("SELECT @@GLOBAL.read_only AS is_fenced").await?,
            "is_fenced",
        ) != "0"
        {
            bail!(
                "site {} is no longer writable; repeat the command after the failover",
                self.site
            );
        }
        Ok(())
    }
}

/// Whether the statement or its connection failed, as they may because of DDL, a lock or a restart.
pub(super) fn is_retryable(error: &anyhow::Error) -> bool {
    error.is::<Refusal>()
}

/// A column's value, or the empty string for `NULL`.
pub(super) fn text<'a>(row: &'a Row, column: &str) -> &'a str {
    row.get(column).and_then(Option::as_deref).unwrap_or_default()
}

/// The same for the first row.
pub(super) fn first<'a>(rows: &'a [Row], column: &str) -> &'a str {
    rows.first().map_or("", |row| text(row, column))
}
