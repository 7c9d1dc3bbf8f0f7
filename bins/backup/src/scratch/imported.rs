//! Replays past `ALTER TABLE … IMPORT TABLESPACE`, whose rows are in a file and not in the binary log.
//!
//! The table becomes an empty one. It may be renamed, rebuilt or exchanged with a partition afterwards, so it is found again both by
//! a mark in its comment and by its tablespace.

use std::collections::BTreeSet;

use anyhow::Result;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::table::Table;
use bloodraven_mysql_admin::table::dependents::Trigger;
use bloodraven_mysql_admin::table::rows::SESSION_SETTINGS;
use bloodraven_types::applier_error::ApplierError;
use bloodraven_types::sql::quoted;
use bloodraven_types::sql::summary::Object;

use super::Scratch;
use crate::sql;

const MARK: &str = "(bloodraven: imported)";
/// `ER_TABLESPACE_MISSING`, and the error that a partition reports instead.
const FILE_MISSING: [u64; 2] = [1812, 1030];
/// Joins each table with the tablespaces of its own, or of its partitions.
const TABLESPACES: &str = "information_schema.tables t LEFT JOIN information_schema.innodb_tablespaces s \
     ON CAST(SUBSTRING_INDEX(s.name, '#p#', 1) AS BINARY) = CAST(CONCAT(t.table_schema, '/', t.table_name) AS BINARY)";

/// The tablespaces of the tables that were emptied.
#[derive(Default)]
pub(crate) struct Imported(Vec<String>);

impl Imported {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Empties the table if the statement has failed to import its tablespace, and returns whether it has.
    pub(crate) async fn substitute(&mut self, scratch: &Scratch, error: &ApplierError) -> Result<bool> {
        let statement = error
            .statement
            .as_ref()
            .filter(|statement| statement.kind == "ALTER TABLE");
        let object = statement.filter(|_| FILE_MISSING.contains(&error.number));
        let Some(Object::Named { schema, name }) = object.and_then(|statement| statement.objects.first()).cloned()
        else {
            return Ok(false);
        };
        let (table, mut session) = (Table { schema, name }, scratch.connect().await?);
        if !sql::is_discarded(&mut session, &table).await {
            return Ok(false);
        }
        session
            .query(&format!("{SESSION_SETTINGS}, foreign_key_checks = OFF"))
            .await?;
        let (definition, name) = (table.definition(&mut session).await?, table.quoted());
        let triggers = Trigger::list(&mut session, &table).await?;
        let schema = sql::identifier(&table.schema);
        (session.query(&format!(
            "USE {schema}; DROP TABLE {name}; CREATE TABLE {name} {definition}"
        )))
        .await?;
        change_comment(&mut session, &table, |comment| format!("{comment}{MARK}")).await?;
        let spaces = format!(
            "SELECT IFNULL(s.space, -1) FROM {TABLESPACES} WHERE {}",
            table.condition()
        );
        self.0.extend(sql::values(&mut session, &spaces).await?);
        for statement in triggers.iter().flat_map(|trigger| trigger.create_in(&table.schema)) {
            session.query(&statement).await?;
        }
        session.close().await;
        Ok(true)
    }

    /// The tables that lack those rows now. Removes their marks.
    pub(crate) async fn finish(self, session: &mut Administrator) -> Result<BTreeSet<Table>> {
        let query = format!(
            "SELECT t.table_schema AS schema_name, t.table_name AS table_name FROM {TABLESPACES} \
             WHERE t.table_comment LIKE '%{MARK}' OR s.space IN ({})",
            self.0.join(", ")
        );
        let rows = sql::rows(session, &query).await?;
        let tables = rows.iter().map(Table::from_row).collect::<Result<BTreeSet<_>>>()?;
        for table in &tables {
            change_comment(session, table, |comment| comment.replace(MARK, "")).await?;
        }
        Ok(tables)
    }
}

async fn change_comment(session: &mut Administrator, table: &Table, change: impl Fn(&str) -> String) -> Result<()> {
    let query = format!(
        "SELECT table_comment FROM information_schema.tables WHERE {}",
        table.condition()
    );
    let comment = change(&sql::value::<String>(session, &query).await?);
    let alter = format!("ALTER TABLE {} COMMENT = {}", table.quoted(), quoted(&comment));
    Ok(session.query(&alter).await.map(drop)?)
}
