//! The queries that split one table into key ranges and compute their checksums.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use bloodraven_mysql_admin::table::rows::{Column, row_hash};
use bloodraven_types::sql::result::Row;
use bloodraven_types::sql::{identifier, quoted};

use super::session::{QUERY_TIMEOUT, Session, first, text};

/// The other engines keep no rows across a restart, or none of their own. Opening a MEMORY table on a replica can also log an
/// errant transaction.
const STORING_ENGINES: [&str; 4] = ["InnoDB", "MyISAM", "ARCHIVE", "CSV"];
/// The time limit for a table without a key, which one query reads. Each MiB of the table adds a second.
const WHOLE_TABLE_TIMEOUT: Duration = Duration::from_secs(1800);

pub(super) struct TablePlan {
    /// Quoted, with the schema.
    pub(super) name: String,
    pub(super) has_snapshots: bool,
    /// The table with its index hint.
    source: String,
    key: Vec<KeyColumn>,
    row_hash: String,
    /// The size of a table without a key.
    mebibytes: u64,
}

#[derive(PartialEq, Eq)]
struct KeyColumn {
    name: String,
    notation: Notation,
}

/// How a value becomes a literal that compares exactly as the index sorts.
#[derive(PartialEq, Eq)]
enum Notation {
    Number,
    Temporal,
    /// A string in this character set.
    Hexadecimal(String),
}

/// The key of one row.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Bound {
    literals: Vec<String>,
    readable: String,
}

/// The keys above one bound and up to another. `None` is unbounded, since a replica may have rows beyond the primary's.
#[derive(Clone, Default)]
pub(super) struct Range {
    pub(super) after: Option<Bound>,
    pub(super) through: Option<Bound>,
}

impl TablePlan {
    /// `None` if the table no longer exists, or stores no rows.
    pub(super) async fn read(primary: &mut Session, schema: &str, table: &str) -> anyhow::Result<Option<Self>> {
        let filter = format!(
            "WHERE table_schema = {} AND table_name = {}",
            quoted(schema),
            quoted(table)
        );
        let engine = primary
            .query(&format!("SELECT engine FROM information_schema.tables {filter}"))
            .await?;
        let columns = format!(
            "SELECT column_name, data_type, character_set_name FROM information_schema.columns {filter} \
             AND extra NOT LIKE '%VIRTUAL%' ORDER BY ordinal_position"
        );
        let parts = format!(
            "SELECT index_name, non_unique, collation, IF(nullable = '' AND sub_part IS NULL AND collation IS NOT NULL, column_name, NULL) AS \
             column_name FROM information_schema.statistics {filter} AND index_type = 'BTREE' AND is_visible = 'YES' ORDER BY seq_in_index"
        );
        let (columns, parts) = (primary.query(&columns).await?, primary.query(&parts).await?);
        let name = format!("{}.{}", identifier(schema), identifier(table));
        let (source, key) = match choose_index(&columns, &parts) {
            Some((index, key)) => (format!("{name} FORCE INDEX ({})", identifier(index)), key),
            // In a snapshot, a secondary index with frequent updates can take minutes for a few rows.
            None => (format!("{name} USE INDEX ()"), Vec::new()),
        };
        let stores_rows = STORING_ENGINES.contains(&first(&engine, "engine"));
        let mut mebibytes = 0;
        if stores_rows && key.is_empty() {
            let size = format!("SELECT data_length >> 20 AS size FROM information_schema.tables {filter}");
            // The size of a table that was just dropped is unknown.
            mebibytes = first(&primary.query(&size).await?, "size").parse().unwrap_or_default();
        }
        let hashed = Vec::from_iter(
            columns
                .iter()
                .map(|row| Column::new(text(row, "column_name"), text(row, "data_type"))),
        );
        Ok(stores_rows.then(|| Self {
            name,
            has_snapshots: first(&engine, "engine") == "InnoDB",
            source,
            key,
            row_hash: row_hash(&hashed),
            mebibytes,
        }))
    }

