//! Executes the steps of `prepare` in order, and waits where the next step depends on an earlier one taking effect.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use bloodraven_prerequisites::{Action, Role, Sql, Step, Table};
use bloodraven_types::SiteName;
use bloodraven_types::sql::quoted;
use bloodraven_types::text::counted;
use secrecy::{ExposeSecret as _, SecretString};

use super::client::{Client, Refusal};
use super::connections::value;

/// How long to wait for transactions without a GTID to finish, or for a replica to catch up.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for replication to start.
const REPLICATION_START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a replica may take to apply its relay log. Commits may be waiting for its stopped receiver.
const RELAY_LOG_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of attempts for a statement when a topology manager keeps fencing the server.
const MAX_UNFENCE_ATTEMPTS: u32 = 5;
/// `ER_OPTION_PREVENTS_STATEMENT`: the server is read-only.
const READ_ONLY: u16 = 1290;
/// `ER_PARSE_ERROR`.
const PARSE_ERROR: u16 = 1064;

/// Makes a server writable for administrators only. The lock is the one that a sidecar normally holds; the guard does
/// not fence while it is taken.
pub(crate) const UNFENCE_STATEMENTS: [&str; 3] = [
    "SELECT GET_LOCK('bloodraven.lease', 0) AS taken",
    "SET GLOBAL read_only = ON",
    "SET GLOBAL super_read_only = OFF",
];
/// Fences the server again and releases the lock.
pub(crate) const REFENCE_STATEMENTS: [&str; 2] =
    ["SET GLOBAL super_read_only = ON", "DO RELEASE_LOCK('bloodraven.lease')"];
/// Like [`UNFENCE_STATEMENTS`], while a sidecar holds its lock. The sidecar, the guard and the topology manager do not
/// fence a server that has `read_only` and `offline_mode` on while the clone lock is held. The first statement refuses
/// a server that has been promoted since the plan was made.
pub(crate) const OFFLINE_STATEMENTS: [&str; 2] = [
    "SELECT IF(@@GLOBAL.super_read_only, GET_LOCK('bloodraven.clone', 0), 0) AS taken",
    "SET GLOBAL offline_mode = ON, GLOBAL super_read_only = OFF",
];
/// Fences the server again before it admits clients, and releases the clone lock.
pub(crate) const ONLINE_STATEMENTS: [&str; 3] = [
    "SET GLOBAL super_read_only = ON",
    "SET GLOBAL offline_mode = OFF",
    "DO RELEASE_LOCK('bloodraven.clone')",
];
/// Disables binary logging for the session, so that statements meant for one server are not replicated.
pub(crate) const DISABLE_BINLOG: &str = "SET SESSION sql_log_bin = 0";
const ENABLE_BINLOG: &str = "SET SESSION sql_log_bin = 1";

/// The context in which steps are executed.
pub(crate) struct StepExecutor<'a> {
    /// A session with each server.
    pub(crate) client: &'a mut Client,
    /// The passwords of the accounts.
    pub(crate) passwords: &'a BTreeMap<Role, SecretString>,
    /// How long to watch for statements that violate GTID consistency.
    pub(crate) watch: Duration,
}

