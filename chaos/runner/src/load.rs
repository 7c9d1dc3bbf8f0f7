//! Additional load on the primary that makes fencing harder, such as a backup, a long write or an `ALTER TABLE`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_lab::{LocalServer, Wait};
use bloodraven_stack::GroupObject;
use bloodraven_types::Group;
use bloodraven_types::enums::Phase;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use crate::certificates;
use crate::environment::{ComposeGroup, docker};
use crate::scenario::Load;

/// How many times the large table is doubled, starting from one row: 262,144 rows.
const DOUBLINGS: usize = 18;
/// The timeout for a load to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// More connections than any test server accepts.
const MAX_CONNECTIONS: usize = 400;
/// Creates the table for writes other than the clients'.
const MAKE_WRITES: &str = "CREATE TABLE IF NOT EXISTS app.chaos_writes (slept INT)";
/// The prepared XA transaction.
const TRANSACTION: &str = "'chaos'";

/// A running load.
#[derive(Default)]
pub(crate) struct RunningLoad {
    /// Sessions that hold locks or connection slots until they are closed.
    held: Vec<Conn>,
    /// A long-running statement, which a fence may kill.
    statement: Option<JoinHandle<()>>,
    /// A task that waits for a fence and lifts it.
    script: Option<JoinHandle<anyhow::Result<()>>>,
    /// A frozen container.
    paused: Option<String>,
}

impl RunningLoad {
    /// Starts a load on `site`, and returns once it is active on the server.
    pub(crate) async fn start(group: &ComposeGroup<'_>, site: &str, load: Load) -> anyhow::Result<Self> {
        let mut running = Self::default();
        if load == Load::None {
            return Ok(running);
        }
        let mut session = group.root(site).await?;
        match load {
            Load::None => {}
            Load::BackupLock => {
                session.query_drop("LOCK INSTANCE FOR BACKUP").await?;
                running.held.push(session);
            }
            Load::ReadLock => {
                session.query_drop("FLUSH TABLES WITH READ LOCK").await?;
                running.run(session, "SELECT SLEEP(25)");
            }
            Load::LongWrite => {
                session.query_drop(MAKE_WRITES).await?;
                running.run(session, "INSERT INTO app.chaos_writes SELECT SLEEP(45)");
                await_statement(group, site, "INSERT INTO app.chaos_writes%").await?;
            }
            Load::OnlineAlter => {
                create_large_table(&mut session).await?;
                running.repeat_until_error(
                    session,
                    "ALTER TABLE app.chaos_rows ENGINE = InnoDB, ALGORITHM = INPLACE",
                );
                await_statement(group, site, "ALTER TABLE app.chaos_rows%").await?;
            }
            Load::PreparedXa => {
                session.query_drop(MAKE_WRITES).await?;
                session.query_drop(format!("XA START {TRANSACTION}")).await?;
                session.query_drop("INSERT INTO app.chaos_writes VALUES (0)").await?;
                session.query_drop(format!("XA END {TRANSACTION}")).await?;
                session.query_drop(format!("XA PREPARE {TRANSACTION}")).await?;
                running.held.push(session);
            }
            Load::NoConnections => running.held = exhaust_connections(group, site).await?,
            Load::NoSidecar => {
                let container = group.project.container(&format!("sidecar-{site}"))?;
                docker(["pause", &container])?;
                running.paused = Some(container);
            }
            Load::NewCertificates => certificates::replace(group).await?,
            Load::OpenedByHand => {
                let script = make_writable_when_fenced(group.object.clone(), site.to_owned(), group.socket(site)?);
                running.script = Some(tokio::spawn(script));
            }
        }
        Ok(running)
    }

    /// Runs a long statement. The result is ignored, because a fence may have to kill the statement.
    fn run(&mut self, mut session: Conn, statement: &'static str) {
        self.statement = Some(tokio::spawn(async move { drop(session.query_drop(statement).await) }));
    }

    /// Repeats a statement until it fails, so that one is running whenever the fence arrives.
    fn repeat_until_error(&mut self, mut session: Conn, statement: &'static str) {
        self.statement = Some(tokio::spawn(async move {
            while session.query_drop(statement).await.is_ok() {}
        }));
    }

