//! The methods for comparison: a bare clone, mysqldump and mydumper. They write to a local directory, without compression or
//! encryption, and verify nothing.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::Account;
use bloodraven_server_binaries::{ExtractedTree, Part, mysql_template};
use bloodraven_stack::{PlainServer, Stack};
use mysql_async::prelude::Queryable as _;
use tokio::process::Command;

use super::data::SCHEMA;
use super::{BUFFER_POOL, Case};
use crate::bench::switchover::REMOTE;

/// The usual settings for a bulk load. The server also has no binary log.
pub(super) const TARGET_OPTIONS: [&str; 5] = [
    BUFFER_POOL,
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-doublewrite=OFF",
    "--loose-innodb-redo-log-capacity=1G",
    "--plugin-load-add=semisync_source.so;semisync_replica.so;mysql_clone.so",
];

#[derive(Clone, Copy)]
pub(super) enum LogicalTool {
    Mysqldump,
    Mydumper,
}

impl LogicalTool {
    const fn name(self) -> &'static str {
        match self {
            Self::Mysqldump => "mysqldump",
            Self::Mydumper => "mydumper",
        }
    }

    /// The commands that write and load a dump, without a server. `None` if the tool is missing.
    async fn commands(self, dump: &Path) -> Result<Option<[Command; 2]>> {
        match self {
            Self::Mysqldump => {
                let tree = ExtractedTree::of(Part::Mysql)?;
                let [Ok(mut save), Ok(mut load)] =
                    ["usr/bin/mysqldump", "usr/bin/mysql"].map(|program| tree.std_command(program))
                else {
                    return Ok(None);
                };
                save.args([
                    "--no-defaults",
                    "--single-transaction",
                    "--set-gtid-purged=OFF",
                    "--databases",
                    SCHEMA,
                ])
                .stdout(File::create(dump)?);
                load.arg("--no-defaults").stdin(File::open(dump)?);
                Ok(Some([save.into(), load.into()]))
            }
            Self::Mydumper => {
                if Command::new("mydumper").arg("--version").output().await.is_err() {
                    return Ok(None);
                }
                let threads = format!("--threads={}", std::thread::available_parallelism()?);
                let [mut save, mut load] = ["mydumper", "myloader"].map(Command::new);
                let common = ["--defaults-file=/dev/null", &threads];
                save.args(common).args(["--database", SCHEMA, "--outputdir"]).arg(dump);
                // It would mistake the replication threads for long queries.
                save.arg("--long-query-guard=1000000");
                load.args(common).arg("--directory").arg(dump);
                Ok(Some([save, load]))
            }
        }
    }
}

impl Case {
    pub(super) async fn measure_clone(&self) -> Result<()> {
        let (lab, dir) = (self.stack.lab(), self.stack.dir().join("clone"));
        let (donor, Account { user, password }) = (lab.site(REMOTE)?, &lab.credentials().replication);
        let server = start_empty_server(&self.stack, &dir).await?;
        let mut root = server.connect().await?;
        root.query_drop(format!("SET GLOBAL clone_valid_donor_list = '{}'", donor.address()))
            .await?;
        let started = Instant::now();
        root.query_drop(format!(
            "CLONE INSTANCE FROM '{user}'@'{}':{} IDENTIFIED BY '{password}' DATA DIRECTORY = '{}/copy'",
            donor.host,
            donor.port,
            dir.display()
        ))
        .await?;
        self.print_row("bare clone", started.elapsed(), None);
        drop(server);
        Ok(std::fs::remove_dir_all(dir)?)
    }

    /// Returns the time of the restore, unless the tool is missing.
    pub(super) async fn measure_logical(&self, tool: LogicalTool) -> Result<Option<Duration>> {
        let (name, dir) = (tool.name(), self.stack.dir().join(tool.name()));
        std::fs::create_dir_all(&dir)?;
        let Some([save, load]) = tool.commands(&dir.join("dump")).await? else {
            println!("{name}: skipped, because it is not installed");
            return Ok(None);
        };
        let time = time_client(save, &self.stack.lab().site(REMOTE)?.socket).await?;
        self.print_row(&format!("{name}: backup"), time, None);
        let server = start_empty_server(&self.stack, &dir).await?;
        let time = time_client(load, &server.socket).await?;
        self.data.check(server.connect().await?).await.context(name)?;
        self.print_row(&format!("{name}: restore to one running server"), time, None);
        drop(server);
        std::fs::remove_dir_all(dir)?;
        Ok(Some(time))
    }
}

pub(super) async fn time_client(mut command: Command, socket: &Path) -> Result<Duration> {
    command
        .args(["--host=localhost", "--user=root", "--socket"])
        .arg(socket)
        .kill_on_drop(true);
    let started = Instant::now();
    let status = command.status().await?;
    ensure!(status.success(), "{:?} failed with {status}", command.as_std());
    Ok(started.elapsed())
}

async fn start_empty_server(stack: &Stack, dir: &Path) -> Result<PlainServer> {
    let data = dir.join("data");
    std::fs::create_dir_all(&data)?;
    let mut tar = std::process::Command::new("tar");
    tar.args(["--extract", "--file"])
        .arg(mysql_template()?)
        .current_dir(&data);
    bloodraven_server_binaries::run("mysql", &mut tar)?;
    Ok(stack.start_plain_server(&data, &TARGET_OPTIONS).await?)
}