    /// Whether the other plan's ranges are valid for this one.
    pub(super) fn has_key_of(&self, other: &Self) -> bool {
        self.key == other.key
    }

    pub(super) const fn time_limit(&self) -> Duration {
        if self.key.is_empty() {
            WHOLE_TABLE_TIMEOUT.saturating_add(Duration::from_secs(self.mebibytes))
        } else {
            QUERY_TIMEOUT
        }
    }

    pub(super) fn checksum_query(&self, range: &Range, limit: Duration) -> String {
        format!(
            "SELECT /*+ MAX_EXECUTION_TIME({}) */ COUNT(*) AS count, SUM({}) AS sum FROM {} WHERE {}",
            limit.as_millis(),
            self.row_hash,
            self.source,
            self.condition(range)
        )
    }

    /// Splits a range after about `rows` rows of the primary. There is no second part if the range has no more.
    pub(super) async fn split(
        &self,
        primary: &mut Session,
        range: Range,
        rows: u64,
    ) -> anyhow::Result<(Range, Option<Range>)> {
        let bound = self.read_key(primary, &range, "ASC", rows.saturating_sub(1)).await?;
        if bound.is_none() || bound == range.through || bound == range.after {
            return Ok((range, None));
        }
        let rest = Range {
            after: bound.clone(),
            through: range.through,
        };
        Ok((
            Range {
                after: range.after,
                through: bound,
            },
            Some(rest),
        ))
    }

    /// The parts of a range that have rows on the primary or the replica now. Unlike the range, they are bounded above.
    pub(super) async fn close(&self, sites: [&mut Session; 2], mut range: Range) -> anyhow::Result<Vec<Range>> {
        if self.key.is_empty() || range.through.is_some() {
            return Ok(vec![range]);
        }
        let mut parts = Vec::new();
        for site in sites {
            if let Some(last) = self.read_key(site, &range, "DESC", 0).await? {
                parts.push(Range {
                    after: range.after.replace(last.clone()),
                    through: Some(last),
                });
            }
        }
        Ok(parts)
    }

    async fn read_key(
        &self,
        site: &mut Session,
        range: &Range,
        order: &str,
        offset: u64,
    ) -> anyhow::Result<Option<Bound>> {
        if self.key.is_empty() {
            return Ok(None);
        }
        let names: Vec<String> = self.key.iter().map(|column| identifier(&column.name)).collect();
        let values: Vec<String> = self
            .key
            .iter()
            .enumerate()
            .map(|(index, column)| column.select(index))
            .collect();
        let query = format!(
            "SELECT {} FROM (SELECT {} FROM {} WHERE {} ORDER BY {} {order} LIMIT {offset}, 1) bound",
            values.join(", "),
            names.join(", "),
            self.source,
            self.condition(range),
            names.join(&format!(" {order}, "))
        );
        site.query(&query)
            .await?
            .first()
            .map(|row| self.parse_bound(row))
            .transpose()
    }

    fn parse_bound(&self, row: &Row) -> anyhow::Result<Bound> {
        let (mut literals, mut readable) = (Vec::new(), Vec::new());
        for (index, column) in self.key.iter().enumerate() {
            let exact = text(row, &format!("exact{index}"));
            ensure!(
                exact.chars().all(|c| c.is_ascii_hexdigit() || "-.: ".contains(c)),
                "the key of {} has changed its type",
                self.name
            );
            literals.push(match &column.notation {
                Notation::Number => exact.to_owned(),
                Notation::Temporal => quoted(exact),
                Notation::Hexadecimal(character_set) => format!("_{character_set} X'{exact}'"),
            });
            readable.push(text(row, &format!("readable{index}")));
        }
        Ok(Bound {
            literals,
            readable: tuple(&readable),
        })
    }

