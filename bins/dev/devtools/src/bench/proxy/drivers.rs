//! Applications on real drivers and pools. Each has four threads, spread over a list of ports on 127.0.0.1.
//!
//! The scripts take the ports as their last argument, and sleep for `THINK_MS` between transactions. They print
//! `error <text>` for each failed transaction, and `commit <thread> [<row id>]` for each other one. `POOLING` is
//! the name of a [`Pooling`].

use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_lab::{Lab, MysqlAccount};
use bloodraven_stack::spawner::{Spawned, command_killed_on_exit};
use mysql_async::prelude::Queryable;
use mysql_async::{Pool, TxOpts};
use tokio::sync::watch;
use tokio::task::JoinSet;

const PACKAGES: &str = "sysbench python3-sqlalchemy python3-pymysql python3-mysqldb python3-django \
     default-jdk-headless libhikaricp-java libmariadb-java";
const JARS: [&str; 4] = ["HikariCP", "mariadb-java-client", "slf4j-api", "slf4j-nop"];
const THREADS: usize = 4;
/// Long enough that the clients do not saturate two cores, which would add to every pause.
const THINK_TIME: Duration = Duration::from_millis(100);
const RESTART_DELAY: Duration = Duration::from_millis(200);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Driver {
    Sysbench,
    SqlAlchemy(&'static str),
    Django,
    Hikari,
    MysqlAsync,
}

/// How a pool treats its connections.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pooling {
    /// It keeps them, so that every failover has to move them.
    Keeping,
    /// It validates or recycles them.
    Validating,
}

pub(super) const DRIVERS: [(&str, Driver); 6] = [
    ("sysbench", Driver::Sysbench),
    ("SQLAlchemy, PyMySQL", Driver::SqlAlchemy("pymysql")),
    ("SQLAlchemy, mysqlclient", Driver::SqlAlchemy("mysqldb")),
    ("Django, nested transactions", Driver::Django),
    ("HikariCP, MariaDB Connector/J", Driver::Hikari),
    ("mysql_async", Driver::MysqlAsync),
];

#[derive(Default)]
struct Tally {
    errors: u64,
    last_error: String,
    /// The IDs of the acknowledged rows.
    rows: Vec<u64>,
    last_commits: HashMap<String, Instant>,
    longest_pause: Duration,
}

impl Tally {
    fn record_error(&mut self, text: &str) {
        self.errors += 1;
        text.clone_into(&mut self.last_error);
    }

    fn record_commit(&mut self, thread: &str, row: Option<u64>) {
        if let Some(previous) = self.last_commits.insert(thread.to_owned(), Instant::now()) {
            self.longest_pause = self.longest_pause.max(previous.elapsed().saturating_sub(THINK_TIME));
        }
        self.rows.extend(row);
    }

    fn record_line(&mut self, line: &str) {
        if let Some(text) = line.strip_prefix("error ") {
            self.record_error(text);
        } else if line.starts_with("FATAL") {
            // Counted once, when the process exits.
            line.clone_into(&mut self.last_error);
        } else if let Some(fields) = line.strip_prefix("commit ") {
            let (thread, row) = fields.split_once(' ').unwrap_or((fields, ""));
            self.record_commit(thread, row.parse().ok());
        }
    }
}

/// A running application. Dropping it stops the application.
pub(super) struct Application {
    pub(super) name: &'static str,
    tally: watch::Sender<Tally>,
    _tasks: JoinSet<()>,
}

