//! Copies the rows of one table, and checks that the copy is exact.

use bloodraven_mysql::{Administrator, select_json};
use bloodraven_types::sql::quoted;

use super::sql::{self, identifier};

/// A column that stores values.
struct Column {
    /// Quoted.
    name: String,
    kind: String,
    is_generated: bool,
}

impl Column {
    /// The expression whose text is the exact value.
    fn value(&self) -> String {
        let name = &self.name;
        match self.kind.as_str() {
            // The text of a FLOAT has only six digits.
            "float" => format!("{name} + 0e0"),
            "enum" | "set" => format!("CAST({name} AS UNSIGNED)"),
            "json" => select_json(name),
            _ => name.clone(),
        }
    }

    /// The expressions that tell two values apart.
    fn evidence(&self) -> Vec<String> {
        let name = &self.name;
        match self.kind.as_str() {
            "float" => vec![self.value()],
            "enum" | "set" => vec![name.clone(), self.value()],
            "json" => vec![
                name.clone(),
                format!("IF({name} = CAST(CAST({name} AS CHAR) AS JSON), '', JSON_SEARCH({name}, 'all', '%'))"),
            ],
            _ => vec![name.clone()],
        }
    }
}

/// Copies the rows into the head's empty table, and returns the columns whose values differ afterwards.
pub(super) async fn copy(
    source: &mut Administrator,
    head: &mut Administrator,
    (schema, table): (&str, &str),
    report: &mut impl FnMut(u64),
) -> anyhow::Result<Vec<String>> {
    let name = format!("{}.{}", identifier(schema), identifier(table));
    let columns = read_columns(head, schema, table).await?;
    let written = || columns.iter().filter(|column| !column.is_generated);
    let (names, values): (Vec<&str>, Vec<String>) =
        written().map(|column| (column.name.as_str(), column.value())).unzip();
    // The rollback releases the table's metadata lock, behind which DDL and then all of its queries would wait.
    source.query("SAVEPOINT copied").await?;
    anyhow::ensure!(!names.is_empty(), "it has only generated columns");
    let (select, insert) = (
        format!("SELECT {} FROM {name}", values.join(", ")),
        format!("INSERT INTO {name} ({}) VALUES", names.join(", ")),
    );
    let mut inserts = source.read_as_inserts(&select, insert).await?;
    let mut next = inserts.read().await?;
    while let Some(insert) = next {
        let (read, written) = tokio::join!(inserts.read(), head.execute(&insert.statement));
        written?;
        report(insert.rows);
        next = read?;
    }
    drop(inserts);

    let sums = columns.iter().enumerate().map(|(index, column)| {
        let parts = column
            .evidence()
            .into_iter()
            .map(|part| format!("IFNULL(CRC32({part}), -1)"));
        format!("SUM({}) AS c{index}", parts.collect::<Vec<_>>().join(" + "))
    });
    let checksum = format!("SELECT {} FROM {name}", sums.collect::<Vec<_>>().join(", "));
    let (theirs, ours) = tokio::try_join!(sql::row(source, &checksum), sql::row(head, &checksum))?;
    source.query("ROLLBACK TO SAVEPOINT copied").await?;
    let differs = |index: &usize| theirs.get(&format!("c{index}")) != ours.get(&format!("c{index}"));
    let different = columns.into_iter().enumerate().filter(|(index, _)| differs(index));
    Ok(different.map(|(_, column)| column.name).collect())
}

async fn read_columns(head: &mut Administrator, schema: &str, table: &str) -> anyhow::Result<Vec<Column>> {
    let query = format!(
        "SELECT column_name AS name, data_type AS kind, generation_expression <> '' AS is_generated FROM information_schema.columns \
         WHERE table_schema = {} AND table_name = {} AND extra NOT LIKE '%VIRTUAL GENERATED%' ORDER BY ordinal_position",
        quoted(schema),
        quoted(table)
    );
    let rows = sql::rows(head, &query).await?;
    let columns = rows.iter().map(|row| Column {
        name: identifier(row.get("name")),
        kind: row.get("kind").to_owned(),
        is_generated: row.get("is_generated") == "1",
    });
    Ok(columns.collect())
}
