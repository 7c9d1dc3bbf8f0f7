//! A table, its rows, and the objects that depend on it.

mod definition;
pub(crate) mod dependents;
pub(crate) mod rows;

use std::fmt;

use anyhow::Result;
use bloodraven_archive::TableSelector;
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_types::sql::quoted;

use crate::progress::Progress;
use crate::sql::{self, Row};

pub(crate) const MERGE: &str = "MRG_MYISAM";
/// `ER_WRONG_AUTO_KEY`.
const WRONG_AUTO_KEY: u16 = 1075;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Table {
    pub(crate) schema: String,
    pub(crate) name: String,
}

impl Table {
    /// Reads the columns `schema_name` and `table_name`.
    pub(crate) fn from_row(row: &Row) -> Result<Self> {
        Ok(Self {
            schema: row.get("schema_name")?,
            name: row.get("table_name")?,
        })
    }

    /// The tables that store rows, with their engines. `MERGE` tables come first, because they are unreadable once a member has
    /// another engine.
    pub(crate) async fn list(session: &mut Administrator) -> Result<Vec<(Self, String)>> {
        let query = format!(
            "SELECT table_schema AS schema_name, table_name AS table_name, engine AS engine FROM information_schema.tables \
             WHERE table_type = 'BASE TABLE' AND engine NOT IN ('PERFORMANCE_SCHEMA', 'BLACKHOLE', 'FEDERATED') \
             AND NOT (table_schema = 'mysql' AND table_name IN ('general_log', 'slow_log')) ORDER BY engine <> '{MERGE}', 1, 2"
        );
        let rows = sql::rows(session, &query).await?;
        rows.iter()
            .map(|row| Ok((Self::from_row(row)?, row.get("engine")?)))
            .collect()
    }

    /// Those whose rows a clone does not copy.
    pub(crate) async fn list_uncloned(session: &mut Administrator) -> Result<Vec<(Self, String)>> {
        let mut tables = Self::list(session).await?;
        tables.retain(|(_, engine)| engine != "InnoDB");
        Ok(tables)
    }

    /// The name in a statement.
    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", sql::identifier(&self.schema), sql::identifier(&self.name))
    }

    /// The condition that finds the table in `information_schema`.
    pub(crate) fn condition(&self) -> String {
        format!(
            "table_schema = {} AND table_name = {}",
            quoted(&self.schema),
            quoted(&self.name)
        )
    }

    pub(crate) fn in_schema(&self, schema: &str) -> Self {
        Self {
            schema: schema.to_owned(),
            name: self.name.clone(),
        }
    }

    pub(crate) fn is_among(&self, selectors: &[TableSelector]) -> bool {
        selectors
            .iter()
            .any(|selector| selector.selects(&self.schema, &self.name))
    }

    /// Rebuilds the table with InnoDB, and fails rather than change a value.
    pub(crate) async fn convert_to_innodb(
        &self,
        session: &mut Administrator,
        engine: &str,
        progress: &Progress,
    ) -> Result<()> {
        let alter = format!(
            "SET sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'; \
             ALTER TABLE {} ENGINE = InnoDB, ROW_FORMAT = DEFAULT, KEY_BLOCK_SIZE = 0",
            self.quoted()
        );
        let mut converted = session.query(&alter).await;
        // Only MyISAM can number the rows within each value of another column.
        if let Err(AdministratorError::Refused {
            code: WRONG_AUTO_KEY, ..
        }) = converted
        {
            let column = format!(
                "SELECT column_name FROM information_schema.columns WHERE {} AND extra LIKE '%auto_increment%'",
                self.condition()
            );
            let column = sql::identifier(&sql::value::<String>(session, &column).await?);
            converted = session.query(&format!("{alter}, ADD KEY ({column})")).await;
            progress.warn(format!(
                "with InnoDB, {self} numbers its new rows in one sequence, and no longer within each group"
            ));
        }
        if engine == MERGE {
            progress.warn(format!(
                "with InnoDB, {self} is a copy of its members' rows, and no longer shows their changes"
            ));
        }
        session.query("SET sql_mode = ''").await?;
        Ok(converted.map(drop)?)
    }
}

/// The name as a request would have it.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        TableSelector {
            schema: self.schema.clone(),
            table: Some(self.name.clone()),
        }
        .fmt(f)
    }
}
