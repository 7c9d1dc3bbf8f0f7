//! The data of the benchmarks: tables of orders with three secondary indexes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::{Lab, ProcessName};
use futures::future::try_join_all;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use tempfile::TempDir;

pub(super) const SCHEMA: &str = "shop";
/// The space that a row takes with its index entries.
const ROW_BYTES: u64 = 530;
const ROWS_PER_INSERT: u64 = 1_000;
const SORT_BYTES: u64 = 1 << 28;
const COLUMNS: &str = "id BIGINT PRIMARY KEY, customer INT NOT NULL, reference CHAR(24) NOT NULL, \
    status ENUM('new', 'paid', 'shipped', 'returned') NOT NULL, total DECIMAL(10, 2) NOT NULL, created DATETIME NOT NULL, \
    email VARCHAR(80) NOT NULL, details VARCHAR(400) NOT NULL";
const INDEXES: &str = "ADD UNIQUE (reference), ADD INDEX (customer, created), ADD INDEX (status, created)";
const VALUES: &str = "id, CRC32(id) % 100000, LEFT(SHA2(id, 256), 24), 1 + CRC32(id) % 4, CRC32(-id) % 100000 / 100, \
    '2026-01-01' + INTERVAL id MINUTE, CONCAT('customer-', CRC32(id) % 100000, '@example.com'), \
    JSON_OBJECT('street', CONCAT(id % 997, ' Market Street'), 'payment', SHA2(-id, 256), 'tracking', HEX(RANDOM_BYTES(16)), \
    'items', JSON_ARRAY(CRC32(id + 1), CRC32(id * 3), CRC32(id * 7)), 'note', 'Leave the parcel at the reception desk')";

/// Tables of given sizes. Only one table of each size is inserted; the others are imported copies of its file.
pub(super) struct Orders {
    /// The rows of each table.
    pub(super) rows: Vec<u64>,
    /// The size of all files on one server, once they are loaded.
    pub(super) bytes: u64,
    /// The file for each number of rows.
    templates: BTreeMap<u64, PathBuf>,
    directory: TempDir,
}

impl Orders {
    pub(super) fn new(table_bytes: impl IntoIterator<Item = u64>) -> Result<Self> {
        let rows = |bytes: u64| (bytes / ROW_BYTES).next_multiple_of(ROWS_PER_INSERT);
        Ok(Self {
            rows: table_bytes.into_iter().map(rows).collect(),
            bytes: 0,
            templates: BTreeMap::new(),
            directory: tempfile::tempdir_in(bloodraven_server_binaries::cache_dir())?,
        })
    }

    /// The name and the rows of each table.
    pub(super) fn tables(&self) -> impl Iterator<Item = (String, u64)> {
        (0..)
            .zip(&self.rows)
            .map(|(number, rows): (u32, _)| (format!("{SCHEMA}.orders_{number}"), *rows))
    }

    /// Fills all servers, before any controllers start.
    pub(super) async fn load(&mut self, lab: &Lab) -> Result<()> {
        self.bytes = 0;
        for rows in self.rows.clone() {
            if !self.templates.contains_key(&rows) {
                self.templates.insert(rows, self.generate(lab, rows).await?);
            }
            self.bytes += self.template(rows)?.metadata()?.len();
        }
        try_join_all(lab.sites().iter().map(async |node| {
            let mut root = open_unlogged(lab, &node.site).await?;
            root.query_drop(format!(
                "CREATE DATABASE {SCHEMA} ENCRYPTION = 'N'; CREATE TABLE {SCHEMA}.model ({COLUMNS}); ALTER TABLE {SCHEMA}.model {INDEXES}"
            ))
            .await?;
            for (table, rows) in self.tables() {
                root.query_drop(format!(
                    "CREATE TABLE {table} LIKE {SCHEMA}.model; ALTER TABLE {table} DISCARD TABLESPACE"
                ))
                .await?;
                tokio::fs::copy(self.template(rows)?, node.data_dir.join(file_name(&table))).await?;
                root.query_drop(format!("ALTER TABLE {table} IMPORT TABLESPACE; ANALYZE TABLE {table}"))
                    .await?;
            }
            root.query_drop(format!("DROP TABLE {SCHEMA}.model; SET GLOBAL super_read_only = ON"))
                .await?;
            root.disconnect().await?;
            // Without a restart, the controllers would report the unlogged statements.
            lab.stop(&ProcessName::mysql(&node.site)).await?;
            anyhow::Ok(lab.start(&ProcessName::mysql(&node.site)).await?)
        }))
        .await
        .map(drop)
    }

