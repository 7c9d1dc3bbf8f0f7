//! Replays updates of random rows, on data that is four times the size of the buffer pool.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bloodraven_server_binaries::{ExtractedTree, Part};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable as _;
use tokio::process::Command;

use super::{Case, TABLES};
use crate::bench::catch_up::wait_for_replicas;
use crate::bench::orders::SCHEMA;
use crate::bench::peers::{TARGET_OPTIONS, time_client};
use crate::bench::switchover::HOME;

const TRANSACTIONS: u64 = 200_000;
const CLIENTS: u64 = 32;

impl Case {
    /// `base` is the time of a restore that replays nothing.
    pub(super) async fn measure_replay(&self, base: Duration) -> Result<()> {
        let (stack, pool) = (
            &self.stack,
            format!("--innodb-buffer-pool-size={}", self.data.bytes / 4),
        );
        let before = stack.extract(&[]).await?;
        ensure!(before.succeeded, "extract failed: {}", before.stderr);
        let executed = self.update_rows().await?;
        for (name, options) in [
            ("Bloodraven: replay", format!("[{pool:?}]")),
            (
                "  with one applier and a pool of 128 MB",
                r#"["--replica-parallel-workers=1", "--innodb-buffer-pool-size=128M"]"#.to_owned(),
            ),
        ] {
            stack.configure_archiver("backup.mysqld-options", &options);
            let started = Instant::now();
            let extraction = stack.extract(&[]).await?;
            ensure!(
                extraction.gtid_set == executed,
                "the replay is incomplete: {}",
                extraction.stderr
            );
            self.print_row(name, started.elapsed().saturating_sub(base), None);
        }

        let server = stack
            .start_plain_server(&before.directory, &[TARGET_OPTIONS.as_slice(), &[&pool]].concat())
            .await?;
        let (tree, data) = (ExtractedTree::of(Part::Mysql)?, &stack.lab().site(HOME)?.data_dir);
        let logs: Vec<(String, u64, String)> = stack.lab().mysql(HOME).await?.query("SHOW BINARY LOGS").await?;
        let mut reader = Command::from(tree.std_command("usr/bin/mysqlbinlog")?);
        reader
            .arg("--no-defaults")
            .args(logs.iter().map(|(name, ..)| data.join(name)));
        let mut reader = reader.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let events: Stdio = reader.stdout.take().context("mysqlbinlog has no output")?.try_into()?;
        let mut client = Command::from(tree.std_command("usr/bin/mysql")?);
        client
            .args(["--no-defaults", "--binary-mode", "--skip-comments"])
            .stdin(events);
        let time = time_client(client, &server.socket).await?;
        ensure!(reader.wait().await?.success(), "mysqlbinlog failed");
        self.print_row("mysqlbinlog | mysql: replay", time, None);
        Ok(())
    }

    /// Returns the GTID set, once the replicas and the archive have it.
    async fn update_rows(&self) -> Result<String> {
        let (lab, rows) = (self.stack.lab(), self.data.rows.first().copied().unwrap_or(1));
        println!("committing {TRANSACTIONS} transactions for the replay");
        try_join_all((0..CLIENTS).map(async |client| {
            let mut root = lab.mysql(HOME).await?;
            for number in (0..TRANSACTIONS).filter(|number| number % CLIENTS == client) {
                let table = number % TABLES;
                root.query_drop(format!(
                    "UPDATE {SCHEMA}.orders_{table} SET customer = customer + 1 WHERE id = 1 + CRC32({number}) % {rows}"
                ))
                .await?;
            }
            anyhow::Ok(())
        }))
        .await?;
        let executed = wait_for_replicas(lab).await?;
        self.stack.wait_until_archived().await?;
        Ok(executed)
    }
}
