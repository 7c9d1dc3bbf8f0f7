//! Copies a table's rows between servers, and compares the copies.

use anyhow::Result;
use bloodraven_mysql::{Administrator, Inserts, SELECT_DEFAULTS, select_json};
use bloodraven_types::sql::identifier;

use super::Table;
use crate::query;

/// For the reading and the writing session: no setting of a server may omit a row, or change or reject a stored value.
pub const SESSION_SETTINGS: &str = "SET time_zone = '+00:00', sql_select_limit = 18446744073709551615, max_execution_time = 0, \
     sql_big_selects = ON, sql_safe_updates = OFF, explicit_defaults_for_timestamp = ON, completion_type = NO_CHAIN, \
     sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION' \
     /*!80030 , show_gipk_in_create_table_and_information_schema = ON */";

/// A column of a table.
#[derive(Clone, Debug)]
pub struct Column {
    /// Quoted.
    pub name: String,
    data_type: String,
    /// The expression of a generated column.
    expression: String,
    is_virtual: bool,
}

/// All columns, including the invisible ones.
pub struct Columns {
    all: Vec<Column>,
    /// The lines of the definition with a check or a functional index, if the table has a `TIMESTAMP`.
    expressions: Vec<String>,
}

/// Independent of the order of the rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checksum {
    /// The number of rows.
    pub rows: u64,
    sum: String,
}

impl Checksum {
    /// Reads the result of [`Columns::checksum_query`].
    pub fn from_row(row: &query::Row) -> Result<Self> {
        Ok(Self {
            rows: row.get("total")?,
            sum: row.get("sum")?,
        })
    }
}

impl Column {
    /// A column that stores its values, with its `data_type` in `information_schema`.
    pub fn new(name: &str, data_type: &str) -> Self {
        Self {
            name: identifier(name),
            data_type: data_type.to_owned(),
            expression: String::new(),
            is_virtual: false,
        }
    }

    /// Whether MySQL may change a value on its way through a statement: it computes it again, or parses it as JSON.
    pub fn is_recomputed(&self) -> bool {
        self.is_generated() || self.data_type == "json"
    }

    const fn is_generated(&self) -> bool {
        !self.expression.is_empty()
    }

    /// The expression whose text, under [`SESSION_SETTINGS`], is the exact value.
    fn exact_value(&self) -> String {
        let name = &self.name;
        match self.data_type.as_str() {
            // MySQL prints it with only six digits.
            "float" => format!("{name} * 1e0"),
            // An invalid value has the same text as the member '', and a member's text can be the number of another.
            "enum" | "set" => format!("CAST({name} AS UNSIGNED)"),
            // The writing session may have another time zone.
            "timestamp" => format!("CONCAT({name}, IF(UNIX_TIMESTAMP({name}) = 0, '', '+00:00'))"),
            _ => name.clone(),
        }
    }

    /// A list of numbers that tell two values apart.
    fn hashes(&self) -> String {
        let (name, value) = (&self.name, self.exact_value());
        let parts = match self.data_type.as_str() {
            // A copy of the definition could have other members.
            "enum" | "set" => vec![name.clone(), value],
            // The text does not show which strings are times or binary values.
            "json" => vec![
                value,
                format!("IF({name} = CAST(CAST({name} AS CHAR) AS JSON), '', JSON_SEARCH({name}, 'all', '%'))"),
            ],
            // All values that end with their own CRC32 have the same one. `HEX` of a large value would exceed `max_allowed_packet`.
            "binary" | "varbinary" | "tinyblob" | "blob" | "vector" => vec![format!("HEX({name})")],
            "mediumblob" | "longblob" => vec![format!("SHA2({name}, 256)")],
            _ => vec![value],
        };
        parts
            .iter()
            .map(|part| format!(", IFNULL(CRC32({part}), '')"))
            .collect()
    }
}

/// The expression for a row's hash. CRC32 is linear, so values that two rows have swapped could cancel out. Hashing the digits of
/// each value's hash prevents that.
pub fn row_hash<'a>(columns: impl IntoIterator<Item = &'a Column>) -> String {
    format!(
        "CRC32(CONCAT_WS(',', ''{}))",
        String::from_iter(columns.into_iter().map(Column::hashes))
    )
}

