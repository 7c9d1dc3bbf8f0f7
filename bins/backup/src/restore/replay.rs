//! Applies archived transactions as relay logs, in batches that bound the disk space.
//!
//! The files have only the planned transactions, so nothing depends on `START REPLICA UNTIL`.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bloodraven_archive::{Manifest, Replay};
use bloodraven_bucket::Bucket;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::binlog::{copy_transactions, is_about_accounts};
use bloodraven_mysql::keyring::LogFile;
use bloodraven_mysql_admin::table::Table;
use bloodraven_types::sql::quoted;
use bloodraven_types::text::{counted, listed};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use crate::progress::Progress;
use crate::scratch::check::Scope;
use crate::scratch::keyring::ScratchKeyring;
use crate::scratch::{Scratch, federated};
use crate::sql::{self, is_among};

const BATCH_BYTES: u64 = 256 << 20;
/// The server reads its index of relay logs again for each of them.
const BATCH_FILES: usize = 500;
/// The stored bytes that concurrent downloads may hold in memory.
const DOWNLOAD_BYTES: u64 = 64 << 20;
const MAX_DOWNLOADS: u64 = 16;
/// An applier that has run out of events keeps waiting, without an error.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The errors of a statement about an account, a role or a grant that was created without binary logging.
const ACCOUNT_ERRORS: [u32; 9] = [1133, 1141, 1147, 1269, 1396, 1403, 1410, 3523, 3530];
/// The errors of an account statement that names a plugin, or a component's privilege, which the scratch server lacks.
const EXTENSION_ERRORS: [u32; 2] = [1524, 3619];

/// The last row is that of the worker that has failed first. The workers with later transactions report error 3030.
const APPLIER: &str = "SELECT c.service_state AS state, c.last_error_message AS reader_error, w.last_error_number AS code, \
     w.last_error_message AS error, w.applying_transaction AS gtid \
     FROM performance_schema.replication_applier_status_by_coordinator c \
     JOIN performance_schema.replication_applier_status_by_worker w USING (channel_name) \
     WHERE channel_name = 'restore' ORDER BY code NOT IN (0, 3030), code, gtid";

pub(super) fn transaction_count(replays: &[Replay]) -> u64 {
    u64::try_from(replays.iter().map(|replay| replay.gtids.count()).sum::<u128>()).unwrap_or(u64::MAX)
}

/// Rolls a server with the data of `backup` forward.
pub(crate) async fn replay(
    scratch: &mut Scratch,
    bucket: &Bucket,
    backup: &Manifest,
    replays: &[Replay],
    scope: &Scope,
    progress: &Progress,
) -> Result<()> {
    if let Some(offsets @ [january, july]) = backup.time_zone_offsets {
        // The binary log only says "SYSTEM", so DDL that converts times would silently give other values.
        ensure!(
            sql::time_zone_offsets(&mut scratch.session).await? == offsets,
            "the servers' time zone is {january:+} minutes from UTC in January and {july:+} in July, but that of the scratch \
             server is not; set the environment variable TZ of bloodraven-backup"
        );
    }
    let has_substitutes = !replays.is_empty() && federated::detach(scratch).await?;
    let is_incomplete = !backup.incomplete_tables.is_empty();
    if is_incomplete {
        // MySQL cannot limit this to some tables, and a filter would also skip their DDL.
        scratch
            .session
            .query("SET GLOBAL replica_exec_mode = IDEMPOTENT")
            .await?;
    }
    let (total, start) = (transaction_count(replays), scratch.executed().await?);
    let whole = counted(total, "transaction");
    progress.begin("Replaying", format!("replaying {whole}"));
    let mut remaining = replays;
    while !remaining.is_empty() {
        let mut bytes = 0;
        let fitting = remaining.iter().take(BATCH_FILES).take_while(|replay| {
            bytes += replay.bytes;
            bytes <= BATCH_BYTES
        });
        let (batch, rest) = remaining.split_at(fitting.count().max(1));

        let wanted = batch
            .iter()
            .fold(GtidSet::new(), |all, replay| all.union(&replay.gtids));
        let report = |executed: &GtidSet| {
            let done = u64::try_from(executed.subtract(&start).count()).unwrap_or(u64::MAX);
            progress.report_work(done, total, |completion| completion.describe(&whole));
        };
        while !scratch.executed().await?.contains(&wanted) {
            load(scratch, bucket, batch).await?;
            apply(scratch, &wanted, progress, &report).await?;
            scratch.session.query("STOP REPLICA; RESET REPLICA ALL").await?;
        }
        remaining = rest;
    }
    if is_incomplete {
        check_skipped_rows(scratch, backup, scope, progress).await?;
    }
    if has_substitutes {
        federated::attach(scratch).await?;
    }
    Ok(())
}

/// Fails if the server has skipped a change to another table, such as the child of an emptied one, unless that is accepted.
async fn check_skipped_rows(
    scratch: &mut Scratch,
    backup: &Manifest,
    scope: &Scope,
    progress: &Progress,
) -> Result<()> {
    let mut tables = BTreeSet::new();
    for line in BufReader::new(File::open(scratch.launcher.log_file())?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        let named = line
            .split_once(" event on table ")
            .and_then(|(_, rest)| rest.split_once(';')?.0.split_once('.'));
        tables.extend(named.map(|(schema, name)| Table {
            schema: schema.to_owned(),
            name: name.to_owned(),
        }));
    }
    tables.retain(|table| scope.includes(table) && !backup.incomplete_tables.contains_key(&table.to_string()));
    // A `MEMORY` table that was renamed since has another name than in the manifest.
    for (table, engine) in Table::list_uncloned(&mut scratch.session).await? {
        if engine == "MEMORY" && tables.remove(&table) {
            progress.warn(format!("{table} (MEMORY) lacks the rows from before the backup"));
        }
    }
    let problem = format!(
        "the replay has skipped changes to {}, because rows were missing",
        listed(&tables)
    );
    ensure!(
        tables.iter().all(|table| is_among(table, &scope.accepted)),
        "{problem}; restore from another backup, or accept that with --accept-damaged"
    );
    if !tables.is_empty() {
        progress.warn(problem);
    }
    Ok(())
}

