//! Applications in the cluster's network: the ledger on the primary's Service, and a reader on the replicas'.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_lab::Wait;
use bloodraven_stack::ledger_report::{self as ledger, Ledger, LedgerRun, MonotonicTime, Options, Report, Survivor};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::testbed::Testbed;
use crate::cluster::local::Machine;
use crate::cluster::maintenance::GROUP;

/// A connection attempt to a dead node hangs, so this limits the resolution of an outage.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
const INTERVAL: Duration = Duration::from_millis(100);
const WRITE_TIMEOUT: Duration = Duration::from_secs(90);
const ROUTING_TIMEOUT: Duration = Duration::from_secs(15);
const USER: &str = "app";

/// The running applications.
pub(super) struct Clients<'a> {
    bed: &'a Testbed<'a>,
    options: Options,
    password: String,
    store: PathBuf,
    writers: LedgerRun,
    /// Writers on other machines than the control plane.
    local_writers: Vec<(LedgerRun, Runtime)>,
    reader: JoinHandle<Duration>,
    stop_reader: oneshot::Sender<()>,
    runtime: Runtime,
}

/// What the applications experienced.
pub(super) struct Experience {
    pub(super) writes: Report,
    /// The longest time between two reads, each on a new connection.
    pub(super) read_outage: Duration,
}

impl<'a> Clients<'a> {
    /// Starts the applications on the control plane, with a new table.
    #[expect(clippy::disallowed_methods, reason = "this code never runs in the simulator")]
    pub(super) fn start(bed: &'a Testbed<'a>) -> anyhow::Result<Self> {
        let password = read_password(bed)?;
        let (primary, replicas) = (bed.service("primary")?, bed.service("replicas")?);
        let options = Options {
            table: format!("ledger_{}", jiff::Timestamp::now().as_millisecond()),
            tick: INTERVAL,
            slot: INTERVAL / 4,
            connect_timeout: CONNECT_TIMEOUT,
            ..Options::new(vec![primary.clone()], USER, password.clone().into())
        };
        let store = bed.cluster.kubeconfig().with_file_name(&options.table);
        let (writers, runtime) = bed.cluster.control_plane.in_network(|| {
            let runtime = start_runtime()?;
            let writers = runtime.block_on(async {
                let mut connection = connect_when_routed(&primary, &options).await?;
                ledger::prepare(&mut connection, &options.table_name()?).await?;
                anyhow::Ok(Ledger::start(&options, &store)?)
            })?;
            Ok((writers, runtime))
        })?;
        let (stop_reader, stopped) = oneshot::channel();
        let reader = runtime.spawn(read_until(stopped, connection_options(&replicas, &password)?));
        let clients = Self {
            bed,
            options,
            password,
            store,
            writers,
            local_writers: Vec::new(),
            reader,
            stop_reader,
            runtime,
        };
        clients.wait_for_writes()?;
        Ok(clients)
    }

    /// Adds writers on a node. During a partition, that node's Service keeps its old endpoint.
    pub(super) fn add_writers_on(&mut self, node: &Machine) -> anyhow::Result<()> {
        let started = node.in_network(|| {
            let runtime = start_runtime()?;
            Ok((
                runtime.block_on(async { Ledger::start(&self.options, &self.store) })?,
                runtime,
            ))
        })?;
        wait_for_writes(&started.0)?;
        self.local_writers.push(started);
        Ok(())
    }

    /// Runs statements through the proxy, without any timeout, until the session ends. Yields the time of that.
    pub(super) fn start_proxy_session(&self) -> anyhow::Result<std::sync::mpsc::Receiver<Instant>> {
        let options = proxy_options(self.bed, &self.password)?;
        let mut session = self.runtime.block_on(self.runtime.spawn(Conn::new(options)))??;
        let (ended, end) = std::sync::mpsc::channel();
        self.runtime.spawn(async move {
            while session.query_drop("DO SLEEP(1)").await.is_ok() {}
            ended.send(Instant::now())
        });
        Ok(end)
    }

