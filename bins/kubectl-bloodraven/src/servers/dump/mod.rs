//! Copies the source's schemas, rows and accounts into the head, from one snapshot.
//!
//! ```text
//! read the definitions ─► try them ═► replace the schemas ─► accounts ─► rows ─► triggers ─► query the views
//! ```

mod creator;
mod definitions;
mod rows;
pub(crate) mod snapshot;

use std::time::Instant;

use anyhow::{Context as _, ensure};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query;
use bloodraven_types::source::accounts::SourceAccounts;
use bloodraven_types::sql::identifier;

use self::creator::{AFTER_ROWS, BEFORE_ROWS, Creator};
use self::definitions::Object;
use self::rows::Copier;
use super::accounts::Accounts;
use super::differences::{Accepted, Difference};
use super::source::Source;

pub(crate) use self::definitions::Definitions;
pub(crate) use self::rows::LOADING_SESSIONS;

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
    pub(crate) async fn try_definitions(&self, head: &mut Administrator, start: Instant) -> anyhow::Result<()> {
        self.accepted
            .require(creator::try_all(head, &self.definitions, start).await?)
    }

    /// Replaces the head's schemas and accounts. `loaders` are [`LOADING_SESSIONS`] further sessions like `head`.
    pub(crate) async fn load<'a>(
        &'a mut self,
        head: &'a mut Administrator,
        loaders: impl Iterator<Item = &'a mut Administrator>,
        start: Instant,
    ) -> anyhow::Result<()> {
        creator::set_up(head).await?;
        creator::drop_schemas(head, "TRUE", start).await?;
        let mut creator = Creator::new(head, &self.definitions).await?;
        creator.create_schemas().await?;
        let (missing, failures): (Vec<&Object>, Vec<_>) =
            creator.create(&BEFORE_ROWS, start).await?.into_iter().unzip();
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
        let mut tables = self.definitions.of_kinds(&["TABLE"]);
        tables.retain(|table| !missing.contains(table));
        let copier = Copier {
            source: &mut self.session,
            head,
            loaders: loaders.map(|session| &mut *session).collect(),
            accepted: &self.accepted,
            start,
        };
        copier.copy(&tables).await?;
        let refused = Creator::new(head, &self.definitions)
            .await?
            .create(&AFTER_ROWS, start)
            .await?;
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
