//! Compares the latency, connection rate, throughput and memory of the proxy with a direct connection, HAProxy and MySQL Router.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_lab::{MysqlAccount, write_private};
use bloodraven_stack::spawner::{Spawned, command_killed_on_exit};
use bloodraven_stack::{Component, Stack};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::ProxyOverhead;
use futures::{StreamExt, TryStreamExt, stream};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Opts, OptsBuilder, SslOpts};
use nix::sys::resource::{Resource, getrlimit};
use serde_json::{Value, json};

use super::drivers::{number_after, run_sysbench};
use super::{fail_over, median, stack_options, start};
use crate::bench::block_on;
use crate::comparison::{Release, compare};

/// The connections that send queries. The others stay idle, like most of a pool.
const ACTIVE_CONNECTIONS: u32 = 16;
const SPARE_CONNECTIONS: u32 = 25;
/// The open files that a proxy needs besides two for each connection.
const RESERVED_FILES: u64 = 150;
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);
const LATENCY_ROUNDS: usize = 5;
/// The sessions of one round. All rounds together stay far below the number of source ports.
const SHORT_SESSIONS: u32 = 400;
const THROUGHPUT_SECONDS: u32 = 30;
/// Two of the longest intervals between surveys.
const IDLE_PERIOD: Duration = Duration::from_secs(20);
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A way to reach the primary.
struct Target {
    name: &'static str,
    address: SocketAddr,
    /// For clients with TLS. MySQL Router then ends TLS as the proxy does, and otherwise only passes bytes on.
    tls_address: SocketAddr,
    pid: Option<u32>,
    _process: Option<Spawned>,
}

/// Prints the results as JSON.
pub(crate) fn run(workspace: &Workspace, options: &ProxyOverhead) -> anyhow::Result<()> {
    bloodraven_service::limits::raise_open_file_limit()?;
    let counts = possible_connections(&options.connections)?;
    let dir = tempfile::tempdir()?;
    let key_pair = dir.path().join("proxy.pem");
    let issued = rcgen::generate_simple_self_signed(["proxy".to_owned()])?;
    write_private(
        &key_pair,
        (issued.cert.pem() + &issued.signing_key.serialize_pem()).as_bytes(),
    )?;
    let key_pair = key_pair.to_string_lossy();
    compare(workspace, &options.comparison, |release| {
        measure(release, options, &counts, &key_pair)
    })
    .map(drop)
}