    /// Closes the load's sessions, which the server may already have killed. An error means that the load did not serve
    /// its purpose.
    pub(crate) async fn finish(&mut self) -> anyhow::Result<()> {
        let script = self.script.take_if(|script| script.is_finished());
        let waits = self.script.is_some();
        self.stop()?;
        if waits {
            bail!("the server was never fenced, so the script had no fence to lift");
        }
        match script {
            Some(script) => script.await.context("the script that lifts a fence")?,
            None => Ok(()),
        }
    }

    fn stop(&mut self) -> anyhow::Result<()> {
        if let Some(statement) = self.statement.take() {
            statement.abort();
        }
        if let Some(script) = self.script.take() {
            script.abort();
        }
        self.held.clear();
        match self.paused.take() {
            Some(container) => docker(["unpause", &container]).map(drop),
            None => Ok(()),
        }
    }

    /// Whether a statement that should still be running has ended.
    pub(crate) fn is_over(&self) -> bool {
        self.statement.as_ref().is_some_and(JoinHandle::is_finished)
    }
}

impl Drop for RunningLoad {
    fn drop(&mut self) {
        // Unpausing fails only if the container no longer exists.
        let _ = self.stop();
    }
}

/// Makes the server writable as soon as a planned failover records it as fenced, well before the target becomes
/// writable.
async fn make_writable_when_fenced(group: GroupObject, site: String, socket: PathBuf) -> anyhow::Result<()> {
    let is_fenced = |group: &Group| {
        let run = group.run().filter(|run| !run.phase.is_terminal());
        run.is_some_and(|run| run.phase > Phase::Fencing)
    };
    group.wait_until("a fenced source", START_TIMEOUT, is_fenced).await?;
    // Connect only now, because existing sessions are killed after the fence.
    let server = LocalServer {
        site: &site,
        socket: &socket,
    };
    let mut session = server.connect().await?;
    session.query_drop("SET GLOBAL read_only = OFF").await?;
    Ok(())
}

/// Rolls back the prepared XA transaction, which survives disconnects, restarts and failovers.
pub(crate) async fn roll_back(group: &ComposeGroup<'_>, primary: &str) -> anyhow::Result<()> {
    let mut session = group.root(primary).await?;
    let prepared: Vec<(i64, i64, i64, String)> = session.query("XA RECOVER").await?;
    for _ in prepared {
        session.query_drop(format!("XA ROLLBACK {TRANSACTION}")).await?;
    }
    Ok(())
}

/// Creates a table that takes seconds to copy, unless it exists.
async fn create_large_table(session: &mut Conn) -> anyhow::Result<()> {
    let create = "CREATE TABLE IF NOT EXISTS app.chaos_rows (id INT AUTO_INCREMENT PRIMARY KEY, text CHAR(200) NOT NULL DEFAULT 'x')";
    session.query_drop(create).await?;
    let count: Option<u64> = session.query_first("SELECT COUNT(*) FROM app.chaos_rows").await?;
    if count.unwrap_or_default() == 0 {
        session
            .query_drop("INSERT INTO app.chaos_rows (text) VALUES ('x')")
            .await?;
        for _ in 0..DOUBLINGS {
            session
                .query_drop("INSERT INTO app.chaos_rows (text) SELECT text FROM app.chaos_rows")
                .await?;
        }
    }
    Ok(())
}

/// Waits until the server is executing a matching statement.
async fn await_statement(group: &ComposeGroup<'_>, site: &str, like: &str) -> anyhow::Result<()> {
    let mut session = group.root(site).await?;
    let wait = Wait::new(format!("{site} to execute {like}"), START_TIMEOUT);
    loop {
        let query = "SELECT COUNT(*) FROM performance_schema.processlist WHERE info LIKE ? AND command = 'Query'";
        let count: Option<u64> = session.exec_first(query, (like,)).await?;
        if count.unwrap_or_default() > 0 {
            return Ok(());
        }
        wait.retry().await?;
    }
}

/// Opens every connection that the server allows to applications.
async fn exhaust_connections(group: &ComposeGroup<'_>, site: &str) -> anyhow::Result<Vec<Conn>> {
    let mut held = Vec::new();
    while held.len() < MAX_CONNECTIONS {
        match group.application(site).await {
            Ok(session) => held.push(session),
            Err(mysql_async::Error::Server(error)) if error.code == 1040 => return Ok(held),
            Err(error) => return Err(error).with_context(|| format!("exhausting {site}'s connections")),
        }
    }
    bail!("{site} accepts more than {MAX_CONNECTIONS} connections")
}
