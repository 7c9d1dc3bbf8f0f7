//! Compares the latency, connection rate, throughput and memory of the proxy with a direct connection, HAProxy and MySQL Router.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_lab::MysqlAccount;
use bloodraven_stack::spawner::{Spawned, command_killed_on_exit};
use bloodraven_stack::{Component, Stack};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::ProxyOverhead;
use futures::{StreamExt, TryStreamExt, stream};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use nix::sys::resource::{Resource, getrlimit};
use serde_json::{Value, json};

use super::drivers::{number_after, run_sysbench};
use super::{block_on, fail_over, median, stack_options, start};

/// The connections that send queries. The others stay idle, like most of a pool.
const ACTIVE_CONNECTIONS: u32 = 16;
const SPARE_CONNECTIONS: u32 = 25;
/// The open files that a proxy needs besides two for each connection.
const RESERVED_FILES: u64 = 150;
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);
const LATENCY_ROUNDS: usize = 5;
/// The sessions of one round. All rounds together stay far below the number of source ports.
const SHORT_SESSIONS: u32 = 400;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A way to reach the primary.
struct Target {
    name: &'static str,
    address: SocketAddr,
    pid: Option<u32>,
    _process: Option<Spawned>,
}

/// Prints the results as JSON.
pub(crate) fn run(workspace: &Workspace, options: &ProxyOverhead) -> anyhow::Result<()> {
    bloodraven_service::limits::raise_open_file_limit()?;
    let counts = possible_connections(&options.connections)?;
    let limit = counts.iter().max().unwrap_or(&0) + SPARE_CONNECTIONS;
    let mut setup = stack_options(workspace, 1)
        .with_setting(Component::Proxy, "proxy.max-connections", &limit.to_string())
        .with_spec("plannedFailover", json!({ "fenceGrace": "20s" }));
    setup
        .lab
        .mysqld_config
        .push(format!("max_connections={}", limit + 1000));
    block_on(async {
        let stack = start(setup).await?;
        let latency = measure_latency(&stack, &start_targets(&stack, options, limit).await?).await?;
        let mut load = Vec::new();
        for &connections in &counts {
            for target in start_targets(&stack, options, limit).await? {
                let measured = tokio::time::timeout(LOAD_TIMEOUT, Box::pin(measure_load(&stack, &target, connections)))
                    .await
                    .unwrap_or_else(|elapsed| Err(elapsed.into()));
                let measured = measured.with_context(|| format!("{} with {connections} connections", target.name))?;
                eprintln!("{measured}");
                load.push(measured);
            }
        }
        println!("{:#}", json!({ "latency": latency, "load": load }));
        Ok(stack.down().await?)
    })
}