    fn condition(&self, range: &Range) -> String {
        // MySQL does not use an index for an inequality of row constructors.
        let compare = |bound: &Option<Bound>, strict: &str, last: &str| {
            let parts = self.key.iter().zip(&bound.as_ref()?.literals);
            parts.rev().fold(None, |rest, (column, value)| {
                let name = identifier(&column.name);
                Some(match rest {
                    None => format!("{name} {last} {value}"),
                    Some(rest) => format!("({name} {strict} {value} OR {name} = {value} AND {rest})"),
                })
            })
        };
        let limits = [compare(&range.after, ">", ">"), compare(&range.through, "<", "<=")];
        limits
            .map(|limit| limit.unwrap_or_else(|| "TRUE".to_owned()))
            .join(" AND ")
    }

    /// The range for the administrator, in the form of a `WHERE` clause.
    pub(super) fn describe(&self, range: &Range) -> String {
        let key = tuple(&self.key.iter().map(|column| column.name.as_str()).collect::<Vec<_>>());
        let limits = [(">", &range.after), ("<=", &range.through)].into_iter();
        let limits =
            limits.filter_map(|(operator, bound)| Some(format!("{key} {operator} {}", bound.as_ref()?.readable)));
        limits
            .reduce(|low, high| format!("{low} AND {high}"))
            .unwrap_or_else(|| "the whole table".to_owned())
    }
}

impl KeyColumn {
    /// `None` for the types whose literals do not compare as their index sorts, such as `ENUM` and `FLOAT`.
    fn new(column: &Row) -> Option<Self> {
        let notation = match text(column, "data_type") {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => Notation::Number,
            "date" | "datetime" | "timestamp" | "time" => Notation::Temporal,
            "char" | "varchar" => Notation::Hexadecimal(text(column, "character_set_name").to_owned()),
            "binary" | "varbinary" => Notation::Hexadecimal("binary".to_owned()),
            _ => return None,
        };
        Some(Self {
            name: text(column, "column_name").to_owned(),
            notation,
        })
    }

    fn select(&self, index: usize) -> String {
        let name = identifier(&self.name);
        let (exact, readable) = match &self.notation {
            Notation::Number => (name.clone(), name),
            Notation::Temporal => (name.clone(), format!("QUOTE({name})")),
            Notation::Hexadecimal(set) if set == "binary" => {
                (format!("HEX({name})"), format!("CONCAT('0x', HEX({name}))"))
            }
            Notation::Hexadecimal(_) => (format!("HEX({name})"), format!("QUOTE(CONVERT({name} USING utf8mb4))")),
        };
        format!("{exact} AS exact{index}, {readable} AS readable{index}")
    }
}

/// The index whose usable leading columns divide the table best. Rows with equal keys merely stay in one range.
fn choose_index<'a>(columns: &[Row], parts: &'a [Row]) -> Option<(&'a str, Vec<KeyColumn>)> {
    let mut indexes: BTreeMap<&str, Vec<&Row>> = BTreeMap::new();
    for part in parts {
        indexes.entry(text(part, "index_name")).or_default().push(part);
    }
    let key_column = |part: &&Row| {
        KeyColumn::new(
            columns
                .iter()
                .find(|column| text(column, "column_name") == text(part, "column_name"))?,
        )
    };
    let ranked = indexes.into_iter().filter_map(|(name, parts)| {
        // Ordering across a change of direction would sort the rest of the table for each chunk.
        let direction = text(parts.first()?, "collation");
        let key: Vec<KeyColumn> = parts
            .iter()
            .take_while(|part| text(part, "collation") == direction)
            .map_while(key_column)
            .collect();
        let is_unique = key.len() == parts.len() && text(parts.first()?, "non_unique") == "0";
        (!key.is_empty()).then_some(((is_unique, name == "PRIMARY", key.len()), name, key))
    });
    ranked.max_by_key(|(rank, ..)| *rank).map(|(_, name, key)| (name, key))
}

fn tuple(parts: &[&str]) -> String {
    match parts {
        [only] => (*only).to_owned(),
        _ => format!("({})", parts.join(", ")),
    }
}
