//! Writes the tables to one primary, from wherever the new schema shows that the load has stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_mysql::Insert;
use bloodraven_types::sql::{TABLE_RESTORE_PRIVILEGES, quoted};
use tokio::time::{Instant, timeout};

use super::Refusal;
use super::source::{PARTIAL_TABLE, RECORD_TABLE, Source, SourceTable};
use super::swap::Swap;
use super::throttle::Throttle;
use crate::sites::Server;
use crate::sql;
use crate::table::Table;
use crate::table::rows::SESSION_SETTINGS;
use crate::task::Task;

const BATCH_TIMEOUT: Duration = Duration::from_secs(120);
/// The session of a lost worker must not keep its row lock.
const IDLE_SECONDS: u32 = 60;

/// The new schema on one primary.
pub(super) struct Target<'a> {
    task: &'a Task,
    server: Server,
    record: Table,
    partial: Table,
    /// The names of the schema's tables when it was opened.
    existing: BTreeSet<String>,
    max_packet_bytes: usize,
    throttle: Throttle<'a>,
}

impl<'a> Target<'a> {
    /// Changes nothing. Fails unless the account may write to the schema, and that is empty or belongs to this operation.
    pub(super) async fn open(task: &'a Task, mut server: Server, schema: &str) -> Result<Self> {
        let [record, partial] = [RECORD_TABLE, PARTIAL_TABLE].map(|name| Table {
            schema: schema.to_owned(),
            name: name.to_owned(),
        });
        let session = &mut server.session;
        session
            .query(&format!("{SESSION_SETTINGS}, wait_timeout = {IDLE_SECONDS}"))
            .await?;
        let account: String = sql::value(session, "CURRENT_USER()").await?;
        let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
        let account = format!("{}@{}", quoted(user), quoted(host));
        ensure!(
            sql::sees_all_schemas(session).await?,
            Refusal(format!(
                "{account} needs SELECT ON *.*; run `kubectl bloodraven prepare`"
            ))
        );
        let query = format!(
            "SELECT table_name AS name, table_comment AS owner FROM information_schema.tables WHERE table_schema = {}",
            quoted(schema)
        );
        let (mut existing, mut is_own) = (BTreeSet::new(), false);
        for table in sql::rows(session, &query).await? {
            existing.insert(table.get("name")?);
            is_own |= table.get::<String>("owner")? == task.uuid.to_string();
        }
        ensure!(
            is_own || existing.is_empty(),
            Refusal(format!(
                "the schema {schema} already has tables; choose a new one with --into"
            ))
        );
        ensure!(
            !sql::is_denied(
                session,
                &format!("UPDATE {} SET loaded = 0 WHERE FALSE", record.quoted())
            )
            .await?,
            Refusal(format!(
                "the replication account cannot write to the new schema; run GRANT {} ON {}.* TO {account}, and restore with --into {schema}",
                TABLE_RESTORE_PRIVILEGES.join(", "),
                sql::identifier(schema)
            ))
        );
        let max_packet_bytes = sql::value(session, "@@max_allowed_packet").await?;
        Ok(Self {
            task,
            server,
            record,
            partial,
            existing,
            max_packet_bytes,
            throttle: Throttle::new(task),
        })
    }

    /// Returns the instructions for the administrator, once the replicas have the tables too.
    pub(super) async fn load(mut self, source: &Source) -> Result<Vec<String>> {
        let (schema, record) = (self.record.schema.clone(), self.record.quoted());
        let missing = Vec::from_iter(
            source
                .tables
                .iter()
                .filter(|one| !self.existing.contains(&one.table.name)),
        );
        let mut remaining_bytes: u64 = missing.iter().map(|one| one.bytes).sum();
        let create = format!(
            "CREATE SCHEMA IF NOT EXISTS {}; CREATE TABLE IF NOT EXISTS {record} (id INT PRIMARY KEY, part VARCHAR(40) NOT NULL DEFAULT '', \
             loaded BIGINT NOT NULL DEFAULT 0, script LONGTEXT) ENGINE = InnoDB, CHARSET = utf8mb4, COMMENT = '{}'; \
             INSERT IGNORE INTO {record} (id) VALUES (1)",
            sql::identifier(&schema),
            self.task.uuid
        );
        self.server.session.query(&create).await?;
        for (one, number) in missing.iter().zip(source.tables.len() - missing.len()..) {
            remaining_bytes -= one.bytes;
            // Another attempt has another scratch server, in which a table without a primary key may have another order.
            let part = format!("{}/{number}", self.task.operation.attempts);
            self.load_table(source, one, &part, remaining_bytes)
                .await
                .with_context(|| format!("cannot load {}", one.table))?;
        }
        let swap = Swap::plan(&mut self.server.session, source, &schema).await?;
        self.server
            .session
            .query(&format!("UPDATE {record} SET script = {}", quoted(&swap.script())))
            .await?;
        self.throttle.wait_for_sites(&mut self.server, None).await?;
        Ok(swap.instructions(&self.record))
    }