    /// Frees the disk space of the files, which the next load would generate again.
    pub(super) fn remove_templates(&mut self) -> Result<()> {
        Ok(std::mem::take(&mut self.templates)
            .into_values()
            .try_for_each(std::fs::remove_file)?)
    }

    /// Takes the files back from a server that is about to be removed, which needs neither time nor space.
    pub(super) async fn recover_templates(&mut self, lab: &Lab, site: &str) -> Result<()> {
        let mut root = lab.mysql(site).await?;
        let tables = BTreeMap::from_iter(self.tables().map(|(table, rows)| (rows, table)));
        for (rows, table) in tables {
            let template = self.directory.path().join(rows.to_string());
            root.query_drop(format!("FLUSH TABLES {table} FOR EXPORT")).await?;
            std::fs::hard_link(lab.site(site)?.data_dir.join(file_name(&table)), &template)?;
            root.query_drop("UNLOCK TABLES").await?;
            self.templates.insert(rows, template);
        }
        Ok(())
    }

    /// Fails unless a server has all rows.
    pub(super) async fn check(&self, mut root: Conn) -> Result<()> {
        for (table, expected) in self.tables() {
            let rows: Option<u64> = root.query_first(format!("SELECT COUNT(*) FROM {table}")).await?;
            ensure!(rows == Some(expected), "{table} has {rows:?} of {expected} rows");
        }
        Ok(())
    }

    fn template(&self, rows: u64) -> Result<&PathBuf> {
        self.templates.get(&rows).context("a table was not generated")
    }

    async fn generate(&self, lab: &Lab, rows: u64) -> Result<PathBuf> {
        let node = lab.sites().first().context("the lab has no server")?;
        let mut root = open_unlogged(lab, &node.site).await?;
        root.query_drop(format!(
            "ALTER INSTANCE DISABLE INNODB REDO_LOG; SET innodb_ddl_buffer_size = {SORT_BYTES}; \
             CREATE TABLE app.template ({COLUMNS}) ENCRYPTION = 'N'"
        ))
        .await?;
        for insert in 0..rows / ROWS_PER_INSERT {
            root.query_drop(format!(
                "INSERT INTO app.template SELECT {VALUES} FROM (SELECT CAST(n AS SIGNED) + {insert} * {ROWS_PER_INSERT} AS id \
                 FROM JSON_TABLE(CONCAT('[', REPEAT('0,', {ROWS_PER_INSERT} - 1), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) numbers) ids"
            ))
            .await?;
        }
        root.query_drop(format!(
            "ALTER TABLE app.template {INDEXES}; FLUSH TABLES app.template FOR EXPORT"
        ))
        .await?;
        let template = self.directory.path().join(rows.to_string());
        tokio::fs::copy(node.data_dir.join("app/template.ibd"), &template).await?;
        root.query_drop(
            "UNLOCK TABLES; DROP TABLE app.template; ALTER INSTANCE ENABLE INNODB REDO_LOG; SET GLOBAL super_read_only = ON",
        )
        .await?;
        root.disconnect().await?;
        Ok(template)
    }
}

fn file_name(table: &str) -> String {
    table.replace('.', "/") + ".ibd"
}

async fn open_unlogged(lab: &Lab, site: &str) -> Result<Conn> {
    let mut root = lab.mysql(site).await?;
    // Without the lock, the guard would fence the server.
    root.query_drop("DO GET_LOCK('bloodraven.lease', 10); SET SESSION sql_log_bin = 0; SET GLOBAL read_only = OFF")
        .await?;
    Ok(root)
}
