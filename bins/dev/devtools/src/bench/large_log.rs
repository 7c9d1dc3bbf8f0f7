//! `cargo xtask bench large-log`: measures how much a full binary log file adds to an emergency failover.

use std::fs::File;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bloodraven_stack::Stack;
use bloodraven_stack::lab::ProcessName;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::LargeLog;
use bloodraven_tasks::heartbeat::Heartbeat;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use serde::Serialize;

use super::block_on;
use super::switchover::{HOME, REMOTE};
use crate::applications::{Probe, create_probe_table};
use crate::comparison::{Release, compare};
use crate::percentiles::Percentiles;

const TIMEOUT: Duration = Duration::from_secs(600);
/// Each update logs both images of every row: 1 MB.
const CREATE_FILLER: &str = "CREATE TABLE app.filler (id INT PRIMARY KEY, version INT NOT NULL DEFAULT 0, bytes BLOB); \
    INSERT INTO app.filler (id, bytes) SELECT n, CONCAT(RANDOM_BYTES(1000), RANDOM_BYTES(1000)) \
    FROM JSON_TABLE(CONCAT('[', REPEAT('0,', 249), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) numbers";

#[derive(Serialize)]
struct Results {
    /// The largest that a file gets.
    max_binlog_size: u64,
    empty_log_ms: Percentiles,
    full_log_ms: Percentiles,
}

pub(crate) fn run(workspace: &Workspace, options: &LargeLog) -> Result<()> {
    let _heartbeat = Heartbeat::begin("measuring failovers");
    compare(workspace, &options.comparison, |release| {
        block_on(measure(release, options.runs))
    })
    .map(drop)
}

async fn measure(release: &Release, runs: u16) -> Result<Results> {
    let mut options = release.stack_options("bench").with_semi_sync();
    options.lab.on_disk = true;
    // The chart of release 0.4.0 leaves MySQL's default.
    options
        .lab
        .mysqld_config
        .extend(release.is_baseline.then(|| "max_binlog_size=1G".to_owned()));
    let stack = Box::pin(Stack::up(options)).await?;
    create_probe_table(stack.lab(), &stack.wait_until_settled().await?).await?;
    let mut root = stack.lab().mysql(HOME).await?;
    root.query_drop(CREATE_FILLER).await?;
    let limit: u64 = root.query_first("SELECT @@max_binlog_size").await?.unwrap_or_default();
    let (mut empty, mut full) = (Vec::new(), Vec::new());
    for _ in 0..runs {
        empty.push(Box::pin(crash(&stack, 0)).await?);
        full.push(Box::pin(crash(&stack, limit / 100 * 95)).await?);
    }
    stack.down().await?;
    Ok(Results {
        max_binlog_size: limit,
        empty_log_ms: Percentiles::of(empty),
        full_log_ms: Percentiles::of(full),
    })
}

/// Returns the write outage when the current files have this size, and are only on the disk.
async fn crash(stack: &Stack, bytes: u64) -> Result<Duration> {
    let (lab, primary) = (stack.lab(), stack.wait_until_settled().await?);
    let sites = Vec::from_iter(lab.sites().iter().map(|node| node.site.as_str()));
    for site in &sites {
        lab.mysql(site).await?.query_drop("FLUSH LOCAL BINARY LOGS").await?;
    }
    let mut root = lab.mysql(&primary).await?;
    while current_log(&mut root).await?.1 < bytes {
        root.query_drop("UPDATE app.filler SET version = version + 1").await?;
    }
    let replicas = Vec::from_iter(sites.iter().copied().filter(|site| *site != primary));
    stack.await_replicas(&primary, &replicas, TIMEOUT).await?;
    for node in lab.sites() {
        let (name, _) = current_log(&mut lab.mysql(&node.site).await?).await?;
        let file = File::open(node.data_dir.join(name))?;
        file.sync_all()?;
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
    }
    stack.wait_until_settled().await?;
    let before = stack.read_group().await?.status.emergency.map(|run| run.run_id);
    let probe = Probe::start(lab, &[lab.site(HOME)?.address(), lab.site(REMOTE)?.address()]).await?;
    let start = Instant::now();
    lab.kill(&ProcessName::mysql(&primary)).await?;
    stack.wait_for_emergency(before, TIMEOUT).await?;
    let outage = probe.longest_gap_since(start).await?;
    eprintln!("with a log of {} MiB: {} ms", bytes >> 20, outage.as_millis());
    stack.start_server(&primary).await?;
    Ok(outage)
}

async fn current_log(root: &mut Conn) -> Result<(String, u64)> {
    let (name, bytes, _): (_, _, String) = root
        .query("SHOW BINARY LOGS")
        .await?
        .pop()
        .context("there is no binary log")?;
    Ok((name, bytes))
}