impl Columns {
    /// Reads them in their order.
    pub async fn read(session: &mut Administrator, table: &Table) -> Result<Self> {
        let query = format!(
            "SELECT column_name AS name, data_type AS type, extra AS extra, generation_expression AS expression \
             FROM information_schema.columns WHERE {} ORDER BY ordinal_position",
            table.condition()
        );
        let column = |row: &query::Row| Column {
            expression: row.text("expression").to_owned(),
            is_virtual: row.text("extra").contains("VIRTUAL GENERATED"),
            ..Column::new(row.text("name"), row.text("type"))
        };
        let columns = Vec::from_iter(query::rows(session, &query).await?.iter().map(column));
        let mut expressions = Vec::new();
        if columns.iter().any(|column| column.data_type == "timestamp") {
            let has_expression =
                |line: &&str| line.contains(" CHECK (") || line.contains("KEY `") && line.matches('(').count() > 1;
            expressions.extend(
                table
                    .definition(session)
                    .await?
                    .lines()
                    .filter(has_expression)
                    .map(str::to_owned),
            );
        }
        Ok(Self {
            all: columns,
            expressions,
        })
    }

    /// Whether the rows must be written in the server's time zone. An expression such as `DATE(timestamp)` depends on the zone in
    /// which the applications have written them. Other tables use UTC, which has no ambiguous hour.
    pub fn depend_on_time_zone(&self) -> bool {
        let is_used = |name: &String| {
            let generated = self.all.iter().map(|column| &column.expression);
            generated
                .chain(&self.expressions)
                .any(|expression| expression.contains(name))
        };
        (self.all.iter()).any(|column| column.data_type == "timestamp" && is_used(&column.name))
    }

    /// The statement that prepares the writing session for the rows.
    pub fn time_zone_statement(&self) -> &'static str {
        if self.depend_on_time_zone() {
            "SET time_zone = DEFAULT"
        } else {
            "SET time_zone = '+00:00'"
        }
    }

    /// The statements that give `target` the rows after the first `skipped`. An unchanged table always has the same order.
    pub async fn export<'a>(
        &self,
        session: &'a mut Administrator,
        source: &Table,
        target: &Table,
        skipped: u64,
    ) -> Result<Inserts<'a>> {
        let (query, prefix) = (self.export_query(source, skipped), self.insert_prefix(target));
        Ok(session.read_as_inserts(&query, prefix).await?)
    }

    /// The query of [`Self::export`].
    pub fn export_query(&self, source: &Table, skipped: u64) -> String {
        let selection = |column: &Column| match column.data_type.as_str() {
            "json" => select_json(&column.name),
            _ => column.exact_value(),
        };
        let values = Vec::from_iter(self.written().map(selection)).join(", ");
        let values = if values.is_empty() { SELECT_DEFAULTS } else { &values };
        format!(
            "SELECT {values} FROM {} USE INDEX () LIMIT {skipped}, {}",
            source.quoted(),
            i64::MAX
        )
    }

    /// What precedes the rows of that query in a statement.
    pub fn insert_prefix(&self, target: &Table) -> String {
        let names = Vec::from_iter(self.written().map(|column| column.name.as_str())).join(", ");
        format!("INSERT INTO {} ({names}) VALUES", target.quoted())
    }

    /// The checksum of the stored values.
    pub async fn checksum(&self, session: &mut Administrator, table: &Table) -> Result<Checksum> {
        Checksum::from_row(&query::row(session, &self.checksum_query(table)).await?)
    }

    /// The query for [`Checksum::from_row`].
    pub fn checksum_query(&self, table: &Table) -> String {
        let hash = row_hash(self.stored());
        format!("SELECT COUNT(*) AS total, SUM({hash}) AS sum FROM {}", table.quoted())
    }

    /// The columns that differ between two tables whose checksums do. If values have only moved between rows, that is all of them.
    pub async fn find_differences(
        &self,
        (original, original_table): (&mut Administrator, &Table),
        (copy, copied_table): (&mut Administrator, &Table),
    ) -> Result<Vec<&Column>> {
        let sum = |(index, column)| format!("SUM({}) AS c{index}", row_hash([column]));
        let sums = Vec::from_iter(self.stored().enumerate().map(sum)).join(", ");
        let [theirs, ours] =
            [original_table, copied_table].map(|table| format!("SELECT {sums} FROM {}", table.quoted()));
        let (theirs, ours) = tokio::try_join!(query::row(original, &theirs), query::row(copy, &ours))?;
        let differs = |(index, _): &(usize, _)| theirs.text(&format!("c{index}")) != ours.text(&format!("c{index}"));
        let found = Vec::from_iter(self.stored().enumerate().filter(differs).map(|(_, column)| column));
        Ok(if found.is_empty() {
            self.stored().collect()
        } else {
            found
        })
    }

    fn written(&self) -> impl Iterator<Item = &Column> {
        self.all.iter().filter(|column| !column.is_generated())
    }

    fn stored(&self) -> impl Iterator<Item = &Column> {
        self.all.iter().filter(|column| !column.is_virtual)
    }
}
