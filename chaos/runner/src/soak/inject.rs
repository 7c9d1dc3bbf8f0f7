//! Executes steps, and undoes them.

use std::time::Duration;

use anyhow::{Context, ensure};
use bloodraven_ledger::ordered::{Clients, Operation, RunningClients};
use bloodraven_stack::lab::{
    HttpFault, HttpRule, LinkFault, LinkHandle, MysqlAccount, ProcessName, ProcessState, RuleHandle,
};
use bloodraven_stack::{Component, PasswordFile};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::task::JoinSet;

use super::step::{Action, Role};
use super::testbed::{MAX_CONNECTIONS, Testbed, recreate_group, with_timeout};
use super::workload::{MY_ISAM_ROWS, MY_ISAM_TABLE, TABLES, client_options};

const IDLE_SESSIONS: usize = 100;
const LOW_MAX_CONNECTIONS: u32 = 80;
const CONNECTIONS_PER_SECOND: u32 = 30;
const LARGE_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(120);
const MEMORY_READ_INTERVAL: Duration = Duration::from_secs(1);
/// The controllers restart a stopped replication thread, possibly before the statement for which it was stopped.
const RECONFIGURE_ATTEMPTS: usize = 3;

/// The action that undoes a step.
pub(super) enum Undo {
    Nothing,
    Links(LinkHandle),
    ApiRule(RuleHandle),
    Sessions(Vec<Conn>),
    Tasks(JoinSet<()>),
    RelieveConnections(RunningClients),
    Sql(Vec<String>),
    RemoveFilter(&'static str),
    RestoreDisk,
    /// Stops this thread and runs this statement on every replica: a failover may have carried the setting to another site.
    ReconfigureReplicas(&'static str, &'static str),
    StartThreads,
    RestorePassword,
    ResumeSite,
    StartServer,
    Boot,
    ThawServer,
    StartSidecar,
    ThawSidecar,
    StartController(Component),
    ThawController(Component),
}

/// Executes an action at a site.
pub(super) async fn apply(bed: &Testbed, action: Action, site: &str) -> anyhow::Result<Undo> {
    let (stack, lab, network) = (&bed.stack, bed.stack.lab(), bed.stack.network()?);
    let sql = |statement: &str| Undo::Sql(vec![statement.to_owned()]);
    Ok(match action {
        Action::Filter(filter) => {
            reconfigure(bed, site, "SQL_THREAD", &format!("CHANGE REPLICATION FILTER {filter}")).await?;
            Undo::RemoveFilter(filter)
        }
        Action::SourceDelay => {
            reconfigure(
                bed,
                site,
                "SQL_THREAD",
                "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600",
            )
            .await?;
            Undo::ReconfigureReplicas("SQL_THREAD", "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0")
        }
        Action::Compression => {
            let compress = "CHANGE REPLICATION SOURCE TO SOURCE_COMPRESSION_ALGORITHMS = 'zstd'";
            reconfigure(bed, site, "IO_THREAD", compress).await?;
            let restore = "CHANGE REPLICATION SOURCE TO SOURCE_COMPRESSION_ALGORITHMS = 'uncompressed'";
            Undo::ReconfigureReplicas("IO_THREAD", restore)
        }
        Action::EventSchedulerOff => {
            bed.execute(site, &["SET GLOBAL event_scheduler = OFF"]).await?;
            sql("SET GLOBAL event_scheduler = ON")
        }
        Action::ExtraChannel => add_channel(bed, site).await?,
        Action::NamedChannel => rename_channel(bed, site).await?,
        Action::DumpLocks => {
            let mut dump = with_timeout(Conn::new(lab.mysql_opts(site, MysqlAccount::App)?)).await?;
            let locks = TABLES.map(|table| format!("{table} READ LOCAL")).join(", ");
            with_timeout(dump.query_drop(format!("LOCK TABLES {locks}"))).await?;
            Undo::Sessions(vec![dump])
        }
        Action::GlobalReadLock => {
            let mut backup = with_timeout(lab.mysql(site)).await?;
            with_timeout(backup.query_drop("FLUSH TABLES WITH READ LOCK")).await?;
            Undo::Sessions(vec![backup])
        }
        Action::Ddl => {
            let statements = [
                "CREATE TABLE IF NOT EXISTS app.scratch LIKE app.orders",
                "ALTER TABLE app.orders ENGINE = InnoDB",
                "DROP TABLE app.scratch",
            ];
            bed.execute(site, &statements).await?;
            Undo::Nothing
        }
        Action::FlushLogs(kind) => {
            for site in bed.sites() {
                bed.execute(&site, &[format!("FLUSH {kind} LOGS")]).await?;
            }
            Undo::Nothing
        }
        Action::PurgeBinaryLogs => {
            let purge = "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY";
            bed.execute(site, &["FLUSH BINARY LOGS", purge]).await?;
            Undo::Nothing
        }
        Action::ResetBinaryLogs => {
            let is_renamed = bed.connect(site).await?.server_version() >= (8, 2, 0);
            let reset = if is_renamed {
                "RESET BINARY LOGS AND GTIDS"
            } else {
                "RESET MASTER"
            };
            bed.execute(site, &[reset]).await?;
            Undo::Nothing
        }
        Action::RotatePassword(length) => {
            let (user, password) = (&lab.credentials().replication.user, "p".repeat(length));
            let rotate = format!("ALTER USER '{user}'@'%' IDENTIFIED BY '{password}' RETAIN CURRENT PASSWORD");
            bed.execute(site, &[rotate]).await?;
            stack.replace_password(PasswordFile::Replication, &password)?;
            Undo::RestorePassword
        }
        Action::LockReplicationAccount => lock_replication_account(bed, site).await?,
        Action::StopThread(thread) => {
            bed.execute(site, &[format!("STOP REPLICA {thread}")]).await?;
            Undo::StartThreads
        }
        Action::IdleRootSession => Undo::Sessions(vec![with_timeout(lab.mysql(site)).await?]),
        Action::IdleSessions => {
            let mut sessions = Vec::new();
            for _ in 0..IDLE_SESSIONS {
                sessions.push(with_timeout(Conn::new(lab.mysql_opts(site, MysqlAccount::App)?)).await?);
            }
            Undo::Sessions(sessions)
        }
        Action::PauseSite => {
            run_plugin(bed, "pause", &[site]).await?;
            Undo::ResumeSite
        }
        Action::ReapplyGroup => recreate_group(&bed.groups(), bed.group_name(), |_| ())
            .await
            .map(|()| Undo::Nothing)?,
        Action::DeleteLease => {
            let lease = format!("mysql-{}-writer", bed.group_name());
            with_timeout(stack.kubectl(["delete", "lease", &lease, "--wait=false"])).await?;
            Undo::Nothing
        }
        Action::SwapRoles => bed.set_recovery_site(site).await.map(|()| Undo::Nothing)?,
        Action::Reclone => run_plugin(bed, "reclone", &[site, "--cold"])
            .await
            .map(|()| Undo::Nothing)?,
        Action::MyIsamTable => create_my_isam_table(bed, site).await?,
        Action::MemoryTable => create_memory_table(bed, site).await?,
        Action::ConnectionPressure => {
            set_max_connections(bed, LOW_MAX_CONNECTIONS).await?;
            let service = client_options(stack, stack.service());
            let clients = Clients::per_request(service, LOW_MAX_CONNECTIONS * 2, CONNECTIONS_PER_SECOND);
            Undo::RelieveConnections(bed.workload.ordered.start(&clients))
        }
        Action::LargeTransaction(rows) => {
            let mut conn = with_timeout(Conn::new(client_options(stack, stack.service()))).await?;
            let workload = bed.workload.ordered.clone();
            Undo::Tasks(JoinSet::from_iter([async move {
                workload
                    .execute(&mut conn, Operation::Large(rows), LARGE_TRANSACTION_TIMEOUT)
                    .await;
            }]))
        }
        Action::ReplaceVolume => stack.replace_volume(site).await.map(|_| Undo::Nothing)?,
        Action::SlowDisk(ms) => set_sync_delay(bed, site, ms).await.map(|()| Undo::RestoreDisk)?,
        Action::ResetReplicas => Undo::Links(network.disturb_replicas_of(site, LinkFault::Reset)),
        Action::Bandwidth(mbit) => Undo::Links(network.disturb_replica(site, LinkFault::Bandwidth(mbit * 1_000_000))),
        Action::AddSite(role) => Box::pin(bed.add_site(role)).await.map(|()| Undo::Nothing)?,
        // Another step that has stopped the sidecar starts it again.
        Action::KillServer if bed.has_volumes() && stack.sidecar_admin_address(site).is_err() => {
            lab.lose_power(site).await.map(|()| Undo::StartServer)?
        }
        Action::KillServer if bed.has_volumes() => stack.lose_power(site).await.map(|()| Undo::Boot)?,
        Action::KillServer => lab.kill(&ProcessName::mysql(site)).await.map(|()| Undo::StartServer)?,
        Action::FreezeServer => lab.pause(&ProcessName::mysql(site)).await.map(|()| Undo::ThawServer)?,
        Action::KillSidecar => stack.kill_sidecar(site).await.map(|()| Undo::StartSidecar)?,
        Action::FreezeSidecar => stack.pause_sidecar(site).map(|()| Undo::ThawSidecar)?,
        Action::KillController(program) => stack.kill(program).await.map(|()| Undo::StartController(program))?,
        Action::FreezeController(program) => stack.pause(program).map(|()| Undo::ThawController(program))?,
        Action::Isolate => Undo::Links(network.isolate(site)),
        Action::CutReplicas => Undo::Links(network.cut_replicas_of(site)),
        Action::ReplicaLatency(ms) => Undo::Links(network.delay_replica(site, Duration::from_millis(ms))),
        Action::NetworkLatency(ms) => Undo::Links(network.delay_sites(Duration::from_millis(ms))),
        Action::ApiLatency(ms) => {
            let rule = HttpRule::new(HttpFault::Delay(Duration::from_millis(ms)));
            Undo::ApiRule(
                stack
                    .api_faults()?
                    .rule(rule.method("PUT").method("PATCH").method("POST")),
            )
        }
        Action::PlannedFailover => run_plugin(bed, "promote", &[site]).await.map(|()| Undo::Nothing)?,
    })
}

impl Undo {
    /// `site` is the site at which the step was executed.
    pub(super) async fn run(self, bed: &Testbed, site: &str) -> anyhow::Result<()> {
        let (stack, lab, server) = (&bed.stack, bed.stack.lab(), ProcessName::mysql(site));
        match self {
            Self::Nothing => {}
            Self::Links(handle) => drop(handle),
            Self::ApiRule(handle) => handle.remove(),
            Self::Sessions(sessions) => drop(sessions),
            Self::Tasks(tasks) => drop(tasks),
            Self::RelieveConnections(clients) => {
                drop(clients);
                set_max_connections(bed, MAX_CONNECTIONS).await?;
            }
            Self::RemoveFilter(filter) => {
                let kind = filter.split('=').next().unwrap_or_default();
                reconfigure(bed, site, "SQL_THREAD", &format!("CHANGE REPLICATION FILTER {kind}=()")).await?;
            }
            // The setting does not survive a restart.
            Self::RestoreDisk if lab.process_state(&server)? == ProcessState::Stopped => {}
            Self::RestoreDisk => set_sync_delay(bed, site, 0).await?,
            Self::Sql(statements) => bed.execute(site, &statements).await?,
            Self::ReconfigureReplicas(thread, statement) => {
                for site in bed.sites() {
                    if has_default_channel(bed, &site).await? {
                        reconfigure(bed, &site, thread, statement).await?;
                    }
                }
            }
            Self::StartThreads => {
                if has_default_channel(bed, site).await? {
                    bed.execute(site, &["START REPLICA FOR CHANNEL ''"]).await?;
                }
            }
            Self::RestorePassword => {
                stack.replace_password(PasswordFile::Replication, &lab.credentials().replication.password)?;
            }
            Self::ResumeSite => run_plugin(bed, "resume", &[site]).await?,
            Self::StartServer => bed.start_server(site).await?,
            Self::Boot => {
                stack.start_sidecar(site)?;
                bed.start_server(site).await?;
            }
            // A sidecar kills a server that it cannot fence.
            Self::ThawServer if lab.process_state(&server)? == ProcessState::Stopped => bed.start_server(site).await?,
            Self::ThawServer => lab.resume(&server).await?,
            Self::StartSidecar => stack.start_sidecar(site)?,
            Self::ThawSidecar => stack.resume_sidecar(site)?,
            Self::StartController(program) => stack.start(program).await?,
            Self::ThawController(program) => stack.resume(program)?,
        }
        Ok(())
    }
}

async fn run_plugin(bed: &Testbed, verb: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = bed.plugin(&[&[verb, bed.group_name()], arguments].concat()).await?;
    ensure!(output.succeeded, "{}", output.text.lines().next().unwrap_or_default());
    Ok(())
}

async fn set_sync_delay(bed: &Testbed, site: &str, ms: u64) -> anyhow::Result<()> {
    bed.execute(
        site,
        &[format!("SET GLOBAL binlog_group_commit_sync_delay = {}", ms * 1000)],
    )
    .await
}

async fn set_max_connections(bed: &Testbed, limit: u32) -> anyhow::Result<()> {
    for site in bed.sites() {
        bed.execute(&site, &[format!("SET GLOBAL max_connections = {limit}")])
            .await?;
    }
    Ok(())
}

/// Every site has the rows and has closed the table when this returns, so no crash can excuse their loss.
async fn create_my_isam_table(bed: &Testbed, primary: &str) -> anyhow::Result<Undo> {
    let rows: Vec<String> = (0..MY_ISAM_ROWS).map(|id| format!("({id})")).collect();
    let statements = [
        format!("CREATE TABLE {MY_ISAM_TABLE} (id INT PRIMARY KEY) ENGINE = MyISAM"),
        format!("INSERT INTO {MY_ISAM_TABLE} VALUES {}", rows.join(",")),
        format!("FLUSH TABLES {MY_ISAM_TABLE}"),
    ];
    bed.execute(primary, &statements).await?;
    for site in bed.sites() {
        ensure!(bed.catch_up(&site, primary).await?, "{site} does not catch up");
    }
    Ok(Undo::Nothing)
}

/// The first read of a MEMORY table after a restart writes a `TRUNCATE` to the binary log, even on a read-only server.
async fn create_memory_table(bed: &Testbed, primary: &str) -> anyhow::Result<Undo> {
    bed.execute(
        primary,
        &["CREATE TABLE app.visitors (id INT PRIMARY KEY) ENGINE = MEMORY"],
    )
    .await?;
    let readers = bed.stack.lab().sites().iter().map(|node| {
        let options = client_options(&bed.stack, node.address());
        async move {
            loop {
                if let Ok(mut conn) = Conn::new(options.clone()).await {
                    // The server may be killed or fenced at any time.
                    let _ = conn.query_drop("SELECT id FROM app.visitors").await;
                }
                tokio::time::sleep(MEMORY_READ_INTERVAL).await;
            }
        }
    });
    Ok(Undo::Tasks(readers.collect()))
}

async fn has_default_channel(bed: &Testbed, site: &str) -> anyhow::Result<bool> {
    let channels: Vec<mysql_async::Row> = bed.query(site, "SHOW REPLICA STATUS").await?;
    let name = |channel: &mysql_async::Row| channel.get::<String, _>("Channel_Name");
    Ok(channels.iter().filter_map(name).any(|name| name.is_empty()))
}

/// Changes a replication setting. Only one thread is stopped, because with both stopped MySQL discards the relay log.
async fn reconfigure(bed: &Testbed, site: &str, thread: &str, change: &str) -> anyhow::Result<()> {
    let channel = if change.contains("FILTER") {
        ""
    } else {
        " FOR CHANNEL ''"
    };
    let statements = [
        format!("STOP REPLICA {thread} FOR CHANNEL ''"),
        format!("{change}{channel}"),
        format!("START REPLICA {thread} FOR CHANNEL ''"),
    ];
    for _ in 1..RECONFIGURE_ATTEMPTS {
        if bed.execute(site, &statements).await.is_ok() {
            return Ok(());
        }
    }
    bed.execute(site, &statements).await
}

/// Adds the channel of a migration whose source is down.
async fn add_channel(bed: &Testbed, site: &str) -> anyhow::Result<Undo> {
    let source = bed.closed_address()?;
    let create = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = 'migration', SOURCE_AUTO_POSITION = 1 \
         FOR CHANNEL 'migration'",
        source.ip(),
        source.port()
    );
    bed.execute(site, &[&create, "START REPLICA FOR CHANNEL 'migration'"])
        .await?;
    let remove = ["STOP REPLICA", "RESET REPLICA ALL"].map(|verb| format!("{verb} FOR CHANNEL 'migration'"));
    Ok(Undo::Sql(remove.into()))
}

