//! Finds the data that a clone does not copy, and the damage that it does.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use bloodraven_archive::TableSelector;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::table::Table;
use bloodraven_types::text::{counted, listed};

use super::{Scratch, keyring};
use crate::config::BackupSection;
use crate::progress::{Progress, SharedWork};
use crate::sql::{self, is_among};

const MAX_SESSIONS: usize = 4;
/// Each damaged table can cost a restart.
const MAX_REFUSED_TABLES: usize = 10;
/// For a table in a shared tablespace, or one whose file has an encoded name.
const UNKNOWN_TABLE_BYTES: u64 = 1 << 20;
const LARGE_TABLE_BYTES: u64 = 64 << 20;

/// A query that lists what cannot be backed up, the reason and the fix.
type Refusal = (&'static str, &'static str, &'static str);

const ENCRYPTED: Refusal = (
    "SELECT name FROM information_schema.innodb_tablespaces WHERE encryption = 'Y' \
         UNION SELECT CONCAT('new tables in ', schema_name) FROM information_schema.schemata WHERE default_encryption = 'YES' \
         UNION SELECT 'default_table_encryption' FROM DUAL WHERE @@GLOBAL.default_table_encryption \
         UNION SELECT 'innodb_redo_log_encrypt' FROM DUAL WHERE @@innodb_redo_log_encrypt \
         UNION SELECT 'innodb_undo_log_encrypt' FROM DUAL WHERE @@innodb_undo_log_encrypt",
    "without a keyring, encrypted tablespaces and logs cannot be backed up",
    keyring::ADVICE,
);
const OUTSIDE_DATA_DIR: Refusal = (
    "SELECT t.name FROM information_schema.innodb_tablespaces t JOIN information_schema.innodb_datafiles f USING (space) \
         WHERE t.space_type IN ('Single', 'General') AND (f.path LIKE '/%' OR f.path LIKE '../%')",
    "these tablespaces have a path of their own, which a backup would not include",
    "move their tables into the data directory",
);

/// `CHECK TABLE` reads the indexes, but not the long values that are stored outside them.
const TABLES: &str = "SELECT t.table_schema AS schema_name, t.table_name AS table_name, \
     MAX(c.character_octet_length > 255 OR c.data_type REGEXP 'text|blob|json|geom|point|line|polygon|vector') IS TRUE AS has_long_values \
     FROM information_schema.tables t JOIN information_schema.columns c USING (table_schema, table_name) \
     WHERE t.table_type = 'BASE TABLE' AND t.engine = 'InnoDB' GROUP BY 1, 2";

/// What to read, and which damage to accept.
pub(crate) struct Scope {
    /// `None` for all tables.
    pub(crate) tables: Option<Vec<TableSelector>>,
    pub(crate) accepted: Vec<TableSelector>,
}

struct Check {
    table: Table,
    has_long_values: bool,
    /// The size of its files, for the time left.
    bytes: u64,
}

impl Scope {
    pub(crate) fn includes(&self, table: &Table) -> bool {
        self.tables.as_ref().is_none_or(|wanted| is_among(table, wanted))
    }

    pub(crate) const fn all(accepted: Vec<TableSelector>) -> Self {
        Self { tables: None, accepted }
    }
}

/// Fails with the names of whatever a backup of this server would lack.
pub(crate) async fn refuse_unsupported(config: &BackupSection, session: &mut Administrator) -> Result<()> {
    let encrypted = config.keyring_dir.is_none().then_some(ENCRYPTED);
    for (query, reason, fix) in encrypted.into_iter().chain([OUTSIDE_DATA_DIR]) {
        let rows = sql::rows(session, query).await?;
        let names = rows
            .iter()
            .map(|row| row.get("name"))
            .collect::<Result<Vec<String>>>()?;
        ensure!(names.is_empty(), "{reason}: {}; {fix}", listed(names));
    }
    Ok(())
}

/// Reads the InnoDB tables. A server starts despite a damaged page, and crashes when it reads that page. Returns the tables
/// whose damage is accepted, with what became of each.
pub(crate) async fn read_tables(
    scratch: &mut Scratch,
    scope: &Scope,
    progress: &Progress,
) -> Result<BTreeMap<String, String>> {
    progress.begin("Checking", "reading the tables");
    // A crash must lose nothing that was replayed or salvaged.
    scratch.session.query("FLUSH TABLES; FLUSH ENGINE LOGS").await?;
    let (mut checks, next) = (Vec::new(), AtomicUsize::new(0));
    let sizes = measure_tables(&scratch.launcher.data)?;
    for row in sql::rows(&mut scratch.session, TABLES).await? {
        let table = Table::from_row(&row)?;
        checks.push(Check {
            bytes: sizes.get(&table).copied().unwrap_or(UNKNOWN_TABLE_BYTES),
            table,
            has_long_values: row.get::<u8>("has_long_values")? == 1,
        });
    }
    checks.retain(|check| scope.includes(&check.table));
    // A large table at the end would leave the other sessions idle.
    checks.sort_by_key(|check| std::cmp::Reverse(check.bytes / LARGE_TABLE_BYTES));
    let (mut salvaged, mut refused, mut first_cause) = (BTreeMap::new(), Vec::new(), None);
    let mut discarded = BTreeSet::new();
    while next.load(Ordering::Relaxed) < checks.len() && refused.len() < MAX_REFUSED_TABLES {
        for check @ Check { table, .. } in find_suspects(scratch, &checks, &next, progress).await? {
            // A crash fails every session, so only a check on its own shows the cause.
            let Err(cause) = run_alone(scratch, check, "DO 0").await? else {
                continue;
            };
            if sql::is_discarded(&mut scratch.session, table).await {
                progress.warn(format!("{table} lacks the rows of a tablespace that was discarded"));
                discarded.insert(table.clone());
            } else if is_among(table, &scope.accepted) {
                let result = salvage(scratch, check).await?;
                progress.warn(format!("{table} was {result}: {cause}"));
                salvaged.insert(table.to_string(), result.to_owned());
            } else {
                refused.push(table);
                first_cause.get_or_insert(cause);
            }
            // Reading a damaged table may have crashed the server again.
            scratch.recover().await?;
        }
    }
    ensure!(
        refused.is_empty(),
        "the copy is damaged in {}; to keep the rest, name them with --accept-damaged for a restore, or else in backup.accept-damaged \
         (in the chart: backup.acceptDamaged); the first error was: {}",
        listed(refused),
        first_cause.unwrap_or_default()
    );
    scratch.discarded = discarded;
    Ok(salvaged)
}

/// The size of the files of each table, with its partitions.
fn measure_tables(data: &Path) -> std::io::Result<BTreeMap<Table, u64>> {
    let mut sizes = BTreeMap::new();
    for schema in std::fs::read_dir(data)?.flatten() {
        // The server may remove its own files meanwhile.
        for file in std::fs::read_dir(schema.path()).into_iter().flatten().flatten() {
            let name = file.file_name();
            let table = Table {
                schema: schema.file_name().to_string_lossy().into_owned(),
                name: name.to_string_lossy().split(['#', '.']).take(1).collect(),
            };
            *sizes.entry(table).or_default() += file.metadata().map_or(0, |metadata| metadata.len());
        }
    }
    Ok(sizes)
}

/// Continues at `next` with several sessions, each until its first failure.
async fn find_suspects<'a>(
    scratch: &Scratch,
    checks: &'a [Check],
    next: &AtomicUsize,
    progress: &Progress,
) -> Result<Vec<&'a Check>> {
    let bytes = |count| checks.iter().take(count).map(|check| check.bytes).sum::<u64>();
    let sessions = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(MAX_SESSIONS);
    let work = &SharedWork::new(bytes(next.load(Ordering::Relaxed)), bytes(checks.len()), sessions);
    let (mut readers, whole) = (Vec::new(), &counted(checks.len(), "table"));
    for _ in 0..sessions {
        let mut session = scratch.connect().await?;
        readers.push(async move {
            let mut own = 0;
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                let Some(check) = checks.get(index) else { break };
                work.begin(check.bytes);
                if read_table(&mut session, check).await.is_err() {
                    return Some(check);
                }
                own += check.bytes;
                progress.report_work(work.estimate(own), work.total, |completion| completion.describe(whole));
            }
            session.close().await;
            None
        });
    }
    Ok(futures::future::join_all(readers).await.into_iter().flatten().collect())
}

