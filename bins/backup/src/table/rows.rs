//! Copies a table's rows between servers, and compares the copies.

use anyhow::{Result, ensure};
use bloodraven_mysql::{Administrator, Inserts};

use super::Table;
use crate::sql;

/// For the reading and the writing session: no setting of a server may omit a row, or change or reject a stored value.
pub(crate) const SESSION_SETTINGS: &str = "SET time_zone = '+00:00', sql_select_limit = 18446744073709551615, max_execution_time = 0, \
     sql_big_selects = ON, sql_safe_updates = OFF, explicit_defaults_for_timestamp = ON, completion_type = NO_CHAIN, \
     sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION'";

/// All columns, including the invisible ones.
pub(crate) struct Columns(Vec<Column>);

struct Column {
    name: String,
    data_type: String,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Json,
    Stored,
    Virtual,
}

/// Independent of the order of the rows.
pub(crate) struct Checksum {
    pub(crate) rows: u64,
    pub(crate) values: String,
    /// Separate, because MySQL does not always read a JSON number as it has printed it.
    pub(crate) json_values: String,
    /// Separate, because the loading server computes them again.
    pub(crate) generated_values: String,
}

impl Column {
    fn expression(&self) -> String {
        let name = &self.name;
        match self.data_type.as_str() {
            // MySQL prints it with too few digits.
            "float" => format!("{name} * 1e0"),
            // The loading session may have another time zone.
            "timestamp" => format!("CONCAT({name}, IF(UNIX_TIMESTAMP({name}) = 0, '', '+00:00'))"),
            _ => name.clone(),
        }
    }

    fn selection(&self) -> String {
        if self.kind == Kind::Json {
            bloodraven_mysql::select_json(&self.name)
        } else {
            self.expression()
        }
    }

    const fn is_generated(&self) -> bool {
        matches!(self.kind, Kind::Stored | Kind::Virtual)
    }
}

impl Columns {
    pub(crate) async fn read(session: &mut Administrator, table: &Table) -> Result<Self> {
        let query = format!(
            "SELECT column_name AS name, data_type AS type, extra AS extra FROM information_schema.columns WHERE {} \
             ORDER BY ordinal_position",
            table.condition()
        );
        let mut columns = Vec::new();
        for row in sql::rows(session, &query).await? {
            let [data_type, extra]: [String; 2] = [row.get("type")?, row.get("extra")?];
            let kind = match data_type.as_str() {
                _ if extra.contains("STORED GENERATED") => Kind::Stored,
                _ if extra.contains("VIRTUAL GENERATED") => Kind::Virtual,
                "json" => Kind::Json,
                _ => Kind::Plain,
            };
            columns.push(Column {
                name: sql::identifier(&row.get::<String>("name")?),
                data_type,
                kind,
            });
        }
        ensure!(
            !columns.iter().all(Column::is_generated),
            "{table} has no stored column"
        );
        Ok(Self(columns))
    }

    pub(crate) fn has_generated(&self) -> bool {
        self.0.iter().any(Column::is_generated)
    }

    /// The statements that give `target` the rows after the first `skipped`. An unchanged table always has the same order.
    pub(crate) async fn export<'a>(
        &self,
        session: &'a mut Administrator,
        source: &Table,
        target: &Table,
        skipped: u64,
    ) -> Result<Inserts<'a>> {
        let written = self.0.iter().filter(|column| !column.is_generated());
        let values = Vec::from_iter(written.clone().map(Column::selection)).join(", ");
        let names = Vec::from_iter(written.map(|column| column.name.as_str())).join(", ");
        let query = format!(
            "SELECT {values} FROM {} USE INDEX () LIMIT {skipped}, {}",
            source.quoted(),
            i64::MAX
        );
        let prefix = format!("INSERT INTO {} ({names}) VALUES", target.quoted());
        Ok(session.read_as_inserts(&query, prefix).await?)
    }

    pub(crate) async fn checksum(&self, session: &mut Administrator, table: &Table) -> Result<Checksum> {
        let [values, json, derived] = [Kind::Plain, Kind::Json, Kind::Stored].map(|kind| {
            let columns = self.0.iter().filter(|column| column.kind == kind);
            let parts: String = columns
                .map(|column| format!(", IFNULL(CRC32({}), -1)", column.expression()))
                .collect();
            format!("SUM(CRC32(CONCAT_WS(',', 0{parts})))")
        });
        let query = format!(
            "SELECT COUNT(*) AS total, {values} AS plain, {json} AS json, {derived} AS derived FROM {}",
            table.quoted()
        );
        let row = sql::row(session, &query).await?;
        Ok(Checksum {
            rows: row.get("total")?,
            values: row.get("plain")?,
            json_values: row.get("json")?,
            generated_values: row.get("derived")?,
        })
    }
}