/// Lowers the connection counts that no proxy could serve within the limit on open files.
fn possible_connections(wanted: &[u32]) -> anyhow::Result<Vec<u32>> {
    let (files, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let possible = u32::try_from(files.saturating_sub(RESERVED_FILES) / 2).unwrap_or(u32::MAX);
    let possible = possible.saturating_sub(SPARE_CONNECTIONS);
    if wanted.iter().any(|count| *count > possible) {
        eprintln!("measuring at most {possible} connections, because `ulimit -Hn` is {files}");
    }
    Ok(wanted.iter().map(|count| possible.min(*count)).collect())
}

/// Starts each proxy afresh. Ours comes last, because its measurement moves the primary.
async fn start_targets(stack: &Stack, options: &ProxyOverhead, limit: u32) -> anyhow::Result<Vec<Target>> {
    let primary = stack.lab().site(&stack.wait_until_settled().await?)?.address();
    let mut targets = vec![Target {
        name: "direct",
        address: primary,
        pid: None,
        _process: None,
    }];
    if let Some(binary) = &options.haproxy {
        let config = |address| {
            format!(
                "global\n maxconn {limit}\nlisten mysql\n bind {address}\n timeout connect 9s\n timeout client 1h\n timeout server 1h\n server primary {primary}\n"
            )
        };
        targets.push(start_peer(stack, "haproxy", binary, "-f", config).await?);
    }
    if let Some(binary) = &options.router {
        let config = |address| {
            format!(
                "[DEFAULT]\nlogging_folder=\nmax_total_connections={limit}\n[routing]\nbind_address={address}\ndestinations={primary}\nrouting_strategy=first-available\n"
            )
        };
        targets.push(start_peer(stack, "router", binary, "-c", config).await?);
    }
    stack.restart(Component::Proxy).await?;
    targets.push(Target {
        name: Component::Proxy.name(),
        address: stack.proxy_addresses().pop().context("the proxy is not running")?,
        pid: stack.pids(Component::Proxy).pop(),
        _process: None,
    });
    Ok(targets)
}

async fn start_peer(
    stack: &Stack,
    name: &'static str,
    binary: &Path,
    flag: &str,
    config: impl Fn(SocketAddr) -> String,
) -> anyhow::Result<Target> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let file = stack.dir().join(format!("{name}.conf"));
    std::fs::write(&file, config(address))?;
    let mut command = command_killed_on_exit(binary);
    command.arg(flag).arg(file).stdout(Stdio::null());
    let process = Spawned::start(command)?;
    let ready = async {
        while Conn::new(stack.lab().mysql_opts_at(address, MysqlAccount::App))
            .await
            .is_err()
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(START_TIMEOUT, ready)
        .await
        .with_context(|| format!("{} did not start", binary.display()))?;
    Ok(Target {
        name,
        address,
        pid: Some(process.0.id()),
        _process: Some(process),
    })
}

async fn queries_per_second(stack: &Stack, target: &Target, threads: u32, seconds: u32) -> anyhow::Result<f64> {
    let options = format!("--threads={threads} --time={seconds} --db-ps-mode=disable oltp_point_select run");
    let output = run_sysbench(stack.lab(), target.address, &options).await?;
    Ok(number_after(&output, "total number of events:").context(output)? / f64::from(seconds))
}

/// The rate of sessions that log in, run one query and disconnect, as in PHP.
async fn connections_per_second(stack: &Stack, target: &Target) -> anyhow::Result<f64> {
    let (options, start) = (
        stack.lab().mysql_opts_at(target.address, MysqlAccount::App),
        Instant::now(),
    );
    let sessions = stream::iter(0..SHORT_SESSIONS).map(|_| async {
        let mut session = Conn::new(options.clone()).await?;
        session.query_drop("SELECT 1").await?;
        session.disconnect().await
    });
    tokio::time::timeout(LOAD_TIMEOUT, sessions.buffer_unordered(8).try_collect::<()>()).await??;
    Ok(f64::from(SHORT_SESSIONS) / start.elapsed().as_secs_f64())
}

/// The targets take turns, so that a slow period of the machine affects them all.
async fn measure_latency(stack: &Stack, targets: &[Target]) -> anyhow::Result<Vec<Value>> {
    let mut rates = vec![(Vec::new(), Vec::new()); targets.len()];
    for _ in 0..LATENCY_ROUNDS {
        for (target, (queries, connections)) in targets.iter().zip(&mut rates) {
            queries.push(queries_per_second(stack, target, 1, 1).await?);
            connections.push(connections_per_second(stack, target).await?);
        }
    }
    let results = targets.iter().zip(rates).map(|(target, (queries, connections))| {
        json!({
            "via": target.name,
            "query_us": (1e6 / median(queries)).round(),
            "connections_per_s": median(connections).round(),
        })
    });
    Ok(results.inspect(|result| eprintln!("{result}")).collect())
}

async fn measure_load(stack: &Stack, target: &Target, connections: u32) -> anyhow::Result<Value> {
    let options = stack.lab().mysql_opts_at(target.address, MysqlAccount::App);
    let logins = stream::iter(ACTIVE_CONNECTIONS..connections).map(|_| Conn::new(options.clone()));
    let mut idle: Vec<Conn> = logins.buffer_unordered(8).try_collect().await?;
    let rate = queries_per_second(stack, target, ACTIVE_CONNECTIONS, 3).await?;
    let status = target
        .pid
        .map(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")))
        .transpose()?;
    let memory = status.and_then(|status| number_after(&status, "VmRSS:"));
    let mut pause = None;
    if target.name == Component::Proxy.name() {
        pause = Some(fail_over(stack, &[target.address]).await?.round());
        let pings = stream::iter(&mut idle)
            .map(|session| session.ping())
            .buffer_unordered(8);
        pings
            .try_collect::<()>()
            .await
            .context("an idle session did not survive the failover")?;
    }
    stream::iter(idle).map(Ok).try_for_each(Conn::disconnect).await?;
    Ok(json!({
        "via": target.name,
        "connections": connections,
        "queries_per_s": rate.round(),
        "memory_mib": memory.map(|kib| (kib / 1024.0).round()),
        "failover_pause_ms": pause,
    }))
}