/// Executes a statement and then the check. Only the outer error means that no server is running.
async fn run_alone(scratch: &mut Scratch, check: &Check, statement: &str) -> Result<Result<(), String>> {
    let stopped = || format!("the copy is damaged; the check stopped at {}", check.table);
    scratch.recover().await.with_context(stopped)?;
    let since = scratch.launcher.log_position();
    let read = async {
        scratch.session.query(statement).await?;
        read_table(&mut scratch.session, check).await
    };
    let result = read.await.map_err(|error| scratch.launcher.explain(error, since));
    scratch.recover().await.with_context(stopped)?;
    Ok(result)
}

/// A rebuild keeps the rows if only a secondary index or the partitioning is wrong.
async fn salvage(scratch: &mut Scratch, check: &Check) -> Result<&'static str> {
    let name = check.table.quoted();
    let unchecked = |statement| format!("SET foreign_key_checks = OFF; {statement}; FLUSH ENGINE LOGS");
    if run_alone(
        scratch,
        check,
        &unchecked(format!("ALTER TABLE {name} FORCE, ALGORITHM = COPY")),
    )
    .await?
    .is_ok()
    {
        return Ok("damaged, and rebuilt");
    }
    let emptied = run_alone(scratch, check, &unchecked(format!("TRUNCATE {name}"))).await?;
    emptied
        .map_err(anyhow::Error::msg)
        .with_context(|| format!("{name} is damaged, and cannot be emptied"))?;
    Ok("damaged, and emptied")
}

async fn read_table(session: &mut Administrator, check: &Check) -> Result<()> {
    let name = check.table.quoted();
    let verdict: String = sql::row(session, &format!("CHECK TABLE {name}"))
        .await?
        .get("msg_text")?;
    ensure!(verdict == "OK", "CHECK TABLE reports: {verdict}");
    if check.has_long_values {
        sql::row(session, &format!("CHECKSUM TABLE {name}"))
            .await?
            .get::<u64>("checksum")?;
    }
    Ok(())
}
