//! Follows which key the server's volume needs, and whether the Secret still has it.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use bloodraven_mysql::keyring::{find_key_users, unless_missing};
use bloodraven_service::{BoxError, Context};
use bloodraven_types::encryption::NeededKey;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::history::KeyHistory;
use super::{is_dictionary_encrypted, read_secret};
use crate::config::SidecarConfig;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Starts the task, if the server has a Secret. Returns its latest report.
pub(crate) fn start(context: &Context<SidecarConfig>) -> watch::Receiver<Option<NeededKey>> {
    let (own, cancel) = (&context.config.sidecar, context.cancel.clone());
    let Some((index, secret_dir)) = own.binlog_index.clone().zip(own.key_secret_dir.clone()) else {
        return watch::channel(None).1;
    };
    let data_dir = index.with_file_name("");
    // A first report without a key would mean that the server is not encrypted.
    let first = check(&data_dir, &secret_dir).ok().or_else(|| {
        let mut unconfirmed = KeyHistory::read(&data_dir).ok()??.current;
        unconfirmed.incomplete = true;
        Some(unconfirmed)
    });
    let (report, latest) = watch::channel(first);
    let check = move || check(&data_dir, &secret_dir);
    context.tasks.spawn_loop("needed-key", async move {
        let mut had_error = false;
        while cancel.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
            let result = spawn_blocking(check.clone()).await?;
            match (std::mem::replace(&mut had_error, result.is_err()), result) {
                (_, Ok(needed)) => drop(report.send_replace(Some(needed))),
                (false, Err(error)) => {
                    tracing::warn!(error = format!("{error:#}"), "cannot check the server's encryption key")
                }
                (true, Err(_)) => {}
            }
        }
        Ok::<(), BoxError>(())
    });
    latest
}

fn check(data_dir: &Path, secret_dir: &Path) -> anyhow::Result<NeededKey> {
    let history = KeyHistory::read(data_dir)?.context("the data directory records no key")?;
    // A rotation writes the redo log's header at once, and the tablespaces' headers only with their other pages.
    let redo_logs = unless_missing(find_key_users(&data_dir.join("#innodb_redo")))?.unwrap_or_default();
    let is_behind = redo_logs
        .keys()
        .map(|name| name.number)
        .max()
        .is_some_and(|number| !history.is_current(number));
    let mut needed = history.current;
    needed.incomplete = is_behind || !is_dictionary_encrypted(data_dir)?;
    needed.problem = read_secret(secret_dir)?
        .find(&needed)
        .err()
        .map(|missing| missing.to_string());
    Ok(needed)
}
