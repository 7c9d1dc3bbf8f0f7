//! Finds the wanted tables on the scratch server, and detaches them from everything that could affect the group's own.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};
use bloodraven_archive::TableSelector;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::table::dependents::{ForeignKey, Trigger};
use bloodraven_mysql_admin::table::rows::{Checksum, Columns, SESSION_SETTINGS};
use bloodraven_mysql_admin::table::{Table, printing};
use bloodraven_types::sql::quoted;
use bloodraven_types::text::listed;

use crate::engines;
use crate::progress::Progress;
use crate::scratch::Scratch;
use crate::sql::{self, is_among};

/// Has the progress and, in the end, the script that swaps the tables in.
pub(super) const RECORD_TABLE: &str = "_bloodraven_restore";
/// A table gets its own name only when it is complete.
pub(super) const PARTIAL_TABLE: &str = "_bloodraven_partial";

pub(super) struct Source {
    pub(super) scratch: Scratch,
    pub(super) tables: Vec<SourceTable>,
    /// The keys from and to the tables. A copy with its keys would block deletes from the group's tables.
    pub(super) foreign_keys: Vec<ForeignKey>,
    /// The default collation of each of their schemas.
    pub(super) collations: BTreeMap<String, String>,
}

pub(super) struct SourceTable {
    pub(super) table: Table,
    pub(super) definition: String,
    pub(super) columns: Columns,
    pub(super) triggers: Vec<Trigger>,
    pub(super) checksum: Checksum,
    /// With its indexes.
    pub(super) bytes: u64,
}

impl Source {
    pub(super) async fn prepare(mut scratch: Scratch, wanted: &[TableSelector], progress: &Progress) -> Result<Self> {
        let discarded = std::mem::take(&mut scratch.discarded);
        progress.begin("Preparing", "reading the definitions");
        let session = &mut scratch.session;
        let mut available = Table::list(session).await?;
        for table in &discarded {
            let is_named =
                |selector: &TableSelector| selector.table.is_some() && selector.selects(&table.schema, &table.name);
            let problem = format!(
                "{table} is not copied, because MySQL cannot read all of it; get any other partitions with `bloodraven-backup extract`"
            );
            ensure!(!wanted.iter().any(is_named), problem);
            progress.warn(problem);
        }
        available.retain(|(table, _)| !discarded.contains(table));
        let selected = select(available, wanted)?;
        // They are not part of the state, and hold locks.
        for prepared in sql::rows(session, "XA RECOVER CONVERT XID").await? {
            let (data, format): (String, i64) = (prepared.get("data")?, prepared.get("formatid")?);
            let parts = data
                .trim_start_matches("0x")
                .split_at_checked(2 * prepared.get::<usize>("gtrid_length")?);
            let (global, branch) = parts.context("the server returned an invalid XID")?;
            session
                .query(&format!("XA ROLLBACK X'{global}', X'{branch}', {format}"))
                .await?;
        }
        let mut collations = BTreeMap::new();
        for TableSelector { schema, table } in wanted {
            session
                .query(&format!(
                    "USE {0}; ALTER SCHEMA {0} READ ONLY = 0",
                    sql::identifier(schema)
                ))
                .await?;
            collations.insert(schema.clone(), sql::value(session, "@@collation_database").await?);
            if table.is_none() {
                warn_about_other_objects(session, schema, progress).await?;
            }
        }
        let mut foreign_keys = ForeignKey::list(session).await?;
        let is_selected = |table: &Table| is_among(table, wanted) && !discarded.contains(table);
        foreign_keys.retain(|key| is_selected(&key.child) || is_selected(&key.parent));
        for key in foreign_keys.iter().filter(|key| is_selected(&key.child)) {
            session.query(&key.drop_from(&key.child)).await?;
        }
        let mut tables = Vec::new();
        for (table, engine) in selected {
            progress.report(format!("reading {table}"));
            if engine != "InnoDB" {
                // Only a transaction keeps the rows and the progress together.
                let converted = engines::convert_to_innodb(&table, session, &engine, progress).await;
                converted.with_context(|| {
                    format!("cannot convert {table} to InnoDB; get it with `bloodraven-backup extract`")
                })?;
                progress.warn(format!("{table} ({engine}) was converted to InnoDB"));
            }
            warn_about_stopwords(session, &table, progress).await?;
            let one = SourceTable::read(session, table).await?;
            one.warn_about_losses(progress);
            tables.push(one);
        }
        Ok(Self {
            scratch,
            tables,
            foreign_keys,
            collations,
        })
    }
}

