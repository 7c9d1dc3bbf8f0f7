//! Encrypts the existing tables of a group with the statements of the guide, which do not block writes.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::Result;
use bloodraven_stack::Stack;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use super::{Case, TIMEOUT, stack_options};
use crate::bench::switchover::{HOME, REMOTE};

const TRACK_PROGRESS: &str =
    "UPDATE performance_schema.setup_consumers SET enabled = 'YES' WHERE name = 'events_stages_current'";
const PROGRESS: &str = "SELECT current_statement, progress AS percent, ROUND(time * (100 - progress) / progress) AS seconds_left \
    FROM sys.session WHERE progress > 0";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

impl Case<'_> {
    pub(super) async fn measure_encryption(&mut self) -> Result<()> {
        let mut options = stack_options(self.release, 2).with_encryption();
        options.lab.performance_schema = true;
        let stack = Box::pin(Stack::provision(options)).await?;
        self.orders.load(stack.lab()).await?;
        self.orders.remove_templates()?;
        stack.start_components().await?;
        stack.wait_until_settled().await?;
        let (mut root, observer) = (stack.lab().mysql(HOME).await?, stack.lab().mysql(HOME).await?);
        root.query_drop(TRACK_PROGRESS).await?;
        let started = Instant::now();
        tokio::select! {
            encrypted = self.encrypt_tables(root) => encrypted?,
            Err(error) = print_progress(observer, started) => return Err(error),
        }
        stack.await_replicas(HOME, &[REMOTE], TIMEOUT).await?;
        self.record("encryption", started.elapsed(), None);
        Ok(stack.down().await?)
    }

    async fn encrypt_tables(&self, mut root: Conn) -> Result<()> {
        for (table, _) in self.orders.tables() {
            root.query_drop(format!(
                "CREATE TABLESPACE encrypting ENCRYPTION = 'N'; ALTER TABLE {table} TABLESPACE encrypting, LOCK = NONE; \
                 ALTER TABLESPACE encrypting ENCRYPTION = 'Y'; \
                 ALTER TABLE {table} TABLESPACE innodb_file_per_table, ENCRYPTION = 'Y', LOCK = NONE; DROP TABLESPACE encrypting"
            ))
            .await?;
        }
        Ok(())
    }
}

async fn print_progress(mut observer: Conn, started: Instant) -> Result<Infallible> {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let rows: Vec<(Option<String>, String, String)> = observer.query(PROGRESS).await?;
        for (statement, percent, seconds_left) in rows {
            let (elapsed, statement) = (started.elapsed().as_secs_f64(), statement.unwrap_or_default());
            eprintln!("{elapsed:>7.1} s  {percent} %, {seconds_left} s left: {statement}");
        }
    }
}
