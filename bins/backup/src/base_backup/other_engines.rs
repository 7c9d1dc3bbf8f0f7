//! Gives a clone the rows of its tables that are not InnoDB.
//!
//! Such tables have no snapshots, and locking them for a whole clone would stop the donor for too long. They are therefore
//! read afterwards, under one lock, and the clone is rolled forward from the archive to the moment of that lock.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bloodraven_archive::{Manifest, Replay, TableSelector};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_mysql_admin::table::dependents::Trigger;
use bloodraven_mysql_admin::table::rows::{Columns, SESSION_SETTINGS};
use bloodraven_mysql_admin::table::{MERGE, Table};
use bloodraven_types::sql::quoted;
use futures::TryStreamExt as _;
use tokio::time::{Instant, sleep};

use super::clone::{Donor, is_needed_elsewhere};
use crate::clients::is_failing_over;
use crate::restore::replay;
use crate::scratch::Scratch;
use crate::scratch::check::Scope;
use crate::sql::is_among;
use crate::task::Task;
use crate::{outage, sql};

/// Its rows do not survive a restart. It is never opened on a site, because that can log a `TRUNCATE` there.
const MEMORY: &str = "MEMORY";
/// A clone creates empty files only for these engines.
const EMPTIED_ENGINES: [&str; 3] = ["MyISAM", "CSV", MEMORY];
/// The server releases the lock if this process stops responding.
const LOCK_SETTINGS: &str = "SET wait_timeout = 30, net_write_timeout = 30";
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// On a primary, the applications wait for the lock.
const PRIMARY_LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const ARCHIVER_TIMEOUT: Duration = Duration::from_secs(120);

/// The donor's tables at one moment.
struct Export {
    executed: GtidSet,
    tables: BTreeMap<Table, ExportedTable>,
    /// The statements of all tables, in their order.
    file: File,
}

struct ExportedTable {
    definition: String,
    /// The zone in which its generated columns are computed.
    time_zone: String,
    statement_lengths: Vec<usize>,
}

/// Reports a missing privilege before the clone.
pub(super) async fn check_access(task: &Task, donor: &mut Donor) -> Result<()> {
    let tables = Table::list_uncloned(&mut donor.session).await?;
    if let Some((table, engine)) = tables.iter().find(|(_, engine)| engine != MEMORY) {
        let mut session = Administrator::connect_as_replica(&task.clients.mysql, &donor.address).await?;
        ensure!(
            !sql::is_denied(&mut session, "LOCK TABLES bloodraven_absent.absent READ").await?,
            "to copy {table} ({engine}), the replication account needs SELECT, LOCK TABLES ON *.*; run `kubectl bloodraven prepare`"
        );
    }
    Ok(())
}

/// Names the tables that stay empty in the manifest.
pub(super) async fn fill(
    task: &Task,
    donor: &Donor,
    copy: &mut Scratch,
    manifest: &mut Manifest,
    accepted: &[TableSelector],
) -> Result<()> {
    let cloned = Table::list_uncloned(&mut copy.session).await?;
    let mut omitted = BTreeMap::new();
    if cloned.iter().any(|(_, engine)| engine != MEMORY) {
        task.progress.begin("Copying", "reading the tables that are not InnoDB");
        let is_needed = task
            .clients
            .wait_for(|group| is_failing_over(group) || is_needed_elsewhere(group, &donor.address.site));
        let mut export = tokio::select! {
            export = Box::pin(export(task, donor, &cloned, accepted, &mut omitted)) => export?,
            _ = task.progress.stalled(STALL_TIMEOUT) => bail!("the site has stopped sending rows"),
            () = is_needed => bail!("a failover, a reclone or a restore needs the site"),
        };
        for (table, engine) in cloned
            .iter()
            .filter(|(_, engine)| !EMPTIED_ENGINES.contains(&engine.as_str()))
        {
            let failed = || format!("cannot copy {table} ({engine}); convert it to InnoDB");
            let definition = &export.tables.get(table).with_context(failed)?.definition;
            // MySQL prints an emoji in an `ENUM` or an expression as a question mark.
            ensure!(
                !definition
                    .lines()
                    .filter_map(|line| line.split(" COMMENT").next())
                    .any(|line| line.contains('?')),
                failed()
            );
            // Without its files, the server cannot show the table's triggers, which must not be dropped unnoticed.
            ensure!(
                Trigger::list(&mut copy.session, table)
                    .await
                    .with_context(failed)?
                    .is_empty(),
                failed()
            );
            copy.session
                .query(&recreate(table, definition))
                .await
                .with_context(failed)?;
        }
        manifest.incomplete_tables = cloned
            .iter()
            .map(|(table, engine)| (table.to_string(), engine.clone()))
            .collect();
        roll_forward(task, copy, manifest, &export.executed).await?;
        import(task, copy, &mut export, &omitted).await?;
    }
    // A table that was renamed or converted meanwhile has only its earlier name here.
    let tables = cloned.into_iter().chain(Table::list_uncloned(&mut copy.session).await?);
    omitted.extend(tables.filter(|(_, engine)| engine == MEMORY));
    manifest.incomplete_tables = omitted
        .into_iter()
        .map(|(table, reason)| (table.to_string(), reason))
        .collect();
    Ok(())
}

