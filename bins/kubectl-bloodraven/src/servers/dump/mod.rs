//! Copies the source's schemas, rows and accounts into the head, from one snapshot.
//!
//! ```text
//! read the definitions ─► try them ═► replace the schemas ─► accounts ─► rows ─► triggers ─► query the views
//! ```

mod creator;
mod definitions;
pub(crate) mod snapshot;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query;
use bloodraven_mysql_admin::table::rows::Columns;
use bloodraven_types::source::accounts::SourceAccounts;
use bloodraven_types::sql::identifier;
use bloodraven_types::text::{counted, listed};

use self::creator::{AFTER_ROWS, BEFORE_ROWS, Creator};
use self::definitions::Object;
use super::accounts::Accounts;
use super::differences::{Accepted, Difference};
use super::source::Source;
use crate::output::progress::print_progress;

pub(crate) use self::definitions::Definitions;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The source's definitions, and a snapshot of its rows.
pub(crate) struct Dump {
    session: Administrator,
    definitions: Definitions,
    accounts: Accounts,
    accepted: Accepted,
    /// The transactions in the snapshot.
    pub(crate) executed: GtidSet,
}

impl Dump {
    /// Reads the definitions and opens the snapshot. Changes nothing.
    pub(crate) async fn begin(
        source: &Source,
        known: &SourceAccounts,
        head: &mut Administrator,
        accepted: Accepted,
    ) -> anyhow::Result<Self> {
        let (mut session, mut reader) = (source.connect().await?, source.connect().await?);
        (session.query("SET transaction_isolation = 'REPEATABLE-READ', net_write_timeout = 3600")).await?;
        let definitions = Definitions::read(&mut session).await?;
        let mut read_accounts = async || {
            let accounts = Accounts::read(&mut reader).await;
            anyhow::Ok(accounts.context("cannot read the source's accounts")?.for_group(known))
        };
        let accounts = read_accounts().await?;
        accepted.require(
            definitions
                .find_differences()
                .chain(accounts.find_shadowed(head).await?),
        )?;
        // The account may be unable to lock a table in the schema `mysql`.
        let tables = definitions.of_kinds(&["TABLE"]).into_iter();
        let tables = Vec::from_iter(
            tables
                .filter(|table| table.id.schema != "mysql")
                .map(|table| table.id.quoted()),
        );
        let executed = snapshot::begin(&mut session, source, &tables).await?;
        // A snapshot does not cover accounts.
        ensure!(
            accounts == read_accounts().await?,
            "the source's accounts were changed just now; run this command again"
        );
        Ok(Self {
            session,
            definitions,
            accounts,
            accepted,
            executed,
        })
    }

    /// Fails unless the head accepts every definition. Leaves its data as it is.
    pub(crate) async fn try_definitions(&self, head: &mut Administrator) -> anyhow::Result<()> {
        self.accepted.require(creator::try_all(head, &self.definitions).await?)
    }

    /// Replaces the head's schemas and accounts.
    pub(crate) async fn load(&mut self, head: &mut Administrator, start: Instant) -> anyhow::Result<()> {
        creator::set_up(head).await?;
        creator::drop_schemas(head, "TRUE").await?;
        let mut creator = Creator::new(head, &self.definitions).await?;
        creator.create_schemas().await?;
        let (missing, failures): (Vec<&Object>, Vec<_>) = creator.create(&BEFORE_ROWS).await?.into_iter().unzip();
        let missing = Vec::from_iter(missing.into_iter().cloned());
        let views = creator.views;
        self.require_again(failures)?;
        self.accepted.require(self.accounts.replace_foreign(head).await?)?;
        self.require_again(
            Creator::new(head, &self.definitions)
                .await?
                .restore_definers(&views)
                .await?,
        )?;
        self.copy_tables(head, &missing, start).await?;
        let refused = Creator::new(head, &self.definitions).await?.create(&AFTER_ROWS).await?;
        self.require_again(refused.into_iter().map(|(_, failure)| failure))?;
        for (schema, definition) in &self.definitions.schemas {
            if definition.contains("READ ONLY = 1") {
                (head.query(&format!("ALTER SCHEMA {} READ ONLY = 1", identifier(schema)))).await?;
            }
        }
        // A snapshot does not cover definitions.
        self.session.query("COMMIT").await?;
        ensure!(
            Definitions::read(&mut self.session)
                .await?
                .is_same_as(&self.definitions),
            "the source's definitions were changed during the dump; hold back its DDL until the seed is complete"
        );
        let broken = self.find_broken_views(head).await?;
        self.require_again(broken)
    }

