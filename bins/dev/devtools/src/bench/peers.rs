//! The methods for comparison: a bare clone, mysqldump and mydumper. They write to a local directory, without compression or
//! encryption, and verify nothing.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::{Account, LabOptions};
use bloodraven_server_binaries::{ExtractedTree, Part, mysql_template};
use bloodraven_stack::{PlainServer, Stack};
use mysql_async::prelude::Queryable as _;
use tokio::process::Command;

use super::orders::{Orders, SCHEMA};

/// The same for the sites, the scratch server and the targets of the logical restores.
pub(super) const BUFFER_POOL: &str = "--innodb-buffer-pool-size=512M";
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
    pub(super) const fn name(self) -> &'static str {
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
                // Without chunks, a large table would use only one thread.
                save.arg("--rows=500000");
                load.args(common).arg("--directory").arg(dump);
                Ok(Some([save, load]))
            }
        }
    }
}

/// Puts the servers on a disk, with the buffer pool of the peers and the redo log that the chart would give it.
pub(super) fn size_for_data(lab: &mut LabOptions) {
    (lab.on_disk, lab.single_nats) = (true, true);
    let settings = [
        BUFFER_POOL.trim_start_matches('-'),
        "loose_innodb_redo_log_capacity=512M",
        // MySQL's defaults, which the lab lowers.
        "innodb_log_buffer_size=64M",
        "table_open_cache=4000",
        "table_definition_cache=2000",
    ];
    lab.mysqld_config.extend(settings.map(str::to_owned));
}

/// The time of a clone of a site into a directory.
pub(super) async fn measure_clone(stack: &Stack, donor: &str) -> Result<Duration> {
    let (lab, dir) = (stack.lab(), stack.dir().join("clone"));
    let (donor, Account { user, password }) = (lab.site(donor)?, &lab.credentials().replication);
    let server = start_empty_server(stack, &dir).await?;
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
    let time = started.elapsed();
    drop(server);
    std::fs::remove_dir_all(dir)?;
    Ok(time)
}

impl LogicalTool {
    /// The times of a dump of the server at `socket`, and of its load into a running server. `None` if the tool is missing.
    pub(super) async fn measure(self, stack: &Stack, socket: &Path, orders: &Orders) -> Result<Option<[Duration; 2]>> {
        let (name, dir) = (self.name(), stack.dir().join(self.name()));
        std::fs::create_dir_all(&dir)?;
        let Some([save, load]) = self.commands(&dir.join("dump")).await? else {
            eprintln!("{name}: skipped, because it is not installed");
            return Ok(None);
        };
        let saved = time_client(save, socket).await?;
        let server = start_empty_server(stack, &dir).await?;
        let loaded = time_client(load, &server.socket).await?;
        orders.check(server.connect().await?).await.context(name)?;
        drop(server);
        std::fs::remove_dir_all(dir)?;
        Ok(Some([saved, loaded]))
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