async fn export(
    task: &Task,
    donor: &Donor,
    cloned: &[(Table, String)],
    accepted: &[TableSelector],
    omitted: &mut BTreeMap<Table, String>,
) -> Result<Export> {
    let mut session = Administrator::connect_as_replica(&task.clients.mysql, &donor.address).await?;
    session.query(&format!("{SESSION_SETTINGS}; {LOCK_SETTINGS}")).await?;
    // The clone's tables are included, because one that has become InnoDB since is empty too.
    let mut wanted = BTreeMap::from_iter(cloned.iter().cloned());
    wanted.extend(Table::list_uncloned(&mut session).await?);
    wanted.retain(|_, engine| engine != MEMORY);
    for table in wanted.keys().filter(|table| is_among(table, accepted)) {
        if let Err(AdministratorError::Refused { .. }) = session
            .query(&format!("SELECT SUM(1) FROM {} USE INDEX ()", table.quoted()))
            .await
        {
            omitted.insert(table.clone(), "damaged".to_owned());
        }
    }
    wanted.retain(|table, _| !omitted.contains_key(table));
    if !wanted.is_empty() {
        let locks = Vec::from_iter(wanted.keys().map(|table| table.quoted() + " READ")).join(", ");
        session
            .query(&format!("LOCK TABLES {locks}"))
            .await
            .context("cannot lock the tables that are not InnoDB")?;
    }
    let is_writable = sql::value::<u8>(&mut session, "@@read_only").await? == 0;
    let deadline = is_writable.then(|| Instant::now() + PRIMARY_LOCK_TIMEOUT);
    let executed = sql::value(&mut session, "@@GLOBAL.gtid_executed").await?;
    let (mut file, mut tables) = (tempfile::tempfile_in(&task.directory)?, BTreeMap::new());
    for (table, engine) in wanted {
        let (definition, mut statement_lengths) = (table.definition(&mut session).await?, Vec::new());
        let columns = Columns::read(&mut session, &table).await?;
        let scope = if columns.depend_on_time_zone() {
            "GLOBAL"
        } else {
            "SESSION"
        };
        let time_zone = sql::value(&mut session, &format!("@@{scope}.time_zone")).await?;
        task.progress.report(format!("reading {table}"));
        if engine != MERGE {
            let (mut inserts, mut rows) = (columns.export(&mut session, &table, &table, 0).await?, 0);
            while let Some(insert) = inserts.read().await.with_context(|| format!("cannot read {table}"))? {
                ensure!(
                    deadline.is_none_or(|deadline| Instant::now() < deadline),
                    "{table} would be locked on the primary for too long; back up when a replica can be the donor"
                );
                file.write_all(&insert.statement)?;
                statement_lengths.push(insert.statement.len());
                rows += insert.rows;
                task.progress.report(format!("reading {table}: {rows} rows"));
            }
        }
        tables.insert(
            table,
            ExportedTable {
                definition,
                time_zone,
                statement_lengths,
            },
        );
    }
    session.close().await;
    file.rewind()?;
    Ok(Export { executed, tables, file })
}