    /// The time on the clock of the report.
    pub(super) fn now(&self) -> MonotonicTime {
        self.writers.now()
    }

    /// Waits for two seconds' worth of acknowledged writes.
    pub(super) fn wait_for_writes(&self) -> anyhow::Result<()> {
        wait_for_writes(&self.writers)
    }

    /// Stops the applications, and compares their acknowledged writes with the primary.
    pub(super) fn finish(self) -> anyhow::Result<Experience> {
        self.wait_for_writes()?;
        let name = self.bed.group.primary()?;
        let survivor = Survivor {
            endpoint: self.bed.service(&name)?,
            name,
            user: self.options.user,
            password: self.options.password,
        };
        drop(self.stop_reader);
        for (writers, runtime) in self.local_writers {
            runtime.block_on(writers.stop())?;
        }
        self.bed.cluster.control_plane.in_network(|| {
            self.runtime.block_on(async {
                self.writers.stop().await?;
                Ok(Experience {
                    read_outage: self.reader.await?,
                    writes: ledger::report(&[self.store], &[survivor]).await?,
                })
            })
        })
    }
}

/// The password of the application's account.
pub(super) fn read_password(bed: &Testbed<'_>) -> anyhow::Result<String> {
    let template = r#"-o=go-template={{index .data "app-password" | base64decode}}"#;
    (bed.client).kubectl(&["get", "secret", &format!("mysql-{GROUP}-accounts"), template])
}

/// The options for a session through the proxy, which requires TLS.
pub(super) fn proxy_options(bed: &Testbed<'_>, password: &str) -> anyhow::Result<OptsBuilder> {
    let tls = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true);
    Ok(connection_options(&bed.service("proxy")?, password)?.ssl_opts(tls))
}

/// Logs in through a Service. kube-proxy follows the group's status with a delay, for example after a pod got a new address.
async fn connect_when_routed(service: &str, options: &Options) -> anyhow::Result<Conn> {
    let wait = Wait::new("a login through the primary's Service", ROUTING_TIMEOUT).every(CONNECT_TIMEOUT);
    loop {
        match ledger::connect(service, USER, &options.password).await {
            Ok(connection) => return Ok(connection),
            Err(error) => {
                eprintln!("waiting for the primary's Service: {error}");
                wait.retry()
                    .await
                    .map_err(|timeout| anyhow::Error::from(error).context(timeout))?;
            }
        }
    }
}

/// A runtime whose worker inherits the current thread's network.
pub(super) fn start_runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

fn wait_for_writes(writers: &LedgerRun) -> anyhow::Result<()> {
    let goal = writers.acknowledged() + 80;
    let wait = Wait::new("writes to resume", WRITE_TIMEOUT).every(INTERVAL);
    while writers.acknowledged() < goal {
        wait.retry_blocking()
            .map_err(|timeout| timeout.with_last(format!("{:?}", writers.counts())))?;
    }
    Ok(())
}

pub(super) fn connection_options(address: &str, password: &str) -> anyhow::Result<OptsBuilder> {
    let (host, port) = address.split_once(':').context("the Service has no address")?;
    let options = OptsBuilder::default()
        .ip_or_hostname(host)
        .tcp_port(port.parse()?)
        .prefer_socket(false);
    Ok(options.user(Some(USER)).pass(Some(password)))
}

async fn read_until(mut stopped: oneshot::Receiver<()>, options: OptsBuilder) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
        let read = async {
            let mut connection = Conn::new(options.clone()).await?;
            connection.query_drop("SHOW TABLES FROM app LIKE 'none'").await?;
            connection.disconnect().await
        };
        let has_read = matches!(timeout(CONNECT_TIMEOUT * 4, read).await, Ok(Ok(())));
        longest = longest.max(last.elapsed());
        if has_read {
            last = Instant::now();
        }
        sleep(INTERVAL).await;
    }
    longest
}
