//! Restores some tables into a new schema of the running group.
//!
//! This takes no claim, and writes to the primary as an application does. Its progress is stored in that schema, in the same
//! transactions as the rows, so it is right on whichever server is the primary next.

mod guards;
mod lenient;
mod load;
mod names;
mod source;
mod swap;
mod throttle;

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use bloodraven_archive::{Plan, TableSelector};
use bloodraven_bucket::Bucket;
use bloodraven_group::standby;
use bloodraven_types::text::counted;
use tokio::time::{Instant, sleep};

use self::load::Target;
use self::source::Source;
use super::rebuild;
use crate::clients::is_failing_over;
use crate::scratch::check::Scope;
use crate::sites::Server;
use crate::sql;
use crate::task::Task;

/// Long enough for an administrator to resolve a failover that waits.
const PATIENCE: Duration = Duration::from_mins(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Too many connections, a shutdown, lock timeouts and deadlocks, a fence, a kill, and offline mode.
const TRANSIENT_ERRORS: [u16; 11] = [1040, 1053, 1180, 1203, 1205, 1213, 1290, 1317, 1836, 3032, 3169];

/// A failure that another primary would not change.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

/// Returns what was loaded, and records how to use it.
pub(super) async fn restore(task: &Task, bucket: &Bucket, plan: &Plan) -> Result<String> {
    let request = task.operation.request.clone().unwrap_or_default();
    let tables = TableSelector::parse_all(&request.tables).map_err(anyhow::Error::msg)?;
    let schema = &request.into.unwrap_or_else(|| {
        task.operation
            .start_time
            .inner()
            .strftime("restored_%Y%m%d_%H%M%S")
            .to_string()
    });
    task.progress
        .begin("Preflight", format!("checking the schema {schema}"));
    on_primary(task, |server| Target::open(task, server, schema)).await?;

    let scope = Scope {
        tables: Some(tables.clone()),
        accepted: task.accepted_damage()?,
    };
    let scratch = rebuild::rebuild(
        &task.clients.config.backup,
        bucket,
        plan,
        &scope,
        &task.directory,
        &task.progress,
    )
    .await?;
    let source = &Source::prepare(scratch, &tables, &task.progress).await?;

    task.progress.begin("Loading", format!("loading the schema {schema}"));
    let loaded = on_primary(task, |server| async move {
        Target::open(task, server, schema).await?.load(source).await
    });
    let instructions = loaded
        .await
        .map_err(|error| anyhow!("{error:#}; the schema {schema} is incomplete, and can be dropped"))?;
    task.update(|_, _, operation| {
        operation.instructions.clone_from(&instructions);
        Ok(())
    })
    .await?;
    let rows = counted(
        source.tables.iter().map(|table| table.checksum.rows).sum::<u64>(),
        "row",
    );
    Ok(format!(
        "the schema {schema} has {} with {rows}",
        counted(source.tables.len(), "table")
    ))
}

/// Begins `work` again after each failover or lost connection, until it has been stuck at one place for too long.
async fn on_primary<T, F: Future<Output = Result<T>>>(task: &Task, work: impl Fn(Server) -> F) -> Result<T> {
    let clients = &task.clients;
    let (mut reached, mut waiting, mut deadline) = (String::new(), String::new(), Instant::now() + PATIENCE);
    loop {
        let group = clients.group().await?;
        task.current(&group)?;
        ensure!(
            !standby::is_standby(&group),
            "the group is a standby; restore the table on its source"
        );
        let attempt = async {
            ensure!(!is_failing_over(&group), "a failover is running");
            let mut server = Server::primary(clients, &group).await?;
            ensure!(server.state().await?.is_writable, "the group has no writable primary");
            work(server).await
        };
        // A frozen primary never answers, and the target of a planned failover should not have to apply more.
        let moved = clients.wait_for(|now| is_failing_over(now) || now.status.lineage != group.status.lineage);
        let error = tokio::select! {
            result = Box::pin(attempt) => match result {
                Ok(result) => return Ok(result),
                Err(error) => error,
            },
            () = moved => anyhow!("a failover is running"),
        };
        let last = task.progress.snapshot().message;
        if last != waiting && last != reached {
            (reached, deadline) = (last, Instant::now() + PATIENCE);
        }
        let is_final =
            error.is::<Refusal>() || sql::error_code(&error).is_some_and(|code| !TRANSIENT_ERRORS.contains(&code));
        if is_final || Instant::now() > deadline {
            return Err(error);
        }
        waiting = format!("waiting to continue: {error:#}");
        task.progress.report(waiting.clone());
        sleep(RETRY_DELAY).await;
    }
}