async fn roll_forward(task: &Task, copy: &mut Scratch, manifest: &Manifest, target: &GtidSet) -> Result<()> {
    let (bucket, missing) = (&task.clients.bucket, target.subtract(&copy.executed().await?));
    task.progress
        .report("waiting for the archive to have the site's transactions".to_owned());
    let before = bucket.entry(manifest.entry_before).await?;
    let mut deadline = outage::Deadline::after(ARCHIVER_TIMEOUT);
    let mut head = before.clone();
    while !head.end.contains(&missing) {
        ensure!(
            !deadline.has_expired(bucket).await,
            "the archive lacks {}",
            missing.subtract(&head.end)
        );
        sleep(Duration::from_secs(1)).await;
        head = bucket.head().await?.context("the journal is missing")?;
        ensure!(
            head.section == before.section,
            "the group's history has changed during the clone"
        );
    }
    let (mut entries, mut replays) = (bucket.entries((before.number + 1..=head.number).collect()), Vec::new());
    while let Some(entry) = entries.try_next().await? {
        let replay = entry.segment.map(|segment| Replay {
            gtids: segment.gtids.intersect(&missing),
            data: segment.data,
            bytes: segment.bytes,
        });
        replays.extend(replay.filter(|replay| !replay.gtids.is_empty()));
    }
    replay::replay(
        copy,
        bucket,
        manifest,
        &replays,
        &Scope::all(Vec::new()),
        &task.progress,
    )
    .await?;
    copy.require_exactly(target).await
}

async fn import(task: &Task, copy: &mut Scratch, export: &mut Export, omitted: &BTreeMap<Table, String>) -> Result<()> {
    task.progress.begin("Copying", "loading the tables that are not InnoDB");
    let engines = BTreeMap::from_iter(Table::list_uncloned(&mut copy.session).await?);
    for (table, engine) in &engines {
        let is_known = engine == MEMORY || export.tables.contains_key(table) || omitted.contains_key(table);
        ensure!(
            is_known,
            "{table} was created or renamed just before the tables were locked"
        );
    }
    for (table, exported) in &export.tables {
        let empty = match engines.get(table).map(String::as_str) {
            Some(MERGE) => continue,
            Some("ARCHIVE") => recreate(table, &exported.definition),
            Some(_) | None => truncate(table, &exported.definition),
        };
        let mut session = copy.connect().await?;
        // The rows already have the effects of the triggers.
        let triggers = Trigger::list(&mut session, table).await?;
        let drops: String = triggers
            .iter()
            .map(|trigger| format!("{}; ", trigger.drop_from(&table.schema)))
            .collect();
        let failed = || format!("cannot load {table}");
        session
            .query(&format!(
                "{SESSION_SETTINGS}, time_zone = {}; {drops}{empty}",
                quoted(&exported.time_zone)
            ))
            .await
            .with_context(failed)?;
        for (index, length) in exported.statement_lengths.iter().enumerate() {
            task.progress.report(format!(
                "loading {table}: {} %",
                index * 100 / exported.statement_lengths.len()
            ));
            let mut statement = vec![0; *length];
            export.file.read_exact(&mut statement)?;
            session.execute(&statement).await.with_context(failed)?;
        }
        for statement in triggers.iter().flat_map(|trigger| trigger.create_in(&table.schema)) {
            session.query(&statement).await.with_context(failed)?;
        }
        session.close().await;
    }
    Ok(())
}

/// `ARCHIVE` has no `TRUNCATE`, and takes no row below its `AUTO_INCREMENT` value. Since it deletes none, its rows imply that value.
fn recreate(table: &Table, definition: &str) -> String {
    let definition = definition.replacen(auto_increment(definition).unwrap_or_default(), "", 1);
    // The members of a `MERGE` table are named without their schema.
    format!(
        "USE {}; DROP TABLE IF EXISTS {1}; CREATE TABLE {1} {definition}",
        sql::identifier(&table.schema),
        table.quoted()
    )
}

fn truncate(table: &Table, definition: &str) -> String {
    format!(
        "TRUNCATE {0}; ALTER TABLE {0} {1}",
        table.quoted(),
        auto_increment(definition).unwrap_or_default()
    )
}

/// The table option, which directly follows the engine.
fn auto_increment(definition: &str) -> Option<&str> {
    let (_, options) = definition.rsplit_once("\n) ENGINE=")?;
    options
        .split(' ')
        .nth(1)
        .filter(|option| option.starts_with("AUTO_INCREMENT="))
}