/// `key_pair` is the file with the certificate and the key that the proxies present.
fn measure(release: &Release, options: &ProxyOverhead, counts: &[u32], key_pair: &str) -> anyhow::Result<Value> {
    let limit = counts.iter().max().unwrap_or(&0) + SPARE_CONNECTIONS;
    let mut setup = stack_options(release, 1)
        .with_setting(Component::Proxy, "proxy.max-connections", &limit.to_string())
        .with_setting(Component::Proxy, "proxy.cert-file", key_pair)
        .with_setting(Component::Proxy, "proxy.key-file", key_pair);
    if release.is_baseline {
        setup = setup.with_spec("plannedFailover", json!({ "fenceGrace": "20s" }));
    }
    setup
        .lab
        .mysqld_config
        .push(format!("max_connections={}", limit + 1000));
    block_on(async {
        let stack = start(setup).await?;
        let targets = start_targets(&stack, options, limit, key_pair).await?;
        let latency = measure_latency(&stack, &targets, key_pair).await?;
        drop(targets);
        let mut load = Vec::new();
        for &connections in counts {
            for target in start_targets(&stack, options, limit, key_pair).await? {
                let measured = tokio::time::timeout(LOAD_TIMEOUT, Box::pin(measure_load(&stack, &target, connections)))
                    .await
                    .unwrap_or_else(|elapsed| Err(elapsed.into()));
                let measured = measured.with_context(|| format!("{} with {connections} connections", target.name))?;
                eprintln!("{measured}");
                load.push(measured);
            }
        }
        stack.down().await?;
        Ok(json!({ "latency": latency, "load": load }))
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
async fn start_targets(
    stack: &Stack,
    options: &ProxyOverhead,
    limit: u32,
    key_pair: &str,
) -> anyhow::Result<Vec<Target>> {
    let primary = stack.lab().site(&stack.wait_until_settled().await?)?.address();
    let mut targets = vec![Target {
        name: "direct",
        address: primary,
        tls_address: primary,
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
        let tls_address = free_address()?;
        let route = format!("destinations={primary}\nrouting_strategy=first-available\n");
        let config = |address| {
            format!(
                "[DEFAULT]\nlogging_folder=\nmax_total_connections={limit}\n[routing:plain]\nbind_address={address}\n{route}\
                 [routing:tls]\nbind_address={tls_address}\n{route}client_ssl_mode=REQUIRED\nserver_ssl_mode=REQUIRED\n\
                 client_ssl_cert={key_pair}\nclient_ssl_key={key_pair}\n"
            )
        };
        targets.push(Target {
            tls_address,
            ..start_peer(stack, "router", binary, "-c", config).await?
        });
    }
    stack.restart(Component::Proxy).await?;
    let address = stack.proxy_addresses().pop().context("the proxy is not running")?;
    targets.push(Target {
        name: Component::Proxy.name(),
        address,
        tls_address: address,
        pid: stack.pids(Component::Proxy).pop(),
        _process: None,
    });
    Ok(targets)
}

fn free_address() -> std::io::Result<SocketAddr> {
    TcpListener::bind("127.0.0.1:0")?.local_addr()
}

async fn start_peer(
    stack: &Stack,
    name: &'static str,
    binary: &Path,
    flag: &str,
    config: impl Fn(SocketAddr) -> String,
) -> anyhow::Result<Target> {
    let address = free_address()?;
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
        tls_address: address,
        pid: Some(process.0.id()),
        _process: Some(process),
    })
}

async fn queries_per_second(stack: &Stack, target: &Target, threads: u32, seconds: u32) -> anyhow::Result<f64> {
    let options = format!("--threads={threads} --time={seconds} --db-ps-mode=disable oltp_point_select run");
    let output = run_sysbench(stack.lab(), target.address, &options).await?;
    Ok(number_after(&output, "total number of events:").context(output)? / f64::from(seconds))
}

/// The rate of sessions that log in, run one query and disconnect, as in PHP. They resume no TLS session.
async fn connections_per_second(options: &Opts, tls: Option<&SslOpts>) -> anyhow::Result<f64> {
    let start = Instant::now();
    let sessions = stream::iter(0..SHORT_SESSIONS).map(|_| async {
        let mut session = Conn::new(OptsBuilder::from_opts(options.clone()).ssl_opts(tls.cloned())).await?;
        session.query_drop("SELECT 1").await?;
        session.disconnect().await
    });
    tokio::time::timeout(LOAD_TIMEOUT, sessions.buffer_unordered(8).try_collect::<()>()).await??;
    Ok(f64::from(SHORT_SESSIONS) / start.elapsed().as_secs_f64())
}

/// The targets take turns, so that a slow period of the machine affects them all.
async fn measure_latency(stack: &Stack, targets: &[Target], key_pair: &str) -> anyhow::Result<Vec<Value>> {
    let mut rates = vec![[const { Vec::new() }; 3]; targets.len()];
    let login = |address| stack.lab().mysql_opts_at(address, MysqlAccount::App);
    let tls = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_root_certs(vec![PathBuf::from(key_pair).into()])
        .with_disable_built_in_roots(true);
    for _ in 0..LATENCY_ROUNDS {
        for (target, [queries, plain, encrypted]) in targets.iter().zip(&mut rates) {
            queries.push(queries_per_second(stack, target, 1, 1).await?);
            plain.push(connections_per_second(&login(target.address), None).await?);
            encrypted.push(connections_per_second(&login(target.tls_address), Some(&tls)).await?);
        }
    }
    let results = targets.iter().zip(rates).map(|(target, [queries, plain, encrypted])| {
        json!({
            "via": target.name,
            "query_us": (1e6 / median(queries)).round(),
            "connections_per_s": median(plain).round(),
            "tls_connections_per_s": median(encrypted).round(),
        })
    });
    Ok(results.inspect(|result| eprintln!("{result}")).collect())
}

async fn measure_load(stack: &Stack, target: &Target, connections: u32) -> anyhow::Result<Value> {
    let options = stack.lab().mysql_opts_at(target.address, MysqlAccount::App);
    let logins = stream::iter(ACTIVE_CONNECTIONS..connections).map(async |_| {
        // Like a session of a pool, it has been used.
        let mut session = Conn::new(options.clone()).await?;
        session.query_drop("SELECT 1").await.map(|()| session)
    });
    let mut idle: Vec<Conn> = logins.buffer_unordered(8).try_collect().await?;
    let rate = queries_per_second(stack, target, ACTIVE_CONNECTIONS, THROUGHPUT_SECONDS).await?;
    let status = target
        .pid
        .map(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")))
        .transpose()?;
    let memory = status.and_then(|status| number_after(&status, "VmRSS:"));
    let (mut pause, mut monitoring) = (None, None);
    if target.name == Component::Proxy.name() {
        monitoring = Some(monitoring_ms_per_second(stack).await?);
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
        "monitoring_ms_per_s": monitoring,
        "failover_pause_ms": pause,
    }))
}

/// The time that the primary spends on the proxy's own statements while the clients are idle.
async fn monitoring_ms_per_second(stack: &Stack) -> anyhow::Result<f64> {
    const QUERY: &str = "SELECT CAST(SUM(sum_timer_wait) / 1e9 AS DOUBLE) \
        FROM performance_schema.events_statements_summary_by_user_by_event_name WHERE user = ?";
    let mut primary = stack.lab().mysql(&stack.wait_until_settled().await?).await?;
    let mut read = async || {
        let total: Option<f64> = primary
            .exec_first(QUERY, (&stack.lab().credentials().proxy.user,))
            .await?;
        total.context("the Performance Schema has no statements of the proxy")
    };
    let before = read().await?;
    tokio::time::sleep(IDLE_PERIOD).await;
    Ok(((read().await? - before) / IDLE_PERIOD.as_secs_f64() * 10.0).round() / 10.0)
}