    async fn load_table(&mut self, source: &Source, one: &SourceTable, part: &str, later_bytes: u64) -> Result<()> {
        let (mut loaded, total) = (self.begin_part(one, part).await?, one.checksum.rows);
        let reader = source.scratch.connect().await;
        let mut reader = reader.map_err(|_| {
            Refusal(format!(
                "the scratch server has stopped: {}",
                source.scratch.launcher.logged_errors()
            ))
        })?;
        reader
            .query(&format!("{SESSION_SETTINGS}, net_write_timeout = 86400"))
            .await?;
        let mut inserts = one
            .columns
            .export(&mut reader, &one.table, &self.partial, loaded)
            .await?;
        if one.columns.has_generated() {
            // An expression such as DATE(timestamp) depends on the zone in which the applications have written the rows.
            self.server.session.query("SET time_zone = DEFAULT").await?;
        }
        while let Some(insert) = inserts.read().await? {
            let remaining_bytes = later_bytes + one.bytes / total.max(1) * total.saturating_sub(loaded);
            self.throttle.pause(&mut self.server, remaining_bytes).await?;
            let start = Instant::now();
            timeout(BATCH_TIMEOUT, self.commit(&insert, part, loaded))
                .await
                .context("the primary does not commit")??;
            self.throttle.record(start.elapsed());
            loaded += insert.rows;
            self.task
                .progress
                .report(format!("{}: {loaded} of {total} rows", one.table));
        }
        self.server.session.query(SESSION_SETTINGS).await?;
        let copy = one.columns.checksum(&mut self.server.session, &self.partial).await?;
        ensure!(
            (copy.rows, &copy.values) == (total, &one.checksum.values),
            Refusal(
                "the loaded rows differ from the restored ones; get the table with `bloodraven-backup extract`"
                    .to_owned()
            )
        );
        if copy.json_values != one.checksum.json_values {
            self.task.progress.warn(format!(
                "MySQL has rounded or reformatted numbers in the JSON values of {}, as it does for a dump",
                one.table
            ));
        }
        if copy.generated_values != one.checksum.generated_values {
            self.task.progress.warn(format!(
                "a stored generated column of {} has other values than before, because MySQL has computed it again with the server's time zone and settings",
                one.table
            ));
        }
        let complete = one.table.in_schema(&self.partial.schema);
        self.execute_ddl(&format!(
            "RENAME TABLE {} TO {}",
            self.partial.quoted(),
            complete.quoted()
        ))
        .await
    }

    /// Returns how many rows the primary has. The lock waits for a commit whose result is unknown.
    async fn begin_part(&mut self, one: &SourceTable, part: &str) -> Result<u64> {
        let (record, partial) = (self.record.quoted(), self.partial.quoted());
        let state = sql::row(
            &mut self.server.session,
            &format!("SELECT part, loaded FROM {record} FOR UPDATE"),
        )
        .await?;
        if state.get::<String>("part")? == part {
            return state.get("loaded");
        }
        if !one.definition.contains("\n  PRIMARY KEY (") {
            self.allow_missing_key().await?;
        }
        self.execute_ddl(&format!(
            "UPDATE {record} SET part = ''; DROP TABLE IF EXISTS {partial}; CREATE TABLE {partial} {}; \
             UPDATE {record} SET part = '{part}', loaded = 0",
            one.definition
        ))
        .await
        .context(
            "the primary has not created the table; if it rejects the definition, use `bloodraven-backup extract`",
        )?;
        Ok(0)
    }

    /// The table may be older than a setting that would refuse it, or add a column to it.
    async fn allow_missing_key(&mut self) -> Result<()> {
        let session = &mut self.server.session;
        let enabled = "SHOW VARIABLES WHERE variable_name IN ('sql_require_primary_key', 'sql_generate_invisible_primary_key') AND value = 'ON'";
        for setting in sql::rows(session, enabled).await? {
            let name: String = setting.get("variable_name")?;
            session.query(&format!("SET {name} = OFF")).await.with_context(|| {
                format!("it has no primary key; disable {name} during the restore, or grant SESSION_VARIABLES_ADMIN to the replication account")
            })?;
        }
        Ok(())
    }

    /// DDL cannot depend on the record, so a worker that was replaced must find that out first.
    async fn execute_ddl(&mut self, statements: &str) -> Result<()> {
        self.task.current(&self.task.clients.group().await?)?;
        Ok(self.server.session.query(statements).await.map(drop)?)
    }

    async fn commit(&mut self, insert: &Insert, part: &str, loaded: u64) -> Result<()> {
        // The packet also has a header.
        let bytes = insert.statement.len() + 16;
        ensure!(
            bytes < self.max_packet_bytes,
            Refusal(format!(
                "a row needs a statement of {bytes} bytes; raise max_allowed_packet"
            ))
        );
        let advance = format!(
            "BEGIN; UPDATE {} SET loaded = loaded + {} WHERE part = '{part}' AND loaded = {loaded}; SELECT ROW_COUNT() AS changed",
            self.record.quoted(),
            insert.rows
        );
        let session = &mut self.server.session;
        ensure!(
            sql::row(session, &advance).await?.get::<u8>("changed")? == 1,
            "another session has changed the progress"
        );
        session.execute(&insert.statement).await?;
        Ok(session.execute(b"COMMIT").await?)
    }
}