impl SourceTable {
    fn warn_about_losses(&self, progress: &Progress) {
        let table = &self.table;
        if let Some(loss) = printing::rounded_default(&self.definition) {
            progress.warn(format!(
                "MySQL may have {loss} in the copy of {table}; check it before a swap"
            ));
        }
        for Trigger {
            name, possible_loss, ..
        } in &self.triggers
        {
            if let Some(loss) = possible_loss {
                progress.warn(format!(
                    "MySQL may have {loss} in the trigger {name} of {table}; create it again after a swap"
                ));
            }
        }
    }

    async fn read(session: &mut Administrator, table: Table) -> Result<Self> {
        let name = table.quoted();
        // The group may no longer have that tablespace.
        if table.definition(session).await?.contains("\n) /*!50100 TABLESPACE") {
            let encryption = format!(
                "SELECT IF(create_options LIKE '%ENCRYPTION=_Y%', 'Y', 'N') FROM information_schema.tables WHERE {}",
                table.condition()
            );
            let encryption: String = sql::value(session, &encryption).await?;
            session
                .query(&format!(
                    "ALTER TABLE {name} TABLESPACE = innodb_file_per_table, ENCRYPTION = '{encryption}'"
                ))
                .await?;
        }
        session
            .query(&format!("{SESSION_SETTINGS}; ANALYZE TABLE {name}"))
            .await?;
        let size = format!(
            "SELECT data_length + index_length FROM information_schema.tables WHERE {}",
            table.condition()
        );
        let columns = Columns::read(session, &table).await?;
        Ok(Self {
            definition: table.exact_definition(session).await?,
            triggers: Trigger::list(session, &table).await?,
            checksum: columns.checksum(session, &table).await?,
            bytes: sql::value(session, &size).await?,
            columns,
            table,
        })
    }
}

fn select(mut tables: Vec<(Table, String)>, wanted: &[TableSelector]) -> Result<Vec<(Table, String)>> {
    for selector in wanted {
        if !tables
            .iter()
            .any(|(table, _)| selector.selects(&table.schema, &table.name))
        {
            let others = tables
                .iter()
                .map(|(table, _)| table)
                .filter(|table| table.schema.eq_ignore_ascii_case(&selector.schema));
            let others = Some(listed(others)).filter(|others| !others.is_empty());
            bail!(
                "no table matches {selector} at that point, where the schema has {}; check the name, or choose an earlier point",
                others.as_deref().unwrap_or("none")
            );
        }
    }
    tables.retain(|(table, _)| is_among(table, wanted));
    let mut names = BTreeSet::from([RECORD_TABLE, PARTIAL_TABLE]);
    for (table, _) in &tables {
        ensure!(
            names.insert(&table.name),
            "the new schema would have two tables named {}; restore each schema separately",
            table.name
        );
    }
    Ok(tables)
}

/// A full-text index keeps the stopwords of the session that has built it. The binary log does not have them, so neither has a
/// backup that was taken from a replica.
async fn warn_about_stopwords(session: &mut Administrator, table: &Table, progress: &Progress) -> Result<()> {
    let has_index = format!(
        "EXISTS (SELECT 1 FROM information_schema.statistics WHERE {} AND index_type = 'FULLTEXT')",
        table.condition()
    );
    if sql::value::<u8>(session, &has_index).await? != 0 {
        progress.warn(format!(
            "the full-text index of {table} gets the server's stopwords; if it was built with another innodb_ft_enable_stopword or \
             innodb_ft_user_stopword_table, drop and add it in such a session"
        ));
    }
    Ok(())
}

async fn warn_about_other_objects(session: &mut Administrator, schema: &str, progress: &Progress) -> Result<()> {
    let query = format!(
        "SELECT table_name AS name FROM information_schema.tables WHERE table_schema = {0} \
         AND (table_type = 'VIEW' OR engine IN ('BLACKHOLE', 'FEDERATED')); \
         SELECT routine_name AS name FROM information_schema.routines WHERE routine_schema = {0}; \
         SELECT event_name AS name FROM information_schema.events WHERE event_schema = {0}",
        quoted(schema)
    );
    let names = sql::rows(session, &query)
        .await?
        .iter()
        .map(|row| row.get("name"))
        .collect::<Result<Vec<String>>>()?;
    if !names.is_empty() {
        progress.warn(format!(
            "these objects of {schema} store no rows, and are not restored; get their definitions with `bloodraven-backup extract`: {}",
            listed(names)
        ));
    }
    Ok(())
}