/// Creates a channel whose relay logs are the segments of the batch that the server has not finished.
async fn load(scratch: &mut Scratch, bucket: &Bucket, batch: &[Replay]) -> Result<()> {
    let executed = scratch.executed().await?;
    let batch = Vec::from_iter(batch.iter().filter(|replay| !executed.contains(&replay.gtids)).cloned());
    let directory = scratch.launcher.temporary_directory();
    let path = |number: usize| directory.join(format!("relay-restore.{number:06}"));
    let key = &scratch
        .launcher
        .keyring
        .as_ref()
        .map(ScratchKeyring::relay_log_key)
        .transpose()?;
    let largest = batch.iter().map(|replay| replay.data.stored_bytes).fold(1, u64::max);
    let concurrency = usize::try_from((DOWNLOAD_BYTES / largest).clamp(1, MAX_DOWNLOADS))?;
    let downloads =
        futures::stream::iter(batch.clone())
            .enumerate()
            .map(|(index, Replay { data, gtids, .. })| async move {
                let (path, key) = (path(index + 1), key.clone());
                let copy = bucket.download(&data, move |file| {
                    let relay_log = LogFile::create(File::create(path)?, key.as_ref())?;
                    copy_transactions(file, BufWriter::new(relay_log), |header| gtids.contains(&header.gtid))
                });
                copy.await.context("cannot download the binary log")
            });
    downloads.buffered(concurrency).try_collect::<()>().await?;
    let index: String = (1..=batch.len())
        .map(|number| format!("{}\n", path(number).display()))
        .collect();
    std::fs::write(directory.join("relay-restore.index"), index)?;
    // No receiver is started, so the host is never resolved.
    let channel = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'unused.invalid', RELAY_LOG_FILE = {}, RELAY_LOG_POS = 4 FOR CHANNEL 'restore'",
        quoted(&path(1).to_string_lossy())
    );
    scratch.session.query(&channel).await?;
    Ok(())
}

/// Returns early after a skipped transaction. A channel cannot resume after an error, because the server would compare
/// positions, which repeat in these relay logs.
async fn apply(scratch: &mut Scratch, wanted: &GtidSet, progress: &Progress, report: impl Fn(&GtidSet)) -> Result<()> {
    scratch
        .session
        .query("START REPLICA SQL_THREAD FOR CHANNEL 'restore'")
        .await?;
    let (mut executed, mut last_activity) = (GtidSet::new(), Instant::now());
    let since = scratch.launcher.log_position();
    let wait = format!("WAIT_FOR_EXECUTED_GTID_SET('{wanted}', 1)");
    while sql::value::<u8>(&mut scratch.session, &wait)
        .await
        .map_err(|error| anyhow!(scratch.launcher.explain(error, since)))?
        != 0
    {
        let applier = sql::row(&mut scratch.session, APPLIER).await?;
        let (gtid, code): (GtidSet, u32) = (applier.get("gtid")?, applier.get("code")?);
        if std::mem::replace(&mut executed, scratch.executed().await?) != executed || !gtid.is_empty() {
            last_activity = Instant::now();
        }
        report(&executed);
        let reader_error: String = applier.get("reader_error")?;
        if code == 0 {
            ensure!(
                reader_error.is_empty(),
                "the server cannot read the archived binary log: {reader_error}"
            );
            ensure!(
                last_activity.elapsed() < IDLE_TIMEOUT,
                "the replay has stopped without {}",
                wanted.subtract(&executed)
            );
        } else if applier.get::<String>("state")? == "OFF" {
            // The statement may have a password hash.
            let error: String = applier.get("error")?;
            let (error, statement) = error.split_once(" Query: '").unwrap_or((&error, ""));
            let reason = if ACCOUNT_ERRORS.contains(&code) {
                "was set up without binary logging"
            } else if EXTENSION_ERRORS.contains(&code) && is_about_accounts(statement) {
                "needs a plugin or a component"
            } else {
                bail!("transaction {gtid} cannot be replayed; restore to before it, or from a later backup: {error}");
            };
            progress.warn(format!(
                "skipped {gtid}, which changes an account that {reason}: {error}"
            ));
            return skip(scratch, &gtid).await;
        }
    }
    Ok(())
}

/// The other appliers' transactions are applied again, so they must have been rolled back.
async fn skip(scratch: &mut Scratch, gtid: &GtidSet) -> Result<()> {
    let failed =
        "SELECT COUNT(*) FROM performance_schema.replication_applier_status_by_worker WHERE last_error_number <> 0";
    ensure!(
        sql::value::<u32>(&mut scratch.session, failed).await? == 1
            || Table::list_uncloned(&mut scratch.session).await?.is_empty(),
        "a change to a table without transactions may have been interrupted; add --replica-parallel-workers=1 to backup.mysqld-options"
    );
    let commit = format!("SET gtid_next = '{gtid}'; BEGIN; COMMIT; SET gtid_next = 'AUTOMATIC'");
    Ok(scratch.session.query(&commit).await.map(drop)?)
}
