//! Applies archived transactions as relay logs, in batches that bound the disk space.
//!
//! The files have only the planned transactions, so nothing depends on `START REPLICA UNTIL`.

use std::fs::File;
use std::io::BufWriter;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bloodraven_archive::{Plan, Replay};
use bloodraven_bucket::Bucket;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::binlog::copy_transactions;
use bloodraven_types::sql::quoted;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use crate::progress::Progress;
use crate::scratch::Scratch;
use crate::sql;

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

const APPLIER: &str = "SELECT c.service_state AS state, c.last_error_message AS reader_error, w.last_error_number AS code, \
     w.last_error_message AS error, w.applying_transaction AS gtid \
     FROM performance_schema.replication_applier_status_by_coordinator c \
     JOIN performance_schema.replication_applier_status_by_worker w USING (channel_name) \
     WHERE channel_name = 'restore' ORDER BY code, gtid";

pub(super) fn transaction_count(plan: &Plan) -> u64 {
    u64::try_from(plan.replays.iter().map(|replay| replay.gtids.count()).sum::<u128>()).unwrap_or(u64::MAX)
}

pub(super) async fn replay(scratch: &mut Scratch, bucket: &Bucket, plan: &Plan, progress: &Progress) -> Result<()> {
    let total = transaction_count(plan);
    progress.begin("Replaying", format!("0 of {total} transactions"));
    let mut remaining = plan.replays.as_slice();
    while !remaining.is_empty() {
        let mut bytes = 0;
        let fitting = remaining.iter().take(BATCH_FILES).take_while(|replay| {
            bytes += replay.bytes;
            bytes <= BATCH_BYTES
        });
        let (batch, rest) = remaining.split_at(fitting.count().max(1));
        load(scratch, bucket, batch).await?;
        let wanted = batch
            .iter()
            .fold(GtidSet::new(), |all, replay| all.union(&replay.gtids));
        let report = |executed: &GtidSet| {
            progress.report(format!(
                "{} of {total} transactions",
                executed.subtract(&plan.backup.gtid_set).count()
            ));
        };
        apply(scratch, &wanted, progress, report).await?;
        scratch.session.query("STOP REPLICA; RESET REPLICA ALL").await?;
        remaining = rest;
    }
    Ok(())
}

/// Creates a channel whose relay logs are the batch.
async fn load(scratch: &mut Scratch, bucket: &Bucket, batch: &[Replay]) -> Result<()> {
    let directory = scratch.launcher.temporary_directory();
    let path = |number: usize| directory.join(format!("relay-restore.{number:06}"));
    let largest = batch.iter().map(|replay| replay.data.stored_bytes).fold(1, u64::max);
    let concurrency = usize::try_from((DOWNLOAD_BYTES / largest).clamp(1, MAX_DOWNLOADS))?;
    let downloads =
        futures::stream::iter(batch.to_vec())
            .enumerate()
            .map(|(index, Replay { data, gtids, .. })| async move {
                let path = path(index + 1);
                let copy = bucket.download(&data, move |file| {
                    copy_transactions(file, BufWriter::new(File::create(path)?), |header| {
                        gtids.contains(&header.gtid)
                    })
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

async fn apply(scratch: &mut Scratch, wanted: &GtidSet, progress: &Progress, report: impl Fn(&GtidSet)) -> Result<()> {
    const START: &str = "START REPLICA SQL_THREAD FOR CHANNEL 'restore'";
    scratch.session.query(START).await?;
    let (mut executed, mut last_activity) = (GtidSet::new(), Instant::now());
    let wait = format!("WAIT_FOR_EXECUTED_GTID_SET('{wanted}', 1)");
    while sql::value::<u8>(&mut scratch.session, &wait)
        .await
        .with_context(|| scratch.launcher.logged_errors())?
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
            let error = error.split(" Query: ").next().unwrap_or_default();
            if !ACCOUNT_ERRORS.contains(&code) {
                bail!("transaction {gtid} cannot be replayed; restore to before it, or from a later backup: {error}");
            }
            progress.warn(format!(
                "skipped {gtid}, which changes an account that was set up without binary logging: {error}"
            ));
            scratch
                .session
                .query(&format!(
                    "SET gtid_next = '{gtid}'; BEGIN; COMMIT; SET gtid_next = 'AUTOMATIC'; {START}"
                ))
                .await?;
        }
    }
    Ok(())
}