async fn rename_channel(bed: &Testbed, site: &str) -> anyhow::Result<Undo> {
    let source = bed.stack.network()?.source_address(&bed.site(Role::Primary)?);
    let source = source.context("the primary has no relay")?;
    let account = &bed.stack.lab().credentials().replication;
    let create = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = '{}', SOURCE_PASSWORD = '{}', \
         SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1, SOURCE_CONNECT_RETRY = 1 FOR CHANNEL 'main'",
        source.ip(),
        source.port(),
        account.user,
        account.password
    );
    let statements = [
        "STOP REPLICA",
        "RESET REPLICA ALL",
        &create,
        "START REPLICA FOR CHANNEL 'main'",
    ];
    bed.execute(site, &statements).await?;
    let remove = ["STOP REPLICA", "RESET REPLICA ALL"].map(|verb| format!("{verb} FOR CHANNEL 'main'"));
    Ok(Undo::Sql(remove.into()))
}

/// Locks the account on one server and disconnects its replicas. The change is not logged: with `SemiSync` the statement that
/// unlocks the account would otherwise wait for a replica that cannot log in.
async fn lock_replication_account(bed: &Testbed, site: &str) -> anyhow::Result<Undo> {
    let user = &bed.stack.lab().credentials().replication.user;
    let alter = |state| {
        vec![
            "SET SESSION sql_log_bin = 0".to_owned(),
            format!("ALTER USER '{user}'@'%' ACCOUNT {state}"),
        ]
    };
    bed.execute(site, &alter("LOCK")).await?;
    let sessions = format!("SELECT id FROM information_schema.processlist WHERE user = '{user}'");
    for session in bed.query::<u64>(site, &sessions).await? {
        // The session may have ended meanwhile.
        let _ = bed.execute(site, &[format!("KILL {session}")]).await;
    }
    Ok(Undo::Sql(alter("UNLOCK")))
}
