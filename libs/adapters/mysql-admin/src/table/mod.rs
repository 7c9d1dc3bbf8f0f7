//! A table, its rows, and the objects that depend on it.

mod definition;
pub mod dependents;
pub mod indexes;
pub mod printing;
pub mod rows;

use std::fmt;

use anyhow::Result;
use bloodraven_mysql::Administrator;
use bloodraven_types::sql::{identifier, plain_identifier, quoted};

use crate::query::{self, Row};

/// The engine of a table that shows the rows of other tables.
pub const MERGE: &str = "MRG_MYISAM";

/// Lists InnoDB's `estimate` of the rows for [`Table::from_row`]. Unlike `information_schema.tables`, it opens no table.
pub const ROW_ESTIMATES: &str = "SELECT database_name AS schema_name, SUBSTRING_INDEX(table_name, '#', 1) AS table_name, \
     LEAST(SUM(n_rows), 1000000000000) AS estimate FROM mysql.innodb_table_stats GROUP BY 1, 2";

/// The name of a table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Table {
    /// Its schema.
    pub schema: String,
    /// Its name there.
    pub name: String,
}

impl Table {
    /// Reads the columns `schema_name` and `table_name`.
    pub fn from_row(row: &Row) -> Result<Self> {
        Ok(Self {
            schema: row.get("schema_name")?,
            name: row.get("table_name")?,
        })
    }

    /// The tables that store rows, with their engines. `MERGE` tables come first, because they are unreadable once a member has
    /// another engine.
    pub async fn list(session: &mut Administrator) -> Result<Vec<(Self, String)>> {
        let query = format!(
            "SELECT table_schema AS schema_name, table_name AS table_name, engine AS engine FROM information_schema.tables \
             WHERE table_type = 'BASE TABLE' AND engine NOT IN ('PERFORMANCE_SCHEMA', 'BLACKHOLE', 'FEDERATED') \
             AND NOT (table_schema = 'mysql' AND table_name IN ('general_log', 'slow_log')) ORDER BY engine <> '{MERGE}', 1, 2"
        );
        let rows = query::rows(session, &query).await?;
        rows.iter()
            .map(|row| Ok((Self::from_row(row)?, row.get("engine")?)))
            .collect()
    }

    /// Those whose rows a clone does not copy.
    pub async fn list_uncloned(session: &mut Administrator) -> Result<Vec<(Self, String)>> {
        let mut tables = Self::list(session).await?;
        tables.retain(|(_, engine)| engine != "InnoDB");
        Ok(tables)
    }

    /// The name in a statement.
    pub fn quoted(&self) -> String {
        format!("{}.{}", identifier(&self.schema), identifier(&self.name))
    }

    /// The condition that finds the table in `information_schema`.
    pub fn condition(&self) -> String {
        format!(
            "table_schema = {} AND table_name = {}",
            quoted(&self.schema),
            quoted(&self.name)
        )
    }

    /// The table of the same name in another schema.
    pub fn in_schema(&self, schema: &str) -> Self {
        Self {
            schema: schema.to_owned(),
            name: self.name.clone(),
        }
    }
}

/// The name as a user would type it.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", plain_identifier(&self.schema), plain_identifier(&self.name))
    }
}