impl StepExecutor<'_> {
    /// Executes one step.
    pub(crate) async fn execute_step(&mut self, step: &Step) -> anyhow::Result<()> {
        let site = &step.site;
        match &step.act {
            Action::Run(statements) => {
                self.query(site, DISABLE_BINLOG).await?;
                self.run_all(site, statements).await
            }
            Action::RunLogged(statements) => {
                self.query(site, ENABLE_BINLOG).await?;
                self.run_all(site, statements).await
            }
            Action::RunUnfenced(statements) => self.run_unfenced(site, statements).await,
            Action::RunOffline(statements) => self.run_offline(site, statements).await,
            Action::RunStopped { statements, source } => self.run_stopped(site, source, statements).await,
            Action::WatchViolations => self.watch_violations(site).await,
            Action::AwaitNoAnonymous => self.await_no_anonymous_transactions(site).await,
            Action::AwaitApplied { source, channel } => self.await_applied(site, source, channel).await,
            Action::AwaitReplication => self.await_replication(site).await,
        }
    }

    async fn query(&mut self, site: &SiteName, text: &str) -> anyhow::Result<Vec<Table>> {
        let answer = self.client.query(site, text).await;
        answer.map_err(|refusal| anyhow!("{text:?} at {site}: {refusal}"))
    }

    /// Executes a statement. Errors show it without passwords. The server's message for a syntax error is omitted,
    /// because it quotes the statement.
    async fn run(&mut self, site: &SiteName, sql: &Sql) -> Result<(), StatementFailure> {
        let passwords = self.passwords;
        let text = sql.text(|role| passwords.get(&role).map(|secret| secret.expose_secret().to_owned()));
        let shown = sql.display_text();
        let text = text.ok_or_else(|| StatementFailure::other(anyhow!("the password for {shown} is not known")))?;
        match self.client.query(site, &text).await {
            Ok(_) => Ok(()),
            Err(Refusal {
                code: Some(PARSE_ERROR),
                ..
            }) => Err(StatementFailure::other(anyhow!(
                "{site} reported a syntax error in {shown}"
            ))),
            Err(refusal) => Err(StatementFailure {
                is_fenced: refusal.code == Some(READ_ONLY),
                error: anyhow!("{shown} at {site}: {refusal}"),
            }),
        }
    }

    async fn run_all(&mut self, site: &SiteName, statements: &[Sql]) -> anyhow::Result<()> {
        for sql in statements {
            self.run(site, sql).await.map_err(|failed| failed.error)?;
        }
        Ok(())
    }

    /// Executes statements on a temporarily unfenced server. The server is fenced again before any error is returned.
    async fn run_unfenced(&mut self, site: &SiteName, statements: &[Sql]) -> anyhow::Result<()> {
        let [lock, set_read_only, open] = UNFENCE_STATEMENTS;
        self.query(site, DISABLE_BINLOG).await?;
        let taken = self.query(site, lock).await?;
        if value(&taken, "taken").as_deref() != Some("1") {
            bail!("a sidecar now holds its lock on {site}; run prepare again");
        }
        self.query(site, set_read_only).await?;
        self.run_between(site, open, statements, &REFENCE_STATEMENTS).await
    }

    /// Executes statements on a replica whose sidecar is running. If the session is lost, so is the lock, and the
    /// sidecar fences the server.
    async fn run_offline(&mut self, site: &SiteName, statements: &[Sql]) -> anyhow::Result<()> {
        let [lock, open] = OFFLINE_STATEMENTS;
        self.query(site, DISABLE_BINLOG).await?;
        let taken = self.query(site, lock).await?;
        if value(&taken, "taken").as_deref() != Some("1") {
            bail!("{site} is no longer read-only, or is being recloned; check kubectl bloodraven status");
        }
        self.run_between(site, open, statements, &ONLINE_STATEMENTS).await
    }

    /// Executes `open`, the statements and, even if one of those fails, `close`.
    async fn run_between(
        &mut self,
        site: &SiteName,
        open: &str,
        statements: &[Sql],
        close: &[&str],
    ) -> anyhow::Result<()> {
        // A lost response does not show whether the server was unfenced, so fence it again in either case.
        let mut outcome = self.query(site, open).await.map(drop);
        for sql in statements {
            if outcome.is_err() {
                break;
            }
            outcome = self.run_with_unfence_retry(site, sql, open).await;
        }
        for text in close {
            let closed = self.query(site, text).await;
            closed.with_context(|| {
                format!(
                    "{site} may still be writable for administrators (but not for applications); run there: {}",
                    close.join("; ")
                )
            })?;
        }
        outcome
    }

    /// Executes a statement and unfences again if needed, because a topology manager fences the server as soon as it
    /// finds it writable.
    async fn run_with_unfence_retry(&mut self, site: &SiteName, sql: &Sql, open: &str) -> anyhow::Result<()> {
        for _ in 1..MAX_UNFENCE_ATTEMPTS {
            match self.run(site, sql).await {
                Ok(()) => return Ok(()),
                Err(failed) if failed.is_fenced => drop(self.query(site, open).await?),
                Err(failed) => return Err(failed.error),
            }
        }
        self.run(site, sql).await.map_err(|failed| failed.error)
    }

    /// Executes statements that delete the relay log. Replication is started again even if they are refused.
    async fn run_stopped(&mut self, site: &SiteName, source: &SiteName, statements: &[Sql]) -> anyhow::Result<()> {
        let changed = async {
            self.query(site, DISABLE_BINLOG).await?;
            self.query(site, "START REPLICA SQL_THREAD").await?;
            self.query(site, "STOP REPLICA IO_THREAD").await?;
            self.check_relay_log_expendable(site, source).await?;
            self.query(site, "STOP REPLICA").await?;
            self.run_all(site, statements).await
        };
        let changed = changed.await;
        let started = self.query(site, "START REPLICA").await;
        changed.and(started.map(drop))
    }

    /// Waits briefly for the applier, and fails if the rest of the relay log may be needed.
    async fn check_relay_log_expendable(&mut self, site: &SiteName, source: &SiteName) -> anyhow::Result<()> {
        let status = self.query(site, "SHOW REPLICA STATUS").await?;
        let set = |name| {
            value(&status, name)
                .map(|set| quoted(&set))
                .with_context(|| format!("{site} is no longer a replica"))
        };
        let (received, executed) = (set("retrieved_gtid_set")?, set("executed_gtid_set")?);
        let wait = format!(
            "SELECT WAIT_FOR_EXECUTED_GTID_SET({received}, {}) AS timed_out",
            RELAY_LOG_TIMEOUT.as_secs()
        );
        if value(&self.query(site, &wait).await?, "timed_out").as_deref() == Some("0") {
            return Ok(());
        }
        let acknowledges = "SHOW GLOBAL VARIABLES WHERE value = 'ON' \
                            AND variable_name IN ('rpl_semi_sync_replica_enabled', 'rpl_semi_sync_slave_enabled')";
        let can_resend = format!(
            "SELECT GTID_SUBSET(GTID_SUBTRACT({received}, {executed}), \
             GTID_SUBTRACT(@@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged)) AS can_resend"
        );
        let risk = if value(&self.query(site, acknowledges).await?, "value").is_some() {
            "it may have acknowledged".to_owned()
        } else if value(&self.query(source, &can_resend).await?, "can_resend").as_deref() != Some("1") {
            format!("are not in the binary logs of {source}")
        } else {
            return Ok(());
        };
        bail!(
            "this would delete the relay log of {site}, with unapplied transactions that {risk}; run prepare again when \
             it has caught up"
        )
    }

    async fn watch_violations(&mut self, site: &SiteName) -> anyhow::Result<()> {
        let began = self
            .query(site, "SELECT NOW(6) AS began, @@GLOBAL.performance_schema AS visible")
            .await?;
        println!("      watching for {:?}; applications can write as usual", self.watch);
        self.client.keep_alive(self.watch).await;
        if value(&began, "visible").as_deref() == Some("0") {
            println!(
                "      the performance schema is off; search the error log of {site} for \"violates GTID consistency\""
            );
            return Ok(());
        }
        let began = value(&began, "began").unwrap_or_default();
        let found = self
            .query(
                site,
                &format!(
                    "SELECT DISTINCT data AS data FROM performance_schema.error_log WHERE logged >= '{began}' \
                     AND data LIKE 'Statement violates GTID consistency%'"
                ),
            )
            .await?;
        let rows = found.into_iter().next().unwrap_or_default();
        let violations: Vec<String> = rows
            .iter()
            .filter_map(|row| row.get("data").cloned().flatten())
            .collect();
        if violations.is_empty() {
            return Ok(());
        }
        bail!(
            "applications run statements that violate GTID consistency and would fail once it is enforced. Nothing is \
             rejected yet (enforce_gtid_consistency is WARN); fix the applications and run prepare again. On {site}: \
             {}",
            violations.join("; ")
        )
    }

    async fn await_no_anonymous_transactions(&mut self, site: &SiteName) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let answer = self
                .query(site, "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'")
                .await?;
            let count = value(&answer, "value").unwrap_or_default();
            if count == "0" {
                return Ok(());
            }
            if started.elapsed() > WAIT_TIMEOUT {
                bail!(
                    "{site} is still running {count} without a GTID; kill their sessions and run \
                     prepare again",
                    count = counted(count, "transaction")
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn await_applied(&mut self, site: &SiteName, source: &SiteName, channel: &str) -> anyhow::Result<()> {
        // `SHOW MASTER STATUS` is the statement's name before MySQL 8.2.
        let status = match self.client.query(source, "SHOW BINARY LOG STATUS").await {
            Ok(status) => status,
            Err(_) => self.query(source, "SHOW MASTER STATUS").await?,
        };
        let (file, position) = (value(&status, "file"), value(&status, "position"));
        let (Some(file), Some(position)) = (file, position) else {
            bail!("{source} has no binary log");
        };
        let text = format!(
            "SELECT SOURCE_POS_WAIT({}, {position}, 5, {}) AS waited",
            quoted(&file),
            quoted(channel)
        );
        let started = Instant::now();
        loop {
            match value(&self.query(site, &text).await?, "waited").as_deref() {
                None => bail!(
                    "{site} is not applying transactions from {source}; check SHOW REPLICA STATUS there and run \
                     prepare again"
                ),
                // -1 means that `SOURCE_POS_WAIT` timed out.
                Some("-1") if started.elapsed() > WAIT_TIMEOUT => {
                    bail!(
                        "{site} did not catch up with {source} within {WAIT_TIMEOUT:?}; run prepare again when it has"
                    )
                }
                Some("-1") => {}
                Some(_) => return Ok(()),
            }
        }
    }

    async fn await_replication(&mut self, site: &SiteName) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let status = self.query(site, "SHOW REPLICA STATUS").await?;
            let column = |name: &str| value(&status, name).unwrap_or_default();
            let error = format!("{}{}", column("last_io_error"), column("last_sql_error"));
            if column("replica_io_running") == "Yes" && column("replica_sql_running") == "Yes" {
                return Ok(());
            }
            let has_stopped = column("replica_io_running") == "No" || column("replica_sql_running") == "No";
            if has_stopped && !error.is_empty() || started.elapsed() > REPLICATION_START_TIMEOUT {
                bail!("{site} is not replicating: {error}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// A failed statement.
struct StatementFailure {
    is_fenced: bool,
    error: anyhow::Error,
}

impl StatementFailure {
    const fn other(error: anyhow::Error) -> Self {
        Self {
            is_fenced: false,
            error,
        }
    }
}