impl Application {
    pub(super) fn start(
        lab: &Lab,
        (name, driver): (&'static str, Driver),
        addresses: &[SocketAddr],
        pooling: Pooling,
    ) -> anyhow::Result<Self> {
        let (tally, mut tasks) = (watch::Sender::default(), JoinSet::new());
        let ports = join_ports(addresses);
        let arguments: Vec<String> = match driver {
            Driver::MysqlAsync => {
                let pools: Vec<Pool> = addresses
                    .iter()
                    .map(|address| Pool::new(lab.mysql_opts_at(*address, MysqlAccount::App)))
                    .collect();
                for (thread, pool) in pools.iter().cycle().take(THREADS).enumerate() {
                    tasks.spawn(commit_forever(thread.to_string(), pool.clone(), tally.clone()));
                }
                Vec::new()
            }
            Driver::Sysbench => {
                let script = lab.dir().join("paced.lua");
                std::fs::write(&script, include_str!("paced.lua"))?;
                let options = format!("--threads={THREADS} --time=0 {} run", script.display());
                sysbench(lab, addresses, &options)
            }
            Driver::SqlAlchemy(module) => ["/usr/bin/python3", "-c", include_str!("pool.py"), module, &ports]
                .map(str::to_owned)
                .into(),
            Driver::Django => ["/usr/bin/python3", "-c", include_str!("atomic.py"), &ports]
                .map(str::to_owned)
                .into(),
            Driver::Hikari => {
                let source = lab.dir().join("Pool.java");
                std::fs::write(&source, include_str!("Pool.java"))?;
                let class_path = JARS.map(|jar| format!("/usr/share/java/{jar}.jar")).join(":");
                [
                    "java",
                    "-XX:TieredStopAtLevel=1",
                    "-cp",
                    &class_path,
                    &source.to_string_lossy(),
                    &ports,
                ]
                .map(str::to_owned)
                .into()
            }
        };
        if !arguments.is_empty() {
            tasks.spawn(supervise(
                arguments,
                lab.credentials().app.password.clone(),
                pooling,
                tally.clone(),
            ));
        }
        Ok(Self {
            name,
            tally,
            _tasks: tasks,
        })
    }

    /// Stops the application, adds its rows to `acknowledged`, and returns the number of its errors.
    pub(super) fn finish(self, acknowledged: &mut Vec<u64>) -> u64 {
        let tally = self.tally.borrow();
        if tally.errors > 0 {
            eprintln!("the last error of {}: {}", self.name, tally.last_error);
        }
        acknowledged.extend(&tally.rows);
        tally.errors
    }

    /// Waits until every thread has committed again, and returns the longest pause since the previous call.
    pub(super) async fn take_longest_pause_ms(&self) -> anyhow::Result<f64> {
        let (since, mut tally) = (Instant::now(), self.tally.subscribe());
        let has_resumed = |tally: &Tally| tally.last_commits.values().filter(|at| **at > since).count() >= THREADS;
        let progress =
            tally.wait_for(|tally| has_resumed(tally) || (tally.last_commits.is_empty() && tally.errors > 0));
        let has_committed =
            matches!(tokio::time::timeout(PROGRESS_TIMEOUT, progress).await, Ok(Ok(tally)) if has_resumed(&tally));
        if !has_committed {
            bail!(
                "{} does not commit: {}\nIt needs: apt-get install {PACKAGES}",
                self.name,
                self.tally.borrow().last_error
            );
        }
        let mut longest = Duration::ZERO;
        self.tally
            .send_modify(|tally| longest = std::mem::take(&mut tally.longest_pause));
        Ok(longest.as_secs_f64() * 1000.0)
    }
}

/// Runs a process, and starts it again whenever it exits, which counts as an error.
async fn supervise(arguments: Vec<String>, password: String, pooling: Pooling, tally: watch::Sender<Tally>) {
    loop {
        let mut command = line_buffered(&arguments);
        command
            .env("MYSQL_PWD", &password)
            .env("POOLING", format!("{pooling:?}"))
            .env("THINK_MS", THINK_TIME.as_millis().to_string())
            .stdout(Stdio::piped());
        if let Ok(mut process) = Spawned::start(command)
            && let Some(output) = process.0.stdout.take()
        {
            let (lines, tally) = (BufReader::new(output).lines().map_while(Result::ok), tally.clone());
            let read = move || lines.for_each(|line| tally.send_modify(|tally| tally.record_line(&line)));
            let _ = tokio::task::spawn_blocking(read).await;
        }
        tally.send_modify(|tally| tally.errors += 1);
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

async fn commit_forever(thread: String, pool: Pool, tally: watch::Sender<Tally>) {
    loop {
        let commit = async {
            let mut transaction = pool.start_transaction(TxOpts::default()).await?;
            transaction.exec_drop("INSERT INTO probe VALUES (?)", (0,)).await?;
            let row = transaction.query_first("SELECT LAST_INSERT_ID()").await?;
            transaction.commit().await.map(|()| row)
        };
        let outcome = commit.await;
        tally.send_modify(|tally| match outcome {
            Ok(row) => tally.record_commit(&thread, row),
            Err(error) => tally.record_error(&error.to_string()),
        });
        tokio::time::sleep(THINK_TIME).await;
    }
}

fn line_buffered(arguments: &[String]) -> Command {
    let mut command = command_killed_on_exit(Path::new("stdbuf"));
    command.arg("-oL").args(arguments);
    command
}

fn join_ports(addresses: &[SocketAddr]) -> String {
    let ports: Vec<String> = addresses.iter().map(|address| address.port().to_string()).collect();
    ports.join(",")
}

fn sysbench(lab: &Lab, addresses: &[SocketAddr], options: &str) -> Vec<String> {
    let line = format!(
        "sysbench --mysql-host={} --mysql-port={} --mysql-user=app --mysql-password={} --mysql-db=app --rand-type=uniform {options}",
        addresses
            .first()
            .map(|address| address.ip().to_string())
            .unwrap_or_default(),
        join_ports(addresses),
        lab.credentials().app.password
    );
    line.split(' ').map(str::to_owned).collect()
}

/// Runs sysbench to its end, and returns its output.
pub(crate) async fn run_sysbench(lab: &Lab, address: SocketAddr, options: &str) -> anyhow::Result<String> {
    let mut command = tokio::process::Command::from(line_buffered(&sysbench(lab, &[address], options)));
    let output = command.kill_on_drop(true).output().await.context("running sysbench")?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if !output.status.success() {
        bail!("sysbench failed; is its package installed?\n{text}");
    }
    Ok(text)
}

/// The number that follows the first occurrence of `label`.
pub(crate) fn number_after(text: &str, label: &str) -> Option<f64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}
