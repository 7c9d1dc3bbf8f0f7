//! `cargo xtask bench rejoin`: compares a rewind with mysqld's own restart and with a reclone.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bloodraven_stack::lab::ProcessName;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::Group;
use bloodraven_types::enums::ReclonePhase;
use mysql_async::prelude::Queryable as _;

use super::switchover::{HOME, REMOTE};
use crate::cluster::rejoin::STALL_REPLICA_LOGINS;
use crate::demo::interruption;

const TIMEOUT: Duration = Duration::from_secs(3600);
const COMMIT_TIMEOUT: Duration = Duration::from_millis(500);
const INSERT_ONE_MEGABYTE: &str = "INSERT INTO app.filler (bytes) SELECT REPEAT(RANDOM_BYTES(1000), 5) \
    FROM JSON_TABLE(CONCAT('[', REPEAT('0,', 199), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) numbers";

pub(crate) fn run(workspace: &Workspace, sizes: &[u32]) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    for megabytes in sizes {
        let _heartbeat = Heartbeat::begin("measuring a rewind");
        // Dropping the future stops everything that it started.
        runtime.block_on(async {
            tokio::select! {
                measured = Box::pin(measure(workspace, *megabytes)) => measured,
                signal = interruption() => signal.and(Err(anyhow::anyhow!("interrupted; all processes were stopped"))),
            }
        })?;
    }
    Ok(())
}

async fn measure(workspace: &Workspace, megabytes: u32) -> anyhow::Result<()> {
    let options = StackOptions {
        binary_dir: Some(workspace.programs()),
        checkout: Some(workspace.root().to_owned()),
        ..StackOptions::for_tool("bench")
    };
    let stack = Box::pin(Stack::up(options)).await?;
    stack.wait_until_settled().await?;
    let mut root = stack.lab().mysql(HOME).await?;
    root.query_drop("CREATE TABLE app.filler (id INT AUTO_INCREMENT PRIMARY KEY, bytes BLOB)")
        .await?;
    for _ in 0..megabytes {
        root.query_drop(INSERT_ONE_MEGABYTE).await?;
    }
    stack.await_replicas(HOME, &[REMOTE, "ord"], TIMEOUT).await?;
    let ledger = stack.start_ledger().await?;
    stack.wait_for_writes(&ledger, 100, TIMEOUT).await?;

    crash_with_tail(&stack).await?;
    let crashed = Instant::now();
    let script = stack.rewind_command(HOME)?.output().await?;
    ensure!(
        script.stderr.starts_with(b"rewind: truncated"),
        "the server was not rewound"
    );
    let wait = crashed.elapsed();
    stack.lab().start(&ProcessName::mysql(HOME)).await?;
    let restart = crashed.elapsed() - wait;
    stack.await_replicas(REMOTE, &[HOME], TIMEOUT).await?;
    let total = crashed.elapsed();

    stack.wait_until_settled().await?;
    let requested = Instant::now();
    stack
        .kubectl(["bloodraven", "reclone", &stack.key().name, HOME, "--cold"])
        .await?;
    let is_recloned = |group: &Group| {
        group
            .status
            .reclone
            .as_ref()
            .is_some_and(|reclone| reclone.phase == ReclonePhase::Succeeded)
    };
    stack.wait_until("the reclone", TIMEOUT, is_recloned).await?;
    println!(
        "{megabytes} MB: caught up {total:.1?} after the crash, of which failover and rewind {wait:.1?} and mysqld's restart {restart:.1?}; reclone {:.1?}",
        requested.elapsed()
    );
    let report = stack.verify_ledger(ledger).await?;
    ensure!(report.is_clean(), "{report}");
    Ok(stack.down().await?)
}

/// Kills the primary while it has a commit that no replica has received.
async fn crash_with_tail(stack: &Stack) -> anyhow::Result<()> {
    let mut root = stack.lab().mysql(HOME).await?;
    for replica in root.query::<u64, _>(STALL_REPLICA_LOGINS).await? {
        root.query_drop(format!("KILL {replica}")).await?;
    }
    let insert = tokio::time::timeout(COMMIT_TIMEOUT, root.query_drop("INSERT INTO app.filler () VALUES ()")).await;
    ensure!(insert.is_err(), "a commit did not wait for an acknowledgement");
    Ok(stack.lab().kill(&ProcessName::mysql(HOME)).await?)
}
