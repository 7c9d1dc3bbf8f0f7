//! `cargo xtask bench backup`: compares a backup and a restore through S3 with a bare clone and with logical dumps.

mod in_place;
mod replay;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bloodraven_stack::{Component, Stack, StackOptions, Storage};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::backup::{OperationKind, RestoreRequest};
use mysql_async::prelude::Queryable as _;

use super::memory::{peak_mebibytes, run_sampled};
use super::orders::Orders;
use super::peers::{self, BUFFER_POOL, LogicalTool};
use super::switchover::{HOME, REMOTE};
use crate::demo::until_interrupted;

/// Enough for the logical tools to work in parallel.
const TABLES: u64 = 8;
const LOAD_DURATION: Duration = Duration::from_secs(20);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// A group with one amount of data.
struct Case {
    stack: Stack,
    megabytes: u32,
    data: Orders,
}

pub(crate) fn run(workspace: &Workspace, sizes: &[u32]) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    let _heartbeat = Heartbeat::begin("measuring backups");
    sizes
        .iter()
        .try_for_each(|megabytes| runtime.block_on(until_interrupted(Box::pin(measure(workspace, *megabytes)))))
}

async fn measure(workspace: &Workspace, megabytes: u32) -> Result<()> {
    let case = Box::pin(Case::start(workspace, megabytes)).await?;
    let started = Instant::now();
    let id = case.stack.request_operation(OperationKind::Backup).await?;
    case.stack.wait_for_success(&id).await?;
    case.print_row("Bloodraven: backup, checked", started.elapsed(), case.archiver_peak());
    let restore = case.measure_extract().await?;
    case.print_row("bare clone", peers::measure_clone(&case.stack, REMOTE).await?, None);
    let mut logical = Vec::new();
    for tool in [LogicalTool::Mydumper, LogicalTool::Mysqldump] {
        match tool
            .measure(&case.stack, &case.stack.lab().site(REMOTE)?.socket, &case.data)
            .await
        {
            Ok(Some([saved, loaded])) => {
                case.print_row(&format!("{}: backup", tool.name()), saved, None);
                case.print_row(&format!("{}: restore to one running server", tool.name()), loaded, None);
                logical.push(loaded);
            }
            Ok(None) => {}
            // An installed tool may be too old for the server.
            Err(error) => println!("left out of the comparison: {error:#}"),
        }
    }
    if let Some(fastest) = logical.iter().min() {
        println!(
            "the fastest logical restore takes {:.1} times as long as Bloodraven's",
            fastest.div_duration_f64(restore)
        );
    }

    // The restore must not include the writes for measuring the lag and the replay. It comes last, because another backup follows it.
    case.stack
        .lab()
        .mysql(HOME)
        .await?
        .query_drop("CREATE TABLE app.pulse (id INT PRIMARY KEY)")
        .await?;
    // The window ends at a whole second, which must follow that statement.
    case.stack.wait_until_archived().await?;
    let request = RestoreRequest {
        time: Some(case.stack.wait_until_archived().await?.to_precise_string()),
        ..RestoreRequest::default()
    };
    Box::pin(case.measure_replay(restore)).await?;
    case.measure_lag().await?;
    Box::pin(case.measure_restores(request)).await?;
    Ok(case.stack.down().await?)
}

impl Case {
    async fn start(workspace: &Workspace, megabytes: u32) -> Result<Self> {
        let mut options = StackOptions::for_tool("bench")
            .with_async()
            .with_manual_rejoin()
            .with_backup(Storage::S3)
            .with_setting(
                Component::Backup,
                "backup.mysqld-options",
                &format!("[{BUFFER_POOL:?}]"),
            );
        (options.binary_dir, options.checkout) = (Some(workspace.programs()), Some(workspace.root().to_owned()));
        peers::size_for_data(&mut options.lab);
        let stack = Box::pin(Stack::provision(options)).await?;
        let mut data = Orders::new((0..TABLES).map(|_| u64::from(megabytes) * 1_000_000 / TABLES))?;
        data.load(stack.lab()).await.context("loading the data")?;
        let (major, minor, patch) = stack.lab().mysql(HOME).await?.server_version();
        println!(
            "MySQL {major}.{minor}.{patch} with {BUFFER_POOL}: {TABLES} tables in {} MB of files",
            data.bytes / 1_000_000
        );
        stack.start_components().await?;
        stack.wait_until_settled().await?;
        stack.wait_until_archived().await?;
        Ok(Self { stack, megabytes, data })
    }

    async fn measure_extract(&self) -> Result<Duration> {
        let (dir, mut command) = (self.stack.dir().join("extracted"), self.stack.backup_command()?);
        let started = Instant::now();
        let (_, peak) = run_sampled(command.arg("extract").arg(&dir)).await?;
        let time = started.elapsed();
        let server = self.stack.start_plain_server(&dir, &[]).await?;
        self.data.check(server.connect().await?).await?;
        self.print_row("Bloodraven: restore to a verified directory", time, peak);
        drop(server);
        std::fs::remove_dir_all(dir)?;
        Ok(time)
    }

    async fn measure_lag(&self) -> Result<()> {
        let ledger = self.stack.start_ledger_with(&self.stack.ledger_options()).await?;
        let (started, mut longest) = (Instant::now(), 0.0_f64);
        while started.elapsed() < LOAD_DURATION {
            let lag = self.stack.backup_metric("archive_lag_seconds").await;
            longest = longest.max(lag.context("the archiver does not report its lag")?);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        let rate = ledger.running.acknowledged() / LOAD_DURATION.as_secs();
        ledger.running.stop().await?;
        self.print_row(
            &format!("longest archive lag at {rate} commits/s"),
            Duration::from_secs_f64(longest),
            None,
        );
        Ok(())
    }

    fn archiver_peak(&self) -> Option<u64> {
        peak_mebibytes(*self.stack.pids(Component::Backup).first()?)
    }

    fn print_row(&self, what: &str, time: Duration, peak: Option<u64>) {
        let memory = peak
            .map(|peak| format!("  peak RSS {peak} MiB, without mysqld"))
            .unwrap_or_default();
        println!(
            "{:>5} MB  {what:<44}{:>7.1} s{memory}",
            self.megabytes,
            time.as_secs_f64()
        );
    }
}