    /// The trial has already warned of the accepted ones.
    fn require_again(&self, differences: impl IntoIterator<Item = Difference>) -> anyhow::Result<()> {
        (self.accepted).require(differences.into_iter().filter(|one| !self.accepted.has(&one.name)))
    }

    async fn copy_tables(
        &mut self,
        head: &mut Administrator,
        missing: &[Object],
        start: Instant,
    ) -> anyhow::Result<()> {
        let mut tables = self.definitions.of_kinds(&["TABLE"]);
        tables.retain(|table| !missing.contains(table));
        let (mut rows, mut reported) = (0, Instant::now());
        for (index, table) in tables.iter().enumerate() {
            let mut report = |copied: u64| {
                rows += copied;
                if reported.elapsed() >= PROGRESS_INTERVAL {
                    reported = Instant::now();
                    print_progress(
                        start,
                        &format!("table {} of {}, {}", index + 1, tables.len(), counted(rows, "row")),
                    );
                }
            };
            let copied = copy_rows(&mut self.session, head, table, &mut report).await;
            (self.accepted).require(copied.with_context(|| format!("cannot copy {table}"))?)?;
        }
        print_progress(
            start,
            &format!("copied {} of {}", counted(rows, "row"), counted(tables.len(), "table")),
        );
        Ok(())
    }

    /// The server checks the privileges of a view's definer only when the view is used.
    async fn find_broken_views(&mut self, head: &mut Administrator) -> anyhow::Result<Vec<Difference>> {
        let mut broken = Vec::new();
        for view in self.definitions.of_kinds(&["VIEW"]) {
            let read = format!("SELECT 1 FROM {} WHERE FALSE", view.id.quoted());
            if let Some((code, detail)) = query::refusal(head, &read).await?
                && query::refusal(&mut self.session, &read).await?.is_none()
            {
                broken.push(view.differs(format!(
                    "{view} works on the source, but fails here with error {code}: {detail}"
                )));
            }
        }
        Ok(broken)
    }
}

/// Copies the rows into the head's empty table, and compares the two.
async fn copy_rows(
    source: &mut Administrator,
    head: &mut Administrator,
    table: &Object,
    report: &mut impl FnMut(u64),
) -> anyhow::Result<Option<Difference>> {
    let (name, columns) = (&table.id, Columns::read(head, &table.id).await?);
    // The rollback releases the table's metadata lock, behind which DDL and then all of its queries would wait.
    source.query("SAVEPOINT copied").await?;
    head.query(columns.time_zone_statement()).await?;
    let mut inserts = columns.export(source, name, name, 0).await?;
    let mut next = inserts.read().await?;
    while let Some(insert) = next {
        let (read, written) = tokio::join!(inserts.read(), head.execute(&insert.statement));
        written?;
        report(insert.rows);
        next = read?;
    }
    drop(inserts);
    creator::set_up(head).await?;
    let (theirs, ours) = tokio::try_join!(columns.checksum(source, name), columns.checksum(head, name))?;
    let mut difference = None;
    if theirs != ours {
        let different = columns.find_differences((source, name), (head, name)).await?;
        let names = listed(different.iter().map(|column| &column.name));
        difference = Some(table.differs(format!("the copy of {table} has other values in {names}")));
    }
    source.query("ROLLBACK TO SAVEPOINT copied").await?;
    Ok(difference)
}
