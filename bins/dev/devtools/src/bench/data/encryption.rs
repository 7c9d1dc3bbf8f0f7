//! Encrypts the existing tables of a group with the statements of the guide, which do not block writes.

use std::time::Instant;

use anyhow::Result;
use bloodraven_stack::Stack;
use mysql_async::prelude::Queryable as _;

use super::{Case, TIMEOUT, stack_options};
use crate::bench::switchover::{HOME, REMOTE};

impl Case<'_> {
    pub(super) async fn measure_encryption(&mut self) -> Result<()> {
        let stack = Box::pin(Stack::provision(stack_options(self.release, 2).with_encryption())).await?;
        self.orders.load(stack.lab()).await?;
        self.orders.remove_templates()?;
        stack.start_components().await?;
        stack.wait_until_settled().await?;
        let (mut root, started) = (stack.lab().mysql(HOME).await?, Instant::now());
        for (table, _) in self.orders.tables() {
            root.query_drop(format!(
                "CREATE TABLESPACE encrypting ENCRYPTION = 'N'; ALTER TABLE {table} TABLESPACE encrypting, LOCK = NONE; \
                 ALTER TABLESPACE encrypting ENCRYPTION = 'Y'; \
                 ALTER TABLE {table} TABLESPACE innodb_file_per_table, ENCRYPTION = 'Y', LOCK = NONE; DROP TABLESPACE encrypting"
            ))
            .await?;
        }
        stack.await_replicas(HOME, &[REMOTE], TIMEOUT).await?;
        self.record("encryption", started.elapsed(), None);
        Ok(stack.down().await?)
    }
}
