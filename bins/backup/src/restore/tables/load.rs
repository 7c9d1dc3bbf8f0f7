//! Writes the tables to one primary, from wherever the new schema shows that the load has stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_mysql::{Administrator, Insert};
use bloodraven_mysql_admin::table::Table;
use bloodraven_mysql_admin::table::rows::SESSION_SETTINGS;
use bloodraven_types::sql::{TABLE_RESTORE_PRIVILEGES, quoted};
use bloodraven_types::text::listed;
use tokio::time::{Instant, timeout};

use super::names::Names;
use super::source::{PARTIAL_TABLE, RECORD_TABLE, Source, SourceTable};
use super::swap::Swap;
use super::throttle::Throttle;
use super::{Refusal, lenient};
use crate::sites::Server;
use crate::sql;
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
        set_up(session).await?;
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
        let (mut loaded, total) = (self.begin_part(source, one, part).await?, one.checksum.rows);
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
        while let Some(insert) = inserts.read().await? {
            let remaining_bytes = later_bytes + one.bytes / total.max(1) * total.saturating_sub(loaded);
            self.throttle.pause(&mut self.server, remaining_bytes).await?;
            // The throttle's probe changes the time zone.
            self.server.session.query(one.columns.time_zone_statement()).await?;
            let start = Instant::now();
            timeout(BATCH_TIMEOUT, self.commit(&insert, part, loaded))
                .await
                .context("the primary does not commit")??;
            self.throttle.record(start.elapsed());
            loaded += insert.rows;
            let all_bytes: u64 = source.tables.iter().map(|table| table.bytes).sum();
            let done = all_bytes.saturating_sub(later_bytes + one.bytes / total.max(1) * total.saturating_sub(loaded));
            self.task.progress.report_work(done, all_bytes, |completion| {
                format!("{} (at {})", completion.describe_bytes(), one.table)
            });
        }
        drop(inserts);
        self.compare(one, &mut reader).await?;
        let complete = one.table.in_schema(&self.partial.schema);
        self.execute_ddl(&format!(
            "RENAME TABLE {} TO {}",
            self.partial.quoted(),
            complete.quoted()
        ))
        .await
    }

    /// Fails if the loaded rows differ, except in values that MySQL computes or parses again.
    async fn compare(&mut self, one: &SourceTable, reader: &mut Administrator) -> Result<()> {
        let session = &mut self.server.session;
        session.query(SESSION_SETTINGS).await?;
        let copy = one.columns.checksum(session, &self.partial).await?;
        if copy == one.checksum {
            return Ok(());
        }
        let columns = (one.columns).find_differences((reader, &one.table), (session, &self.partial));
        let columns = columns.await?;
        let names = listed(columns.iter().map(|column| &column.name));
        ensure!(
            copy.rows == one.checksum.rows && columns.iter().all(|column| column.is_recomputed()),
            Refusal(format!(
                "the loaded rows differ from the restored ones in {names}; get the table with `bloodraven-backup extract`"
            ))
        );
        self.task.progress.warn(format!(
            "the copy of {} has other values in {names}, because MySQL has computed a generated column with the server's time zone \
             and settings, or has parsed JSON again",
            one.table
        ));
        Ok(())
    }

    /// Returns how many rows the primary has. The lock waits for a commit whose result is unknown.
    async fn begin_part(&mut self, source: &Source, one: &SourceTable, part: &str) -> Result<u64> {
        let (record, partial) = (self.record.quoted(), self.partial.quoted());
        let state = sql::row(
            &mut self.server.session,
            &format!("SELECT part, loaded FROM {record} FOR UPDATE"),
        )
        .await?;
        if state.get::<String>("part")? == part {
            return state.get("loaded");
        }
        let constraints = Names::read(&mut self.server.session, source, &self.record.schema).await?;
        let definition = constraints.rename_checks(one, &self.task.progress);
        let create = format!(
            "UPDATE {record} SET part = ''; DROP TABLE IF EXISTS {partial}; CREATE TABLE {partial} {definition}; \
             UPDATE {record} SET part = '{part}', loaded = 0"
        );
        let key_settings = if definition.contains("\n  PRIMARY KEY (") {
            &[]
        } else {
            lenient::PRIMARY_KEY
        };
        self.disable(key_settings).await?;
        let mut created = self.execute_ddl(&create).await;
        if (created.as_ref().err().and_then(sql::error_code)).is_some_and(lenient::is_caused_by_strict_mode) {
            self.disable(&[key_settings, lenient::STRICT_MODE].concat()).await?;
            created = self.execute_ddl(&create).await;
        }
        created.context(
            "the primary has not created the table; if it rejects the definition, use `bloodraven-backup extract`",
        )?;
        Ok(0)
    }

    async fn disable(&mut self, settings: &[&str]) -> Result<()> {
        if let Some(server) = lenient::reconnect(&self.task.clients, &mut self.server, settings).await? {
            self.server = server;
            set_up(&mut self.server.session).await?;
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

async fn set_up(session: &mut Administrator) -> Result<()> {
    let settings = format!("{SESSION_SETTINGS}, wait_timeout = {IDLE_SECONDS}");
    Ok(session.query(&settings).await.map(drop)?)
}
