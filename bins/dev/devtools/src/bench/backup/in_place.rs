//! Restores the group under each durability, while a client tries to write.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::{MysqlAccount, Writer, WriterOptions};
use bloodraven_stack::Component;
use bloodraven_types::backup::{OperationKind, RestoreRequest};
use serde_json::json;

use super::{Case, SAMPLE_INTERVAL};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(120);

impl Case {
    pub(super) async fn measure_restores(&self, request: RestoreRequest) -> Result<()> {
        let stack = &self.stack;
        for (durability, clones) in [("Async", 1), ("SemiSync", 2)] {
            let patch = json!({ "spec": { "durability": durability } }).to_string();
            let patched = stack
                .kubectl([
                    "patch",
                    "mysqlfailovergroup",
                    "orders",
                    "--type=merge",
                    "--patch",
                    &patch,
                ])
                .await?;
            ensure!(patched.status.success(), "{patched:?}");
            stack.wait_until_settled().await?;
            stack.wait_until_archived().await?;
            let pace = WriterOptions {
                interval: SAMPLE_INTERVAL,
                retry_interval: SAMPLE_INTERVAL,
                ..WriterOptions::default()
            };
            let service = stack.lab().mysql_opts_at(stack.service(), MysqlAccount::App);
            let pulse = Writer::start(service, pace, |number| {
                format!("REPLACE INTO app.pulse VALUES ({number})")
            });
            let (started, seen) = (Instant::now(), stack.logs(Component::Backup).len());
            let id = stack.request_restore(OperationKind::Restore, request.clone()).await?;
            stack.wait_for_step(seen, "Installing").await?;
            let installing = Instant::now();
            stack.wait_for_step(seen, "Attaching").await?;
            let clone = installing.elapsed() / clones;
            stack.wait_for_success(&id).await?;
            self.print_row(
                &format!("Bloodraven: restore of three sites, {durability}"),
                started.elapsed(),
                self.archiver_peak(),
            );
            self.print_row("  without a writer", longest_pause(pulse).await?, None);
            self.print_row("  one site's clone and restart", clone, None);
            for node in stack.lab().sites() {
                self.data.check(stack.lab().mysql(&node.site).await?).await?;
            }
        }
        Ok(())
    }
}

async fn longest_pause(writer: Writer) -> Result<Duration> {
    writer.wait_for_writes(1, COMMIT_TIMEOUT).await?;
    let writes = writer.stop().await.acknowledged;
    let pauses = writes
        .iter()
        .zip(writes.iter().skip(1))
        .map(|(earlier, later)| later.acknowledged_at - earlier.acknowledged_at);
    pauses.max().context("no client has written")
}
